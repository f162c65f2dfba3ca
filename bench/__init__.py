"""A local test bench for Raft and other replicated systems.

A run opens a cluster, executes a pytest test or a case (rounds or a fault schedule, with a workload),
and checks the evidence. `bench.core.verdict.Verdict` lists the results.

* `api`: everything that your tests import.
* `core`: operations, cases, evidence, and verdicts. Start reading here.
* `cluster`: the interface of tests. `recovery`: heals and reads back after every run. `workloads`: what clients send.
* `backend`: the protocol that both kinds of clusters implement, and the injection of faults.
* `live`, `simulated`: clusters of real processes, and clusters in virtual time.
* `systems`: adapters for the systems under test, and the shipped system configs.
* `scenarios`, `rounds`: the built-in tests. `round_engine`: runs rounds under load.
* `steps`: a test from the commands on a running cluster.
* `checkers`: pure functions from evidence to results. `analysis`: the facts that they derive from evidence.
* `text`: events in words. `user_code`: loads the user's files, limits their time, and formats their errors.
* `runs`: executes, checks and stores a run.
* `search`: generates random cases and shrinks the failing ones.
* `report`, `control`: a run in words and as HTML, and the API and live page of a running cluster.
* `commands`: the command line. `pytest_plugin`: clusters as fixtures.

The faults are in the package `faults`, beside this one.
"""

import sys

__version__ = "0.1.0"

PROGRAM = "raft-bench" if sys.argv and sys.argv[0].endswith("raft-bench") else "python -m bench"
"""The way the user started the bench, for suggested commands."""
FUZZER = "python -m tools.fuzz_node"
"""The command of the bundled node's fuzzer, which only a checkout of the repository has."""
