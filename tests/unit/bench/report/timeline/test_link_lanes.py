"""The report shows when links carried bytes, and points at those that explain an outage."""

from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import Killed, LinksUsed, Record
from bench.core.verdict import CheckResult, Verdict
from bench.report.timeline.link_lanes import link_clues, link_lanes
from bench.workloads.key_value.requests import Put
from faults.kinds import Cut, PowerLoss
from faults.links import Activity, Link
from tests.unit.bench.records import active, in_order, links

LINK = Link("n1", "n2")
OUTAGE = CheckResult("check", Verdict.OUTAGE, "no writes", at_s=20.0, since_s=10.0)


def used(second: int, sent_bytes: int = 0, opened: int = 0, closed: int = 0, unseen: int = 0) -> LinksUsed:
    return LinksUsed(second + 1, second, (Activity(LINK, sent_bytes, opened, closed, unseen),))


def clues(*timeline: Record, busy: str = "n1") -> list[str]:
    write = Operation(0, busy, Put("x", "1"), Response(Outcome.UNKNOWN), 15.0, 17.0)
    evidence = Evidence((write,), {}, in_order(*timeline))
    return [line for lines in link_clues([OUTAGE], evidence).values() for line in lines]


def test_a_lane_has_a_gap_where_its_link_carried_nothing() -> None:
    timeline = (used(0, 10, opened=1), used(1, 5), used(3, closed=1, unseen=2), used(4, 7))
    (lane,) = link_lanes(Evidence((), {}, timeline), 0, 10)
    assert [(span.kind, span.text) for span in lane.spans] == [
        ("dialled", "n1->n2: 2 short or failed connections from 3.0 to 4.0"),
        ("carried", "n1->n2: 15 bytes from 0.0 to 2.0"),
        ("carried", "n1->n2: 7 bytes from 4.0 to 5.0"),
    ]
    assert [(mark.at_s, mark.kind) for mark in lane.marks] == [(0.5, "opened"), (3.5, "closed")]


def test_a_link_that_falls_silent_in_an_outage_is_named_unless_a_fault_explains_it() -> None:
    assert clues(used(9, 10)) == ["n1->n2 had no fault, but had carried nothing since 10.0"]
    assert not clues(used(9, 10), used(18, unseen=1))
    assert not clues(used(1, 10))
    assert not clues(used(9, 10), busy="n3")
    assert not clues(used(9, 10), *active(Cut(links=links("n2->n1")), 10))
    assert not clues(used(9, 10), Killed(10, "n1"))


def test_a_connection_from_before_a_power_loss_is_named_until_it_closes() -> None:
    timeline = (used(0, opened=2), *active(PowerLoss(("n2",)), 2, 3), used(4, opened=1, closed=1))
    assert clues(*timeline) == ["n1 still had 1 dead connection to n2, from before its power loss at 2.0000"]
    assert not clues(*timeline, used(5, closed=1))
