"""Jepsen's history format: its `events`, and their conversion for `key_value` and `transactions` workloads."""
