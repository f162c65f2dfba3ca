"""A story: of all that happened in a run, what a broken promise goes back to, in words. Pure.

The principle
-------------
A broken promise is about a few facts: who was voted for and led in a term, and what stands at an index of the log. The
finding names the first of them; an entry in question brings the term of its leader into question, and the entry before
it if the two did not fit. Backwards from the breach, an event matters if it changed one of these facts; a lost message,
if it would have. So does the reign that was going on when the first of these terms began, and every change of members,
for all votes are counted by them. A crash matters between two such events of its node, and a fault on links if one of
its nodes has any. What several nodes did alike is told as one event.

Where events come from
----------------------
`bench.happened` makes them of what any run leaves behind, and `bench.simulated.scribe` of what is seen in virtual time.
"""

from __future__ import annotations

import itertools
import textwrap
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from bench.verdict import Finding
from bench.words import listed

WIDTH = 100
"""Of the lines of a story."""
ROUNDING_S = 1e-6
"""What a node wrote down by its own clock, and what others saw of it, may be so far apart."""
DECIMALS = 6
"""Of a second, to which that comes."""
MOST_LINES = 4
"""Of one event."""


class Kind(StrEnum):
    """What an event is, for who draws it."""

    LEADS = "leads"
    OVER = "over"
    STANDS = "stands"
    VOTE = "vote"
    SAVE = "save"
    MEMBERS = "members"
    """An entry that says who votes."""
    STATE = "state"
    """What a node had applied."""
    APART = "apart"
    """Where logs or states first differ."""
    REFUSED = "refused"
    """A message that no node may send."""
    MEANWHILE = "meanwhile"
    """What went on for long."""
    CLAIM = "claim"
    COMMIT = "commit"
    ANSWER = "answer"
    LOST = "lost"
    DOWN = "down"
    UP = "up"
    FAULT = "fault"
    HEALED = "healed"
    BREACH = "breach"


BEGINS, ENDS = (Kind.DOWN, Kind.FAULT), (Kind.UP, Kind.HEALED)
"""What befalls nodes."""
LATER = (
    Kind.STANDS,
    Kind.LEADS,
    Kind.SAVE,
    Kind.MEMBERS,
    Kind.COMMIT,
    Kind.OVER,
    Kind.APART,
    Kind.ANSWER,
    Kind.STATE,
    Kind.MEANWHILE,
)
ORDER = {Kind.DOWN: -1, **{kind: place for place, kind in enumerate(LATER, start=1)}}
"""What comes before the others in one instant, and what after them: who is started again was down before, and nothing
is committed before it is written."""


class Arrow(NamedTuple):
    """A message on the way to an event."""

    source: str
    sent_s: float
    target: str
    arrived_s: float | None
    """None if it never arrived."""


class Event(NamedTuple):
    at_s: float
    who: tuple[str, ...]
    did: str
    """In the past tense, so that it may be said of one or of several."""
    kind: Kind
    terms: Collection[int] = ()
    """In which it changed who is voted for or leads."""
    entries: Collection[int] = ()
    """The indexes of the log at which it changed what stands there, or what is known of that."""
    arrows: tuple[Arrow, ...] = ()

    def __str__(self) -> str:
        if self.kind is Kind.BREACH:
            return f"BROKEN: {self.did}"
        did = f"were {self.did[4:]}" if self.who[1:] and self.did.startswith("was ") else self.did
        return f"{listed(sorted(self.who))} {did}"


class InQuestion(NamedTuple):
    """The facts that a breach is about."""

    nodes: frozenset[str]
    terms: frozenset[int]
    entries: frozenset[int]


@dataclass(frozen=True)
class Story:
    """How a promise came to be broken."""

    nodes: tuple[str, ...]
    finding: Finding
    events: tuple[Event, ...]
    """In order; the last of them is the breach."""

    @property
    def decisive_s(self) -> tuple[float, float]:
        """From when to when it was decided: the last moments after a long time without any, two at least. What went on
        for long decided nothing."""
        times = sorted({event.at_s for event in self.events if event.kind not in (Kind.MEANWHILE, Kind.BREACH)})
        times = times or [self.events[-1].at_s]
        pauses_s = [after_s - before_s for before_s, after_s in itertools.pairwise(times[:-1])]
        # The last pause that is not short beside the longest: nodes may have rested twice.
        long_s = max(pauses_s, default=0.0) / 2
        began = max((turn for turn, pause_s in enumerate(pauses_s, 1) if pause_s >= long_s), default=0)
        return times[began], times[-1]

    def lines(self, width: int = WIDTH) -> list[str]:
        """In words, with the seconds since the run began."""
        return [line for event in self.events for line in _wrapped(f"{event.at_s:8.4f}  ", str(event), width)]


