"""The replicated state machine: a key-value store and its snapshots. Pure and deterministic.

`kv` has the store, its commands and the deduplication of retried writes. `state_machine` applies log entries, keeps a
digest for comparing servers, and encodes snapshots. The caller must apply only committed entries.
"""
