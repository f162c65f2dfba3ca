"""Each case in which unserved requests are no unproven outage, beside the nearest one in which they are."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

import pytest

from bench.checkers.outages.unproven_outages import service_resumes_during_faults
from bench.core.evidence import Evidence
from bench.core.expected import LEADER_DISK_HANG, Expected
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.timeline import BenchFroze, Probed, Record, ScenarioEnded, ShardsFound, Started, Status
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import Cut, Delay, Pause, Reset, SlowDisk
from tests.unit.bench.records import NODES, BusyDisk, active, in_order, links

OK = Response(Outcome.OK)
LOST = Response(Outcome.UNKNOWN, "no response")
PUT = Put("k", "v")
READ = Get("k", Freshness.LINEARIZABLE)
FAULT_S = 1.0
MAJORITY = ("n2", "n3")


def sent(
    since_s: float, until_s: float, request: Request = PUT, response: Response = LOST, to: Sequence[str] = MAJORITY
) -> list[Operation]:
    """Return a request to each node for every tenth of a second."""
    times_s = [tenth / 10 for tenth in range(round(10 * since_s), round(10 * until_s))]
    return [Operation(0, node, request, response, at_s, at_s + 0.01) for at_s in times_s for node in to]


def leads(node: str, at_s: float) -> Status:
    return Status(at_s, node, at_s, "Leader", None)


def is_unproven(healed_s: float, history: Iterable[Operation], *records: Record) -> bool:
    """Return whether the check warns of a run in which n1 is paused until `healed_s`."""
    starts = (Started(0, node) for node in NODES)
    timeline = in_order(*starts, *active(Pause("n1"), FAULT_S, healed_s), *records, ScenarioEnded(healed_s + 1))
    return bool(service_resumes_during_faults(Evidence(tuple(history), {}, timeline)))


@pytest.mark.parametrize(("first_s", "warns"), [(3.5, False), (2.5, True)])
def test_a_failover_may_take_two_seconds_from_the_first_request(first_s: float, warns: bool) -> None:
    assert is_unproven(5, sent(first_s, 5)) == warns


def test_a_wait_for_a_leader_counts_as_a_request() -> None:
    assert is_unproven(5, sent(4, 5), Probed(4, "n2", client=0, since_s=FAULT_S))


@pytest.mark.parametrize(("served_s", "warns"), [(4.5, False), (1.5, True), (5.5, True)])
def test_only_a_response_shortly_before_the_heal_ends_an_outage(served_s: float, warns: bool) -> None:
    assert is_unproven(5, [*sent(1, 5), *sent(served_s, served_s + 0.1, response=OK)]) == warns


def test_the_time_for_which_the_bench_was_frozen_does_not_count() -> None:
    assert not is_unproven(5, sent(1, 5), BenchFroze(4.5, since_s=2, lasted_s=2.5))


@pytest.mark.parametrize(("healed_s", "warns"), [(5.5, False), (6.5, True)])
def test_an_election_over_slow_links_gets_ten_delays_more(healed_s: float, warns: bool) -> None:
    delay = active(Delay(links=links("n2->n3", "n3->n2"), latency_ms=300), FAULT_S)
    assert is_unproven(healed_s, sent(1, healed_s), *delay) == warns


def test_a_redirect_over_slow_links_says_nothing_about_the_leader() -> None:
    delay = active(Delay(links=links("n2->n3", "n3->n2"), latency_ms=300), FAULT_S)
    assert not is_unproven(8, sent(1, 8, response=Response(Outcome.FAILED, redirect_to="n3")), *delay)


@pytest.mark.parametrize(("node", "warns"), [("n2", False), ("n1", True)])
def test_a_majority_cannot_serve_clients_that_are_cut_off_from_it(node: str, warns: bool) -> None:
    cut = active(Cut(links=links(f"client->{node}")), FAULT_S)
    assert is_unproven(6, sent(1, 6), *cut) == warns


@pytest.mark.parametrize(("reconnected_s", "warns"), [(2, True), (5, False)])
def test_an_outage_begins_once_clients_reach_the_majority_again(reconnected_s: float, warns: bool) -> None:
    assert is_unproven(6, sent(1, 6), *active(Cut(links=links("client->n2")), FAULT_S, reconnected_s)) == warns


@pytest.mark.parametrize(("tried", "warns"), [("n2", False), ("n3", True)])
def test_under_latency_a_request_to_a_follower_that_clients_cannot_reach_says_nothing(tried: str, warns: bool) -> None:
    delay = active(Delay(links=links("n2->n3", "n3->n2"), latency_ms=300), FAULT_S)
    cut = active(Cut(links=links("client->n2")), FAULT_S)
    assert is_unproven(8, sent(1, 8, to=[tried]), leads("n3", 0.5), *delay, *cut) == warns


@pytest.mark.parametrize(
    ("healed_s", "statuses", "warns"),
    [
        pytest.param(4, [leads("n1", 0.5)], False, id="still electing"),
        pytest.param(5, [leads("n1", 0.5)], True, id="electing for too long"),
        pytest.param(4, [leads("n1", 0.5), leads("n2", 2)], True, id="elected"),
        pytest.param(4, [], True, id="no statuses"),
    ],
)
def test_a_split_vote_gets_the_time_for_another_election(healed_s: float, statuses: list[Status], warns: bool) -> None:
    assert is_unproven(healed_s, sent(1, healed_s), *statuses) == warns


@pytest.mark.parametrize(("leaders", "warns"), [([], False), (["n3"], False), (["n2"], True)])
def test_the_refusals_of_one_node_count_only_if_it_leads(leaders: list[str], warns: bool) -> None:
    assert is_unproven(6, sent(1, 6, to=["n2"]), *(leads(node, 2) for node in leaders)) == warns


@pytest.mark.parametrize(
    ("records", "warns"),
    [
        pytest.param([leads("n3", 2)], True, id="rivals"),
        pytest.param([], False, id="one leader"),
        pytest.param([leads("n3", 5.9)], False, id="a new leader at the end"),
        pytest.param([leads("n3", 2), Status(4, "n3", 4, "Follower", None)], False, id="one steps down"),
        pytest.param([leads("n3", 2), ShardsFound(0, ("k", "other"))], False, id="shards"),
    ],
)
def test_a_majority_that_was_not_tried_counts_only_if_it_has_rival_leaders(records: list[Record], warns: bool) -> None:
    assert is_unproven(6, sent(1, 6, to=["n1"]), leads("n2", 2), *records) == warns


@pytest.mark.parametrize(("invoked_s", "warns"), [(5.9, False), (5.5, True)])
def test_a_request_just_before_the_heal_may_still_be_on_its_way(invoked_s: float, warns: bool) -> None:
    pending = [Operation(0, node, PUT, OK, invoked_s, 6.1) for node in MAJORITY]
    assert is_unproven(6, [*sent(1, 2), *pending]) == warns


@pytest.mark.parametrize(("resumed_s", "warns"), [(5.5, False), (3, True), (1, True)])
def test_readers_get_time_to_try_again_once_the_writes_resume(resumed_s: float, warns: bool) -> None:
    writes = [*sent(1, resumed_s), *sent(resumed_s, 6, response=OK)]
    assert is_unproven(6, [*writes, *sent(1, 6, READ)]) == warns


def test_a_leader_from_after_the_heal_was_not_tried_during_the_fault() -> None:
    assert not is_unproven(4, sent(1, 4), leads("n1", 0.5), leads("n2", 4.2))


def test_no_service_is_due_once_the_majority_is_lost() -> None:
    assert not is_unproven(6, sent(1, 6), *active(Pause("n2"), 2))


@pytest.mark.parametrize("slow", [SlowDisk, BusyDisk])
def test_a_slow_disk_of_the_leader_can_be_declared(slow: type[SlowDisk | BusyDisk]) -> None:
    disk = active(slow("n2", 300), FAULT_S, 8)
    timeline = in_order(*(Started(0, node) for node in NODES), leads("n2", 0.5), *disk, ScenarioEnded(9))
    evidence = Evidence(tuple(sent(1, 8)), {}, timeline)

    (unproven,) = service_resumes_during_faults(evidence)
    assert "wait for a response during the fault" in unproven.advice[0]
    declared = replace(evidence, expected=(Expected(outage="any", fault=LEADER_DISK_HANG),))
    assert not service_resumes_during_faults(declared)


def test_a_fault_without_a_duration_has_no_outage() -> None:
    assert not is_unproven(6, sent(1, 6, response=OK), *active(Reset(links=links("n2->n3")), 3, 3))


def test_a_request_after_the_heal_says_nothing_about_slow_links() -> None:
    delay = active(Delay(links=links("n2->n3", "n3->n2"), latency_ms=300), FAULT_S)
    assert not is_unproven(8, [*sent(1, 2), *sent(8.5, 9)], *delay)


def test_the_writes_of_one_shard_do_not_end_the_outage_of_another() -> None:
    other = sent(5.5, 6, Put("other", "v"), OK)
    assert is_unproven(6, [*sent(1, 6), *other], ShardsFound(0, ("k", "other")))
