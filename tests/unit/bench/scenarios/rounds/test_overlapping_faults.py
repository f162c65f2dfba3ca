"""The round `overlapping_faults`: its observation, its small clusters, and its shrinking."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.core.case import Case, PlannedRound, Rounds
from bench.core.steps import Steps
from bench.core.timeline import FaultBegan
from bench.core.verdict import Verdict
from bench.scenarios.steps.from_rounds import candidate_steps
from faults.kinds import Cut, Fault, Kill, Pause
from tests.round_cases import simulate
from tests.unit.bench.scenarios.rounds.controls import COMPACTING

pytestmark = pytest.mark.usefixtures("few_reads")


def burst(*left_out: str, nodes: int = 3, seeded_bug: str | None = None, seed: int = 2) -> Case:
    body = Rounds(nodes=nodes, left_out=("full_restart", *left_out), rounds=(PlannedRound("overlapping_faults", seed),))
    return Case(seed=seed, seeded_bug=seeded_bug, settings=COMPACTING, body=body)


@pytest.mark.parametrize(
    ("second", "is_met"),
    [
        (Pause("n3", at_s=0.5, for_s=0.2), True),
        (Pause("n3", at_s=1.5, for_s=0.2), False),
        (Pause("n2", at_s=0.5, for_s=0.2), False),
        (Cut(sources=("n2",), both_ways=False, at_s=0.5, for_s=0.2), False),
    ],
    ids=["overlap", "in turn", "node is down", "link is idle"],
)
def test_only_faults_that_overlap_and_hit_count(
    second: Fault, is_met: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.scenarios.rounds.random_faults.draw_schedule", lambda *_: [Kill("n2", for_s=1), second])
    assert bool(simulate(burst("slow_disk"), tmp_path).coverage.preconditions_met) == is_met


@pytest.mark.parametrize("case", [burst(nodes=2), burst("cut")], ids=["two nodes", "no cuts"])
def test_the_round_needs_no_minority_to_cut_off(case: Case, tmp_path: Path) -> None:
    run = simulate(case, tmp_path)
    assert run.verdict is Verdict.VALID
    assert run.coverage.preconditions_met


def test_leaving_out_a_kind_keeps_the_other_faults(tmp_path: Path) -> None:
    def scheduled(case: Case) -> list[Fault]:
        records = simulate(case, tmp_path).stored.evidence().records(FaultBegan)
        return [record.fault for record in records if record.fault.for_s]

    faults = scheduled(burst())
    others = [fault for fault in faults if fault.kind != "pause"]
    assert 0 < len(others) < len(faults)
    assert scheduled(burst("pause")) == others


def test_a_violation_recurs_in_plain_steps(tmp_path: Path) -> None:
    def as_steps(case: Case) -> Iterator[Case]:
        run = simulate(case, tmp_path)
        for steps in candidate_steps(run.decisive, run.stored.evidence(), case):
            yield replace(case, body=Steps(nodes=3, steps=steps))

    cases = (case for seed in range(4) for case in as_steps(burst(seeded_bug="ack_on_append", seed=seed)))
    failing = next(case for case in cases if simulate(case, tmp_path).verdict is Verdict.INVALID)
    assert not simulate(replace(failing, seeded_bug=None), tmp_path).verdict.is_violation
