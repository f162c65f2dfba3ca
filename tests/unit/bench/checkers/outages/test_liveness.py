"""A healthy majority must elect a leader and serve clients, and a healed cluster must recover."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.backends.simulated.observer import Observer
from bench.checkers.certainty import is_certain
from bench.checkers.majorities import majorities
from bench.checkers.notes import with_notes
from bench.checkers.outages.liveness import healthy_majority_is_available, service_recovers
from bench.core.case import Case, Settings
from bench.core.errors import ViolationError
from bench.core.evidence import Evidence, TraceRecord
from bench.core.expected import Expected
from bench.core.operations import Join, Leave, Operation, Outcome, Request, Response, WriteAttempt
from bench.core.schedule import Schedule
from bench.core.timeline import (
    ApplicationStarted,
    BenchFailed,
    BenchFroze,
    Bypassed,
    Exited,
    Killed,
    Logged,
    Probed,
    Ready,
    Record,
    RecoveryBegan,
    RecoveryFailure,
    RecoveryFinished,
    RecoveryOutcome,
    ScenarioEnded,
    ShardsFound,
    ShutDown,
    Started,
    Status,
)
from bench.core.verdict import CheckResult, Verdict, distinct_violations
from bench.core.workload import OpGenerator, Rate
from bench.runs.checking import check_all
from bench.workloads.key_value.generators import distinct_writes
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import (
    KINDS,
    AnyFault,
    Bandwidth,
    ClockDrift,
    ClockJump,
    Cut,
    Delay,
    DiskLoss,
    FailedFsync,
    FullDisk,
    JoinAtWrongAddress,
    MessageFaults,
    Move,
    PacketLoss,
    Pause,
    Reset,
    SlowDisk,
    Toxic,
)
from faults.links import CLIENT, Link, Mode, peer_links
from node.raft import Raft
from node.seeded_bugs import Parts, load
from tests.plans import plan
from tests.unit.bench.cases import run_with_recovery
from tests.unit.bench.checkers.expectations import entries, suggested
from tests.unit.bench.records import Congestion, active, in_order, links
from tools.fuzz_node.cases import case_of
from tools.fuzz_node.simulation import simulate

OK = Response(Outcome.OK)
LOST = Response(Outcome.UNKNOWN, "no response")
REFUSED = Response(Outcome.FAILED, "bad request")
PUT = Put("k", "v")
FRESH = Get("k", Freshness.LINEARIZABLE)
THREE, FIVE = ("n1", "n2", "n3"), ("n1", "n2", "n3", "n4", "n5")
END_S = 30.0
OVER = ScenarioEnded(END_S)


def availability(evidence: Evidence) -> CheckResult:
    """Return the result for the first kind of outage, or the one that passes."""
    return healthy_majority_is_available(evidence)[0]


def event_at(at_s: float, event: str, **fields: object) -> TraceRecord:
    return {"at_s": at_s, "event": event, **fields}


def leads(since_s: float, until_s: float | None, term: int = 2) -> tuple[TraceRecord, ...]:
    return event_at(since_s, "role", role="Leader", term=term), event_at(since_s, "lease", until_s=until_s, term=term)


def membership(at_s: float, nodes: Iterable[str] = THREE) -> TraceRecord:
    return event_at(at_s, "membership", voters=tuple(nodes), others=(), index=1, term=1)


def up(nodes: Iterable[str] = THREE, **more: Iterable[TraceRecord]) -> dict[str, tuple[TraceRecord, ...]]:
    """Return traces of nodes that start at time 0 with the configuration."""
    nodes = tuple(nodes)
    return {node: (event_at(0.0, "start"), membership(0.0, nodes), *more.get(node, ())) for node in nodes}


def operation(
    at_s: float, request: Request, response: Response = LOST, node: str = "n1", attempts: tuple[WriteAttempt, ...] = ()
) -> Operation:
    return Operation(0, node, request, response, at_s, at_s + 0.5, attempts)


def evidence_of(
    traces: Mapping[str, tuple[TraceRecord, ...]], *timeline: Record, history: tuple[Operation, ...] = ()
) -> Evidence:
    """Return the evidence of a run in which the bench has recorded each traced start."""
    starts = [
        Started(record["at_s"], node)
        for node, trace in traces.items()
        for record in trace
        if record["event"] == "start"
    ]
    return Evidence(history, traces, in_order(*timeline, *starts, OVER))


def check(
    *history: Operation,
    timeline: Iterable[Record] = (),
    traces: Mapping[str, tuple[TraceRecord, ...]] | None = None,
    settings: Settings | None = None,
) -> CheckResult:
    evidence = evidence_of(up() if traces is None else traces, *timeline, history=history)
    evidence = replace(evidence, settings=settings or Settings())
    return with_notes(availability(evidence), evidence)


LED = up(n1=leads(1.0, None))


# A leader


@pytest.mark.parametrize("leader", ["n2", None])
def test_an_outage_begins_with_the_node_that_should_have_served(leader: str | None) -> None:
    responses = {"n1": REFUSED, "n2": REFUSED, "n3": LOST}
    history = [operation(at_s, PUT, responses[node], node) for at_s in range(1, 20) for node in THREE]
    statuses = [Status(0.5, leader, 0.5, "Leader", 2)] if leader else []
    result = check(*history, timeline=[*(Started(0, node) for node in THREE), *statuses], traces={})
    assert result.details[0].startswith(f"requests to {leader or 'n3'} ")


@pytest.mark.parametrize(("leader", "is_advised"), [("n3", True), ("n1", False)])
def test_only_a_missing_successor_gets_advice_on_the_election_timeout(leader: str, is_advised: bool) -> None:
    result = check_history(requests(), Status(0.5, leader, 0.5, "Leader", 2), *active(Pause("n3"), 1))
    assert any("10 s" in line and "election timeout" in line for line in result.advice) == is_advised


@pytest.mark.parametrize(
    ("terms", "healed_s", "elected_s", "is_advised"),
    [((2, 3), 30, None, True), ((2, 3, 4), 30, None, False), ((), 60, 61, False), ((), 70, 55, True)],
    ids=["one election", "repeated elections", "no leader in a minute", "a late leader"],
)
def test_the_election_timeout_is_not_blamed_for_a_failover_that_cannot_succeed(
    terms: tuple[int, ...], healed_s: int, elected_s: int | None, is_advised: bool
) -> None:
    statuses = [Status(0.5 + 4 * step, "n1", 0.5 + 4 * step, "Follower", term) for step, term in enumerate(terms)]
    if elected_s:
        statuses.append(Status(elected_s, "n1", elected_s, "Leader", 3))
    starts = [Started(0.0, node) for node in THREE]
    old_leader = [Status(0.5, "n3", 0.5, "Leader", 2), *active(Pause("n3"), 1, healed_s)]
    timeline = in_order(*starts, *old_leader, *statuses, ScenarioEnded(healed_s + 5))
    result = availability(Evidence(tuple(requests(2, healed_s)), {}, timeline))
    assert result.verdict is Verdict.OUTAGE
    assert any("election timeout" in line for line in result.advice) == is_advised


def test_leaderless_majority_fails_at_the_deadline() -> None:
    result = check()
    assert result.verdict == Verdict.OUTAGE
    assert result.at_s == 10.0
    assert result.until_s == 30.0
    expected = "n1, n2, n3 were up and connected, but had no leader for 30.0 s from 0.0000"
    assert result.reason == expected


def test_expired_lease_ends_a_leadership() -> None:
    assert check(traces=up(n1=leads(1.0, 5.0))).reason.endswith("no leader for 25.0 s from 5.0000")
    assert check(traces=up(n1=leads(1.0, 5.0), n2=leads(14.0, 21.0, 3))).verdict is Verdict.VALID


def test_valid_result_reports_the_healthy_time() -> None:
    result = check(traces=LED)
    assert result.verdict is Verdict.VALID
    assert result.reason == "no outage of 10 s in 30.0 s with a healthy majority"
    served = check(Operation(0, "n1", PUT, OK, 2.0, 2.1), traces=LED)
    assert served.reason == f"{result.reason}; writes waited up to 0.10 s"


def test_deadline_grows_with_the_election_timeout() -> None:
    slow = Settings().with_profile("high-latency")
    led = up(n1=leads(15.0, None))
    assert check(traces=led).verdict == Verdict.OUTAGE
    assert check(traces=led, settings=slow).verdict == Verdict.VALID


def on_two(fault: Callable[[str], AnyFault], until_s: float = math.inf) -> list[Record]:
    """Return the records of a fault that begins on n1 and n2 at 1 s. Only that of n1 ends at `until_s`."""
    return [*active(fault("n1"), 1.0, until_s), *active(fault("n2"), 1.0)]


PAIRS = links("n1->n2", "n2->n3", "n3->n1")
UNHEALTHY: dict[str, list[Record]] = {
    "down": [Killed(1.0, "n1"), Killed(1.0, "n2")],
    "dead": [Exited(14.0, "n1", 1), Exited(14.0, "n2", 1)],
    "shut down": [ShutDown(1.0, "n1"), ShutDown(1.0, "n2")],
    "shutting down": [Killed(1.0, "n1"), ShutDown(29.0, "n2", forced=True, since_s=1.0)],
    "never started again": [Killed(1.0, "n1"), Killed(1.0, "n2"), Started(2.0, "n1"), Started(2.0, "n2")],
    "paused": on_two(Pause),
    "full disk": on_two(FullDisk),
    "failed fsync": on_two(FailedFsync),
    "slow disk": on_two(lambda node: SlowDisk(node, 500)),
    "clock": on_two(lambda node: ClockDrift(node, 0.2)),
    "moved": on_two(Move, 2.0),
    "cut": active(Cut(links=PAIRS), 1.0),
    "delay": active(Delay(links=PAIRS, latency_ms=200, jitter_ms=10), 1.0),
    "limit": active(Bandwidth(links=PAIRS, rate_kib_s=8), 1.0),
    "noise": active(MessageFaults(loss=0.1), 1.0),
    "late": active(Delay(links=PAIRS, latency_ms=20_000, jitter_ms=3000), 1.0, 2.0),
}


@pytest.mark.parametrize("why", UNHEALTHY)
def test_faults_on_two_of_three_nodes_leave_liveness_skipped(why: str) -> None:
    result = check(timeline=UNHEALTHY[why])
    assert result.verdict is Verdict.SKIPPED
    assert result.reason == "it needs a majority that stays healthy for 10 s"


def test_the_deadline_runs_as_soon_as_slow_disks_have_healed() -> None:
    healed = [*active(SlowDisk("n1", 25_000), 1.0, 2.0), *active(SlowDisk("n2", 25_000), 1.0, 2.0)]
    assert check(timeline=healed).verdict is Verdict.OUTAGE


HEALED: dict[str, list[Record]] = {
    "down": UNHEALTHY["down"],
    "paused": on_two(Pause, 2.0),
    "slow disk": on_two(lambda node: SlowDisk(node, 500), 2.0),
    "clock": on_two(lambda node: ClockDrift(node, 0.2), 2.0),
    "cut": active(Cut(links=PAIRS), 1.0, 2.0),
    "delay": active(Delay(links=PAIRS, latency_ms=200, jitter_ms=10), 1.0, 2.0),
    "failed fsync": on_two(FailedFsync, 2.0),
}


def test_an_exit_does_not_excuse_an_outage_long_before_it() -> None:
    assert check(timeline=[Exited(29.0, "n1", 1), Exited(29.0, "n2", 1)]).verdict is Verdict.OUTAGE


@pytest.mark.parametrize(
    ("fault", "verdict"),
    [
        (FullDisk("n2"), Verdict.OUTAGE),
        (FailedFsync("n2"), Verdict.OUTAGE),
        (SlowDisk("n2", 500), Verdict.SKIPPED),
        (Pause("n2"), Verdict.SKIPPED),
    ],
    ids=["full_disk", "failed_fsync", "slow_disk", "pause"],
)
def test_an_exit_at_a_disk_error_does_not_excuse_the_outage_before_it(fault: AnyFault, verdict: Verdict) -> None:
    """A disk error shows that n2 was still alive. Under another fault, it may have been dying before the deadline."""
    timeline = [Killed(1.0, "n3"), *active(fault, 12.0), Exited(12.5, "n2", 1)]
    assert check(timeline=timeline).verdict is verdict


@pytest.mark.parametrize("why", HEALED)
def test_healed_fault_excuses_nothing(why: str) -> None:
    started = up(n1=[event_at(3.0, "start")])
    result = check(timeline=HEALED[why], traces=started)
    assert result.verdict is Verdict.OUTAGE


FAULTS: list[AnyFault] = [
    FullDisk(node="follower"),
    SlowDisk(node="follower", latency_ms=200),
    Move(node="follower"),
    JoinAtWrongAddress(node="follower"),
]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: type(fault).__name__)
def test_fault_on_a_role_affects_only_the_node_that_had_it(fault: AnyFault) -> None:
    down = Killed(1.0, "n3")
    assert check(timeline=[down, *active(fault, 1.0, 26.0, follower="n2")]).verdict is Verdict.SKIPPED
    assert check(timeline=[down, *active(fault, 1.0, 26.0, follower="n3")]).verdict is Verdict.OUTAGE


@pytest.mark.parametrize(("paused", "verdict"), [(["n5"], Verdict.OUTAGE), (["n4", "n5"], Verdict.SKIPPED)])
def test_only_a_majority_of_each_role_must_serve(paused: list[str], verdict: Verdict) -> None:
    roles = [Started(0.0, node, "server" if node < "n3" else "witness") for node in FIVE]
    statuses = [Status(0.1, node, 0.1, "Follower", 1, voters=FIVE) for node in FIVE]
    pauses = [record for node in paused for record in active(Pause(node), 0.0)]
    assert check(*requests(nodes=FIVE), timeline=[*roles, *statuses, *pauses], traces={}).verdict is verdict


def test_faulty_minority_excuses_nothing() -> None:
    result = check(timeline=[Killed(1.0, "n5"), *active(Cut(links=links("n1->n4")), 1.0)], traces=up(FIVE))
    assert result.verdict is Verdict.OUTAGE
    assert result.reason.startswith("n1, n2, n3 were up")


def test_flapping_minority_does_not_reset_the_interval() -> None:
    comes_and_goes = [record for at_s in (4.0, 8.0, 12.0, 16.0) for record in active(Pause("n3"), at_s, at_s)]
    assert check(timeline=comes_and_goes).reason.startswith(
        "n1, n2 were up and connected (by the deadline, n3 too), but had no leader for 30.0 s"
    )


def test_interval_restarts_when_too_few_original_nodes_remain() -> None:
    pauses = *active(Pause("n3"), 8.0, 8.0), *active(Pause("n2"), 16.0, 16.0)
    intervals = list(majorities(evidence_of(up(), *pauses)))
    assert [(majority.since_s, majority.until_s, sorted(majority.nodes)) for majority in intervals] == [
        (0.0, 16.0, ["n1", "n2"]),
        (16.0, END_S, ["n1", "n2", "n3"]),
    ]


def test_instant_restart_resets_the_interval() -> None:
    restarts = [Killed(4.0, node) for node in ("n1", "n2")]
    traces = up(n1=[event_at(4.0, "start")], n2=[event_at(4.0, "start")])
    assert [majority.since_s for majority in majorities(evidence_of(traces, *restarts))] == [0.0, 4.0]


def test_unknown_or_changing_membership_leaves_liveness_skipped() -> None:
    strangers = {node: (event_at(0.0, "start"),) for node in THREE}
    assert check(traces=strangers).verdict is Verdict.SKIPPED
    assert check(traces={}).verdict is Verdict.SKIPPED
    changing = up(n1=[membership(at_s, FIVE if at_s % 2 else THREE) for at_s in map(float, range(1, 30))])
    assert check(traces=changing).verdict is Verdict.SKIPPED


def test_majority_must_hold_in_every_configuration() -> None:
    larger = {**up(THREE), "n4": (event_at(0.0, "start"), membership(0.0, FIVE)), "n5": (event_at(0.0, "start"),)}
    assert check(traces=larger).reason.startswith("n1, n2, n3 were up")
    assert check(traces=larger, timeline=[Killed(1.0, "n3")]).verdict is Verdict.SKIPPED


def test_one_node_with_the_configuration_is_enough() -> None:
    founded = {node: trace[: 2 if node == "n1" else 1] for node, trace in up().items()}
    assert check(traces=founded).verdict is Verdict.OUTAGE
    assert check(traces=founded, timeline=[Killed(1.0, "n1")]).verdict is Verdict.SKIPPED


@pytest.mark.parametrize(
    ("timeline", "expected"),
    [
        (active(DiskLoss("n3"), 1.0, 1.0), "the files of n3"),
        ([BenchFailed(1.0, "the bench had to restart Toxiproxy")], "the bench had to restart Toxiproxy"),
    ],
)
def test_disk_loss_or_bench_failure_is_a_note(timeline: list[Record], expected: str) -> None:
    result = check(timeline=timeline)
    assert result.verdict is Verdict.OUTAGE
    assert expected in "\n".join(result.notes)


def test_bypassed_faulty_link_hides_no_outage() -> None:
    past = *active(Cut(links=links("n1->n3")), 1.0), Bypassed(2.0, Link("n1", "n3"), "x")
    assert check(timeline=past).verdict is Verdict.OUTAGE


def test_time_after_the_scenario_is_ignored() -> None:
    ended = [ScenarioEnded(20.0), Killed(90.0, "n1"), Killed(90.0, "n2")]
    result = availability(evidence_of(up(n1=leads(1.0, 20.5)), *ended))
    assert result.verdict is Verdict.VALID


# Serving clients


def requests(
    since_s: int = 2, until_s: int = 30, response: Response = LOST, request: Request = PUT, nodes: Iterable[str] = THREE
) -> list[Operation]:
    """Return one operation a second on each node."""
    return [operation(at_s, request, response, node) for node in nodes for at_s in range(since_s, until_s)]


def check_history(history: Iterable[Operation], *timeline: Record, expected: tuple[Expected, ...] = ()) -> CheckResult:
    """Check a system that has no traces."""
    records = in_order(*(Started(0.0, node) for node in THREE), *timeline, OVER)
    return availability(Evidence(tuple(history), {}, records, expected=expected))


@pytest.mark.parametrize(("request_", "name"), [(PUT, "writes"), (FRESH, "linearizable reads")])
def test_history_alone_shows_an_outage_and_its_length(request_: Request, name: str) -> None:
    history = requests(2, 16, LOST, request_) + requests(16, 30, OK, request_)
    result = check_history(history)
    assert result.verdict == Verdict.OUTAGE
    assert result.at_s == 12.0
    assert len(result.operations) == 3
    assert result.reason.endswith(f"served none of 42 {name} for 14.5 s from 2.0000")
    assert check_history([*history, operation(7.0, request_, OK)]).verdict is Verdict.VALID


ATTEMPTS = tuple(WriteAttempt(THREE[at_s % 3], at_s) for at_s in range(2, 20))


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        pytest.param(requests(response=REFUSED), "OUTAGE", id="rejections"),
        pytest.param([Operation(0, "n1", PUT, OK, 2, 20, ATTEMPTS)], "OUTAGE", id="attempts of one write"),
        pytest.param(requests() + requests(response=OK, request=FRESH), "OUTAGE", id="only reads succeed"),
        pytest.param(requests(2, 11) + requests(11, 30, OK), "VALID", id="brief"),
        pytest.param(requests(request=Get("k")), "VALID", id="stale reads"),
        pytest.param(requests(2, 8) + requests(20, 26), "SKIPPED", id="idle in between"),
        pytest.param([], "SKIPPED", id="no clients"),
    ],
)
def test_an_outage_needs_clients_that_keep_trying(history: list[Operation], verdict: str) -> None:
    assert check_history(history).verdict == verdict


def test_an_outage_needs_requests_to_every_node_of_the_majority() -> None:
    history = requests(nodes=THREE[:2])
    assert not check_history(history).verdict.is_violation
    assert check_history(history, Killed(1.0, "n3")).verdict is Verdict.OUTAGE
    assert check_history(history, Started(0.0, "n3", has_clients=False)).verdict is Verdict.OUTAGE


ABSENCES_OF_N3: dict[str, Iterable[Record]] = {
    "killed afterwards": [Killed(25.0, "n3")],
    "paused beforehand": active(Pause("n3"), 0, 1),
    "paused for a moment": active(Pause("n3"), 12.6, 12.7),
}


@pytest.mark.parametrize("absence", ABSENCES_OF_N3)
@pytest.mark.parametrize(("tried", "verdict"), [(THREE[:2], "SKIPPED"), (THREE, "OUTAGE")])
def test_a_node_that_is_healthy_at_the_deadline_must_be_tried(absence: str, tried: Iterable[str], verdict: str) -> None:
    history = [*requests(2, 24, nodes=tried), operation(24, PUT, OK, "n3")]
    assert check_history(history, *ABSENCES_OF_N3[absence]).verdict == verdict


@pytest.mark.parametrize("fault", [*ABSENCES_OF_N3.values(), active(Cut(links=links("n1->n3")), 1)])
@pytest.mark.parametrize(("tried", "verdict"), [(THREE[:2], "VALID"), (THREE, "OUTAGE")])
def test_a_node_that_serves_probes_must_fail_the_tests_own_requests(
    fault: Iterable[Record], tried: Iterable[str], verdict: str
) -> None:
    probes = [Operation(9, "n3", PUT, OK, at_s, at_s + 0.1) for at_s in range(4, 24, 2)]
    result = check_history(requests(2, 24, nodes=tried) + probes, *fault, Probed(4, "n3", client=9))
    assert result.verdict == verdict


@pytest.mark.parametrize("failed_s", [2, 26], ids=["as a follower", "after its kill"])
@pytest.mark.parametrize("is_probed", [False, True])
def test_a_failure_at_another_time_does_not_show_that_a_node_was_not_serving(failed_s: int, is_probed: bool) -> None:
    probes = [Operation(9, "n3", PUT, OK, at_s, at_s + 0.1) for at_s in range(4, 24, 2) if is_probed]
    history = [*requests(nodes=THREE[:2]), *probes, operation(failed_s, PUT, REFUSED, "n3")]
    cut = active(Cut(links=links("n1->n3")), 1) if is_probed else ()  # Only the probes then show that n3 was serving.
    assert not check_history(history, *cut, Killed(25.0, "n3"), Probed(4, "n3", client=9)).verdict.is_violation


def test_a_node_that_returns_after_the_deadline_hides_no_outage() -> None:
    assert check_history(requests(nodes=THREE[:2]), *active(Pause("n3"), 1, 14)).since_s == 2


def test_a_node_that_is_healthy_for_a_moment_at_the_deadline_hides_no_outage() -> None:
    pauses = *active(Pause("n3"), 1, 11.8), Killed(12.3, "n3")
    assert check_history(requests(nodes=THREE[:2]), *pauses).since_s == 2


def test_a_request_that_waits_until_the_outage_ends_shows_that_its_node_was_not_serving() -> None:
    history = [*requests(2, 20, nodes=THREE[:2]), Operation(1, "n3", PUT, OK, 12.5, 21.0)]
    assert check_history(history, *active(Pause("n3"), 1, 11.8)).since_s == 2


def test_an_outage_begins_when_the_untried_node_can_no_longer_serve() -> None:
    result = check_history(requests(nodes=THREE[:2]), Killed(15.0, "n3"))
    assert result.reason.endswith("served none of 30 writes for 14.5 s from 15.0000")


@pytest.mark.parametrize(("key", "down", "verdict"), [("", 2, "OUTAGE"), ("k", 1, "OUTAGE"), ("k", 2, "SKIPPED")])
def test_a_sharded_system_must_survive_the_loss_of_only_one_node(key: str, down: int, verdict: str) -> None:
    timeline = Started(0.0, "n4"), Started(0.0, "n5"), Status(0.5, "n5", 0.5, "Leader", None, key=key)
    assert (
        check_history(requests(nodes=FIVE), *timeline, *(Killed(1.0, node) for node in FIVE[:down])).verdict == verdict
    )


@pytest.mark.parametrize(("formed", "verdict"), [([], "SKIPPED"), ([Ready(1, 1)], "OUTAGE")])
def test_no_response_is_due_before_the_cluster_has_formed(formed: list[Ready], verdict: str) -> None:
    assert check_history(requests(), Ready(0, 0, is_forming=True), *formed).verdict == verdict


@pytest.mark.parametrize(("startup_s", "verdict"), [(1, "OUTAGE"), (7, "SKIPPED")])
def test_the_time_for_a_restart_follows_the_first_start(startup_s: float, verdict: str) -> None:
    restarts = [kind(8.0, node) for kind in (Killed, Started) for node in THREE]
    assert check_history(requests(8), Ready(startup_s, startup_s), *restarts).verdict == verdict


@pytest.mark.parametrize(("until_s", "verdict"), [(5, "OUTAGE"), (25, "SKIPPED")])
def test_no_response_is_due_while_a_client_link_is_cut(until_s: float, verdict: str) -> None:
    assert check_history(requests(), *active(Cut(links=links(f"{CLIENT}->n1")), 2.0, until_s)).verdict == verdict


def test_a_short_client_timeout_hides_no_outage() -> None:
    assert check(*requests(), traces=LED, settings=Settings(client_timeout_s=0.1)).verdict is Verdict.OUTAGE


@pytest.mark.parametrize(("timeout_s", "is_hung"), [(60, False), (1, True)])
def test_pending_requests_are_unserved_and_a_hung_client_is_a_note(timeout_s: float, is_hung: bool) -> None:
    pending = [Operation(0, op.node, PUT, LOST, op.invoked_s, math.inf) for op in requests()]
    result = check(*pending, traces=LED, settings=Settings(client_timeout_s=timeout_s))
    assert result.verdict == Verdict.OUTAGE
    assert ("past its timeout" in "".join(result.notes)) == is_hung


@pytest.mark.parametrize(("probe", "is_hung"), [(0, False), (9, True)])
def test_a_pending_probe_is_no_hung_client(probe: int, is_hung: bool) -> None:
    pending = [Operation(0, op.node, PUT, LOST, op.invoked_s, math.inf) for op in requests()]
    result = check(*pending, timeline=[Probed(2.0, "n1", probe)], traces=LED, settings=Settings(client_timeout_s=1))
    assert result.verdict == Verdict.OUTAGE
    assert ("past its timeout" in "".join(result.notes)) == is_hung


def test_the_suggested_line_covers_no_longer_outage_and_no_other_fault() -> None:
    history, pause = requests(2, 14) + requests(14, 30, OK), active(Pause("n3"), 1.0)
    expected = suggested(check_history(history, *pause))
    result = check_history(history, *pause, expected=expected)
    assert result.verdict == Verdict.SKIPPED
    assert result.waived == (f"declared outage: {expected[0]}",)
    assert check_history(requests(), *pause, expected=expected).verdict is Verdict.OUTAGE
    assert check_history(history, expected=expected).verdict is Verdict.OUTAGE


@pytest.mark.parametrize(("served_by", "verdict"), [("n2", "OUTAGE"), ("n3", "SKIPPED")])
def test_a_line_announces_outages_until_its_node_serves_again(served_by: str, verdict: str) -> None:
    expected = entries("expected = [{ outage = 'any', log = 'restart me' }]")
    history = requests(2, 12, OK, nodes=[served_by]) + requests(12)
    line = Logged(1.0, "n2", "restart me", matches=("restart me",))
    assert check_history(history, line, expected=expected).verdict == verdict


@pytest.mark.parametrize(("restarted", "verdict"), [("n2", "OUTAGE"), ("n3", "SKIPPED")])
def test_a_line_can_announce_outages_until_its_node_restarts(restarted: str, verdict: str) -> None:
    expected = entries("expected = [{ outage = 'any', log = 'restart me', until = 'restart' }]")
    history = requests(2, 12, OK, nodes=["n2"]) + requests(12)
    line = Logged(1.0, "n2", "restart me", matches=("restart me",))
    assert check_history(history, line, Started(1.5, restarted), expected=expected).verdict == verdict


def test_until_applies_only_to_its_own_entry() -> None:
    expected = entries("expected = [{ outage = 'any', log = 'x' }, { exit = 1, log = 'x', until = 'restart' }]")
    history = requests(2, 12, OK, nodes=["n2"]) + requests(12)
    assert check_history(history, Logged(1.0, "n2", "x", matches=("x",)), expected=expected).verdict == "OUTAGE"


@pytest.mark.parametrize(
    ("outcome", "logged_s", "verdict"),
    [
        (RecoveryOutcome.SERVED_AFTER_RESTART, [5], "SKIPPED"),
        (RecoveryOutcome.RESTART_DID_NOT_HELP, [5], "OUTAGE"),
        (RecoveryOutcome.RESTART_DID_NOT_HELP, [5, 41], "SKIPPED"),
    ],
)
def test_until_restart_covers_no_outage_after_the_restart(
    outcome: RecoveryOutcome, logged_s: list[int], verdict: str
) -> None:
    expected = entries("expected = [{ outage = 'any', log = 'x', until = 'restart' }]")
    lines = [Logged(at_s, "n2", "x", matches=("x",)) for at_s in logged_s]
    ended = RecoveryFinished(51.0, 10.0, RecoveryFailure(30.0, "n2 did not respond", ("n2",)), outcome)
    evidence = Evidence(tuple(requests()), {}, (*lines, Started(40, "n2"), ended), expected=expected)
    assert service_recovers(evidence).verdict == verdict


def test_a_freeze_of_the_bench_is_no_outage_and_hides_none_that_outlasts_it() -> None:
    freeze = BenchFroze(15, 3, 12)
    before = requests(2, 3)
    in_flight = [Operation(0, "n1", PUT, LOST, 2.5, 15)]
    recovers = before + in_flight + requests(15, 17) + requests(17, 30, OK)
    assert check_history(recovers).verdict is Verdict.OUTAGE
    assert check_history(recovers, freeze).verdict is Verdict.VALID
    assert check_history(before + in_flight + requests(15), freeze).verdict is Verdict.OUTAGE


def test_a_freeze_of_the_bench_is_listed_as_skipped() -> None:
    results = check_all([], evidence_of(LED, BenchFroze(15, 3, 12)))
    (result,) = (result for result in results if "froze for 12.0 s" in result.reason)
    assert result.verdict is Verdict.SKIPPED


def test_a_hold_by_a_debugger_is_named_and_hides_no_outage_that_outlasts_it() -> None:
    hold = BenchFroze(15, 3, 12, held=("the test",))
    stalled = [*requests(2, 3), Operation(0, "n1", PUT, LOST, 2.5, 15)]
    assert check_history(stalled + requests(15, 17) + requests(17, 30, OK), hold).verdict is Verdict.VALID
    assert check_history(stalled + requests(15), hold).verdict is Verdict.OUTAGE
    assert any(
        "a debugger held the test for 12.0 s" in result.reason for result in check_all([], evidence_of(LED, hold))
    )


def test_an_outage_names_the_later_ones() -> None:
    history = requests(2, 14) + requests(14, 16, OK) + requests(16)
    assert "further outages began at 16 s" in check_history(history).notes


def test_an_outage_that_never_ended_is_not_said_to_have_ended() -> None:
    result = check_history(requests(), *active(Pause("n3"), 1, 25))
    assert result.notes == ("the outage had not ended when the run was checked",)
    assert not result.advice
    assert not result.remedies


@pytest.mark.parametrize("fault", [Pause("alice"), Cut(sources=("alice",))])
def test_an_outage_is_not_put_down_to_a_fault_of_an_application(fault: Pause | Cut) -> None:
    result = check_history(requests(), ApplicationStarted(0, "alice", "worker"), *active(fault, 1))
    assert not result.advice, "no design explains an endless outage without a fault"
    assert "alice" not in f"{result.reason} {result.notes}"


def test_an_outage_that_lasts_until_a_heal_gets_no_advice_to_accept_it() -> None:
    history = requests(2, 22) + requests(22, 24, OK)
    result = check_history(history, *active(Pause("n3"), 1, 21), *active(FullDisk("n1"), 1, 1.5))
    assert result.verdict is Verdict.OUTAGE
    assert not result.advice
    assert not result.remedies


def test_outages_under_different_faults_stay_apart() -> None:
    history = requests(2, 14) + requests(2, 14, request=FRESH) + requests(14, 16, OK) + requests(16)
    faults = *active(Pause("n3"), 1, 14), *active(FullDisk("n3"), 16)
    results = check_all([healthy_majority_is_available], evidence_of(LED, *faults, history=tuple(history)))
    rules = [result.rule for result in distinct_violations(results)]
    assert rules == ["no writes during pause", "no writes during full_disk"]


# Slow faults


@pytest.mark.parametrize(
    ("latencies_ms", "until_s", "verdict"),
    [([1], 14, "OUTAGE"), ([40], 14, "VALID"), ([40], 22, "OUTAGE"), ([500], 22, "SKIPPED"), ([80, 80], 22, "SKIPPED")],
)
def test_a_small_latency_only_lengthens_the_deadline(latencies_ms: list[int], until_s: int, verdict: str) -> None:
    delays = [record for ms in latencies_ms for record in active(Delay(links=PAIRS, latency_ms=ms), 1)]
    result = check_history(requests(2, until_s) + requests(until_s, 30, OK), *delays)
    assert result.verdict == verdict
    assert ("liveness was not checked for 29.0 s" in "".join(result.details)) == (verdict == "SKIPPED")


@pytest.mark.parametrize(("like", "verdict"), [("bandwidth", Verdict.OUTAGE), ("packet_loss", Verdict.SKIPPED)])
def test_a_kind_of_fault_is_checked_by_its_row_of_the_table_and_not_by_its_class(
    like: str, verdict: Verdict, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(KINDS, "packet_loss", KINDS[like])
    on_a_follower = active(PacketLoss(links=links("n1->n3", "n3->n1", "n2->n3", "n3->n2"), loss=0.5), since_s=1)
    leader = Status(0.5, "n1", since_s=0.5, role="Leader", term=1)
    assert check_history(requests(since_s=2), leader, *on_a_follower).verdict is verdict


SLOW_FAULTS: dict[str, Callable[[str], AnyFault]] = {
    "delay": lambda node: Delay(sources=(node,), latency_ms=500),
    "bandwidth": lambda node: Bandwidth(sources=(node,), rate_kib_s=8),
    "slow_disk": lambda node: SlowDisk(node, 500),
    "packet_loss": lambda node: PacketLoss(sources=(node,), loss=0.5),
    "clock_jump": lambda node: ClockJump(node, 60),
    "clock_drift": lambda node: ClockDrift(node, 0.2),
}


@pytest.mark.parametrize("kind", SLOW_FAULTS)
def test_a_slow_fault_excuses_an_outage_only_if_it_can_delay_the_leader(kind: str) -> None:
    def verdict_with_fault_on(node: str) -> Verdict:
        fault = SLOW_FAULTS[kind](node)
        return check_history(requests(), Status(0.5, "n1", 0.5, "Leader", 1), *active(fault, 1)).verdict

    may_cause_elections = kind in ("packet_loss", "clock_jump", "clock_drift")
    assert verdict_with_fault_on("n1") is Verdict.SKIPPED
    assert verdict_with_fault_on("n3") is (Verdict.SKIPPED if may_cause_elections else Verdict.OUTAGE)


@pytest.mark.parametrize("slow", [Delay, Congestion])
@pytest.mark.parametrize(("latency_ms", "verdict"), [(4000, Verdict.SKIPPED), (9000, Verdict.OUTAGE)])
def test_the_leaders_links_hang_only_if_their_shortest_delay_is_huge(
    slow: type[Delay | Congestion], latency_ms: int, verdict: Verdict
) -> None:
    of_leader = links("n1->n2", "n2->n1", "n1->n3", "n3->n1")
    delayed = active(slow(links=of_leader, latency_ms=latency_ms, jitter_ms=3000), since_s=1)
    assert check_history(requests(since_s=2), Status(0.5, "n1", 0.5, "Leader", 1), *delayed).verdict is verdict


@pytest.mark.parametrize(("node", "rule"), [("n1", "the leader's disk hung"), ("n3", "no writes during slow_disk")])
def test_the_others_must_serve_while_a_disk_hangs(node: str, rule: str) -> None:
    timeline = Status(0.5, "n1", 0.5, "Leader", 1), *active(SlowDisk(node, 18_000), 2, 19)
    unserved = requests(2, 20) + requests(20, 30, OK)
    result = check_history(unserved, *timeline)
    assert result.verdict == Verdict.OUTAGE
    assert result.rule == rule
    assert check_history(unserved, *timeline, expected=suggested(result)).verdict is Verdict.SKIPPED
    assert check_history(unserved + requests(5, 20, OK, nodes=["n2"]), *timeline).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("node", "healed_s", "served_s", "is_waived"), [("n1", 19, 20, True), ("n3", 19, 20, False), ("n1", 3, 29, False)]
)
def test_a_declared_hang_of_the_leaders_disk_covers_no_other_outage(
    node: str, healed_s: int, served_s: int, is_waived: bool
) -> None:
    timeline = Status(0.5, "n1", 0.5, "Leader", 1), *active(SlowDisk(node, 14_000), 2, healed_s)
    history = requests(2, served_s) + requests(served_s, 30, OK)

    result = check_history(history, *timeline, expected=(Expected(outage="any", fault="leader_disk_hang"),))

    assert result.verdict is (Verdict.SKIPPED if is_waived else Verdict.OUTAGE)


@pytest.mark.parametrize("change", [Status(4, "n2", 4, "Leader", 2), Killed(4, "n1")], ids=["successor", "kill"])
def test_a_declared_hang_of_the_leaders_disk_ends_with_its_leadership(change: Status | Killed) -> None:
    began, ended = active(SlowDisk("n1", 14_000), 2, 28)
    timeline = Status(0.5, "n1", 0.5, "Leader", 1), began, change, ended
    history = requests(2, 28) + requests(28, 30, OK)

    result = check_history(history, *timeline, expected=(Expected(outage="any", fault="leader_disk_hang"),))

    assert result.verdict is Verdict.OUTAGE


@pytest.mark.parametrize(
    ("toxic", "verdict"),
    [
        (Toxic(links=PAIRS, type="reset_peer"), Verdict.SKIPPED),
        (Toxic(sources=("n1",), type="reset_peer"), Verdict.OUTAGE),
        (Toxic(sources=("n1",), type="reset_peer", toxicity=0.5), Verdict.SKIPPED),
        (Toxic(sources=("n1",), type="latency", attributes={"latency": 60_000}), Verdict.OUTAGE),
        (Toxic(sources=("n1",), type="limit_data", attributes={"bytes": 500}), Verdict.SKIPPED),
        (Toxic(sources=("n3",), type="limit_data", attributes={"bytes": 500}), Verdict.OUTAGE),
        (Toxic(links=PAIRS, type="latency", attributes={"latency": 1}), Verdict.OUTAGE),
        (Toxic(links=PAIRS, type="slicer", attributes={"average_size": 9}), Verdict.OUTAGE),
        (Toxic(links=PAIRS, type="slicer", attributes={"average_size": 9, "delay": 9000}), Verdict.SKIPPED),
    ],
    ids=str,
)
def test_a_toxic_counts_as_the_cut_or_the_slow_link_that_it_resembles(toxic: Toxic, verdict: Verdict) -> None:
    assert check_history(requests(), Status(0.5, "n1", 0.5, "Leader", 1), *active(toxic, 1)).verdict is verdict


@pytest.mark.parametrize(("slow", "verdict"), [("n3", Verdict.OUTAGE), ("n1", Verdict.SKIPPED)])
def test_a_slow_follower_counts_as_down_but_a_slow_leader_does_not(slow: str, verdict: Verdict) -> None:
    timeline = Status(0.5, "n1", 0.5, "Leader", 1), *active(Delay(sources=(slow,), latency_ms=500), 1)
    assert check_history(requests(), *timeline).verdict is verdict


@pytest.mark.parametrize(("is_requested", "verdict"), [(False, Verdict.OUTAGE), (True, Verdict.SKIPPED)])
def test_only_a_request_changes_the_members_of_which_a_majority_must_serve(
    is_requested: bool, verdict: Verdict
) -> None:
    leaves = [operation(0.2, Leave("n3"), OK)] if is_requested else []
    without_n3 = Status(1, "n1", 1, "Leader", 1, voters=("n1", "n2"))
    assert check_history(leaves + requests(), without_n3, Killed(1.5, "n2")).verdict is verdict


@pytest.mark.parametrize(
    ("changes", "reported_s", "verdict"),
    [
        pytest.param([operation(0.5, Leave("n4"), OK)], 0.8, Verdict.OUTAGE, id="removed"),
        pytest.param([operation(0.5, Leave("n4"), REFUSED)], 0.8, Verdict.SKIPPED, id="refused"),
        pytest.param(
            [operation(0.5, Leave("n4"), OK), operation(1.2, Join("n4"), LOST)], 0.8, Verdict.SKIPPED, id="perhaps back"
        ),
        pytest.param(
            [operation(0.5, Leave("n4"), OK), operation(1.2, Join("n4"), REFUSED)], 0.8, Verdict.OUTAGE, id="not back"
        ),
        pytest.param([operation(0.5, Leave("n4"), OK)], 0.1, Verdict.SKIPPED, id="the others' configuration is older"),
    ],
)
def test_the_configuration_of_a_removed_node_counts_only_while_it_may_be_the_newest(
    changes: list[Operation], reported_s: float, verdict: Verdict
) -> None:
    traces = {node: (*trace, membership(reported_s)) for node, trace in up().items()}
    traces["n1"] += leads(1.0, None)
    traces["n4"] = event_at(0.0, "start"), membership(0.2, (*THREE, "n4"))
    stops = Killed(1.1, "n4"), Killed(1.5, "n3")
    assert check(*changes, *requests(), timeline=stops, traces=traces).verdict is verdict


def test_no_response_is_due_while_a_clock_is_wrong() -> None:
    assert check_history(requests(), *active(ClockDrift("n3", 0.2), 1)).verdict is Verdict.SKIPPED


def test_a_small_latency_is_not_suggested_as_the_cause() -> None:
    faults = *active(Delay(links=PAIRS, latency_ms=1), 0.5), *active(Pause("n3"), 1)
    history = requests(2, 22) + requests(22, 24, OK)
    assert [entry.fault for entry in suggested(check_history(history, *faults))] == ["pause"]


def test_a_reset_during_a_cut_is_not_suggested_as_the_cause() -> None:
    links = (Link("n3", "n1"),)
    faults = *active(Cut(links=links), 0.5), *active(Reset(links=links), 1, 1)
    history = requests(2, 22) + requests(22, 24, OK)
    assert [entry.fault for entry in suggested(check_history(history, *faults))] == ["cut"]


def hang_disk(cluster: SimulatedCluster, leader: str) -> None:
    cluster.begin(SlowDisk(leader, 60_000))


# Recovery phase


def check_recovery(outcome: RecoveryOutcome | None, expected: tuple[Expected, ...] = ()) -> CheckResult:
    ended = RecoveryFinished(51.0, 10.0, RecoveryFailure(30.0, "n2 did not respond") if outcome else None, outcome)
    timeline = (*active(Pause("n2"), 8, 10), ended)
    return service_recovers(Evidence(tuple(requests()), {}, timeline, expected=expected))


@pytest.mark.parametrize(
    ("history", "records", "verdict"),
    [
        ([], [], "ERROR"),
        (requests(10, 15), [], "ERROR"),
        (requests(31, 40), [], "ERROR"),
        (requests(25, 30), [], "OUTAGE"),
        (requests(10, 15), [BenchFroze(29, 15, 14)], "OUTAGE"),
        ([], [Exited(29, "n2")], "OUTAGE"),
    ],
)
def test_a_missed_deadline_is_an_outage_only_with_requests_or_a_node_that_is_down(
    history: list[Operation], records: list[Record], verdict: str
) -> None:
    ended = RecoveryFinished(
        51.0, 10.0, RecoveryFailure(30.0, "n2 lags", ("n2",)), RecoveryOutcome.RESTART_DID_NOT_HELP
    )
    assert service_recovers(Evidence(tuple(history), {}, (*records, ended))).verdict == verdict


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [
        (RecoveryOutcome.SERVED_AFTER_LONGER_WAIT, "served only after 41 s"),
        (RecoveryOutcome.SERVED_AFTER_RESTART, "served only after a restart"),
        (RecoveryOutcome.RESTART_DID_NOT_HELP, "not back"),
    ],
)
def test_the_step_that_helped_is_the_result_and_can_be_expected(outcome: RecoveryOutcome, reason: str) -> None:
    result = check_recovery(outcome)
    assert result.verdict == Verdict.OUTAGE
    assert result.reason[: len(reason)] == reason
    declared = check_recovery(outcome, (Expected(outage="any", fault="pause"),))
    assert declared.verdict.exit_status == 0
    assert len(declared.waived) == 1


def test_an_expected_delay_does_not_cover_the_need_for_a_restart() -> None:
    expected = suggested(check_recovery(RecoveryOutcome.SERVED_AFTER_LONGER_WAIT))
    assert check_recovery(RecoveryOutcome.SERVED_AFTER_RESTART, expected).verdict is Verdict.OUTAGE


@pytest.mark.parametrize(("outcome", "verdict"), [(None, "VALID"), (RecoveryOutcome.DATA_IS_LOST, "SKIPPED")])
def test_other_recoveries_are_no_outage(outcome: RecoveryOutcome | None, verdict: str) -> None:
    assert check_recovery(outcome).verdict == verdict


# Exceptions to the deadline

N1_LEADS = Status(0.5, "n1", 0.5, "Leader", 2)
SHARDS = ShardsFound(0.5, ("k", "other"))


@pytest.mark.parametrize(
    ("records", "is_outage"),
    [
        pytest.param([N1_LEADS], True, id="a follower"),
        pytest.param([], False, id="perhaps the leader"),
        pytest.param([N1_LEADS, SHARDS], False, id="perhaps the leader of a shard"),
    ],
)
def test_a_slow_node_excuses_failures_unless_it_is_known_to_follow(records: list[Record], is_outage: bool) -> None:
    result = check_history(requests(), *records, *active(SlowDisk("n3", 1000), 1))
    assert (result.verdict is Verdict.OUTAGE) == is_outage


@pytest.mark.parametrize(("latency_ms", "is_outage"), [(1000, False), (6000, True)])
def test_a_leader_behind_a_huge_latency_must_be_replaced(latency_ms: int, is_outage: bool) -> None:
    result = check_history(requests(), N1_LEADS, *active(Delay(sources=("n1",), latency_ms=latency_ms), 1))
    assert (result.verdict is Verdict.OUTAGE) == is_outage


def test_one_shard_does_not_hide_the_outage_of_another() -> None:
    result = check_history(requests() + requests(response=OK, request=Put("other", "v")), SHARDS)
    assert "for the shard of the key k " in result.reason


def test_requests_that_succeed_only_after_the_deadline_are_an_outage() -> None:
    history = [Operation(0, node, PUT, OK, at_s, 20) for at_s in range(2, 19) for node in THREE]
    assert check_history(history).verdict is Verdict.OUTAGE


@pytest.mark.parametrize(("served", "is_outage"), [([], True), ([operation(9, PUT, OK)], False)])
def test_a_response_to_another_client_restarts_the_wait_for_a_leader(served: list[Operation], is_outage: bool) -> None:
    result = check_history([*served, *requests(10, 16)], Probed(10, "n1", client=0, since_s=1))
    assert (result.verdict is Verdict.OUTAGE) == is_outage


def test_a_response_of_an_unhealthy_node_counts_as_service_without_the_probes_too() -> None:
    history = requests(nodes=["n1", "n2"]) + requests(response=OK, nodes=["n3"])
    cut = active(Cut(links=links("n1->n3")), 1)
    assert check_history(history, *cut, Probed(5, "n1", client=9)).verdict is Verdict.VALID


def test_rare_reads_show_an_outage_while_another_client_writes() -> None:
    writes = [Operation(1, "n1", PUT, OK, at_s, at_s + 0.1) for at_s in range(1, 30)]
    reads = requests(2, 3, request=FRESH) + requests(20, 21, request=FRESH)
    assert check_history(writes + reads).verdict is Verdict.OUTAGE


@pytest.mark.parametrize(("final_reads_s", "verdict"), [((20, 21), "VALID"), ((4, 14), "OUTAGE"), ((15, 27), "OUTAGE")])
def test_the_time_before_the_final_reads_is_no_outage_of_reads(final_reads_s: tuple[int, int], verdict: str) -> None:
    writes = [Operation(1, "n1", PUT, OK, at_s, at_s + 0.1) for at_s in range(1, 30)]
    reads = requests(2, 3, request=FRESH) + requests(*final_reads_s, request=FRESH)
    assert check_history(writes + reads, RecoveryBegan(3.0, "keys", first_client=9)).verdict == verdict


# The explanation of an outage


def test_a_skipped_check_says_why_its_suspicion_does_not_count() -> None:
    assert "not every healthy node was tried" in check_history(requests(nodes=["n1"])).reason
    assert "is waived" in check_history(requests(), expected=(Expected(outage="any"),)).reason


def test_the_responses_of_a_node_come_with_its_role_and_its_successes() -> None:
    heading, failed, served, *_ = check_history(requests() + requests(response=OK, request=FRESH), N1_LEADS).details
    assert "n1 (last seen as Leader in term 2)" in heading
    assert failed.endswith("put: no response")
    assert served.endswith("get: ok")


def test_an_outage_that_something_else_ended_did_not_end_by_itself() -> None:
    history = requests(2, 16) + requests(16, 30, OK)
    assert "a further fault" in check_history(history, *active(Pause("n3"), 15)).notes[0]
    restart = RecoveryFinished(17, 14, RecoveryFailure(15, "stuck"), RecoveryOutcome.SERVED_AFTER_RESTART)
    assert not check_history(history, restart).notes


def test_a_leader_that_steps_down_without_a_fault_is_no_slow_failover() -> None:
    assert not check_history(requests(), N1_LEADS, Status(1, "n1", 1, "Follower", 2)).advice


def test_the_bundled_node_gets_no_advice_on_a_system_config() -> None:
    result = check(traces=up(n3=leads(0.5, 1)), timeline=active(Pause("n3"), 1))
    assert result.verdict is Verdict.OUTAGE
    assert not result.advice


def stuck_n3(history: Iterable[Operation], *, is_about_views: bool = False) -> CheckResult:
    failure = RecoveryFailure(29, "stuck", ("n3",), ("the status of n3",), is_about_views)
    finished = RecoveryFinished(29, 10, failure, RecoveryOutcome.GAVE_UP_WITHOUT_RESTART)
    return service_recovers(Evidence(tuple(history), {}, (N1_LEADS, finished)))


@pytest.mark.parametrize(
    ("response", "is_about_views", "first"),
    [(LOST, False, "requests to n3"), (OK, False, "the status"), (LOST, True, "the status")],
)
def test_a_failed_recovery_begins_with_what_shows_it(response: Response, is_about_views: bool, first: str) -> None:
    result = stuck_n3(requests(response=response), is_about_views=is_about_views)
    assert result.details[0].startswith(first)
    assert not result.advice


def test_a_failed_recovery_says_since_when_its_node_was_silent() -> None:
    result = stuck_n3([operation(3.5, PUT, OK, "n3"), *requests(5)])
    assert result.notes == ("n3 had served no request for 25 s",)


# Nodes with liveness bugs


class StopsCommitting(Raft):
    def _may_commit(self, index: int) -> bool:
        return index < 10 and super()._may_commit(index)


class CampaignsOnce(Raft):
    def _may_campaign(self) -> bool:
        return self.current_term < 2 and super()._may_campaign()


def linearizable_reads() -> OpGenerator:
    while True:
        yield FRESH


def check_core(core: type[Raft], disturb: Callable[[SimulatedCluster, str], None] = lambda *_: None) -> CheckResult:
    """Disturb the leader of a cluster with this core, run clients for 15 s, and check liveness."""
    cluster = SimulatedCluster(plan(3, seed=1, profile="low-latency"), observer=Observer(), parts=Parts(raft=core))
    with cluster:
        leader = cluster.put("before", "kept")
        cluster.wait_until_converged()
        disturb(cluster, leader)
        workers = cluster.backend.client_group([distinct_writes(1, 0), linearizable_reads()], cluster.nodes, Rate(0.25))
        workers.start()
        cluster.backend.pass_time(cluster.now_s + 15)
    cluster.backend.timeline.record(ScenarioEnded(cluster.now_s))
    return availability(cluster.backend.evidence())


def kill_leader(cluster: SimulatedCluster, leader: str) -> None:
    cluster.kill(leader)


def cut_inbound(cluster: SimulatedCluster, leader: str) -> None:
    cluster.network.cut([Link(other, leader) for other in cluster.nodes if other != leader])


VIOLATION = {
    "no failover from a hung disk": (CampaignsOnce, hang_disk, "the disk of the leader"),
    "no second campaign": (CampaignsOnce, kill_leader, "no leader"),
    "a deaf leader never steps down": (load("deaf_leader").raft, cut_inbound, "no leader"),
    "nothing more is committed": (StopsCommitting, lambda *_: None, "writes for"),
    "no read is confirmed": (load("unconfirmed_reads").raft, lambda *_: None, "linearizable reads for"),
}


@pytest.mark.parametrize("how", VIOLATION)
def test_liveness_bug_is_detected_and_correct_node_passes(how: str) -> None:
    core, disturb, expected = VIOLATION[how]
    result = check_core(core, disturb)
    assert result.verdict is Verdict.OUTAGE
    assert expected in result.reason
    correct = check_core(Raft, disturb)
    assert correct.verdict is Verdict.VALID
    assert correct.reason.startswith("no outage of")


def test_outer_cut_stays_active_after_a_nested_one_ends() -> None:
    cluster = SimulatedCluster(plan(3, seed=1, profile="low-latency"), observer=Observer())
    with cluster:
        cluster.wait_for_leader()
        with cluster.network.cutting(peer_links(cluster.nodes)):
            with cluster.network.cutting(peer_links(cluster.nodes)):
                cluster.backend.pass_time(cluster.now_s + 1)
            cluster.backend.pass_time(cluster.now_s + 20)
    cluster.backend.timeline.record(ScenarioEnded(cluster.now_s))
    assert availability(cluster.backend.evidence()).verdict is Verdict.SKIPPED


def test_cluster_that_never_elects_is_detected() -> None:
    assert check_case(0, "stuck_terms").verdict is Verdict.OUTAGE


@pytest.mark.parametrize("seed", range(2))
def test_correct_nodes_pass_under_random_faults(seed: int) -> None:
    assert check_case(seed).verdict in (Verdict.VALID, Verdict.SKIPPED)


def check_case(seed: int, seeded_bug: str | None = None) -> CheckResult:
    case = case_of(seed, 5, seeded_bug, length_s=30.0)
    cluster = SimulatedCluster(case.plan, observer=Observer())
    with contextlib.suppress(ViolationError), cluster.backend.opened():
        run_with_recovery(cluster, case)
    return availability(cluster.backend.evidence())


def test_gap_between_leases_of_one_term_is_leaderless() -> None:
    nodes = ("n1", "n2", "n3")
    deaf = Cut(at_s=2, for_s=12, targets=("leader",), both_ways=False)
    case = Case(
        seed=1, seeded_bug="deaf_leader", body=Schedule(nodes=nodes, members=nodes, length_s=15, faults=(deaf,))
    )
    violation = simulate(case).violation
    assert violation is not None
    assert violation.check == "healthy_majority_is_available"


@pytest.mark.parametrize(
    ("steps", "verdict"),
    [
        ([(Killed, 0.0)], Verdict.SKIPPED),
        ([(Killed, 1.0), (Started, 2.0), (Killed, 2.0)], Verdict.SKIPPED),
        ([(Killed, 1.0), (Started, 2.0 + 1e-13), (Killed, 2.0)], Verdict.SKIPPED),
        ([(Killed, 2.0), (Started, 2.0), (Killed, 2.0)], Verdict.SKIPPED),
        ([(Killed, 2.0), (Started, 2.0)], Verdict.OUTAGE),
        ([(Killed, 0.0), (Started, 0.0)], Verdict.OUTAGE),
    ],
)
def test_node_killed_in_the_instant_of_its_start_is_down(
    steps: list[tuple[type[Killed | Started], float]], verdict: Verdict
) -> None:
    starts = [event_at(at_s, "start") for kind, at_s in steps if kind is Started]
    restarts = [kind(at_s, node) for kind, at_s in steps for node in ("n2", "n3")]
    timeline = (*(Started(0.0, node) for node in THREE), *restarts, OVER)
    assert availability(Evidence((), up(n2=starts, n3=starts), timeline)).verdict is verdict


# TCP's backoff

LIVE = Ready(0.0, startup_s=0.0)


@pytest.mark.parametrize(
    ("mode", "elected_s", "verdict"),
    [(Mode.BLACKHOLE, 26.0, Verdict.VALID), (Mode.BLACKHOLE, 28.0, Verdict.OUTAGE), (Mode.HOLD, 26.0, Verdict.OUTAGE)],
)
def test_the_deadline_for_a_leader_begins_after_the_backoff(mode: Mode, elected_s: float, verdict: Verdict) -> None:
    """After a blackhole from 1 s to 9 s, the links may be silent until 17 s."""
    cut = active(Cut(links=PAIRS, mode=mode), 1.0, 9.0)
    assert check(timeline=[LIVE, *cut], traces=up(n1=leads(elected_s, None))).verdict is verdict


@pytest.mark.parametrize(("served_s", "verdict"), [(25, Verdict.VALID), (29, Verdict.OUTAGE)])
def test_the_deadline_for_a_write_begins_after_the_backoff_of_client_links(served_s: int, verdict: Verdict) -> None:
    cut = active(Cut(links=tuple(Link(CLIENT, node) for node in THREE)), 1.0, 9.0)
    lost = [operation(at_s, PUT, node=node) for at_s in range(2, served_s) for node in THREE]
    assert check(*lost, operation(served_s, PUT, OK), timeline=[LIVE, *cut], traces=LED).verdict is verdict


# Early verdicts


@pytest.mark.parametrize(("completed_s", "expected"), [(END_S, True), (math.inf, False)], ids=["failed", "pending"])
def test_outage_is_not_certain_while_a_pending_request_can_refute_it(completed_s: float, expected: bool) -> None:
    before_deadline = [operation(at_s, PUT) for at_s in range(19, 29)]
    after_deadline = [Operation(0, node, PUT, LOST, END_S - 0.1, completed_s) for node in THREE]
    evidence = evidence_of(LED, history=(*before_deadline, *after_deadline))
    outage = availability(evidence)
    assert outage.verdict is Verdict.OUTAGE
    assert is_certain(outage, evidence) is expected
