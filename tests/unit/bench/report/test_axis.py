"""What is drawn on the one axis of time: who led, which links were faulty, what clients asked, and what broke."""

from __future__ import annotations

import itertools
import math
import xml.etree.ElementTree as ET

import pytest

from bench.core.evidence import SCENARIO_END, STATUS, Evidence, Record
from bench.core.operations import Get, Operation, Outcome, Put, Response
from bench.core.verdict import Cited, Finding, Verdict
from bench.report.axis import MOST_OPERATIONS, axis_of
from bench.report.drawing import svg as drawn
from bench.report.drawing import ticks
from bench.report.shapes import Axis, Group, Lane, Message, Span

OK = Response(Outcome.OK)
SVG = "{http://www.w3.org/2000/svg}"


def did(at_s: float, event: str, **fields: object) -> Record:
    return {"at_s": at_s, "event": event, **fields}


def put(at_s: float, told: Response = OK, *, client: int = 0, value: str = "v", took_s: float = 0.01) -> Operation:
    return Operation(client, "n1", Put("k", value), told, at_s, at_s + took_s)


def busy(client: int, at_s: float, told: Response = OK, *, last_took_s: float = 0.01) -> tuple[Operation, ...]:
    """A client that asks more than is told of one by one."""
    return (
        *(put(at_s + turn / 10, told, client=client) for turn in range(8)),
        put(at_s + 1, client=client, took_s=last_took_s),
    )


def axis(
    *timeline: Record,
    history: tuple[Operation, ...] = (),
    found: tuple[Finding, ...] = (),
    **traces: tuple[Record, ...],
) -> Axis:
    return axis_of(Evidence(history, traces, timeline), ["n1", "n2"], found)


def lanes(found: Axis, group: Group) -> dict[str, Lane]:
    return {lane.name: lane for lane in found.lanes if lane.group is group}


def told(lane: Lane) -> list[tuple[float, float, str]]:
    return [(span.from_s, span.to_s, span.label) for span in lane.spans]


# Nodes and links

LED = did(0.0, "start", term=1), did(1.0, "role", term=2, role="Leader")


def test_a_leader_that_is_killed_leads_until_then_and_is_down_until_it_starts_again() -> None:
    again = did(5.0, "start", term=2)
    found = axis(did(3.0, "kill", node="n1"), did(8.0, SCENARIO_END), n1=(*LED, again))
    assert told(lanes(found, Group.NODES)["n1"]) == [
        (0.0, 1.0, "follower, term 1"),
        (1.0, 3.0, "leader, term 2"),
        (5.0, 8.0, "follower, term 2"),
        (3.0, 5.0, "is down"),
    ]


def test_a_node_that_is_killed_and_started_again_in_one_instant_is_seen_to_be() -> None:
    found = axis(did(3.0, "kill", node="n1"), n1=(*LED, did(3.0, "start", term=2)))
    (mark,) = lanes(found, Group.NODES)["n1"].marks
    assert (mark.at_s, mark.kind) == (3.0, "start")


def test_a_node_without_a_trace_has_the_role_that_it_said_it_had() -> None:
    said = [did(at_s, STATUS, node="n2", role=role, term=4) for at_s, role in ((1.0, "Follower"), (2.0, "Leader"))]
    found = axis(*said, did(3.0, SCENARIO_END))
    assert told(lanes(found, Group.NODES)["n2"]) == [(1.0, 2.0, "follower, term 4"), (2.0, 3.0, "leader, term 4")]


def test_every_role_is_drawn_by_its_name_and_an_unknown_term_is_left_out() -> None:
    roles = [("Leader", 0), ("Unknown", 0), ("Shutdown", 3), ("replica <1>", 0)]
    said = [did(at_s, STATUS, node="n2", role=role, term=term) for at_s, (role, term) in enumerate(roles, 1)]
    found = axis(*said, did(5.0, SCENARIO_END))
    names = ["leader", "no known leader", "Shutdown, term 3", "replica <1>"]
    assert told(lanes(found, Group.NODES)["n2"]) == [(at_s, at_s + 1, name) for at_s, name in enumerate(names, 1)]
    assert "replica &lt;1>" in drawn(found) or "replica &lt;1&gt;" in drawn(found)


def test_both_directions_of_a_link_share_a_lane_only_if_they_had_the_same_faults() -> None:
    found = axis(
        did(1.0, "cut", links="n1->n2,n2->n1", detail="hold"),
        did(2.0, "heal", links="n1->n2,n2->n1", detail=""),
        did(3.0, "cut", links="client->n1", detail="refuse"),
        did(4.0, SCENARIO_END),
    )
    assert {name: told(lane) for name, lane in lanes(found, Group.FAULTS).items()} == {
        "n1<->n2": [(1.0, 2.0, "cut (hold)")],
        "client->n1": [(3.0, 4.0, "cut (refuse)")],
    }


