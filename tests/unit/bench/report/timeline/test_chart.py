"""The shapes on the time axis, and their rendering."""

from __future__ import annotations

import itertools
import math
import xml.etree.ElementTree as ET

import msgspec
import pytest

from bench.core.case import PlannedRound
from bench.core.evidence import Evidence, TraceRecord
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import (
    BenchFroze,
    Exited,
    Killed,
    Record,
    RoundEnded,
    ScenarioEnded,
    ShutDown,
    Started,
    Status,
    VersionSet,
    View,
    ViewsPolled,
)
from bench.core.verdict import CheckResult, OperationRef, Verdict
from bench.report.page import styles
from bench.report.timeline.chart import MAX_OPERATIONS, chart_of
from bench.report.timeline.drawing import svg as drawn
from bench.report.timeline.drawing import ticks
from bench.report.timeline.shapes import Chart, Group, Lane, Message, Span
from bench.workloads.key_value.requests import Get, Put
from faults.kinds import (
    Cut,
    Delay,
    Kill,
    Pause,
    Reset,
    SlowDisk,
    Strand,
)
from faults.links import Mode
from tests.unit.bench.records import active, links

OK = Response(Outcome.OK)
SVG = "{http://www.w3.org/2000/svg}"


def record(at_s: float, event: str, **fields: object) -> TraceRecord:
    return {"at_s": at_s, "event": event, **fields}


def put(at_s: float, response: Response = OK, *, client: int = 0, value: str = "v", took_s: float = 0.01) -> Operation:
    return Operation(client, "n1", Put("k", value), response, at_s, at_s + took_s)


def busy(client: int, at_s: float, response: Response = OK, *, last_took_s: float = 0.01) -> tuple[Operation, ...]:
    """Return too many operations of one client for each to get its own lane."""
    return (
        *(put(at_s + index / 10, response, client=client) for index in range(8)),
        put(at_s + 1, client=client, took_s=last_took_s),
    )


def chart(
    *timeline: Record,
    history: tuple[Operation, ...] = (),
    violation: CheckResult | None = None,
    **traces: tuple[TraceRecord, ...],
) -> Chart:
    return chart_of(Evidence(history, traces, timeline), ["n1", "n2"], violation)


def lanes(result: Chart, group: Group) -> dict[str, Lane]:
    return {lane.name: lane for lane in result.lanes if lane.group is group}


def spans_of(lane: Lane) -> list[tuple[float, float, str]]:
    return [(span.from_s, span.to_s, span.label) for span in lane.spans]


def faults_of(result: Chart, name: str) -> list[list[tuple[float, float, str]]]:
    (lane,) = (lane for lane in result.lanes if lane.name == name)
    return [[(span.from_s, span.to_s, span.label) for span in row] for row in lane.faults]


def test_an_operation_in_flight_has_no_end_in_its_tooltip() -> None:
    picture = drawn(chart(ScenarioEnded(8.0), history=(put(1.0, Response(Outcome.UNKNOWN), took_s=math.inf),)))
    assert "from 1.0000 on" in picture
    assert "to inf" not in picture


# Nodes and links

LED = record(0.0, "start", term=1), record(1.0, "role", term=2, role="Leader")


def test_killed_leader_is_down_until_restart() -> None:
    restart = record(5.0, "start", term=2)
    result = chart(Killed(3.0, "n1"), Started(5.0, "n1"), ScenarioEnded(8.0), n1=(*LED, restart))
    assert spans_of(lanes(result, Group.NODES)["n1"]) == [
        (0.0, 1.0, "follower, term 1"),
        (1.0, 3.0, "leader, term 2"),
        (5.0, 8.0, "follower, term 2"),
        (3.0, 5.0, "down"),
    ]


def test_instant_restart_is_marked() -> None:
    result = chart(Killed(3.0, "n1"), Started(3.0, "n1"), n1=(*LED, record(3.0, "start", term=2)))
    (mark,) = lanes(result, Group.NODES)["n1"].marks
    assert mark.at_s == 3.0
    assert mark.kind == "start"


def test_untraced_node_uses_status_responses() -> None:
    statuses = [Status(at_s, "n2", at_s, role, 4) for at_s, role in ((1.0, "Follower"), (2.0, "Leader"))]
    result = chart(*statuses, ScenarioEnded(3.0))
    assert spans_of(lanes(result, Group.NODES)["n2"]) == [(1.0, 2.0, "follower, term 4"), (2.0, 3.0, "leader, term 4")]


