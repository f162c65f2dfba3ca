"""The data and the protocols of a test, shared by live and simulated clusters.

A `case` has a `schedule` of `faults`, and a `workload` of client `operations`. A `backend` runs the nodes. A run leaves
`evidence`: the `history`, the `timeline` and the nodes' traces. Checkers turn it into a `verdict`.
"""
