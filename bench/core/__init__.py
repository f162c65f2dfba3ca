"""The building blocks of a test, shared by live and simulated clusters.

A scenario drives a `cluster`. A `case` is data instead of code: a `schedule` of faults, which the `nemesis` injects,
and a `workload` of client `operations`. Both leave `evidence` (the `history`, the `timeline` and the nodes' traces),
which checkers turn into a `verdict`.
"""