def test_faults_that_are_on_a_link_at_once_do_not_hide_one_another() -> None:
    found = axis(
        did(1.0, "delay", links="n1->n2", detail="100ms"),
        did(2.0, "cut", links="n1->n2", detail="hold"),
        did(4.0, SCENARIO_END),
    )
    labels = [told(lane) for lane in found.lanes if lane.group is Group.FAULTS]
    assert labels == [[(1.0, 4.0, "delayed by 100ms")], [(2.0, 4.0, "cut (hold)")]]


def test_what_the_bench_does_when_the_story_is_over_is_not_drawn() -> None:
    found = axis(
        did(2.0, SCENARIO_END), did(3.0, "kill", node="n1"), n1=(*LED, did(4.0, "role", term=3, role="Leader"))
    )
    assert found.to_s == 2.0
    assert max(span.to_s for lane in found.lanes for span in lane.spans) == 2.0


def test_a_band_lasts_while_there_is_any_fault() -> None:
    found = axis(
        did(1.0, "kill", node="n1"),
        did(2.0, "pause", node="n2"),
        did(3.0, "restart", node="n1"),
        did(4.0, "resume", node="n2"),
        did(6.0, "kill", node="n1"),
        did(7.0, SCENARIO_END),
    )
    assert [(band.from_s, band.to_s) for band in found.bands] == [(1.0, 4.0), (6.0, 7.0)]
    assert found.bands[0].text == "n1 is down; n2 is paused"


# Clients


def test_operations_that_contradict_one_another_are_drawn_out_with_what_they_could_have_been_told() -> None:
    write, read = put(1.0), Operation(3, "n2", Get("k"), Response(Outcome.OK, result=None), 2.0, 2.01)
    cited = Cited(write.client, 1.0), Cited(read.client, 2.0, "it could have been told 'v'")
    broken = Finding("linearizable", Verdict.INVALID, "it fits into no order", 2.01, operations=cited)
    found = axis(did(9.0, SCENARIO_END), history=(write, read, *busy(4, 3.0)), found=(broken,))
    shown = [lane.spans[0].label for lane in found.lanes if lane.group is Group.EVIDENCE]
    assert shown == ["asks n1: put k = v: ok", "asks n2: get k: ok, no such key", "it could have been told 'v'"]
    assert list(lanes(found, Group.CLIENTS)) == ["client 4"]
    assert found.broke is not None
    assert found.broke[0] < 1.0 < 2.01 < found.broke[1], "from the first of them to the breach"


def test_what_a_scenario_asks_one_by_one_is_drawn_in_words() -> None:
    found = axis(did(9.0, SCENARIO_END), history=(put(1.0), put(2.0, client=1, value="w"), *busy(2, 3.0)))
    shown = [lane.spans[0].label for lane in found.lanes if lane.group is Group.STORY]
    assert shown == ["asks n1: put k = v: ok", "asks n1: put k = w: ok"]
    assert list(lanes(found, Group.CLIENTS)) == ["client 2"]


def test_a_large_run_is_thinned_where_nothing_happens_and_never_at_the_breach() -> None:
    history = tuple(put(turn / 100, took_s=0.001) for turn in range(4 * MOST_OPERATIONS))
    broken = Finding("logs_agree", Verdict.INVALID, "they do not", 30.0)
    found = axis(history=history, found=(broken,))
    spans = lanes(found, Group.CLIENTS)["client 0"].spans
    single = [span.from_s for span in spans if "many" not in span.kind]
    assert len(single) == MOST_OPERATIONS
    assert min(single) <= 30.0 - MOST_OPERATIONS / 200 + 0.02
    assert max(single) >= 30.0 + MOST_OPERATIONS / 200 - 0.02
    assert f"{MOST_OPERATIONS:,} of {len(history):,} operations are drawn" in drawn(found), "the picture says so"


def test_where_it_broke_is_where_it_was_decided_however_long_that_took_to_be_seen() -> None:
    broken = Finding("nodes_converge", Verdict.INVALID, "they do not", 50.0)
    found = axis_of(Evidence((), {}, (did(60.0, SCENARIO_END),)), ["n1"], (broken,), decisive_s=(5.0, 5.01))
    assert found.broke is not None
    assert 4.9 < found.broke[0] < 5.0 < 5.01 < found.broke[1] < 5.1


def test_what_is_drawn_in_a_sum_is_counted() -> None:
    fates = OK, Response(Outcome.UNKNOWN, "timeout")
    quiet = [put(10 + turn / 100, fates[turn >= MOST_OPERATIONS], took_s=0.001) for turn in range(2 * MOST_OPERATIONS)]
    broken = Finding("logs_agree", Verdict.INVALID, "they do not", 0.0)
    found = axis(history=(*quiet,), found=(broken,))
    (summed,) = [span for span in lanes(found, Group.CLIENTS)["client 0"].spans if "many" in span.kind]
    assert (summed.kind, summed.text) == ("unknown many", f"{MOST_OPERATIONS} operations: 1500 unknown (timeout)")


