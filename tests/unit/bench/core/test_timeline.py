"""The text timeline of a run, and its active faults."""

from __future__ import annotations

import math
from collections.abc import Callable

import msgspec
import pytest

from bench.core import timeline
from bench.core.evidence import ERROR, SCENARIO_END, Evidence, Record
from bench.core.operations import Operation, Outcome, Response
from bench.core.schedule import Crash, SlowDisk
from bench.workloads.key_value.requests import Get, Put
from faults.links import BYPASS, KEPT, RESTARTED


def record(at_s: float, event: str, **fields: object) -> Record:
    return {"at_s": at_s, "event": event, **fields}


def put(client: int, at_s: float, outcome: Outcome = Outcome.OK, reason: str = "") -> Operation:
    return Operation(client, "n1", Put("k", "v"), Response(outcome, reason), at_s, at_s + 0.001)


def split_lines(*records: Record, history: tuple[Operation, ...] = (), **traces: tuple[Record, ...]) -> list[list[str]]:
    """Return each timeline line as [time, subject, phrase]."""
    evidence = Evidence(history, traces, records)
    return [line.split(maxsplit=2) for line in timeline.lines(evidence)]


def test_operations_faults_and_roles_are_in_time_order() -> None:
    read = Operation(7, "n2", Get("k"), Response(Outcome.OK, result="v"), 2.5, 2.501)
    lines = split_lines(
        record(2.0, "cut", links="n1->n2,n2->n1", detail="hold"),
        record(3.0, "heal", links="n1->n2,n2->n1", detail="", attempted=4),
        history=(read,),
        n1=(
            record(1.0, "role", term=2, role="Leader"),
            record(2.75, "role", term=2, role="Follower", cause="lease over"),
        ),
    )
    assert lines == [
        ["1.0000", "n1", "became Leader in term 2"],
        ["2.0000", "bench", "cut n1<->n2 (hold)"],
        ["2.5000", "client", "7  to n2: get k: ok, v"],
        ["2.7500", "n1", "became Follower in term 2 (lease over)"],
        ["3.0000", "bench", "healed n1<->n2 (messages affected: 4)"],
    ]


def test_kept_fault_shows_affected_messages_and_stays_active() -> None:
    records = (
        record(1.0, "cut", links="n1->n2", detail="hold"),
        record(2.0, KEPT, links="n1->n2", detail="cut", attempted=4),
    )
    assert split_lines(*records)[1] == ["2.0000", "bench", "kept the fault on n1->n2 (messages affected: 4)"]
    assert timeline.active_faults(Evidence((), {}, records), 3.0) == ["since 1.0000 n1->n2 is cut (hold)"]


def test_instant_restart_counts_as_up_despite_clock_rounding() -> None:
    starts = tuple(record(at_s, "start", term=2, last_index=0) for at_s in (0.0, 1.4 - 1e-12))
    assert timeline.active_faults(Evidence((), {"n1": starts}, (record(1.4, "kill", node="n1"),)), 2.0) == []


def test_a_kill_ends_a_pause() -> None:
    records = (record(1.0, "pause", node="n1"), record(2.0, "kill", node="n1"))
    assert timeline.active_faults(Evidence((), {"n1": (record(3.0, "start"),)}, records), 4.0) == []


def test_events_after_scenario_end_are_omitted() -> None:
    lines = split_lines(
        record(1.0, "kill", node="n1"),
        record(2.0, SCENARIO_END),
        record(2.1, "kill", node="n2"),
        n2=(record(2.2, "role", term=3, role="Leader"),),
    )
    assert lines == [["1.0000", "n1", "was killed"]]


def test_busy_clients_are_summarized_between_other_events() -> None:
    acknowledged = [put(1, at_s) for at_s in (1.0, 1.1, 1.2, 1.3, 1.4)]
    busy = (*acknowledged, put(1, 1.5, Outcome.FAILED, "not leader"))
    lines = split_lines(record(1.45, "pause", node="n3"), history=(*busy, put(2, 1.05)))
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


def test_slow_and_missing_responses_are_marked() -> None:
    late = Operation(1, "n1", Put("k", "v"), Response(Outcome.OK, modify_index=9), 1.0, 2.5)
    never = Operation(2, "n1", Put("k", "v"), Response(Outcome.UNKNOWN, "no response yet"), 3.0, math.inf)
    assert [line[2] for line in split_lines(history=(late, never))] == [
        "1  to n1: put k = v: ok, at index 9 after 1.5000 s",
        "2  to n1: put k = v: unknown (no response yet)",
    ]


def test_scheduled_fault_is_omitted_if_another_record_shows_it() -> None:
    crash, slow = Crash(at_s=1, for_s=1, node="n1"), SlowDisk(at_s=1, for_s=1, node="n2", latency_ms=5)
    lines = split_lines(
        record(1.0, "begins", fault=crash), record(1.0, "kill", node="n1"), record(1.1, "begins", fault=slow)
    )
    assert [line[2] for line in lines] == ["was killed", "began: each fsync of n2 takes 5 ms longer for 1 s"]


def test_the_log_has_faults_transitions_and_remarks_in_time_order() -> None:
    trace = record(1.0, "vote", term=2, candidate="n2"), record(1.5, "lease", term=2)
    evidence = Evidence((), {"n1": trace}, (record(3.0, "kill", node="n1", torn=True),))
    log = timeline.log(evidence, [record(2.0, "remark", node="n1", words="{disk} full")])
    phrases = [line.split(maxsplit=2)[2] for line in log]
    assert phrases == ["voted for n2 in term 2", "{disk} full", "was killed during an fsync"]


