"""Controls for the comparison of replicas, on a store whose linearizable reads hide the damage of one copy."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from bench.cluster.backend.state import Recorder
from bench.core.case import Case, Plan, PlannedRound, Rounds
from bench.core.operations import Access, Outcome, Request, Response
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.workloads.key_value.requests import Get, Put
from tests.model.backend import in_place_of_processes
from tests.model.toy import ToyBackend

SKIPS_EVERY = 10
KEEPS_WRITES = 400
CONFIG = """
command = "true {client.port}"
client = "client.py"
monotonic_reads = "stale"
"""
CLIENT = """
def connect(host, port, timeout_s): ...
def put(db, key, value): ...
def get(db, key, linearizable): ...
def get_all(db, keys): ...
"""
ROUND = '''
from bench.api import fault_round

@fault_round(needs=["kill"])
def restart_and_write(cluster, context):
    """Restart a node, which retires keys, and then write enough to make those old."""
    cluster.kill("n1")
    cluster.restart("n1")
    with context.load.flooded(4):
        cluster.wait_for_writes(200)
    context.observe("the cluster serves")
'''


class Copies(ToyBackend):
    """A store whose writes and linearizable reads are always right. The bug damages the local reads of n2."""

    def __init__(self, bug: str, plan: Plan, recorder: Recorder, **options: Any) -> None:
        super().__init__(None, "", plan, recorder, **options)
        self._bug = bug
        self._written: list[str] = []
        self._newest: dict[str, str] = {}
        self._copy: dict[str, str] = {}

    def _respond(self, node: str, request: Request, invoked_s: float) -> Response:
        if isinstance(request, Put):
            self._apply(request.key, request.value)
            return Response(Outcome.OK)
        state = self._copy if node == "n2" and request.access is Access.STALE_READ else self._newest
        if isinstance(request, Get):
            return Response(Outcome.OK, result=state.get(request.key))
        return Response(Outcome.OK, result={key: state[key] for key in request.objects if key in state})

    def _apply(self, key: str, value: str) -> None:
        self._written.append(key)
        self._newest[key] = value
        if self._bug != "skips_writes" or len(self._written) % SKIPS_EVERY:
            self._copy[key] = value
        if self._bug == "drops_old_keys":
            self._copy = {name: self._copy[name] for name in self._written[-KEEPS_WRITES:]}


def run_once(bug: str, folder: Path) -> Run:
    file = folder / "rounds.py"
    file.write_text(ROUND)
    (folder / "client.py").write_text(CLIENT)
    system = folder / "copies.toml"
    system.write_text(CONFIG)
    rounds = tuple(PlannedRound("restart_and_write", seed) for seed in range(3))
    case = Case(system=str(system), workload="keys", body=Rounds(nodes=3, rounds=rounds))
    with in_place_of_processes(partial(Copies, bug)):
        return run_case(case, runs=folder / "runs", backend="live", round_file=file)


def test_correct_copies_pass(tmp_path: Path) -> None:
    run = run_once("none", tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.parametrize("bug", ["skips_writes", "drops_old_keys"])
def test_a_damaged_copy_is_invalid(bug: str, tmp_path: Path) -> None:
    run = run_once(bug, tmp_path)
    assert run.verdict is Verdict.INVALID, explain(run.stored)
    assert "n2" in run.decisive.reason