def test_roles_keep_their_names_and_omit_unknown_terms() -> None:
    roles = [("Leader", 0), ("Unknown", 0), ("Shutdown", 3), ("replica <1>", 0)]
    statuses = [Status(at_s, "n2", at_s, role, term) for at_s, (role, term) in enumerate(roles, 1)]
    result = chart(*statuses, ScenarioEnded(5.0))
    names = ["leader", "no known leader", "Shutdown, term 3", "replica <1>"]
    assert spans_of(lanes(result, Group.NODES)["n2"]) == [(at_s, at_s + 1, name) for at_s, name in enumerate(names, 1)]
    assert "replica &lt;1>" in drawn(result) or "replica &lt;1&gt;" in drawn(result)


def test_link_faults_share_the_lane_of_the_network() -> None:
    result = chart(
        *active(Cut(links=links("n1->n2", "n2->n1"), mode=Mode.HOLD), 1.0, 2.0),
        *active(Cut(links=links("client->n1"), mode=Mode.REFUSE), 3.0),
        ScenarioEnded(4.0),
    )
    assert faults_of(result, "network") == [[(1, 2, "cut (hold): n1 ↔ n2"), (3, 4, "cut (refuse): client → n1")]]


def test_overlapping_faults_get_three_rows_of_which_the_last_combines_the_rest() -> None:
    delays = [active(Delay(links=links("n1->n2"), latency_ms=at_s), at_s) for at_s in (1, 2, 3, 4)]
    first, second, third, fourth = (f"delayed by {at_s} ms: n1 → n2" for at_s in (1, 2, 3, 4))
    rows = faults_of(chart(*itertools.chain(*delays), ScenarioEnded(5)), "network")
    assert rows == [[(1, 5, first)], [(2, 5, second)], [(3, 4, third), (4, 5, f"{fourth}; {third}")]]


def test_the_bar_of_a_fault_lasts_as_long_as_its_effect() -> None:
    result = chart(
        *active(Kill("n1"), 1, 1.1),
        Killed(1, "n1"),
        Started(3, "n1"),
        *active(SlowDisk("n2", latency_ms=4000), 1, 2),
        *active(Strand(links=links("n2->n1"), forever=True), 4, 5),
        *active(Reset(links=links("n2->n1")), 7, 7),
        ScenarioEnded(9),
    )
    assert faults_of(result, "n1") == [[(1, 3, "killed")]]
    assert faults_of(result, "n2") == [[(1, 2, "slowed by 4000 ms per fsync")]]
    assert faults_of(result, "network")[0][0] == (4, 7, "silent until reconnected: n2 → n1")


@pytest.mark.parametrize(
    "silence",
    [
        active(Pause("n1"), 2, 4),
        active(Cut(links=links("client->n1")), 2, 4),
        active(Strand(links=links("client->n1"), forever=True), 2, 4),
        [ViewsPolled(2.5, 2, ()), ViewsPolled(3, 3, ()), ViewsPolled(4, 4, (View("n1", None, "n1"),))],
    ],
)
def test_a_status_is_old_while_the_node_does_not_respond(silence: list[Record]) -> None:
    result = chart(Status(1, "n1", 1, "Leader", None), *silence, ScenarioEnded(60))
    shown = spans_of(lanes(result, Group.NODES)["n1"])
    assert shown == [(1, 2, "leader"), (2, 4, "old status: leader"), (4, 60, "leader")]


@pytest.mark.parametrize(
    ("polls_s", "expected"),
    [
        ([], [(1, 2, "leader"), (2, 10, "old status: leader"), (10, 60, "leader")]),
        ([3, 8, 9], [(1, 3, "leader"), (3, 8, "old status: leader"), (8, 60, "leader")]),
        (range(2, 10), [(1, 60, "leader")]),
    ],
)
def test_a_status_is_old_during_a_hold_unless_the_live_page_polls(polls_s: list[int], expected: list[object]) -> None:
    statuses = [Status(at_s, "n1", at_s, "Leader", None) for at_s in (1, *polls_s)]
    result = chart(*statuses, BenchFroze(10, 2, 8, ("the test",)), ScenarioEnded(60))
    assert spans_of(lanes(result, Group.NODES)["n1"]) == expected


def test_a_status_is_old_from_the_start_of_a_kill() -> None:
    result = chart(Status(1, "n1", 1, "Leader", None), *active(Kill("n1"), 2), Killed(3, "n1"), ScenarioEnded(4))
    shown = spans_of(lanes(result, Group.NODES)["n1"])
    assert shown == [(1, 2, "leader"), (2, 3, "old status: leader"), (3, 4, "down")]