def test_unknown_event_is_shown_raw() -> None:
    assert split_lines(record(1.0, "invented", node="n1", size=3, monotonic_s=5.0)) == [
        ["1.0000", "n1", "invented size=3"]
    ]


# Active faults


FAULTS = (
    record(1.0, "cut", links="n1->n2,n1->n3,n2->n1,n3->n1", detail="blackhole"),
    record(1.5, "delay", links="n2->n3", detail="200ms"),
    record(2.0, "pause", node="n3"),
    record(2.5, "heal", links="n1->n2,n2->n1", detail=""),
    record(3.0, "resume", node="n3"),
    record(3.5, "end", links="n1->n3,n3->n1", detail="cut"),
    record(4.0, "kill", node="n2"),
    record(6.0, "slow_disk", node="n1", latency_ms=20.0),
    record(7.0, "slow_disk", node="n1", latency_ms=0.0),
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
                "since 1.5000 n2->n3 is delayed by 200ms",
                "since 2.0000 n3 is paused",
            ],
        ),
        (3.2, ["since 1.0000 n1<->n3 are cut (blackhole)", "since 1.5000 n2->n3 is delayed by 200ms"]),
        (4.5, ["since 1.5000 n2->n3 is delayed by 200ms", "since 4.0000 n2 is down"]),
        (6.5, ["since 1.5000 n2->n3 is delayed by 200ms", "since 6.0000 n1 fsyncs 20 ms slower"]),
        (8.0, ["since 1.5000 n2->n3 is delayed by 200ms"]),
    ],
)
def test_fault_is_active_from_start_to_end(at_s: float, expected: list[str]) -> None:
    started = {"n2": (record(5.0, "start", last_index=3),)}
    assert timeline.active_faults(Evidence((), started, FAULTS), at_s) == expected


def test_faults_are_still_active_at_the_instant_of_an_error() -> None:
    cut, heal = {"links": "n1->n2", "detail": "hold"}, {"links": "n1->n2", "detail": ""}
    blocks = (record(1.0, "cut", **cut), record(2.0, ERROR), record(2.0, "heal", **heal))
    assert timeline.active_faults(Evidence((), {}, blocks), 2.0) == ["since 1.0000 n1->n2 is cut (hold)"]
    assert timeline.active_faults(Evidence((), {}, blocks), 2.1) == []


def test_bypass_and_proxy_restart_are_not_faults() -> None:
    records = (record(1.0, BYPASS, links="n1->n2", detail="x"), record(1.0, RESTARTED, links="n1->n2", detail="x"))
    assert timeline.active_faults(Evidence((), {}, records), 2.0) == []


def test_period_includes_every_overlapping_fault() -> None:
    started = Evidence((), {"n2": (record(5.0, "start", last_index=3),)}, FAULTS)
    paused, delayed = "since 2.0000 n3 is paused", "since 1.5000 n2->n3 is delayed by 200ms"
    down, slow = "since 4.0000 n2 is down", "since 6.0000 n1 fsyncs 20 ms slower"
    assert timeline.active_faults_between(started, 5.5, 6.5) == [delayed, slow]
    assert timeline.active_faults_between(started, 4.5, 9.0) == [delayed, down, slow]
    assert paused in timeline.active_faults_between(started, 2.2, 4.5)
    assert timeline.active_faults_between(started, 8.0, 8.0) == timeline.active_faults(started, 8.0)


def test_node_is_down_until_its_trace_shows_a_start() -> None:
    restarted = record(1.0, "kill", node="n1"), record(2.0, "restart", node="n1")
    traced = {"n1": (record(0.0, "start", last_index=0), record(3.0, "start", last_index=0))}
    assert timeline.active_faults(Evidence((), traced, restarted), 2.5) == ["since 1.0000 n1 is down"]
    assert timeline.active_faults(Evidence((), traced, restarted), 3.5) == []
    assert timeline.active_faults(Evidence((), {}, restarted), 2.5) == []


def test_restart_ends_process_faults_but_not_slow_disk() -> None:
    records = (
        record(1.0, "pause", node="n1"),
        record(1.0, "failed_fsync", node="n1"),
        record(1.0, "slow_disk", node="n1", latency_ms=20.0),
        record(2.0, "restart", node="n1"),
    )
    assert timeline.active_faults(Evidence((), {}, records), 2.5) == ["since 1.0000 n1 fsyncs 20 ms slower"]


def test_drift_within_tolerance_is_not_a_fault() -> None:
    rates = record(1.0, "clock_rate", node="n1", rate=0.5), record(2.0, "clock_rate", node="n1", rate=1.01)
    assert timeline.active_faults(Evidence((), {}, rates), 1.5) == ["since 1.0000 n1 has a clock off by -50%"]
    assert timeline.active_faults(Evidence((), {}, rates), 2.5) == []


@pytest.mark.parametrize("encode", [lambda fault: fault, msgspec.to_builtins], ids=["in memory", "stored"])
def test_scheduled_fault_without_other_records_is_active_until_it_ends(
    encode: Callable[[SlowDisk], object],
) -> None:
    fault = SlowDisk(at_s=1.0, for_s=1.0, node="leader", latency_ms=30)
    case = record(1.0, "begins", fault=encode(fault)), record(2.0, "over", fault=encode(fault))
    assert timeline.active_faults(Evidence((), {}, case), 1.5) == ["since 1.0000 the leader fsyncs 30 ms slower"]
    assert timeline.active_faults(Evidence((), {}, case), 2.5) == []
