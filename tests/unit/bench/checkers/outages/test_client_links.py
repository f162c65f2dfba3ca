"""A fault on the client link of n1 excuses an outage, proven or not, only while n1 could lead the majority."""

import math
from collections.abc import Sequence

import pytest

from bench.checkers.outages.liveness import healthy_majority_is_available
from bench.checkers.outages.unproven_outages import service_resumes_during_faults
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import Killed, Ready, Record, ScenarioEnded, ShardsFound, Started, Status
from bench.core.verdict import CheckResult, Verdict
from bench.workloads.key_value.requests import Put
from faults.kinds import Cut, Delay, Fault, Pause, SlowDisk, Strand
from faults.links import CLIENT
from tests.unit.bench.records import NODES, active, in_order, links

LOST = Response(Outcome.UNKNOWN, "no response")
END_S = 40
NO_CLIENTS = Cut(sources=(CLIENT,), targets=("n1",))
UNPLUGGED = Cut(sources=("n1",), targets=("n2", "n3", CLIENT))


def reports(node: str, role: str, at_s: float = 0.5) -> Status:
    return Status(at_s, node, at_s, role, None)


def without_service(*records: Record, until_s: int = END_S) -> Evidence:
    """Return a run in which no node serves a write from 2 s on."""
    times_s = [half / 2 for half in range(4, 2 * until_s)]
    history = tuple(Operation(0, node, Put("k", "v"), LOST, at_s, at_s + 0.1) for at_s in times_s for node in NODES)
    starts = (Started(0, node) for node in NODES)
    return Evidence(history, {}, in_order(*starts, Ready(0, 0), *records, ScenarioEnded(until_s)))


def availability(*records: Record) -> CheckResult:
    return healthy_majority_is_available(without_service(*records))[0]


STATES: dict[str, tuple[Sequence[Fault], Sequence[Record], bool]] = {
    "unplugged": ([UNPLUGGED], [reports("n1", "Leader")], False),
    "killed": ([NO_CLIENTS], [Killed(1, "n1")], False),
    "paused": ([NO_CLIENTS, Pause("n1")], [], False),
    "cut off by two faults": ([NO_CLIENTS, Cut(links=links("n1->n2")), Cut(links=links("n3->n1"))], [], False),
    "unable to send": ([NO_CLIENTS, Cut(sources=("n1",), both_ways=False)], [], False),
    "unable to receive": ([NO_CLIENTS, Cut(targets=("n1",), both_ways=False)], [], False),
    "behind a huge latency": ([Delay(sources=("n1",), targets=("n2", "n3", CLIENT), latency_ms=9000)], [], False),
    "cut off, with slow clients": ([Delay(links=links("client->n1"), latency_ms=900), Cut(sources=("n1",))], [], False),
    "cut off, with shards": ([UNPLUGGED], [ShardsFound(0, ("k", "other"))], False),
    "a follower": ([NO_CLIENTS], [reports("n2", "Leader")], False),
    "the leader": ([NO_CLIENTS], [reports("n1", "Leader")], True),
    "perhaps the leader": ([NO_CLIENTS], [], True),
    "perhaps the leader of a shard": ([NO_CLIENTS], [reports("n2", "Leader"), ShardsFound(0, ("k", "other"))], True),
    "one of two leaders": ([NO_CLIENTS], [reports("n1", "Leader"), reports("n2", "Leader")], True),
    "perhaps the successor of a paused leader": ([NO_CLIENTS, Pause("n2")], [reports("n2", "Leader")], True),
    "perhaps the successor of a leader that stepped down": (
        [NO_CLIENTS],
        [reports("n2", "Leader"), reports("n2", "Follower", 1.5)],
        True,
    ),
    "perhaps the successor of a leader that is not polled": (
        [NO_CLIENTS, Delay(links=links("client->n2"), latency_ms=1)],
        [reports("n2", "Leader")],
        True,
    ),
    "connected to one follower": ([Cut(sources=("n1",), targets=("n2", CLIENT))], [], True),
    "cut off at one port": ([NO_CLIENTS, Cut(sources=("n1",), port="gossip")], [], True),
    "able to reconnect": ([NO_CLIENTS, Strand(sources=("n1",))], [], True),
    "on a hung disk": ([NO_CLIENTS, SlowDisk("n1", 9000)], [], True),
}
"""The faults from 1 s on, further records, and whether n1 could then lead."""


def records_of(state: str, healed_s: float = math.inf) -> list[Record]:
    faults, records, _ = STATES[state]
    return [*records, *(record for fault in faults for record in active(fault, 1, healed_s))]


@pytest.mark.parametrize("state", STATES)
def test_an_outage_is_excused_only_if_the_node_could_lead(state: str) -> None:
    *_, could_lead = STATES[state]
    assert availability(*records_of(state)).verdict is (Verdict.SKIPPED if could_lead else Verdict.OUTAGE)


@pytest.mark.parametrize("state", STATES)
def test_an_unproven_outage_is_excused_only_if_the_node_could_lead(state: str) -> None:
    *_, could_lead = STATES[state]
    assert bool(service_resumes_during_faults(without_service(*records_of(state, 9), until_s=10))) != could_lead


@pytest.mark.parametrize("fault", [Pause("n1"), Cut(sources=("n1",))], ids=["pause", "cut"])
@pytest.mark.parametrize(("healed_s", "due_s"), [(24, None), (28, 25)])
def test_the_deadline_runs_only_while_the_node_is_out(fault: Fault, healed_s: float, due_s: float | None) -> None:
    assert availability(*active(NO_CLIENTS, 1), *active(fault, 15, healed_s)).at_s == due_s


def test_successive_faults_keep_the_node_out() -> None:
    faults = [*active(NO_CLIENTS, 1), *active(Pause("n1"), 1, 8), *active(Cut(sources=("n1",)), 7, 15)]
    assert availability(*faults).at_s == 12


@pytest.mark.parametrize(
    ("records", "due_s"),
    [
        pytest.param([], 27, id="it could lead again"),
        pytest.param([Killed(9, "n1")], 12, id="it is down"),
        pytest.param([reports("n2", "Leader", 5)], 12, id="another node leads"),
    ],
)
def test_the_backoff_after_the_heal_excuses_only_while_the_node_could_lead(records: list[Record], due_s: float) -> None:
    assert availability(*active(UNPLUGGED, 1, 9), *records).at_s == due_s
