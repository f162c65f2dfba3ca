"""What nodes say of themselves when they are asked is no contradiction."""

from __future__ import annotations

import contextlib
import math

import pytest

from bench.checkers import statuses_are_consistent
from bench.core.cluster import NodeStatus, ViolationError, as_said
from bench.core.evidence import STATE_DIGEST, STATUS, Evidence, Record
from bench.core.nemesis import Nemesis
from bench.core.verdict import Verdict
from bench.search.explore import case_of
from bench.simulated.cluster import SimulatedCluster
from node.flaws import Parts
from node.raft import Raft, Role


def said(
    at_s: float, node: str, role: str = "Follower", term: int | None = 2, since_s: float = -1, **fields: object
) -> Record:
    known = {"applied_index": 5, "digest": "5a", "voters": ("n1", "n2", "n3"), "others": ()}
    began_s = at_s if since_s < 0 else since_s
    return {
        "event": STATUS,
        "at_s": at_s,
        "since_s": began_s,
        "node": node,
        "role": role,
        "term": term,
        **known,
        **fields,
    }


def verdict(*timeline: Record) -> Verdict:
    return statuses_are_consistent(Evidence((), {}, timeline)).verdict


def test_two_nodes_that_have_applied_as_much_have_applied_the_same() -> None:
    assert verdict(said(1, "n1"), said(2, "n2", digest="5b")) is Verdict.INVALID
    assert verdict(said(1, "n1"), said(2, "n2", digest="6b", applied_index=6)) is Verdict.VALID


def test_who_held_another_state_at_one_index_is_convicted_though_it_has_moved_on_since() -> None:
    held = {"event": STATE_DIGEST, "at_s": 3.0, "node": "n1", "index": 9, "digest": "aa"}
    assert verdict(held, {**held, "node": "n2"}, {**held, "index": 10, "digest": "bb"}) is Verdict.VALID
    assert verdict(held, {**held, "node": "n2", "digest": "ab"}) is Verdict.INVALID


def test_one_node_leads_in_a_term() -> None:
    assert verdict(said(1, "n1", "Leader"), said(9, "n2", "Leader")) is Verdict.INVALID
    assert verdict(said(1, "n1", "Leader"), said(9, "n2", "Leader", term=3)) is Verdict.VALID


def test_a_term_never_goes_back_also_not_by_a_restart() -> None:
    started = {"event": "restart", "at_s": 1.5, "node": "n1"}
    assert verdict(said(1, "n1", term=4), started, said(2, "n1", term=3)) is Verdict.INVALID


def test_a_term_that_is_unknown_for_a_while_is_no_step_back() -> None:
    assert verdict(said(1, "n1", term=4), said(2, "n1", term=None), said(3, "n1", term=4)) is Verdict.VALID
    assert verdict(said(1, "n1", term=4), said(2, "n1", term=None), said(3, "n1", term=3)) is Verdict.INVALID


def test_a_node_that_forgets_its_term_is_convicted_by_the_0_that_it_reports() -> None:
    assert verdict(said(1, "n1", term=4), said(2, "n1", term=0)) is Verdict.INVALID


def test_term_0_is_unknown_unless_a_node_always_reports_its_term() -> None:
    assert as_said(NodeStatus("n1"), always_has_term=False).term is None
    assert as_said(NodeStatus("n1"), always_has_term=True).term == 0


def test_two_nodes_that_led_in_unknown_terms_may_have_led_one_after_the_other() -> None:
    told = said(1, "n1", "Leader", term=None), said(2, "n2", "Leader", term=None), said(3, "n1", "Leader", term=None)
    assert verdict(*told) is Verdict.VALID


def test_who_leads_in_an_unknown_term_while_another_leads_is_convicted() -> None:
    told = said(1, "n1", "Leader"), said(2, "n2", "Leader", term=None), said(3, "n1", "Leader")
    assert statuses_are_consistent(Evidence((), {}, told)).reason == "n2 said that it led, while n1 led in term 2"


def test_a_node_that_came_back_without_its_disk_is_held_to_nothing() -> None:
    wiped = {"event": "restart", "at_s": 1.5, "node": "n1", "wipe": True}
    assert verdict(said(1, "n1", term=4), wiped, said(2, "n1", term=3)) is Verdict.UNKNOWN


def test_two_led_at_once_if_one_said_so_before_and_after_the_other() -> None:
    before, after = said(1, "n1", "Leader"), said(3, "n1", "Leader")
    assert verdict(before, said(2, "n2", "Leader", term=3), after) is Verdict.INVALID
    assert verdict(before, after, said(4, "n2", "Leader", term=3)) is Verdict.VALID


def test_two_may_lead_at_once_where_no_lease_is_promised() -> None:
    told = said(1, "n1", "Leader"), said(2, "n2", "Leader", term=3), said(3, "n1", "Leader")
    assert statuses_are_consistent(Evidence((), {}, told, leases=False)).verdict is Verdict.VALID


@pytest.mark.parametrize(("since_s", "at_s"), [(0.5, 2), (2, 3.5)])
def test_who_may_have_led_before_or_after_the_other_did_not_lead_at_once_for_certain(
    since_s: float, at_s: float
) -> None:
    other = said(at_s, "n2", "Leader", term=3, since_s=since_s)
    assert verdict(said(1, "n1", "Leader"), other, said(3, "n1", "Leader")) is Verdict.VALID


def test_what_rests_on_clocks_is_not_asked_where_they_differ() -> None:
    fast = {"event": "clock_rate", "at_s": 0.5, "node": "n2", "rate": 10.0}
    leaders = said(1, "n1", "Leader"), said(2, "n2", "Leader", term=3), said(3, "n1", "Leader")
    assert verdict(fast, *leaders) is Verdict.VALID


class Boastful(Raft):
    """Says that it leads for as long as nobody has deposed it, whether a majority hears it or not."""

    @property
    def lease_until_s(self) -> float:
        return math.inf if self.role is Role.LEADER else -math.inf


def test_nodes_that_call_themselves_leaders_for_too_long_are_convicted_by_what_they_say() -> None:
    assert Verdict.INVALID in (statuses_are_consistent(asked(seed, Boastful)).verdict for seed in range(20))


def test_nodes_that_do_not_are_acquitted() -> None:
    found = statuses_are_consistent(asked(0, Raft))
    assert found.verdict is Verdict.VALID
    assert "answers of nodes" in found.reason


def asked(seed: int, core: type[Raft]) -> Evidence:
    case = case_of(seed, 5)
    cluster = SimulatedCluster(case.plan, parts=Parts(raft=core))
    with contextlib.suppress(ViolationError), cluster.opened():
        Nemesis(cluster, case).play()
    return cluster.black_box_evidence()
