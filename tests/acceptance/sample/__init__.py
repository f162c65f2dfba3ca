"""A user's project: a Raft store with switchable bugs, its two system configs, and ordinary tests.

To start the store: ``python -m bench up 3 --system tests/acceptance/sample/full.toml@bug=acks_early@served_by=leader``
"""
