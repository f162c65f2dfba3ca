"""Explains a violation, by replaying its case in the simulator or from the evidence of a stored run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.core.case import Case
from bench.core.events import of_states, of_traces
from bench.core.evidence import Evidence, Record
from bench.core.nemesis import OWED_IN_THE_END
from bench.core.verdict import Finding, Sight
from bench.report.causes import Story, story_of
from bench.runs.manifest import Manifest
from bench.search.trial import play
from bench.simulated.causal_recorder import Both, Scribe, Sent
from bench.simulated.cluster import SimulatedCluster, watcher


class Account(NamedTuple):
    """The result of replaying a case with a `Scribe`."""

    story: Story | None
    """The explanation of its first violation, if any."""
    messages: tuple[Sent, ...] = ()
    traces: Mapping[str, Sequence[Record]] = {}


def account(case: Case, sight: Sight = Sight.CORE) -> Account:
    """Replay a case and record its events. Raises LookupError for an unknown flaw."""
    scribe, explanation = Scribe(), None
    cluster = SimulatedCluster(case.plan, observer=Both(scribe, watcher(sight)))
    if (found := play(cluster, case, sight)) is not None:
        at_s = cluster.now_s if found.at_s is None else found.at_s
        if found.check in OWED_IN_THE_END:
            found = replace(found, indexes=scribe.parted())
        if found.check == "nothing_fails":
            scribe.add_unprocessed(cluster.world.chronicle.last)
        if found.keys:
            scribe.add_state(found.nodes[0], found.keys, at_s)
        explanation = story_of(found, cluster.evidence(), scribe.events(cluster.timeline), at_s)
    return Account(explanation, tuple(scribe.messages.values()), scribe.traces)


def story(case: Case, sight: Sight = Sight.CORE) -> Story | None:
    """Explain the first violation of a case, if any. Raises LookupError for an unknown flaw."""
    return account(case, sight).story


def story_left_by(evidence: Evidence, manifest: Manifest, found: Finding) -> Story:
    """Explain a violation from the traces and timeline of a stored run."""
    diverged = list(of_states(evidence.traces, evidence.timeline)) if found.check in OWED_IN_THE_END else []
    if diverged:
        found = replace(found, indexes=tuple(diverged[0].entries))
    at_s = manifest.seconds or 0.0 if found.at_s is None else found.at_s
    return story_of(found, evidence, [*of_traces(evidence.traces), *diverged], at_s)
