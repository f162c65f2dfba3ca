"""Checks of `faults.network`: `compare` against a real kernel with nftables, and `races` under load.

Run them as a user other than root, because root may do more to other processes and so hides failures.
"""