def _wrapped(head: str, words: str, width: int) -> list[str]:
    return textwrap.wrap(
        words, width, initial_indent=head, subsequent_indent=" " * len(head), max_lines=MOST_LINES, placeholder=" ..."
    )


def story_of(
    events: Iterable[Event], finding: Finding, nodes: Sequence[str], indexes: Collection[int] = (), now_s: float = 0.0
) -> Story:
    """What of the `events` led to what was found. `indexes` is where in the log the promise was broken, if it is known
    better than in words, and `now_s` when the run ended, for a finding that says of no instant."""
    breach_s = (now_s if finding.at_s is None else finding.at_s) + ROUNDING_S
    # The bench and a scribe may both tell of a crash.
    once = {(event.at_s, event.who, event.did): event for event in events if event.at_s <= breach_s}
    before = sorted(once.values(), key=lambda event: (round(event.at_s, DECIMALS), ORDER.get(event.kind, 0)))
    asked = _in_question(finding, before, indexes)
    breach = Event(breach_s, tuple(sorted(asked.nodes)), finding.reason, Kind.BREACH)
    if finding.keys and finding.nodes:
        before += _stale(before, finding.nodes[0], breach_s)
    kept = [event for event in before if _matters(event, asked)]
    led_to = _together(_with_causes(before, [*kept, breach]))
    return Story(tuple(nodes), finding, (*led_to, breach))


def _in_question(finding: Finding, events: Sequence[Event], indexes: Collection[int]) -> InQuestion:
    named, entries, terms = frozenset(finding.nodes), set(indexes or finding.indexes), set(finding.terms)
    for event in reversed(events):
        # A snapshot is of no term, and says of no entry who wrote it.
        if event.kind in (Kind.SAVE, Kind.MEMBERS) and event.terms and not entries.isdisjoint(event.entries):
            entries.update(event.entries)
            terms.update(event.terms)
    latest = {node: max(event.terms) for event in events if event.terms for node in event.who}
    terms.update(latest[node] for node in named if node in latest)
    if not terms or not (named or finding.terms):
        terms.add(max(latest.values(), default=0))
    reigns = (max(event.terms) for event in events if event.kind is Kind.LEADS)
    terms.add(max((term for term in reigns if term < min(terms)), default=0))
    return InQuestion(named, frozenset(terms), frozenset(entries))


def _stale(events: Sequence[Event], node: str, breach_s: float) -> list[Event]:
    """Return how far the node had applied its log at the time of the violation."""
    applied = [event for event in events if event.kind is Kind.STATE and node in event.who]
    return [event._replace(at_s=breach_s, kind=Kind.MEANWHILE) for event in applied[-1:]]


def _matters(event: Event, asked: InQuestion) -> bool:
    match event.kind:
        case Kind.MEMBERS | Kind.APART | Kind.REFUSED | Kind.MEANWHILE:
            return True
        case Kind.VOTE | Kind.STANDS | Kind.LEADS | Kind.OVER:
            return not asked.terms.isdisjoint(event.terms)
        case Kind.SAVE | Kind.CLAIM | Kind.COMMIT | Kind.ANSWER | Kind.LOST:
            return any(index in event.entries for index in asked.entries)
    return False


def _with_causes(events: Sequence[Event], kept: Sequence[Event]) -> Iterator[Event]:
    """With what befell the nodes of these events from the first to the last of them, or lasted when the first came; a
    leader's last is when the next leader has its first."""
    since_s, until_s, standing = dict[str, float](), dict[str, float](), dict[str, float]()
    chosen, leader = set(map(id, kept)), ""
    for event in (*events, kept[-1]):
        for node in (*event.who, *(arrow.target for arrow in event.arrows if arrow.arrived_s is None)):
            if id(event) in chosen:
                since_s.setdefault(node, standing.get(node, event.at_s))
                until_s[node] = event.at_s
            elif event.kind in BEGINS:
                standing.setdefault(node, event.at_s)
            elif event.kind in ENDS:
                standing.pop(node, None)
        if event.kind is Kind.LEADS and id(event) in chosen:
            until_s[leader], (leader,) = event.at_s, event.who
    until_s[leader] = kept[-1].at_s
    for event in events:
        befell = event.kind in (*BEGINS, *ENDS) and any(
            since_s[node] <= event.at_s <= until_s[node] for node in event.who if node in since_s
        )
        if id(event) in chosen or befell:
            yield event


def _together(events: Iterable[Event]) -> list[Event]:
    """What several nodes did alike, with nothing else between, as one event; and what one did again and again."""
    told: list[Event] = []
    for event in events:
        last = told[-1] if told else None
        if last is not None and (last.did, last.kind) == (event.did, event.kind):
            told[-1] = last._replace(
                who=tuple(dict.fromkeys((*last.who, *event.who))), arrows=(*last.arrows, *event.arrows)
            )
        else:
            told.append(event)
    return told
