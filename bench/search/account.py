"""How a promise came to be broken: of a case by one more run of it, in which a scribe sees everything; of a run that
cannot be had again, by what it left behind."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from bench.case import Case
from bench.evidence import Evidence, Record
from bench.happened import of_states, of_the_bench, of_traces
from bench.manifest import Manifest
from bench.meanwhile import TAKE_TIME, with_meanwhile
from bench.player import OWED_IN_THE_END
from bench.search.trial import play
from bench.simulated.cluster import SimulatedCluster, watcher
from bench.simulated.scribe import Both, Scribe, Sent
from bench.story import Event, Kind, Story, story_of
from bench.verdict import Finding, Sight

FAILS = "nothing_fails"
"""The promise that a node breaks by ending."""


class Account(NamedTuple):
    """What one more run of a case has shown."""

    story: Story | None
    """Of the first promise that it breaks; None if it breaks none."""
    messages: tuple[Sent, ...] = ()
    """All that nodes sent to one another."""
    traces: Mapping[str, tuple[Record, ...]] = {}
    """What nodes did, also in the round that broke the promise, of which their own traces do not tell any more."""


def account(case: Case, sight: Sight = Sight.CORE) -> Account:
    """Play the case again, and have everything written down. Raises LookupError for an unknown flaw."""
    scribe = Scribe()
    cluster = SimulatedCluster(case.plan, observer=Both(scribe, watcher(sight)))
    found = play(cluster, case, sight)
    seen = tuple(scribe.messages()), scribe.traces()
    if found is None:
        return Account(None, *seen)
    # That nodes do not agree in the end says of no entry where they parted.
    indexes = scribe.parted() if found.check in OWED_IN_THE_END else ()
    # A round in which a node fails is never over, and what it had heard is nowhere else.
    last = cluster.world.chronicle.last if found.check == FAILS else ()
    read = scribe.where_from(found, cluster.now_s if found.at_s is None else found.at_s)
    events = [*of_the_bench(cluster.timeline), *scribe.events(last), *read]
    return Account(_told(found, events, cluster.evidence(), case.schedule.nodes, indexes, cluster.now_s), *seen)


def story(case: Case, sight: Sight = Sight.CORE) -> Story | None:
    """The story of the first promise that the case breaks; None if it breaks none. Raises LookupError for an unknown
    flaw."""
    return account(case, sight).story


def story_left_by(evidence: Evidence, manifest: Manifest, found: Finding) -> Story:
    """The story of what was found in a run, as far as its nodes' traces tell it."""
    apart = list(of_states(evidence.traces, evidence.timeline)) if found.check in OWED_IN_THE_END else []
    events = [*of_the_bench(evidence.timeline), *of_traces(evidence.traces), *apart]
    indexes = [index for event in apart for index in event.entries]
    return _told(found, events, evidence, manifest.plan.nodes, indexes, manifest.seconds or 0.0)


def _told(
    found: Finding,
    events: Collection[Event],
    evidence: Evidence,
    nodes: Sequence[str],
    indexes: Collection[int],
    now_s: float,
) -> Story:
    """Where a promise takes time, with how that was spent; unless nodes applied different logs, which no time mends."""
    if found.check in TAKE_TIME and all(event.kind is not Kind.APART for event in events):
        until_s = now_s if found.at_s is None else found.at_s
        events = list(with_meanwhile(events, evidence, until_s, found.since_s or 0.0))
    return story_of(events, found, nodes, indexes, now_s)