def test_events_after_scenario_end_are_not_drawn() -> None:
    result = chart(ScenarioEnded(2.0), Killed(3.0, "n1"), n1=(*LED, record(4.0, "role", term=3, role="Leader")))
    assert result.to_s == 2.0
    assert max(span.to_s for lane in result.lanes for span in lane.spans) == 2.0


def test_a_new_class_of_fault_is_labelled_however_short_it_is() -> None:
    class CosmicRay(Pause, frozen=True):
        state = "irradiated"

    result = chart(*active(CosmicRay("n2"), 2.0, 2.0), ScenarioEnded(7.0))
    assert faults_of(result, "n2") == [[(2.0, 2.0, "irradiated")]]
    picture = ET.fromstring(drawn(result))
    (label,) = picture.iterfind(f".//{SVG}text[@class='fault']")
    (bar,) = picture.iterfind(f".//{SVG}rect[@class='fault'][{SVG}title]")
    assert label.get("display") is None
    assert float(bar.attrib["width"]) > 0


def test_an_exit_looks_different_from_a_kill() -> None:
    result = chart(Killed(1.0, "n1"), Started(2.0, "n1"), Exited(3.0, "n1", 2), ScenarioEnded(4.0))
    shown = [(span.kind, span.label) for span in lanes(result, Group.NODES)["n1"].spans]
    assert shown == [("running", "running"), ("down", "down"), ("exited", "exited with status 2")]


# Clients


def test_cited_operations_get_own_lanes_with_notes() -> None:
    write, read = put(1.0), Operation(3, "n2", Get("k"), Response(Outcome.OK, result=None), 2.0, 2.01)
    cited = OperationRef(write.client, 1.0), OperationRef(read.client, 2.0, "it could have returned 'v'")
    violation = CheckResult("linearizable", Verdict.INVALID, "it cannot be linearized", 2.01, operations=cited)
    result = chart(ScenarioEnded(9.0), history=(write, read, *busy(4, 3.0)), violation=violation)
    shown = [lane.spans[0].label for lane in result.lanes if lane.group is Group.EVIDENCE]
    assert shown == ["to n1: put k = v: ok", "to n2: get k: ok, no value; it could have returned 'v'"]
    assert list(lanes(result, Group.CLIENTS)) == ["client 4"]
    assert result.violation_window == (1.0, 2.01)
    assert drawn(result).count('class="contradiction"') == 1


def test_an_outage_has_no_lane_for_a_request_after_its_deadline() -> None:
    early, late = put(3.0), put(8.0, client=1)
    cited = OperationRef(early.client, 3.0), OperationRef(late.client, 8.0)
    outage = CheckResult("check", Verdict.OUTAGE, "no writes", 4.0, since_s=2.0, operations=cited)
    result = chart(ScenarioEnded(9.0), history=(early, late), violation=outage)
    assert list(lanes(result, Group.EVIDENCE)) == ["outage", f"client {early.client}"]


def test_scenario_operations_get_labelled_lanes() -> None:
    result = chart(ScenarioEnded(9.0), history=(put(1.0), put(2.0, client=1, value="w"), *busy(2, 3.0)))
    shown = [lane.spans[0].label for lane in result.lanes if lane.group is Group.SCENARIO]
    assert shown == ["to n1: put k = v: ok", "to n1: put k = w: ok"]
    assert list(lanes(result, Group.CLIENTS)) == ["client 2"]


def test_large_run_keeps_detail_near_violation() -> None:
    history = tuple(put(index / 100, took_s=0.001) for index in range(4 * MAX_OPERATIONS))
    violation = CheckResult("state_machine_safety", Verdict.INVALID, "they do not", 30.0)
    result = chart(history=history, violation=violation)
    spans = lanes(result, Group.CLIENTS)["client 0"].spans
    single = [span.from_s for span in spans if "many" not in span.kind]
    assert len(single) == MAX_OPERATIONS
    assert min(single) <= 30.0 - MAX_OPERATIONS / 200 + 0.02
    assert max(single) >= 30.0 + MAX_OPERATIONS / 200 - 0.02
    assert f"{MAX_OPERATIONS:,} of {len(history):,} operations are drawn" in drawn(result), "the picture says so"


def test_violation_window_begins_with_the_fault_before_it() -> None:
    violation = CheckResult("service_recovers", Verdict.OUTAGE, "they do not", 50.0, since_s=40.0)
    result = chart(*active(Pause("n2"), 1, 2), *active(Pause("n1"), 37, 39), ScenarioEnded(60), violation=violation)
    assert result.violation_window == (37, 50)


