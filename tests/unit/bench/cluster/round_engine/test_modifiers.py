"""Modifiers in the simulator: each has its effect, harms no correct node, and leaves the round its majority."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.cluster.round_engine.cluster import RoundCluster
from bench.cluster.round_engine.context import RoundContext
from bench.cluster.round_engine.modifiers import MODIFIERS, Modifier
from bench.core.analysis.periods import fault_periods
from bench.core.capabilities import NOT_SIMULATED
from bench.core.case import Case
from bench.core.verdict import Verdict, Visibility
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.scenarios.rounds import ROUNDS
from faults.errors import UserError
from faults.kinds import Pause
from tests.marks import long_except
from tests.round_cases import case_of, simulate
from tests.round_orders import planned_round
from tests.unit.bench.scenarios.rounds.controls import COMPACTING, SIMULATED, Control, run_once

NAMES = [name for name, declared in MODIFIERS.items() if NOT_SIMULATED.keys().isdisjoint(declared.needs)]
PAIRS = [
    f"{round_name} + {name}"
    for round_name in SIMULATED
    for name in NAMES
    if ROUNDS[round_name].weight and ROUNDS[round_name].place in MODIFIERS[name].places
]
SAMPLE = {f"weakest_majority[cut] + {name}" for name in NAMES}


def run_correct(pair: str, nodes: int, runs: Path) -> Run:
    return run_once(pair, Control(None, nodes, COMPACTING, Visibility.TRACES, needs_invariants=True), 0, runs)


@pytest.mark.parametrize("pair", long_except(SAMPLE, PAIRS))
def test_the_correct_node_passes(pair: str, tmp_path: Path) -> None:
    run = run_correct(pair, max(3, ROUNDS[planned_round(pair).name].minimum), tmp_path)
    assert not run.verdict.is_violation, explain(run.stored)
    assert [ended.round.pair for ended in run.coverage.rounds] == [pair]
    if pair in SAMPLE:  # This round needs every node in turn.
        assert run.verdict == Verdict.VALID
        assert len(run.coverage.preconditions_met) == 1


@pytest.mark.parametrize(("nodes", "stays_away"), [(3, False), (5, True)])
@pytest.mark.usefixtures("few_reads")
def test_a_node_stays_away_only_while_the_others_have_a_majority(
    nodes: int, stays_away: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def node_away(cluster: RoundCluster, context: RoundContext) -> Iterator[None]:
        """A pause stands in for `late_connection`, because the simulator has no connections."""
        node = context.divide().followers[0]
        with cluster.absence(node, Pause(node), 3 * context.election_s):
            yield

    monkeypatch.setitem(MODIFIERS, "node_away", Modifier(node_away, ("pause",), 1, ("any",)))
    run = run_correct("old_leader_reads[cut] + node_away", nodes, tmp_path)
    evidence = run.stored.evidence()
    pause, cut, *_ = fault_periods(evidence.timeline)
    writes = [op for op in evidence.history if op.ok and cut.since_s < op.invoked_s < op.completed_s < pause.until_s]
    assert isinstance(pause.fault, Pause)
    assert (pause.until_s - cut.since_s < COMPACTING.node.heartbeat_timeout_s) != stays_away  # In virtual time.
    assert bool(writes) == stays_away
    assert len(run.coverage.preconditions_met) == 1


@pytest.mark.parametrize("pair", ["idle + after_restart", "idle + then_restart"])
@pytest.mark.usefixtures("few_reads")
def test_a_modifier_shows_a_bug_that_its_round_alone_misses(pair: str, tmp_path: Path) -> None:
    control = Control("applied_index_split", settings=COMPACTING)

    def fails(name: str, seed: int) -> bool:
        return run_once(name, control, seed, tmp_path).verdict.is_violation

    assert any(fails(pair, seed) and not fails(planned_round(pair).name, seed) for seed in range(10))


@pytest.mark.usefixtures("few_reads")
def test_a_case_keeps_its_modifier_and_replays_it(tmp_path: Path) -> None:
    case = case_of("harmless").with_body(rounds=(planned_round("harmless + then_restart"),))
    first, second = (simulate(Case.from_json(case.to_json()), tmp_path) for _ in range(2))
    assert first.digest == second.digest
    assert first.coverage.hit["kill"] + first.coverage.hit["power_loss"] > 1  # The recovery phase kills once.


def test_an_unknown_modifier_is_named(tmp_path: Path) -> None:
    case = case_of("harmless").with_body(rounds=(planned_round("harmless + then_restarts"),))
    with pytest.raises(UserError, match=r"then_restarts.*then_restart"):
        simulate(case, tmp_path)
