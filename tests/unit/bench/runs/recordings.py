"""An empty recording, for tests and for the processes that they start."""

from __future__ import annotations

from pathlib import Path

from bench.core.case import Case
from bench.core.schedule import Schedule
from bench.runs import store
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import Recording
from faults.kinds import Kill

CASE = Case(
    seed=7,
    body=Schedule(nodes=("n1", "n2"), members=("n1", "n2"), length_s=2, faults=(Kill(at_s=1.0, for_s=0.5, node="n2"),)),
)


def new(runs: Path, name: str = "kill_leader[n1-both_ways]", backend: str = "simulated") -> Recording:
    manifest = Manifest(kind=RunKind.CASE, name=name, backend=backend, plan=CASE.plan, checks=("state_machine_safety",))
    return store.Recording(runs, manifest, CASE)