def test_aggregated_operations_are_counted() -> None:
    responses = OK, Response(Outcome.UNKNOWN, "timeout")
    quiet = [
        put(10 + index / 100, responses[index >= MAX_OPERATIONS], took_s=0.001) for index in range(2 * MAX_OPERATIONS)
    ]
    violation = CheckResult("state_machine_safety", Verdict.INVALID, "they do not", 0.0)
    result = chart(history=(*quiet,), violation=violation)
    (summed,) = [span for span in lanes(result, Group.CLIENTS)["client 0"].spans if "many" in span.kind]
    assert summed.kind == "unknown many"
    assert summed.text == f"{MAX_OPERATIONS} operations: 1500 unknown (timeout)"


def test_later_client_reuses_a_free_row() -> None:
    history = *busy(1, 1.0), *busy(2, 1.5), *busy(3, 4.0, last_took_s=math.inf)
    result = chart(ScenarioEnded(9.0), history=history)
    assert list(lanes(result, Group.CLIENTS)) == ["clients 1, 3", "client 2"]


def test_longest_write_gap_is_labelled() -> None:
    result = chart(ScenarioEnded(9.0), history=(put(1.0), put(1.02, took_s=3.0, client=1), put(4.5)))
    (rate,) = lanes(result, Group.RATE).values()
    assert [span.label for span in rate.spans] == ["3.00 s without an acknowledged write"]


def test_charts_show_throughput_and_latency() -> None:
    history = put(8.0, took_s=0.02), put(7.98, took_s=0.05, client=1), put(7.0, Response(Outcome.FAILED), took_s=1.01)
    result = chart(ScenarioEnded(16.0), history=history)
    (rate,), (latency,) = (lanes(result, group).values() for group in (Group.RATE, Group.LATENCY))
    assert [(column.from_s, column.to_s, column.text) for column in rate.columns] == [
        (8.0, 8.1, "20 acknowledged per second")
    ]
    assert [column.text for column in latency.columns] == ["2 responses, half of them within 35 ms, all within 50 ms"]


def test_window_omits_shapes_that_ended_before_it() -> None:
    trace = (*LED, record(2.0, "commit", term=2, commit_index=7), record(3.0, "role", term=3, role="Follower"))
    evidence = Evidence((put(0.5), *busy(1, 4.9)), {"n1": trace}, ())
    result = chart_of(evidence, ["n1"], from_s=4.0, now_s=6.0)
    (node,) = lanes(result, Group.NODES).values()
    assert spans_of(node) == [(3.0, 6.0, "follower, term 3")]
    assert [(step.at_s, step.commit_index) for step in lanes(result, Group.COMMITS)["n1"].steps] == [(4.0, 7)]
    assert list(lanes(result, Group.CLIENTS)) == ["client 1"]
    assert Group.SCENARIO not in {lane.group for lane in result.lanes}


def test_empty_run_is_drawn() -> None:
    assert ET.fromstring(drawn(chart())).tag == f"{SVG}svg"


# The picture


def test_client_values_are_escaped() -> None:
    value = "</title><script>alert(1)</script>&\x00\x1b"
    picture = drawn(chart(history=(put(1.0, value=value[:20]), put(2.0, value=value[20:]))))
    root = ET.fromstring(picture)
    assert not list(root.iter(f"{SVG}script"))
    assert any("</title><script>" in (title.text or "") for title in root.iter(f"{SVG}title"))


@pytest.mark.parametrize(("from_s", "to_s"), [(0.0, 60.0), (0.0, 0.0031), (1234.5, 1234.6), (3.0, 3.7)])
def test_ticks_are_few_round_and_within_the_picture(from_s: float, to_s: float) -> None:
    result = list(ticks(from_s, to_s))
    assert 3 <= len(result) <= 11
    assert all(from_s <= tick <= to_s + 1e-9 for tick in result)
    steps = {f"{after - before:.1e}"[0] for before, after in itertools.pairwise(result)}
    assert len(steps) == 1
    assert steps <= {"1", "2", "5"}


def test_a_message_is_drawn() -> None:
    chart = chart_of(Evidence((), {}, (ScenarioEnded(3.0),)), ["n1", "n2"])
    picture = drawn(msgspec.structs.replace(chart, messages=(Message("n1", 1.0, "n2", 1.5, "a vote"),)))
    kinds = {
        path.get("class"): path
        for path in ET.fromstring(picture).iter(f"{SVG}path")
        if path.find(f"{SVG}title") is not None
    }
    assert set(kinds) == {"message"}


