"""The lanes of clients: what each asked, what contradicts itself, how many were served, and how quickly. Pure.

A finding cites the operations that show it. These have a
lane each, with their words, and so have the few that a scenario asks one by one. All others share rows: a client stays
in its row, which it leaves to another when it asks nothing more.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from statistics import median

import msgspec

from bench.checkers.availability import gaps_of
from bench.core import phrases
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import FEW
from bench.core.verdict import Cited, Finding
from bench.report.shapes import Column, Group, Lane, Level, Span

MOST_SHOWN = 8
"""So many operations have a lane each."""
COLUMNS = 160
"""Into so many times of equal length figures are parted."""
MOST_NAMED = 2
"""So many clients of a row are named beside it."""
FASTEST_S = 1e-5
"""What took less is drawn as if it took this."""


class Clients:
    def __init__(self, evidence: Evidence, broken: Iterable[Finding], from_s: float, to_s: float) -> None:
        self._evidence = evidence
        self._from_s, self._to_s = from_s, to_s
        could_see: dict[tuple[int, float], str] = {}
        for cited in (one for finding in broken for one in finding.operations):
            if len(could_see) < MOST_SHOWN or _key(cited) in could_see:
                could_see[_key(cited)] = cited.note or could_see.get(_key(cited), "")
        asked = [done for done in evidence.history if done.invoked_s < to_s and done.completed_s > from_s]
        self.shown = [(done, could_see[_key(done)]) for done in asked if _key(done) in could_see] if could_see else []
        """Those that show what is broken, each with what it could have been told."""
        rest = [done for done in asked if _key(done) not in could_see] if could_see else asked
        self.explanation = _of_the_story(rest)
        """Those that a scenario has its clients do one by one."""
        few = {done.client for done in self.explanation}
        self.others = [done for done in rest if done.client not in few]
        """In the order in which they were asked."""

    def lanes(self, single: Collection[int]) -> Iterator[Lane]:
        """Of the others, those at these places are drawn one by one."""
        for done, could_see in self.shown:
            yield from self._drawn_out(done, Group.EVIDENCE, could_see)
        for done in self.explanation:
            yield from self._drawn_out(done, Group.STORY)
        chosen = {id(self.others[turn]) for turn in single}
        for row in _rows(self.others):
            yield Lane(group=Group.CLIENTS, name=_names(row), spans=tuple(self._bars(row, chosen)))
        yield from self._figures()

    def _drawn_out(self, done: Operation, group: Group, could_see: str = "") -> Iterator[Lane]:
        bar = self._bar(done)
        bar = msgspec.structs.replace(bar, kind=f"{bar.kind} alone", label=phrases.operation(done))
        yield Lane(group=group, name=f"client {done.client}", spans=(bar,))
        if could_see:
            instead = msgspec.structs.replace(bar, kind="could-see", label=could_see)
            yield Lane(group=group, spans=(instead,))

    def _bars(self, row: Iterable[Operation], chosen: Collection[int]) -> Iterator[Span]:
        """Of one row. Those that are not chosen are summed up as long as the client is served, or is not."""
        for (alone, _), some in itertools.groupby(row, key=lambda done: (id(done) in chosen, done.decided)):
            if alone:
                yield from map(self._bar, some)
            else:
                yield self._sum(list(some))

    def _bar(self, done: Operation) -> Span:
        text = f"client {done.client} {phrases.operation(done)}, {done.invoked_s:.4f} to {done.completed_s:.4f}"
        return Span(done.invoked_s, min(done.completed_s, self._to_s), _look(done.response), text)

    def _sum(self, together: Sequence[Operation]) -> Span:
        came = Counter(phrases.outcome(done.response) for done in together)
        told = ", ".join(f"{count} {outcome}" for outcome, count in came.most_common())
        until_s = min(max(done.completed_s for done in together), self._to_s)
        text = f"{phrases.counted(len(together), 'operation')}: {told}"
        ((look, _),) = Counter(_look(done.response) for done in together).most_common(1)
        return Span(together[0].invoked_s, until_s, f"{look} many", text)

    def _figures(self) -> Iterator[Lane]:
        """How many were acknowledged in each short time, and how long that took."""
        since_s, wide_s = self._from_s, (self._to_s - self._from_s) / COLUMNS
        took: dict[int, list[float]] = defaultdict(list)
        for done in self._evidence.history:
            if done.outcome is Outcome.OK and since_s <= done.completed_s < self._to_s:
                took[int((done.completed_s - since_s) / wide_s)].append(done.completed_s - done.invoked_s)
        if took:
            times = {(since_s + turn * wide_s, since_s + (turn + 1) * wide_s): took[turn] for turn in sorted(took)}
            yield _rate(times, self._gap())
            yield _latency(times)

    def _gap(self) -> tuple[Span, ...]:
        """The longest time without an acknowledged write, if somebody would notice it."""
        gap = next(iter(gaps_of(self._evidence)), None)
        if gap is None or gap.lasted_s < phrases.SLOW_S:
            return ()
        told = f"{gap.lasted_s:.2f} s without an acknowledged write"
        return (Span(gap.since_s, gap.until_s, "gap", f"the longest time: {told}, from {gap.since_s:.4f}", told),)


Times = Mapping[tuple[float, float], Sequence[float]]
"""From when to when, and how long each operation took that was acknowledged then."""


def _rate(times: Times, gap: tuple[Span, ...]) -> Lane:
    rates = {(from_s, to_s): len(took) / (to_s - from_s) for (from_s, to_s), took in times.items()}
    most = max(rates.values())
    columns = [Column(*span, 0.0, rate / most, f"{rate:.3g} acknowledged a second") for span, rate in rates.items()]
    return Lane(group=Group.RATE, columns=tuple(columns), spans=gap, levels=(Level(1.0, f"{most:.3g}/s"),))


def _latency(times: Times) -> Lane:
    """On a scale of powers of ten, since an outage takes a thousand times as long as an answer."""
    longest = [max(took) for took in times.values()]
    low, high = _decade(min(map(min, times.values()))), _decade(max(longest)) + 1

    def height(seconds: float) -> float:
        return (math.log10(max(seconds, FASTEST_S)) - low) / (high - low)

    columns = [Column(*span, height(median(took)), height(max(took)), _told(took)) for span, took in times.items()]
    levels = [Level((power - low) / (high - low), _in_units(10.0**power)) for power in range(low, high + 1)]
    return Lane(group=Group.LATENCY, columns=tuple(columns), levels=tuple(levels))


def _decade(seconds: float) -> int:
    """The power of ten that is not above it."""
    return math.floor(math.log10(max(seconds, FASTEST_S)))


def _told(took: Sequence[float]) -> str:
    half, all_ = _in_units(median(took)), _in_units(max(took))
    return f"{phrases.counted(len(took), 'answer')}, half of them within {half}, all within {all_}"


def _in_units(seconds: float) -> str:
    return f"{seconds:.3g} s" if seconds >= 1 else f"{seconds * 1000:.3g} ms"


def _of_the_story(asked: Sequence[Operation]) -> list[Operation]:
    """Those of clients that ask little, of whom `bench.core.timeline` tells in full; none if they are many all the
    same."""
    times = Counter(done.client for done in asked)
    found = [done for done in asked if times[done.client] <= FEW]
    return found if len(found) <= MOST_SHOWN else []


def _key(done: Operation | Cited) -> tuple[int, float]:
    return done.client, round(done.invoked_s, 4)


def _look(told: Response) -> str:
    """A state machine's own refusal is an answer like any other."""
    return "refused" if told.outcome is Outcome.FAILED and told.decided else told.outcome.value


def _names(row: Iterable[Operation]) -> str:
    """Of its clients, if they fit there."""
    clients = sorted({done.client for done in row})
    if len(clients) > MOST_NAMED:
        return ""
    return f"client{'s' if clients[1:] else ''} {', '.join(map(str, clients))}"


def _rows(asked: Iterable[Operation]) -> Iterator[list[Operation]]:
    """As few rows as there were clients at once."""
    lives: dict[int, list[Operation]] = defaultdict(list)
    for done in asked:
        lives[done.client].append(done)
    rows: list[list[Operation]] = []
    free: list[tuple[float, int]] = []
    """From when on, and which."""
    for life in sorted(lives.values(), key=lambda life: life[0].invoked_s):
        if free and free[0][0] < life[0].invoked_s:
            _, row = heapq.heappop(free)
            rows[row] += life
        else:
            row = len(rows)
            rows.append(life)
        heapq.heappush(free, (max(done.completed_s for done in life), row))
    yield from rows
