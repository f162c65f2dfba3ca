"""The text timeline of a run, and its active faults."""

from __future__ import annotations

import math

import msgspec
import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.core.analysis.periods import active_faults
from bench.core.evidence import Evidence, TraceRecord
from bench.core.operations import Operation, Outcome, Response
from bench.core.text import event_listing
from bench.core.text.events import Event, event_of
from bench.core.timeline import (
    BenchFailed,
    Bypassed,
    FaultBegan,
    FaultEnded,
    Killed,
    Record,
    ScenarioEnded,
    ScenarioFailed,
    Started,
)
from bench.workloads.key_value.requests import Get, Put
from faults.kinds import (
    ClockDrift,
    Cut,
    Delay,
    FailedFsync,
    Kill,
    Pause,
    SlowDisk,
)
from faults.kinds.mechanisms import Hits
from faults.links import Link, Mode
from tests.plans import plan
from tests.unit.bench.records import active, in_order, links


def record(at_s: float, event: str, **fields: object) -> TraceRecord:
    return {"at_s": at_s, "event": event, **fields}


HELD = Cut(links=links("n1->n2"), mode=Mode.HOLD)


def put(client: int, at_s: float, outcome: Outcome = Outcome.OK, reason: str = "") -> Operation:
    return Operation(client, "n1", Put("k", "v"), Response(outcome, reason), at_s, at_s + 0.001)


def split_lines(
    *records: Record, history: tuple[Operation, ...] = (), **traces: tuple[TraceRecord, ...]
) -> list[list[str]]:
    """Return each timeline line as [time, subject, phrase]."""
    evidence = Evidence(history, traces, records)
    return [line.split(maxsplit=2) for line in event_listing.lines(evidence)]


def test_operations_faults_and_roles_are_in_time_order() -> None:
    read = Operation(7, "n2", Get("k"), Response(Outcome.OK, result="v"), 2.5, 2.501)
    lines = split_lines(
        *active(Cut(links=links("n1->n2", "n2->n1"), mode=Mode.HOLD), 2.0, 3.0, Hits(4, "message")),
        history=(read,),
        n1=(
            record(1.0, "role", term=2, role="Leader"),
            record(2.75, "role", term=2, role="Follower", cause="lease over"),
        ),
    )
    assert lines == [
        ["1.0000", "n1", "became Leader in term 2"],
        ["2.0000", "links", "n1<->n2 were cut (hold)"],
        ["2.5000", "client", "7  to n2: get k: ok, v"],
        ["2.7500", "n1", "let its leader lease expire (it stepped down afterwards, in term 2)"],
        ["3.0000", "links", "n1<->n2 were no longer cut (hold); that had affected 4 messages"],
    ]


def test_kept_fault_stays_active_after_the_scenario() -> None:
    records = (*active(HELD, 1.0), ScenarioEnded(2.0))
    assert active_faults(Evidence((), {}, records), 3.0) == ["since 1.0000 n1->n2 is cut (hold)"]


def test_instant_restart_counts_as_up_despite_clock_rounding() -> None:
    stopped = {"n1": (record(1.4 + 1e-12, "stop"),)}
    assert active_faults(Evidence((), stopped, (Killed(1.4, "n1"), Started(1.4, "n1"))), 2.0) == []


def test_events_after_scenario_end_are_omitted() -> None:
    lines = split_lines(
        Killed(1.0, "n1"),
        ScenarioEnded(2.0),
        Killed(2.1, "n2"),
        n2=(record(2.2, "role", term=3, role="Leader"),),
    )
    assert lines == [["1.0000", "n1", "was killed"]]