def test_label_that_does_not_fit_is_hidden() -> None:
    lane = Lane(
        group=Group.NODES, name="n1", spans=(Span(0, 9, "leader", "", "wide"), Span(9, 9.1, "leader", "", "narrow"))
    )
    labels = {
        label.text: label.get("display")
        for label in ET.fromstring(drawn(Chart(to_s=10, lanes=(lane,)))).iter(f"{SVG}text")
    }
    assert labels["wide"] is None
    assert labels["narrow"] == "none"


def test_an_upgrade_is_marked_on_its_node() -> None:
    result = chart(ShutDown(1, "n1"), VersionSet(2, "n1", "db@2"), ScenarioEnded(3))
    assert [mark.text for mark in lanes(result, Group.NODES)["n1"].marks] == ["was shut down", "was set to run db@2"]


def test_a_lane_shows_the_leader_of_a_system_without_terms() -> None:
    result = chart(Status(1, "n1", 1, "Leader", None), Status(2, "n1", 2, "Leader", None, key="x"), ScenarioEnded(3))
    assert spans_of(lanes(result, Group.NODES)["n1"]) == [(1, 2, "leader"), (2, 3, "leader of x")]


@pytest.mark.parametrize(("middle", "is_skipped"), [(Response(Outcome.UNKNOWN), True), (OK, False)])
def test_the_axis_skips_a_long_time_in_which_nothing_succeeds(middle: Response, is_skipped: bool) -> None:
    history = (put(1), *(put(at_s, middle) for at_s in range(2, 99)), put(99))
    picture = ET.fromstring(drawn(chart(ScenarioEnded(100), history=history), styles()))
    widths = [
        float(rect.attrib["width"]) for rect in picture.iterfind(f".//{SVG}g[@class='time']/{SVG}rect[@class='idle']")
    ]
    assert [width < 100 for width in widths] == [True] * is_skipped


def test_rounds_are_numbered_and_an_outage_marks_the_one_in_which_it_began() -> None:
    rounds = [RoundEnded(at_s + 1, at_s, PlannedRound(name)) for at_s, name in enumerate("abc")]
    result = chart(*rounds, violation=CheckResult("service_recovers", Verdict.OUTAGE, "no writes", 2.9, since_s=1.8))
    shown = [(span.label, span.kind) for span in lanes(result, Group.ROUNDS)["round"].spans]
    assert shown == [("1: a", "round"), ("2: b", "round suspect"), ("3: c", "round")]


def test_a_leader_that_steps_down_late_is_not_drawn_as_leader_of_the_next_term() -> None:
    late = record(3.0, "term", term=3), record(2.0, "role", term=3, role="Follower")
    result = chart(ScenarioEnded(4.0), n1=(*LED, *late))
    assert spans_of(lanes(result, Group.NODES)["n1"])[-2:] == [
        (2, 3, "leader without a lease, term 2"),
        (3, 4, "follower, term 3"),
    ]


def test_a_paused_leader_steps_down_only_when_it_resumes() -> None:
    backdated = record(2.0, "role", term=2, role="Follower")
    result = chart(*active(Pause("n1"), 1.5, 3), ScenarioEnded(4.0), n1=(*LED, backdated))
    shown = spans_of(lanes(result, Group.NODES)["n1"])
    assert shown[-2:] == [(2, 3, "leader without a lease, term 2"), (3, 4, "follower, term 2")]


def test_faults_move_no_lane_of_a_run_in_progress() -> None:
    def places(*timeline: Record) -> list[str | None]:
        picture = ET.fromstring(drawn(chart_of(Evidence((), {}, timeline), ["n1", "n2"], now_s=5)))
        return [name.get("y") for name in picture.iter(f"{SVG}text") if name.text in ("n1", "n2")]

    link = links("n1->n2")
    faults = Pause("n1"), SlowDisk("n1", latency_ms=9), Cut(links=link), Delay(links=link, latency_ms=9)
    assert places(*(began for fault in faults for began in active(fault, 1))) == places()


def test_the_bar_of_an_outage_outlasts_its_detection() -> None:
    outage = CheckResult("available", Verdict.OUTAGE, "no leader", 11, since_s=1, until_s=14)
    (bar,) = lanes(chart(ScenarioEnded(20), violation=outage), Group.EVIDENCE)["outage"].spans
    assert (bar.from_s, bar.to_s) == (1, 14)
