"""Workloads that a user writes in the client file, and operations that a test records itself."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from bench.api import ILLEGAL, linearizable_as
from bench.cluster.cluster import Cluster
from bench.core.operations import Outcome
from bench.core.verdict import Verdict
from bench.runs.result import Run
from bench.scenarios.rounds import ROUNDS
from bench.search.cases import SearchSpace
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from tests.live.client_only import describe
from tests.runs import run_test
from tests.unit.bench.cases import rounds_of

TICKETS = """
import collections, itertools
from bench.api import ILLEGAL
counters = collections.defaultdict(itertools.count)
def connect(host, port, timeout_s): return counters[%s]
def take(db): return next(db)
def generator(client, rng):
    while True:
        yield "take"
"""
MODEL = """
class Model:
    def init(self): return 0
    def step(self, state, call): return state + 1 if not call.known or call.response == state else ILLEGAL
"""
CHECK = """
def check(history):
    tickets = [op.value for op in history if op.ok]
    return None if len(set(tickets)) == len(tickets) else "a ticket was sold twice"
"""
RAISES = "class Model:\n    def init(self): return 0\n    def step(self, state, call): return 1 / state\n"


def run_once(folder: Path, client: str) -> Run:
    def take_on_each_node(cluster: Cluster) -> None:
        for node in cluster.nodes:
            with cluster.run_clients(clients=1, nodes=[node]):
                cluster.wait_for_writes(2)

    return run_test(take_on_each_node, folder / "runs", system=describe(folder, client), nodes=2)


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize(
    ("client", "verdict", "words"),
    [
        (TICKETS % "'all nodes'" + MODEL + CHECK, Verdict.VALID, ""),
        (TICKETS % "port" + MODEL, Verdict.INVALID, "take"),
        (TICKETS % "port" + CHECK, Verdict.INVALID, "a ticket was sold twice"),
        (TICKETS % "port" + RAISES, Verdict.ERROR, "client.py:12"),
    ],
    ids=["correct", "model", "check", "model raises"],
)
def test_the_users_model_or_check_decides(client: str, verdict: Verdict, words: str, tmp_path: Path) -> None:
    run = run_once(tmp_path, client)
    assert run.verdict == verdict, run.decisive
    assert words in run.decisive.reason


def test_a_generator_without_a_check_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"client\.py:7: a generator needs a check"):
        SystemSpec.parse(describe(tmp_path, TICKETS % "port")).definition.fetch(print)


def test_a_search_runs_the_users_workload_in_its_rounds(tmp_path: Path) -> None:
    system = describe(tmp_path, TICKETS % "port" + MODEL)
    space = SearchSpace(system=SystemSpec.parse(system)).with_rounds(ROUNDS.values())
    cases = [space.case_of(seed) for seed in range(30)]
    assert {case.workload for case in cases} == {"own"}
    assert {turn.name for case in cases for turn in rounds_of(case).rounds} >= {"power_loss", "flapping_network"}


def test_an_unknown_workload_is_refused_with_the_systems_own() -> None:
    with pytest.raises(UserError, match=r"pysyncobj has no workload 'counter'.*keys, plain"):
        SystemSpec.parse("pysyncobj@workload=counter").definition.fetch(print)


class Lock:
    def init(self) -> None:
        return None

    def step(self, holder: object, call: Any) -> object:
        return call.value if holder is None else ILLEGAL


@pytest.mark.parametrize(
    ("second", "verdict"), [("ok", Verdict.INVALID), ("fails", Verdict.VALID), ("raises", Verdict.VALID)]
)
def test_recorded_operations_reach_the_check(second: str, verdict: Verdict, tmp_path: Path) -> None:
    def acquire_twice(cluster: Cluster) -> None:
        with cluster.record("acquire", "alice", node="n1"):
            cluster.backend.pass_time(cluster.now_s + 0.01)
        try:
            with cluster.record("acquire", "bob", node="n1") as operation:
                if second == "fails":
                    operation.fail("taken")
                elif second == "raises":
                    raise TimeoutError
        except TimeoutError:
            assert [*cluster.history][-1].outcome is Outcome.UNKNOWN

    checks = (linearizable_as(Lock),)
    assert run_test(acquire_twice, tmp_path, backend="simulated", nodes=1, checks=checks).verdict is verdict
