"""Polled node statuses must not contradict each other."""

from __future__ import annotations

import contextlib
import math
from typing import Any

import msgspec
import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.statuses import statuses_are_consistent
from bench.core.errors import ViolationError
from bench.core.evidence import Evidence
from bench.core.status import NodeStatus, to_record
from bench.core.timeline import (
    Record,
    Started,
    StateDigest,
    Status,
)
from bench.core.verdict import Verdict
from bench.systems.bundled.konsul import KonsulDefinition
from faults.kinds import (
    ClockDrift,
    DiskLoss,
)
from node.raft import Raft, Role
from node.seeded_bugs import Parts
from tests.unit.bench.cases import run_with_recovery
from tests.unit.bench.records import active
from tools.fuzz_node.cases import case_of


def status(
    at_s: float, node: str, role: str = "Follower", term: int | None = 2, since_s: float = -1, **fields: Any
) -> Status:
    known = Status(at_s, node, at_s if since_s < 0 else since_s, role, term, 5, "5a", ("n1", "n2", "n3"))
    return msgspec.structs.replace(known, **fields)


def verdict(*timeline: Record) -> Verdict:
    """Return the verdict for a system that makes every claim."""
    return statuses_are_consistent(Evidence((), {}, timeline, guarantees=KonsulDefinition.guarantees)).verdict


def test_equal_applied_index_needs_equal_digest() -> None:
    assert verdict(status(1, "n1"), status(2, "n2", digest="5b")) is Verdict.INVALID
    assert verdict(status(1, "n1"), status(2, "n2", digest="6b", applied_index=6)) is Verdict.VALID


def test_different_state_digests_at_one_index_are_detected() -> None:
    digest = StateDigest(3.0, "n1", 9, "aa")
    assert verdict(digest, StateDigest(3.0, "n2", 9, "aa"), StateDigest(3.0, "n1", 10, "bb")) is Verdict.VALID
    assert verdict(digest, StateDigest(3.0, "n2", 9, "ab")) is Verdict.INVALID


def test_two_leaders_in_one_term_are_detected() -> None:
    assert verdict(status(1, "n1", "Leader"), status(9, "n2", "Leader")) is Verdict.INVALID
    assert verdict(status(1, "n1", "Leader"), status(9, "n2", "Leader", term=3)) is Verdict.VALID


@pytest.mark.parametrize(
    ("between", "expected"), [((), "VALID"), ((status(2, "n1"),), "INVALID"), ((Started(2, "n1"),), "INVALID")]
)
def test_a_deposed_leader_may_report_the_new_term_before_its_new_role(between: tuple[Record], expected: str) -> None:
    timeline = (status(1, "n1", "Leader"), *between, status(3, "n2", "Leader", 3), status(4, "n1", "Leader", 3))
    result = statuses_are_consistent(Evidence((), {}, timeline))
    assert result.verdict == expected
    assert "in term 3 n2 and n1 both reported being leader" in result.reason


def test_term_must_not_decrease_across_a_restart() -> None:
    started = Started(1.5, "n1")
    assert verdict(status(1, "n1", term=4), started, status(2, "n1", term=3)) is Verdict.INVALID


def test_unknown_term_is_not_a_decrease() -> None:
    assert verdict(status(1, "n1", term=4), status(2, "n1", term=None), status(3, "n1", term=4)) is Verdict.VALID
    assert verdict(status(1, "n1", term=4), status(2, "n1", term=None), status(3, "n1", term=3)) is Verdict.INVALID


def test_term_reset_to_zero_is_detected() -> None:
    timeline = (status(1, "n1", term=4), status(2, "n1", term=0))
    assert verdict(*timeline) is Verdict.INVALID
    assert statuses_are_consistent(Evidence((), {}, timeline)).anomaly == "term went back"


def test_term_0_is_unknown_unless_a_node_always_reports_its_term() -> None:
    assert to_record("n1", NodeStatus("n1"), 1.0, 1.1, always_has_term=False).term is None
    assert to_record("n1", NodeStatus("n1"), 1.0, 1.1, always_has_term=True).term == 0


def test_leaders_with_unknown_terms_may_be_successive() -> None:
    statuses = (
        status(1, "n1", "Leader", term=None),
        status(2, "n2", "Leader", term=None),
        status(3, "n1", "Leader", term=None),
    )
    assert verdict(*statuses) is Verdict.VALID


