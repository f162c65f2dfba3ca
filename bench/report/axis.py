"""From evidence to what is drawn on the one axis of time. Pure, and quick enough to be made anew each second.

Of a large run not all can be drawn. What is drawn one by one lies closest to a broken promise or, where none was
broken, to where something changed: a fault began or ended, or a node took another role. The rest is drawn in sums.
"""

from __future__ import annotations

import bisect
import heapq
import itertools
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from bench.checkers.majorities import end_of
from bench.core.evidence import Evidence
from bench.core.verdict import Finding, Verdict
from bench.report import node_lanes
from bench.report.client_lanes import Clients
from bench.report.shapes import Axis, Lane, Message, Pin, Span

MOST_OPERATIONS = 1500
MOST_MESSAGES = 800
"""So many are drawn one by one."""
MOST_FAULTS = 5
"""So many faults of a band are told."""
MARGIN = 0.2
"""Is left free beside where it broke, as a part of it."""


def axis_of(
    evidence: Evidence,
    members: Sequence[str],
    findings: Iterable[Finding] = (),
    *,
    messages: Sequence[Message] = (),
    decisive_s: tuple[float, float] | None = None,
    from_s: float = 0.0,
    now_s: float | None = None,
    most: int = MOST_OPERATIONS,
) -> Axis:
    """Everything that `evidence` tells since `from_s` of a cluster with these nodes.

    `messages` are those that nodes sent, if they are known. `decisive_s` is from when to when it was decided that the
    first broken promise would be, and `now_s` the present of a run that still goes on. At the `most` so many operations
    are drawn one by one.
    """
    broken = [found for found in findings if found.verdict is Verdict.INVALID]
    pins = [Pin(found.at_s, f"{found.check}: {found.reason}") for found in broken if found.at_s is not None]
    to_s = now_s if now_s is not None else max([end_of(evidence), *(pin.at_s for pin in pins)]) or 1.0
    faults = node_lanes.faults(evidence, to_s)
    of_nodes = [node_lanes.lane(node, evidence, faults.get(node, ()), from_s, to_s) for node in members]
    spans = itertools.chain(*faults.values(), *(lane.spans for lane in of_nodes))
    instants = sorted([pin.at_s for pin in pins] or {span.from_s for span in spans})
    clients = Clients(evidence, broken, from_s, to_s)
    asked = closest([done.invoked_s for done in clients.others], instants, most)
    sent = messages or tuple(node_lanes.votes(evidence.traces))
    drawn = closest([message.sent_s for message in sent], instants, MOST_MESSAGES)
    lanes = (*of_nodes, *node_lanes.elsewhere(faults, members), *clients.lanes(asked))
    return Axis(
        from_s=from_s,
        to_s=to_s,
        broke=_broke(pins, [done.invoked_s for done, _ in clients.shown], decisive_s, from_s, to_s),
        lanes=tuple(_since(lane, from_s) for lane in lanes),
        bands=tuple(_bands(itertools.chain(*faults.values()))),
        messages=tuple(sent[turn] for turn in sorted(drawn)),
        pins=tuple(pins),
        thinned=tuple(_thinned((len(asked), len(clients.others)), (len(drawn), len(sent)), bool(messages))),
    )


def closest(times: Sequence[float], instants: Sequence[float], most: int) -> frozenset[int]:
    """Which of these times, at the most so many, lie closest to one of the instants, which are in order."""
    if len(times) <= most:
        return frozenset(range(len(times)))

    def distance(turn: int) -> float:
        after = bisect.bisect(instants, times[turn])
        return min((abs(times[turn] - near_s) for near_s in instants[max(0, after - 1) : after + 1]), default=0.0)

    return frozenset(heapq.nsmallest(most, range(len(times)), key=distance))


def _broke(
    pins: Sequence[Pin],
    asked_s: Sequence[float],
    decisive_s: tuple[float, float] | None,
    from_s: float,
    to_s: float,
) -> tuple[float, float] | None:
    """Where to look closer: from the first of the operations that contradict one another until that was seen; without
    any, where it was decided."""
    if not pins or not (asked_s or decisive_s):
        return None
    broken_s = min(pin.at_s for pin in pins)
    since_s, until_s = (min(*asked_s, broken_s), broken_s) if asked_s else decisive_s or (broken_s, broken_s)
    margin_s = max((until_s - since_s) * MARGIN, (to_s - from_s) / 10_000)
    return max(from_s, since_s - margin_s), min(to_s, until_s + margin_s)


def _bands(faults: Iterable[Span]) -> Iterator[Span]:
    """The time in which there was any fault, without gaps."""
    together: list[Span] = []
    for span in sorted(faults, key=lambda span: span.from_s):
        if together and span.from_s > max(one.to_s for one in together):
            yield _band(together)
            together = []
        together.append(span)
    if together:
        yield _band(together)


def _band(together: Sequence[Span]) -> Span:
    told = list(dict.fromkeys(span.text for span in together))
    more = [f"and {len(told) - MOST_FAULTS} more"] if len(told) > MOST_FAULTS else []
    until_s = max(span.to_s for span in together)
    return Span(together[0].from_s, until_s, "band", "; ".join([*told[:MOST_FAULTS], *more]))


def _since(lane: Lane, from_s: float) -> Lane:
    """Without what was over by then."""
    if not from_s:
        return lane
    return msgspec.structs.replace(
        lane,
        spans=tuple(span for span in lane.spans if span.to_s > from_s),
        marks=tuple(mark for mark in lane.marks if mark.at_s > from_s),
        steps=tuple(step for step in lane.steps if step.at_s >= from_s),
    )


def _thinned(operations: tuple[int, int], messages: tuple[int, int], all_known: bool) -> Iterator[str]:
    """How many are drawn, and of how many. Unless `all_known`, the messages are the votes in the traces."""
    if operations[0] < operations[1]:
        most = "{:,} of {:,} operations".format(*operations)
        yield f"{most} are drawn, those closest to what happened; pale bars are sums of the others"
    if messages[0] < messages[1]:
        yield "{:,} of {:,} messages are drawn, those closest to what happened".format(*messages)
    if messages[1] and not all_known:
        yield "of messages only the votes that made a leader are known"