def test_clients_that_are_at_work_at_once_have_a_row_each_and_one_that_comes_later_takes_over_a_row() -> None:
    history = *busy(1, 1.0), *busy(2, 1.5), *busy(3, 4.0, last_took_s=math.inf)
    found = axis(did(9.0, SCENARIO_END), history=history)
    assert list(lanes(found, Group.CLIENTS)) == ["clients 1, 3", "client 2"]


def test_the_longest_time_without_an_acknowledged_write_is_named() -> None:
    found = axis(did(9.0, SCENARIO_END), history=(put(1.0), put(1.02, took_s=3.0, client=1), put(4.5)))
    (rate,) = lanes(found, Group.RATE).values()
    assert [span.label for span in rate.spans] == ["3.00 s without an acknowledged write"]


def test_figures_say_how_many_were_served_a_second_and_how_long_each_had_waited() -> None:
    history = put(8.0, took_s=0.02), put(7.98, took_s=0.05, client=1), put(7.0, Response(Outcome.FAILED), took_s=1.01)
    found = axis(did(16.0, SCENARIO_END), history=history)
    (rate,), (latency,) = (lanes(found, group).values() for group in (Group.RATE, Group.LATENCY))
    assert [(column.from_s, column.to_s, column.text) for column in rate.columns] == [
        (8.0, 8.1, "20 acknowledged a second")
    ]
    assert [column.text for column in latency.columns] == ["2 answers, half of them within 35 ms, all within 50 ms"]


def test_a_window_has_what_lasts_since_before_and_not_what_was_over() -> None:
    trace = (*LED, did(2.0, "commit", term=2, commit_index=7), did(3.0, "role", term=3, role="Follower"))
    evidence = Evidence((put(0.5), *busy(1, 4.9)), {"n1": trace}, ())
    found = axis_of(evidence, ["n1"], from_s=4.0, now_s=6.0)
    (node,) = lanes(found, Group.NODES).values()
    assert told(node) == [(3.0, 6.0, "follower, term 3")]
    assert [(step.at_s, step.commit_index) for step in node.steps] == [(4.0, 7)]
    assert list(lanes(found, Group.CLIENTS)) == ["client 1"]
    assert Group.STORY not in {lane.group for lane in found.lanes}


def test_a_run_in_which_nothing_happened_is_drawn() -> None:
    assert ET.fromstring(drawn(axis())).tag == f"{SVG}svg"


# The picture


def test_whatever_clients_write_is_text_and_leaves_the_picture_whole() -> None:
    value = "</title><script>alert(1)</script>&\x00\x1b"
    picture = drawn(axis(history=(put(1.0, value=value[:20]), put(2.0, value=value[20:]))))
    root = ET.fromstring(picture)
    assert not list(root.iter(f"{SVG}script"))
    assert any("</title><script>" in (title.text or "") for title in root.iter(f"{SVG}title"))


@pytest.mark.parametrize(("from_s", "to_s"), [(0.0, 60.0), (0.0, 0.0031), (1234.5, 1234.6), (3.0, 3.7)])
def test_ticks_are_few_round_and_within_the_picture(from_s: float, to_s: float) -> None:
    found = list(ticks(from_s, to_s))
    assert 3 <= len(found) <= 11
    assert all(from_s <= tick <= to_s + 1e-9 for tick in found)
    steps = {f"{after - before:.1e}"[0] for before, after in itertools.pairwise(found)}
    assert len(steps) == 1
    assert steps <= {"1", "2", "5"}


def test_a_message_between_nodes_is_drawn_from_one_to_the_other_and_a_lost_one_on_its_way() -> None:
    messages = Message("n1", 1.0, "n2", 1.5, "heard"), Message("n2", 2.0, "n1", None, "lost")
    picture = drawn(axis_of(Evidence((), {}, (did(3.0, SCENARIO_END),)), ["n1", "n2"], messages=messages))
    kinds = {
        path.get("class"): path
        for path in ET.fromstring(picture).iter(f"{SVG}path")
        if path.find(f"{SVG}title") is not None
    }
    assert set(kinds) == {"message", "lost"}


def test_a_label_without_room_waits_until_somebody_looks_closer() -> None:
    lane = Lane(
        group=Group.NODES, name="n1", spans=(Span(0, 9, "leader", "", "wide"), Span(9, 9.1, "leader", "", "narrow"))
    )
    words = {
        word.text: word.get("display") for word in ET.fromstring(drawn(Axis(to_s=10, lanes=(lane,)))).iter(f"{SVG}text")
    }
    assert (words["wide"], words["narrow"]) == (None, "none")
