from __future__ import annotations

import random

import msgspec
import pytest

from bench.core.case import Case
from bench.core.operations import Join
from bench.core.schedule import Admin, Schedule
from faults.errors import UserError
from faults.kinds import (
    Cut,
    Kill,
)
from faults.links import Link
from tools.fuzz_node.cases import case_of
from tools.fuzz_node.schedules import LONG_S, generate

NODES = ("n1", "n2", "n3")


def schedule(*faults: Admin | Kill | Cut, length_s: float = 5.0) -> Schedule:
    return Schedule(nodes=NODES, members=NODES, length_s=length_s, faults=faults)


def resolve(name: str) -> str:
    return {"leader": "n2"}.get(name, name)


def test_seed_determines_schedule() -> None:
    first, again, other = (generate(random.Random(seed), 5) for seed in (7, 7, 8))
    assert first == again
    assert first != other


@pytest.mark.parametrize("seed", range(50))
def test_schedule_round_trips_through_json(seed: int) -> None:
    generated = generate(random.Random(seed), 2 + seed % 8)
    assert msgspec.json.decode(generated.to_json(), type=Schedule) == generated


def test_generated_faults_end_within_the_schedule() -> None:
    for seed in range(200):
        generated = generate(random.Random(seed), 5, length_s=6.0)
        assert all(fault.at_s + fault.for_s <= 6.0 + 1e-6 for fault in generated.faults)


def test_generated_faults_are_sorted() -> None:
    for seed in range(20):
        faults = generate(random.Random(seed), 5).faults
        assert [fault.at_s for fault in faults] == sorted(fault.at_s for fault in faults)


def test_late_bootstrap_fault_fits_a_short_schedule() -> None:
    assert case_of(1552, 2, length_s=1).schedule.faults[-1].at_s == 1


def test_some_generated_crashes_are_torn() -> None:
    crashes = [fault for seed in range(20) for fault in generate(random.Random(seed), 5).faults if type(fault) is Kill]
    assert {crash.during_fsync for crash in crashes} == {True, False}


def test_cut_without_targets_isolates_the_source() -> None:
    cut = Cut(at_s=0, sources=("leader",))
    assert set(cut.find_targets(NODES, resolve)) == {
        Link("n2", "n1"),
        Link("n2", "n3"),
        Link("n1", "n2"),
        Link("n3", "n2"),
    }


def test_inbound_cut_leaves_outbound_links() -> None:
    cut = Cut(at_s=0, targets=("n1",), both_ways=False)
    assert set(cut.find_targets(NODES, resolve)) == {Link("n2", "n1"), Link("n3", "n1")}


def test_resolved_role_is_not_cut_from_itself() -> None:
    cut = Cut(at_s=0, sources=("leader",), targets=("n2", "n3"), both_ways=False)
    assert set(cut.find_targets(NODES, resolve)) == {Link("n2", "n3")}


def test_unknown_node_is_rejected() -> None:
    with pytest.raises(UserError, match=r"fault 0 \(Kill\) names n9; there are n1, n2, n3, leader"):
        schedule(Kill(at_s=0, node="n9"))


def test_fault_that_outlasts_schedule_is_rejected() -> None:
    with pytest.raises(UserError, match="lasts until 7 s, but the schedule ends at 5 s"):
        schedule(Kill(at_s=3, for_s=4, node="n1"))


def test_cut_with_overlapping_or_empty_sides_is_rejected() -> None:
    with pytest.raises(UserError, match="both sides"):
        schedule(Cut(at_s=0, sources=("n1",), targets=("n1", "n2")))
    with pytest.raises(UserError, match="sources or targets"):
        schedule(Cut(at_s=0))


def test_join_with_explicit_address_is_rejected() -> None:
    with pytest.raises(UserError, match=r"Admin sets an address for n2"):
        schedule(Admin(at_s=0, node="leader", request=Join("n2", "192.0.2.1:7000")))


def test_reserved_names_and_unknown_members_are_rejected() -> None:
    with pytest.raises(UserError, match="names must be unique"):
        Schedule(nodes=("leader", "n1"), members=("n1",), length_s=1, faults=())
    with pytest.raises(UserError, match="members"):
        Schedule(nodes=NODES, members=("n4",), length_s=1, faults=())


@pytest.mark.parametrize(
    ("json", "message"),
    [
        (b'{"nodes": ["n1', "truncated"),
        (b'{"nodes": ["n1"], "members": ["n1"], "length_s": 1, "faults": [{"fault": "Flood"}]}', "Flood"),
        (b'{"nodes": ["n1"], "members": ["n1"], "length_s": -1, "faults": []}', "length_s"),
        (b'{"nodes": ["n1"], "members": ["n1"], "length_s": 1, "faults": [], "seed": 1}', "seed"),
    ],
)
def test_invalid_schedule_is_rejected_with_reason(json: bytes, message: str) -> None:
    with pytest.raises(UserError, match=message):
        Case.from_json(b'{"version": 3, "body": {"kind": "schedule", %b}' % json.removeprefix(b"{"))


@pytest.mark.parametrize("seed", range(20))
def test_long_schedule_has_long_inbound_cut_of_leader(seed: int) -> None:
    faults = generate(random.Random(seed), 5, length_s=LONG_S).faults
    assert any(isinstance(fault, Cut) and fault.targets == ("leader",) and fault.for_s > 10 for fault in faults)


def test_repeated_schedule_runs_rounds_in_sequence() -> None:
    once = Schedule(nodes=("n1",), members=("n1",), length_s=2.0, faults=(Kill(at_s=0.5, for_s=1.0, node="n1"),))
    twice = once.repeated(2)
    assert twice.length_s == 4.0
    assert [fault.at_s for fault in twice.faults] == [0.5, 2.5]