def test_busy_clients_are_summarized_between_other_events() -> None:
    acknowledged = [put(1, at_s) for at_s in (1.0, 1.1, 1.2, 1.3, 1.4)]
    busy = (*acknowledged, put(1, 1.5, Outcome.FAILED, "not leader"))
    lines = split_lines(*active(Pause("n3"), 1.45), history=(*busy, put(2, 1.05)))
    assert lines == [
        ["1.0000", "client", "1  to n1: put k = v: ok"],
        ["1.0500", "client", "2  to n1: put k = v: ok"],
        ["1.1000", "client", "1  to n1: put k = v: ok"],
        ["1.2000", "client", "1  to n1: put k = v: ok"],
        ["1.3000", "client", "1  to n1: put k = v: ok"],
        ["1.4000", "client", "1  to n1: put k = v: ok"],
        ["1.4500", "n3", "was paused"],
        ["1.5000", "client", "1  to n1: put k = v: failed (not leader)"],
    ]
    more = tuple(put(1, 1.5 + number / 100, Outcome.FAILED, "not leader") for number in range(6))
    assert split_lines(history=(*busy[:5], *more)) == [
        ["1.0000", "clients", "sent 11 requests until 1.5500: 6 failed (not leader), 5 ok"]
    ]


def test_identical_operations_are_folded_until_the_response_changes_or_an_event_intervenes() -> None:
    polls = [
        Operation(client, "n1", Get("k"), Response(Outcome.OK, result=value), client, client + 0.001)
        for client, value in enumerate("aaaaaab")
    ]
    assert split_lines(Killed(4.5, "n2"), history=tuple(polls)) == [
        ["0.0000", "clients", "to n1: get k: ok, a (5 times until 4.0000)"],
        ["4.5000", "n2", "was killed"],
        ["5.0000", "client", "5  to n1: get k: ok, a"],
        ["6.0000", "client", "6  to n1: get k: ok, b"],
    ]


def test_slow_and_missing_responses_are_marked() -> None:
    late = Operation(1, "n1", Put("k", "v"), Response(Outcome.OK, modify_index=9), 1.0, 2.5)
    never = Operation(2, "n1", Put("k", "v"), Response(Outcome.UNKNOWN, "no response yet"), 3.0, math.inf)
    assert [line[2] for line in split_lines(history=(late, never))] == [
        "1  to n1: put k = v: ok, at index 9 after 1.5000 s",
        "2  to n1: put k = v: unknown (no response yet)",
    ]


def test_scheduled_fault_is_omitted_if_another_record_shows_it() -> None:
    lines = split_lines(*active(Kill("n1"), 1.0), Killed(1.0, "n1"), *active(SlowDisk("n2", 5), 1.1))
    assert [line[1:] for line in lines] == [["n1", "was killed"], ["n2", "was slowed by 5 ms per fsync"]]


def test_the_log_has_faults_transitions_and_remarks_in_time_order() -> None:
    trace = record(1.0, "vote", term=2, candidate="n2"), record(1.5, "lease", term=2)
    evidence = Evidence((), {"n1": trace}, (Killed(3.0, "n1", during_fsync=True),))
    log = event_listing.log(evidence, [Event(2.0, ("n1",), "{disk} full")])
    phrases = [line.split(maxsplit=2)[2] for line in log]
    assert phrases == ["voted for n2 in term 2", "{disk} full", "was killed during an fsync"]


def test_a_fault_of_several_nodes_names_them_all() -> None:
    evidence = Evidence((), {}, tuple(active(Pause(("n2", "n3")), 1.0)))
    assert event_listing.lines(evidence) == ["   1.0000  n2 and n3 were paused"]
    assert event_listing.log(evidence, []) == ["   1.0000  n2        was paused", "   1.0000  n3        was paused"]


def test_unknown_event_is_shown_raw() -> None:
    assert str(event_of(record(1.0, "invented", size=3, monotonic_s=5.0), node="n1")) == "n1 invented size=3"


# Active faults


