"""Transactions that append to lists and read them.

* `workload`: what clients send, and the checks of a run.
* `checker`, `cycles`: the anomalies of a history at an isolation level.
"""
