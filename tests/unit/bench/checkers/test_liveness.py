"""A healthy majority must elect a leader and serve clients, unless a fault excuses it."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

import pytest

from bench.checkers import healthy_majority_is_available
from bench.checkers.majorities import majorities
from bench.cluster.nemesis import Nemesis
from bench.core.case import Case, Settings, plan
from bench.core.errors import ViolationError
from bench.core.evidence import Evidence, TraceRecord
from bench.core.faults import (
    AnyFault,
    Bandwidth,
    ClockDrift,
    Cut,
    Delay,
    DiskLoss,
    FailedFsync,
    FullDisk,
    JoinAtWrongAddress,
    MessageFaults,
    Move,
    NoMemory,
    Pause,
    SlowDisk,
)
from bench.core.operations import Operation, Outcome, Request, Response, Try
from bench.core.schedule import Schedule
from bench.core.timeline import (
    BenchFailed,
    Bypassed,
    Exited,
    Killed,
    NeedsOperator,
    Record,
    ScenarioEnded,
    ShutDown,
    Started,
    Status,
)
from bench.core.verdict import Finding, Verdict
from bench.core.workload import OpGenerator, Rate
from bench.scenarios import write
from bench.search.cases import case_of
from bench.search.trial import run_trial
from bench.simulated.backend import SimulatedCluster
from bench.simulated.observer import Observer
from bench.workloads.key_value.generators import distinct_writes
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.links import CLIENT, Link, peer_links
from node.flaws import Parts, load
from node.raft import Raft
from tests.marks import long_except
from tests.unit.bench.records import active, in_order, links

OK = Response(Outcome.OK)
LOST = Response(Outcome.UNKNOWN, "no response")
REFUSED = Response(Outcome.FAILED, "bad request")
PUT = Put("k", "v")
FRESH = Get("k", Freshness.LINEARIZABLE)
THREE, FIVE = ("n1", "n2", "n3"), ("n1", "n2", "n3", "n4", "n5")
END_S = 30.0
OVER = ScenarioEnded(END_S)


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
    at_s: float, request: Request, response: Response = LOST, node: str = "n1", tries: tuple[Try, ...] = ()
) -> Operation:
    return Operation(0, node, request, response, at_s, at_s + 0.5, tries)


def evidence_of(
    traces: Mapping[str, tuple[TraceRecord, ...]], *timeline: Record, history: tuple[Operation, ...] = ()
) -> Evidence:
    """Return the evidence of a run in which the bench has recorded each traced start."""
    starts = [Started(it["at_s"], node) for node, trace in traces.items() for it in trace if it["event"] == "start"]
    return Evidence(history, traces, in_order(*timeline, *starts, OVER))


def check(
    *history: Operation,
    timeline: Iterable[Record] = (),
    traces: Mapping[str, tuple[TraceRecord, ...]] | None = None,
    settings: Settings | None = None,
) -> Finding:
    evidence = evidence_of(up() if traces is None else traces, *timeline, history=history)
    return healthy_majority_is_available(replace(evidence, settings=settings or Settings()))


LED = up(n1=leads(1.0, None))


# A leader


def test_leaderless_majority_fails_at_the_deadline() -> None:
    finding = check()
    assert (finding.verdict, finding.at_s) == (Verdict.INVALID, 10.0)
    expected = "n1, n2, n3 were up and connected since 0.0000, but there was no leader from 0.0000 to 30.0000"
    assert finding.reason == expected


def test_expired_lease_ends_a_leadership() -> None:
    assert check(traces=up(n1=leads(1.0, 5.0))).reason.endswith("no leader from 5.0000 to 30.0000")
    assert check(traces=up(n1=leads(1.0, 5.0), n2=leads(14.0, 21.0, 3))).verdict is Verdict.VALID


def test_served_request_proves_a_leader_without_traces() -> None:
    status = Status(1.0, "n1", 0.9, "Leader", 2)
    served = [Operation(0, "n1", PUT, OK, at_s, at_s + 0.1) for at_s in (9.0, 17.0, 25.0)]
    assert check(*served, timeline=[status]).verdict is Verdict.VALID
    assert check(*served[:2], timeline=[status]).reason.endswith("no leader from 17.1000 to 30.0000")


@pytest.mark.parametrize(("statuses_s", "verdict"), [((1, 21), "VALID"), ((1, 19), "INVALID"), ((1,), "INVALID")])
def test_deadline_begins_when_restarted_processes_respond(statuses_s: tuple[float, ...], verdict: str) -> None:
    restarts = [kind(at_s, node) for kind, at_s in ((Started, 0.0), (Killed, 2.0), (Started, 3.0)) for node in THREE]
    statuses = [Status(at_s, node, at_s, "Follower", 1, voters=THREE) for at_s in statuses_s for node in THREE]
    assert check(timeline=[*restarts, *statuses], traces={}).verdict == verdict


def test_valid_finding_reports_the_healthy_time() -> None:
    finding = check(traces=LED)
    assert finding.verdict is Verdict.VALID
    assert finding.reason == "a majority was healthy for 30.0 s, and no client sent a write or a fresh read"
    served = check(Operation(0, "n1", PUT, OK, 2.0, 2.1), traces=LED)
    assert served.reason == "a majority was healthy for 30.0 s, and no client waited 10 s for a response"


def test_deadline_grows_with_the_election_timeout() -> None:
    slow = Settings().with_profile("high-latency")
    led = up(n1=leads(15.0, None))
    assert (check(traces=led).verdict, check(traces=led, settings=slow).verdict) == (Verdict.INVALID, Verdict.VALID)


def on_two(fault: Callable[[str], AnyFault], until_s: float = math.inf) -> list[Record]:
    """Return the records of a fault that begins on n1 and n2 at 1 s. Only that of n1 ends at `until_s`."""
    return [*active(fault("n1"), 1.0, until_s), *active(fault("n2"), 1.0)]


PAIRS = links("n1->n2", "n2->n3", "n3->n1")
EXCUSES: dict[str, list[Record]] = {
    "down": [Killed(1.0, "n1"), Killed(1.0, "n2")],
    "dead": [Exited(14.0, "n1", 1), Exited(14.0, "n2", 1)],
    "shut down": [ShutDown(1.0, "n1"), ShutDown(1.0, "n2")],
    "shutting down": [Killed(1.0, "n1"), ShutDown(29.0, "n2", forced=True, since_s=1.0)],
    "never started again": [Killed(1.0, "n1"), Killed(1.0, "n2"), Started(2.0, "n1"), Started(2.0, "n2")],
    "paused": on_two(Pause),
    "full disk": on_two(FullDisk),
    "failed fsync": on_two(FailedFsync),
    "memory": on_two(NoMemory),
    "slow disk": on_two(lambda node: SlowDisk(node, 50)),
    "clock": on_two(lambda node: ClockDrift(node, 0.2)),
    "moved": on_two(Move, 2.0),
    "cut": active(Cut(links=PAIRS), 1.0),
    "delay": active(Delay(links=PAIRS, latency_ms=20, jitter_ms=10), 1.0),
    "limit": active(Bandwidth(links=PAIRS, rate_kib_s=8), 1.0),
    "noise": active(MessageFaults(loss=0.1), 1.0),
    "late": active(Delay(links=PAIRS, latency_ms=20_000, jitter_ms=3000), 1.0, 2.0),
    "a slow disk's last fsync": [*active(SlowDisk("n1", 25_000), 1.0, 2.0), *active(SlowDisk("n2", 25_000), 1.0, 2.0)],
}


@pytest.mark.parametrize("why", EXCUSES)
def test_faults_on_two_of_three_nodes_excuse_an_outage(why: str) -> None:
    finding = check(timeline=EXCUSES[why])
    assert finding.verdict is Verdict.VALID
    assert finding.reason == "nothing to check: no majority was healthy for more than 10 s"


HEALED: dict[str, list[Record]] = {
    "down": EXCUSES["down"],
    "paused": on_two(Pause, 2.0),
    "slow disk": on_two(lambda node: SlowDisk(node, 50), 2.0),
    "clock": on_two(lambda node: ClockDrift(node, 0.2), 2.0),
    "cut": active(Cut(links=PAIRS), 1.0, 2.0),
    "delay": active(Delay(links=PAIRS, latency_ms=20, jitter_ms=10), 1.0, 2.0),
    "failed fsync": on_two(FailedFsync, 2.0),
}


def test_an_exit_does_not_excuse_an_outage_long_before_it() -> None:
    assert check(timeline=[Exited(29.0, "n1", 1), Exited(29.0, "n2", 1)]).verdict is Verdict.INVALID


def test_an_outage_is_unknown_if_a_node_asked_for_an_operator() -> None:
    finding = check(timeline=[NeedsOperator(1.0, "n2", "restart required")])
    assert (check().verdict, finding.verdict) == (Verdict.INVALID, Verdict.UNKNOWN)
    assert "n2 may need an operator: it logged 'restart required'" in finding.reason


@pytest.mark.parametrize(("node", "verdict"), [("n2", Verdict.INVALID), ("n3", Verdict.UNKNOWN)])
def test_only_its_own_recovery_ends_a_nodes_need_for_an_operator(node: str, verdict: Verdict) -> None:
    timeline = [NeedsOperator(1.0, "n2", "restart required"), NeedsOperator(2.0, node, "ready", has_recovered=True)]
    assert check(timeline=timeline).verdict is verdict


@pytest.mark.parametrize("why", HEALED)
def test_healed_fault_excuses_nothing(why: str) -> None:
    started = up(n1=[event_at(3.0, "start")])
    finding = check(timeline=HEALED[why], traces=started)
    assert finding.verdict is Verdict.INVALID


FAULTS: list[AnyFault] = [
    FullDisk(node="follower"),
    SlowDisk(node="follower", latency_ms=20),
    Move(node="follower"),
    JoinAtWrongAddress(node="follower"),
]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: type(fault).__name__)
def test_fault_on_a_role_affects_only_the_node_that_had_it(fault: AnyFault) -> None:
    down = Killed(1.0, "n3")
    assert check(timeline=[down, *active(fault, 1.0, 26.0, follower="n2")]).reason.startswith("nothing to check")
    assert check(timeline=[down, *active(fault, 1.0, 26.0, follower="n3")]).verdict is Verdict.INVALID


@pytest.mark.parametrize(("paused", "verdict"), [(["n5"], Verdict.INVALID), (["n4", "n5"], Verdict.VALID)])
def test_only_a_majority_of_each_role_must_serve(paused: list[str], verdict: Verdict) -> None:
    roles = [Started(0.0, node, "server" if node < "n3" else "witness") for node in FIVE]
    statuses = [Status(0.1, node, 0.1, "Follower", 1, voters=FIVE) for node in FIVE]
    pauses = [record for node in paused for record in active(Pause(node), 0.0)]
    assert check(timeline=[*roles, *statuses, *pauses], traces={}).verdict is verdict


def test_faulty_minority_excuses_nothing() -> None:
    finding = check(timeline=[Killed(1.0, "n5"), *active(Cut(links=links("n1->n4")), 1.0)], traces=up(FIVE))
    assert finding.verdict is Verdict.INVALID
    assert finding.reason.startswith("n1, n2, n3 were up")


def test_flapping_minority_does_not_reset_the_interval() -> None:
    comes_and_goes = [record for at_s in (4.0, 8.0, 12.0, 16.0) for record in active(Pause("n3"), at_s, at_s)]
    assert check(timeline=comes_and_goes).reason.startswith("n1, n2 were up and connected since 0.0000")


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


def test_unknown_or_changing_membership_excuses_an_outage() -> None:
    strangers = {node: (event_at(0.0, "start"),) for node in THREE}
    assert check(traces=strangers).verdict is Verdict.VALID
    assert check(traces={}).verdict is Verdict.VALID
    changing = up(n1=[membership(at_s, FIVE if at_s % 2 else THREE) for at_s in map(float, range(1, 30))])
    assert check(traces=changing).verdict is Verdict.VALID


def test_majority_must_hold_in_every_configuration() -> None:
    larger = {**up(THREE), "n4": (event_at(0.0, "start"), membership(0.0, FIVE)), "n5": (event_at(0.0, "start"),)}
    assert check(traces=larger).reason.startswith("n1, n2, n3 were up")
    assert check(traces=larger, timeline=[Killed(1.0, "n3")]).verdict is Verdict.VALID


def test_one_node_with_the_configuration_is_enough() -> None:
    founded = {node: trace[: 2 if node == "n1" else 1] for node, trace in up().items()}
    assert check(traces=founded).verdict is Verdict.INVALID
    assert check(traces=founded, timeline=[Killed(1.0, "n1")]).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("timeline", "expected"),
    [
        (active(DiskLoss("n3"), 1.0, 1.0), "assumes stable storage"),
        ([BenchFailed(1.0, "the bench had to restart Toxiproxy")], "the bench had to restart Toxiproxy"),
    ],
)
def test_disk_loss_or_bench_failure_is_unknown(timeline: list[Record], expected: str) -> None:
    finding = check(timeline=timeline)
    assert finding.verdict is Verdict.UNKNOWN
    assert expected in finding.reason


def test_bypassed_faulty_link_is_unknown() -> None:
    past = *active(Cut(links=links("n1->n3")), 1.0), Bypassed(2.0, Link("n1", "n3"), "x")
    assert check(timeline=past).verdict is Verdict.UNKNOWN


def test_time_after_the_scenario_is_ignored() -> None:
    ended = [ScenarioEnded(20.0), Killed(90.0, "n1"), Killed(90.0, "n2")]
    finding = healthy_majority_is_available(evidence_of(up(n1=leads(1.0, 20.5)), *ended))
    assert finding.verdict is Verdict.VALID


# Serving clients


@pytest.mark.parametrize(("request_", "name"), [(PUT, "writes"), (FRESH, "fresh reads")])
def test_leader_must_serve_some_request(request_: Request, name: str) -> None:
    unserved = [operation(float(at_s), request_) for at_s in range(2, 14)]
    finding = check(*unserved, traces=LED)
    assert (finding.verdict, finding.at_s) == (Verdict.INVALID, 12.0)
    assert f"the leader served none of 12 {name} sent from 2.0000 to 13.0000" in finding.reason
    assert finding.details[0] == f"   2.0000  client 0  {finding.details[0].partition('client 0  ')[2]}"
    assert check(*unserved, operation(7.0, request_, OK), traces=LED).verdict is Verdict.VALID


UNSERVED = [operation(float(at_s), PUT) for at_s in range(2, 14)]


def test_requests_to_followers_are_ignored() -> None:
    assert check(*UNSERVED, traces=up(n2=leads(1.0, None))).verdict is Verdict.VALID


def test_few_or_brief_failures_are_tolerated() -> None:
    assert check(operation(2.0, PUT), operation(20.0, PUT), traces=LED).verdict is Verdict.VALID
    assert check(*UNSERVED[:9], traces=LED).verdict is Verdict.VALID


def test_rejections_without_retries_are_ignored() -> None:
    refused = [operation(attempt.invoked_s, PUT, REFUSED) for attempt in UNSERVED]
    assert check(*refused, traces=LED).verdict is Verdict.VALID


def test_rejected_retries_count_as_unserved() -> None:
    tries = tuple(Try("n1", attempt.invoked_s) for attempt in UNSERVED)
    assert check(operation(2.0, PUT, REFUSED, tries=tries), traces=LED).verdict is Verdict.INVALID


def test_stale_reads_are_ignored() -> None:
    assert check(*(operation(attempt.invoked_s, Get("k")) for attempt in UNSERVED), traces=LED).verdict is Verdict.VALID


def test_cut_client_link_excuses_an_outage() -> None:
    cut = active(Cut(links=links(f"{CLIENT}->n1")), 2.0)
    assert check(*UNSERVED, timeline=cut, traces=LED).verdict is Verdict.VALID


def test_short_client_timeout_is_unknown() -> None:
    finding = check(*UNSERVED, traces=LED, settings=Settings(client_timeout_s=0.1))
    assert finding.verdict is Verdict.UNKNOWN
    assert finding.reason.endswith("but the client timeout was only 0.1 s")


def test_pending_request_counts_as_unserved() -> None:
    pending = [Operation(0, "n1", PUT, LOST, float(at_s), math.inf) for at_s in range(2, 14)]
    assert check(*pending, traces=LED, settings=Settings(client_timeout_s=60.0)).verdict is Verdict.INVALID


def test_hung_client_is_unknown() -> None:
    hung = [Operation(number, "n1", PUT, LOST, 2.0 + number, math.inf) for number in range(12)]
    finding = check(*hung, traces=LED)
    assert finding.verdict is Verdict.UNKNOWN
    assert "client 0 waited 28 s for a response from n1, past its timeout of 8 s" in finding.reason


# Nodes with liveness bugs


class StopsCommitting(Raft):
    def _may_commit(self, index: int) -> bool:
        return index < 10 and super()._may_commit(index)


class CampaignsOnce(Raft):
    def _may_campaign(self) -> bool:
        return self.current_term < 2 and super()._may_campaign()


def fresh_reads() -> OpGenerator:
    while True:
        yield FRESH


def check_core(core: type[Raft], disturb: Callable[[SimulatedCluster, str], None] = lambda *_: None) -> Finding:
    """Disturb the leader of a cluster with this core, run clients for 25 s, and check liveness."""
    cluster = SimulatedCluster(plan(3, seed=1, profile="low-latency"), observer=Observer(), parts=Parts(raft=core))
    with cluster:
        leader = write(cluster, "before")
        cluster.wait_until_converged()
        disturb(cluster, leader)
        workers = cluster.backend.workers([distinct_writes(1, 0), fresh_reads()], cluster.nodes, Rate(0.25))
        workers.start()
        cluster.backend.pass_time(cluster.now_s + 25)
    cluster.backend.record(ScenarioEnded(cluster.now_s))
    return healthy_majority_is_available(cluster.backend.evidence())


def kill_leader(cluster: SimulatedCluster, leader: str) -> None:
    cluster.kill(leader)


def cut_inbound(cluster: SimulatedCluster, leader: str) -> None:
    cluster.network.cut([Link(other, leader) for other in cluster.nodes if other != leader])


VIOLATION = {
    "no second campaign": (CampaignsOnce, kill_leader, "no leader"),
    "a deaf leader never steps down": (load("deaf_leader").raft, cut_inbound, "no leader"),
    "nothing more is committed": (StopsCommitting, lambda *_: None, "writes sent from"),
    "no read is confirmed": (load("unconfirmed_reads").raft, lambda *_: None, "fresh reads sent from"),
}


@pytest.mark.parametrize("how", VIOLATION)
def test_liveness_bug_is_detected_and_correct_node_passes(how: str) -> None:
    core, disturb, expected = VIOLATION[how]
    finding = check_core(core, disturb)
    assert finding.verdict is Verdict.INVALID
    assert expected in finding.reason
    correct = check_core(Raft, disturb)
    assert correct.verdict is Verdict.VALID
    assert correct.reason.startswith("a majority was healthy for")


def test_outer_cut_stays_active_after_a_nested_one_ends() -> None:
    cluster = SimulatedCluster(plan(3, seed=1, profile="low-latency"), observer=Observer())
    with cluster:
        cluster.wait_for_leader()
        with cluster.network.cutting(peer_links(cluster.nodes)):
            with cluster.network.cutting(peer_links(cluster.nodes)):
                cluster.backend.pass_time(cluster.now_s + 1)
            cluster.backend.pass_time(cluster.now_s + 20)
    cluster.backend.record(ScenarioEnded(cluster.now_s))
    assert healthy_majority_is_available(cluster.backend.evidence()).verdict is Verdict.VALID


def test_cluster_that_never_elects_is_detected() -> None:
    assert check_case(0, "stuck_terms").verdict is Verdict.INVALID


@pytest.mark.parametrize("seed", long_except(range(2), range(5)))
def test_correct_nodes_pass_under_random_faults(seed: int) -> None:
    assert check_case(seed).verdict is Verdict.VALID


def check_case(seed: int, flaw: str | None = None) -> Finding:
    case = case_of(seed, 5, flaw, length_s=30.0)
    cluster = SimulatedCluster(case.plan, observer=Observer())
    with contextlib.suppress(ViolationError), cluster.opened():
        Nemesis(cluster, case).play()
    return healthy_majority_is_available(cluster.backend.evidence())


def test_gap_between_leases_of_one_term_is_leaderless() -> None:
    nodes = ("n1", "n2", "n3")
    deaf = Cut(at_s=2, for_s=12, targets=("leader",), both_ways=False)
    case = Case(schedule=Schedule(nodes=nodes, members=nodes, length_s=15, faults=(deaf,)), seed=1, flaw="deaf_leader")
    violation = run_trial(case).violation
    assert violation is not None
    assert violation.check == "healthy_majority_is_available"


@pytest.mark.parametrize(
    ("steps", "verdict"),
    [
        ([(Killed, 0.0)], Verdict.VALID),
        ([(Killed, 1.0), (Started, 2.0), (Killed, 2.0)], Verdict.VALID),
        ([(Killed, 1.0), (Started, 2.0 + 1e-13), (Killed, 2.0)], Verdict.VALID),
        ([(Killed, 2.0), (Started, 2.0), (Killed, 2.0)], Verdict.VALID),
        ([(Killed, 2.0), (Started, 2.0)], Verdict.INVALID),
        ([(Killed, 0.0), (Started, 0.0)], Verdict.INVALID),
    ],
)
def test_node_killed_in_the_instant_of_its_start_is_down(
    steps: list[tuple[type[Killed | Started], float]], verdict: Verdict
) -> None:
    starts = [event_at(at_s, "start") for kind, at_s in steps if kind is Started]
    restarts = [kind(at_s, node) for kind, at_s in steps for node in ("n2", "n3")]
    timeline = (*(Started(0.0, node) for node in THREE), *restarts, OVER)
    assert healthy_majority_is_available(Evidence((), up(n2=starts, n3=starts), timeline)).verdict is verdict


def test_unknown_members_are_not_reported_as_an_unhealthy_majority() -> None:
    finding = healthy_majority_is_available(Evidence((), {}, (Started(0.0, "n1"), ScenarioEnded(60.0))))
    assert finding.reason == "nothing to check: no trace or polled status shows the members"