ISOLATED = links("n1->n2", "n2->n1", "n1->n3", "n3->n1")
FAULTS = in_order(
    FaultBegan(1.0, -1, Cut(links=ISOLATED), ISOLATED),
    FaultEnded(2.5, -1, ISOLATED[:2]),
    FaultEnded(3.5, -1, ISOLATED[2:]),
    *active(Delay(links=links("n2->n3"), latency_ms=200), 1.5),
    *active(Pause("n3"), 2.0, 3.0),
    Killed(4.0, "n2"),
    Started(5.0, "n2"),
    *active(SlowDisk("n1", 20), 6.0, 7.0),
)


@pytest.mark.parametrize(
    ("at_s", "expected"),
    [
        (0.5, []),
        (1.2, ["since 1.0000 n1<->n2, n1<->n3 are cut (blackhole)"]),
        (
            2.2,
            [
                "since 1.0000 n1<->n2, n1<->n3 are cut (blackhole)",
                "since 1.5000 n2->n3 is delayed by 200 ms",
                "since 2.0000 n3 is paused",
            ],
        ),
        (3.2, ["since 1.0000 n1<->n3 are cut (blackhole)", "since 1.5000 n2->n3 is delayed by 200 ms"]),
        (4.5, ["since 1.5000 n2->n3 is delayed by 200 ms", "since 4.0000 n2 is down"]),
        (6.5, ["since 1.5000 n2->n3 is delayed by 200 ms", "since 6.0000 n1 is slowed by 20 ms per fsync"]),
        (8.0, ["since 1.5000 n2->n3 is delayed by 200 ms"]),
    ],
)
def test_fault_is_active_from_start_to_end(at_s: float, expected: list[str]) -> None:
    assert active_faults(Evidence((), {}, FAULTS), at_s) == expected


def test_faults_are_still_active_at_the_instant_of_an_error() -> None:
    blocks = in_order(ScenarioFailed(2.0), *active(HELD, 1.0, 2.0))
    assert active_faults(Evidence((), {}, blocks), 2.0) == ["since 1.0000 n1->n2 is cut (hold)"]
    assert active_faults(Evidence((), {}, blocks), 2.1) == []


def test_bypass_and_proxy_restart_are_not_faults() -> None:
    records = Bypassed(1.0, Link("n1", "n2"), "x"), BenchFailed(1.0, "x")
    assert active_faults(Evidence((), {}, records), 2.0) == []


def test_node_is_down_until_its_next_start() -> None:
    restarted = Evidence((), {}, (Killed(1.0, "n1"), Started(3.0, "n1")))
    assert active_faults(restarted, 2.5) == ["since 1.0000 n1 is down"]
    assert active_faults(restarted, 3.5) == []


def test_restart_ends_process_faults_but_not_slow_disk() -> None:
    with SimulatedCluster(plan(3, seed=1, profile="low-latency")) as cluster:
        for fault in (Pause("n1"), FailedFsync("n1"), SlowDisk("n1", 20)):
            cluster.begin(fault)
        cluster.restart(cluster.kill("n1"))
        (line,) = active_faults(cluster.backend.evidence(), cluster.now_s)
    assert line.endswith("n1 is slowed by 20 ms per fsync")


def test_drift_is_active_until_it_ends() -> None:
    drift = Evidence((), {}, tuple(active(ClockDrift("n1", 0.5), 1.0, 2.0)))
    assert active_faults(drift, 1.5) == ["since 1.0000 n1 is on a clock that runs at 0.5x speed"]
    assert active_faults(drift, 2.5) == []


@pytest.mark.parametrize("is_stored", [False, True], ids=["in memory", "stored"])
def test_fault_on_a_role_is_active_on_its_node_until_it_ends(is_stored: bool) -> None:
    records = tuple(active(SlowDisk("leader", 30), 1.0, 2.0, leader="n2"))
    if is_stored:
        records = msgspec.json.decode(msgspec.json.encode(records), type=tuple[FaultBegan | FaultEnded, ...])
    assert active_faults(Evidence((), {}, records), 1.5) == ["since 1.0000 n2 is slowed by 30 ms per fsync"]
    assert active_faults(Evidence((), {}, records), 2.5) == []
