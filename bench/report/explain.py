"""Explains a violation, by replaying its case in the simulator or from the evidence of a stored run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.cluster.recovery import RECOVERY_CHECKS
from bench.core.case import Case
from bench.core.events import Event, Kind, of_states, of_traces
from bench.core.evidence import Evidence, TraceRecord
from bench.core.timeline import Exited, Started
from bench.core.verdict import Finding, Visibility
from bench.report.causes import Explanation, black_box_causes, select_causes
from bench.runs.in_memory import play
from bench.runs.manifest import Manifest
from bench.simulated.backend import SimulatedCluster, observer_for
from bench.simulated.causal_recorder import CausalRecorder, ObserverGroup, Sent
from bench.systems import BUILT_IN


class Replay(NamedTuple):
    """The result of replaying a case with a `CausalRecorder`."""

    explanation: Explanation | None
    """The explanation of its first violation, if any."""
    messages: tuple[Sent, ...] = ()
    traces: Mapping[str, Sequence[TraceRecord]] = {}


def replay_with_causes(case: Case, visibility: Visibility = Visibility.WHITE_BOX) -> Replay:
    """Replay a case and record its events. Raises LookupError for an unknown flaw."""
    recorder, explanation = CausalRecorder(), None
    cluster = SimulatedCluster(case.plan, observer=ObserverGroup(recorder, observer_for(visibility)))
    if (finding := play(cluster, case, visibility)) is not None:
        at_s = cluster.now_s if finding.at_s is None else finding.at_s
        if finding.check in RECOVERY_CHECKS:
            finding = replace(finding, indexes=recorder.first_divergence())
        if finding.check == "no_node_crashes":
            recorder.add_unprocessed(cluster.backend.world.run_digest.recent)
        if finding.objects:
            recorder.add_state(finding.nodes[0], finding.objects, at_s)
        explanation = select_causes(finding, cluster.backend.evidence(), recorder.events(cluster.timeline), at_s)
    return Replay(explanation, tuple(recorder.messages.values()), recorder.traces)


def explain_case(case: Case, visibility: Visibility = Visibility.WHITE_BOX) -> Explanation | None:
    """Explain the first violation of a case, if any. Raises LookupError for an unknown flaw."""
    return replay_with_causes(case, visibility).explanation


def explain_stored_run(evidence: Evidence, manifest: Manifest, finding: Finding) -> Explanation:
    """Explain a violation from the traces and timeline of a stored run."""
    diverged = list(of_states(evidence.traces, evidence.timeline)) if finding.check in RECOVERY_CHECKS else []
    if diverged:
        finding = replace(finding, indexes=tuple(diverged[0].entries))
    at_s = manifest.seconds or 0.0 if finding.at_s is None else finding.at_s
    if manifest.plan.system != BUILT_IN:
        return black_box_causes(finding, evidence, at_s)
    return select_causes(finding, evidence, [*of_traces(evidence.traces), *_failed_starts(evidence), *diverged], at_s)


def _failed_starts(evidence: Evidence) -> Iterator[Event]:
    """Yield the starts of nodes that exited before they could trace them."""
    started_s: dict[str, float] = {}
    for record in evidence.timeline:
        if isinstance(record, Started):
            started_s[record.node] = record.at_s
        elif isinstance(record, Exited) and (at_s := started_s.get(record.node)) is not None:
            trace = evidence.traces.get(record.node, ())
            if not any(at_s <= traced["at_s"] <= record.at_s for traced in trace):
                yield Event(at_s, (record.node,), "started", Kind.UP)
