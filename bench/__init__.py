"""A local test bench for Raft and other replicated systems.

A run opens a cluster, executes a pytest test or a case (rounds or a fault schedule, with a workload), and checks the
evidence. `bench.core.verdict.Verdict` lists the results.

* `api`: everything that your tests import.
* `core`: operations, cases, evidence and verdicts. Start reading here.
* `checkers`: pure functions from evidence to check results.
* `workloads`: the requests that clients send.
* `verdicts`: the checks that a run gets, and the rules that revise their results.
* `cluster`: the `Cluster` API, fault injection, the recovery phase and the round engine.
* `systems`: adapters for the systems under test, and the shipped system configs.
* `backends`: live clusters of real processes, and simulated clusters in virtual time.
* `scenarios`: the built-in tests and rounds, the bug corpus, and test generation.
* `runs`: executes, checks and stores a run.
* `replays`: repeats a stored failure, and decides whether it is fixed.
* `report`: text and HTML reports.
* `search`: generates random cases and shrinks the failing ones.
* `control`: the HTTP API and web page of a running cluster.
* `commands`: the command line.
* `pytest_plugin`: clusters as fixtures.

The faults are in the sibling package `faults`.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

__version__ = "0.1.0"

SKIP = 125
"""The exit status of a replay without an answer, for which `git bisect run` skips a commit."""
PROGRAM = "raft-bench" if sys.argv and sys.argv[0].endswith("raft-bench") else "python -m bench"
"""The command that started the bench, for use in suggestions."""
FUZZER = "python -m tools.fuzz_node"
"""The command that fuzzes the bundled node. It works only in a checkout of the repository."""
GC_THRESHOLD = 20_000
"""The new objects between two garbage collections in the bench's own processes. Few of them form cycles."""
_option_prefixes: list[str] = []


def option_name(name: str) -> str:
    """Return an option as the running program spells it: "system" is --system, or --cluster-system under pytest."""
    return next(iter(_option_prefixes), "--") + name


@contextmanager
def option_prefix(prefix: str) -> Iterator[None]:
    """Set the prefix of `option_name` for all threads. The outermost block wins: it belongs to the user's program."""
    _option_prefixes.append(prefix)
    try:
        yield
    finally:
        _option_prefixes.pop()
