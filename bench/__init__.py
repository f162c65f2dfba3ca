"""A local test bench for Raft and other replicated systems.

A run opens a cluster, executes a scenario (a Python function) or a case (a fault schedule and a workload), and checks
the evidence. `bench.core.verdict.Verdict` lists the results.

* `core`: faults, operations, cases, evidence, verdicts, and the protocol of a backend. Start reading here.
* `cluster`: the interface of tests, and the ending of every run. `workloads`: what clients send.
* `live`, `simulated`: clusters of real processes, and clusters in virtual time.
* `systems`: adapters for the systems under test. `databases` has the shipped descriptions.
* `scenarios`: the built-in scenarios.
* `checkers`: pure functions from evidence to findings.
* `runs`: executes, checks and stores a run.
* `search`: generates random cases and shrinks the failing ones.
* `corpus`: seeded and third-party bugs that the checkers must detect.
* `measure`: benchmarks of a live cluster.
* `events`, `report`, `control`, `monitoring`: a run in words and as HTML, the live page, and Prometheus rules.
* `cli`, `commands`: the command line. `pytest_plugin`: clusters as fixtures. `entry_points`: what pip registers.
"""

import sys

__version__ = "0.1.0"

PROGRAM = "raft-bench" if sys.argv and sys.argv[0].endswith("raft-bench") else "python -m bench"
"""The way the user started the bench, for suggested commands."""