def test_leader_with_unknown_term_during_another_leadership_is_detected() -> None:
    statuses = status(1, "n1", "Leader"), status(2, "n2", "Leader", term=None), status(3, "n1", "Leader")
    assert (
        statuses_are_consistent(Evidence((), {}, statuses, guarantees={"leaders": "one-at-a-time"})).reason
        == "two leaders: n2 reported being leader, while n1 led in term 2"
    )


@pytest.mark.parametrize(("wiped", "result"), [("n1", "VALID"), ("n2", "INVALID")])
def test_only_a_wiped_node_starts_its_terms_anew(wiped: str, result: str) -> None:
    timeline = status(1, "n1", term=4), *active(DiskLoss(wiped), 1.5, 1.5), Started(1.5, "n1"), status(2, "n1", term=3)
    assert verdict(*timeline) == result
    assert verdict(*timeline, Started(3, "n1"), status(4, "n1", term=2)) is Verdict.INVALID


def test_two_leaders_in_one_term_are_detected_after_a_wipe() -> None:
    wiped = *active(DiskLoss("n3"), 2, 2), Started(2, "n3")
    assert verdict(status(1, "n1", "Leader"), *wiped, status(9, "n2", "Leader")) is Verdict.INVALID


@pytest.mark.parametrize(
    ("role", "restarts", "result"), [("Leader", 1, "INVALID"), ("Candidate", 0, "INVALID"), ("Candidate", 1, "VALID")]
)
def test_a_restart_may_by_default_lose_only_a_term_without_leadership(role: str, restarts: int, result: str) -> None:
    timeline = status(1, "n1", role, term=4), *[Started(1.5, "n1")] * restarts, status(2, "n1", term=3)
    assert statuses_are_consistent(Evidence((), {}, timeline)).verdict == result


@pytest.mark.parametrize(("since_s", "result"), [(0.9, "VALID"), (1.1, "INVALID")])
def test_only_a_concurrent_poll_may_return_an_older_term(since_s: float, result: str) -> None:
    assert verdict(status(1, "n1", term=4), status(2, "n1", term=3, since_s=since_s)) == result


def test_statuses_without_terms_or_digests_are_skipped() -> None:
    assert verdict(status(1, "n1", term=None, digest="")) is Verdict.SKIPPED


def test_leader_between_two_reports_of_another_is_an_overlap() -> None:
    before, after = status(1, "n1", "Leader"), status(3, "n1", "Leader")
    assert verdict(before, status(2, "n2", "Leader", term=3), after) is Verdict.INVALID
    assert verdict(before, after, status(4, "n2", "Leader", term=3)) is Verdict.VALID


def test_leaders_may_overlap_without_leases() -> None:
    statuses = status(1, "n1", "Leader"), status(2, "n2", "Leader", term=3), status(3, "n1", "Leader")
    assert statuses_are_consistent(Evidence((), {}, statuses)).verdict is Verdict.VALID


@pytest.mark.parametrize(("since_s", "at_s"), [(0.5, 2), (2, 3.5)])
def test_slow_poll_does_not_prove_an_overlap(since_s: float, at_s: float) -> None:
    other = status(at_s, "n2", "Leader", term=3, since_s=since_s)
    assert verdict(status(1, "n1", "Leader"), other, status(3, "n1", "Leader")) is Verdict.VALID


def test_overlap_is_ignored_after_excessive_drift() -> None:
    fast = active(ClockDrift("n2", 10.0), 0.5)
    leaders = status(1, "n1", "Leader"), status(2, "n2", "Leader", term=3), status(3, "n1", "Leader")
    assert verdict(*fast, *leaders) is Verdict.VALID


class EndlessLease(Raft):
    """A node that reports itself leader until it is deposed, even without a majority."""

    @property
    def lease_until_s(self) -> float:
        return math.inf if self.role is Role.LEADER else -math.inf


def test_endless_lease_is_detected_from_statuses() -> None:
    seeds = range(10, 30)  # The first ten miss it.
    assert Verdict.INVALID in (statuses_are_consistent(simulate(seed, EndlessLease)).verdict for seed in seeds)


def test_correct_nodes_pass() -> None:
    result = statuses_are_consistent(simulate(0, Raft))
    assert result.verdict is Verdict.VALID
    assert "digests compared" in result.reason


def simulate(seed: int, core: type[Raft]) -> Evidence:
    case = case_of(seed, 5)
    cluster = SimulatedCluster(case.plan, parts=Parts(raft=core))
    with contextlib.suppress(ViolationError), cluster.backend.opened():
        run_with_recovery(cluster, case)
    return cluster.backend.evidence()
