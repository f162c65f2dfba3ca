"""Explains a violation, by replaying its case in the simulator or from the evidence of a stored run."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.checkers.liveness import RECOVERY
from bench.core.case import Case
from bench.core.errors import ViolationError
from bench.core.evidence import Evidence, TraceRecord
from bench.core.timeline import Exited, Started
from bench.core.verdict import Finding, Verdict, Visibility, first_violation
from bench.report.causes import Explanation, black_box_causes, select_causes
from bench.runs.manifest import Manifest
from bench.runs.runner import open_run
from bench.runs.specs import prepare_case
from bench.simulated.backend import SimulatedCluster, observer_for
from bench.simulated.causal_recorder import CausalRecorder, ObserverGroup, Sent
from bench.text.events import Event, EventKind, of_states, of_traces


class Replay(NamedTuple):
    """The result of replaying a case with a `CausalRecorder`."""

    explanation: Explanation | None
    """The explanation of its first violation, if any."""
    messages: tuple[Sent, ...] = ()
    traces: Mapping[str, Sequence[TraceRecord]] = {}


def replay_with_causes(case: Case, visibility: Visibility = Visibility.WHITE_BOX) -> Replay:
    """Replay a case and record its events. Raises LookupError for an unknown flaw."""
    cluster, recorder, finding = _record(case, visibility)
    messages = tuple(recorder.messages.values())
    traces = recorder.traces
    if finding is None:
        return Replay(None, messages, traces)
    at_s = cluster.now_s if finding.at_s is None else finding.at_s
    if finding.verdict is not Verdict.INVALID:  # The run went on, and restarts have changed the nodes' state since.
        cluster, recorder, _ = _record(case, visibility, until_s=at_s)
    if finding.check == RECOVERY:
        finding = replace(finding, indexes=recorder.first_divergence())
    if finding.verdict is Verdict.CRASH:
        finding = replace(finding, indexes=cluster.backend.processes.crash_indexes)
        recorder.add_unprocessed(cluster.backend.world.run_digest.recent)
    if finding.objects:
        recorder.add_state(finding.nodes[0], finding.objects, at_s)
    explanation = select_causes(finding, cluster.backend.evidence(), recorder.events(cluster.timeline), at_s)
    return Replay(explanation, messages, traces)


def _record(
    case: Case, visibility: Visibility, until_s: float = math.inf
) -> tuple[SimulatedCluster, CausalRecorder, Finding | None]:
    """Play the case with a recorder up to `until_s`. Return the cluster, the recorder and the first violation."""

    def stop(_: object) -> None:
        raise ViolationError("replay", "the time of the violation has come")

    recorder = CausalRecorder()
    spec, test = prepare_case(case, world="simulated", visibility=visibility)
    observer = ObserverGroup(recorder, observer_for(visibility))
    with open_run(replace(spec, observer=observer), runs=None) as session:
        session.simulated_cluster.backend.world.engine.at(math.nextafter(until_s, math.inf), stop)
        session.play(test)
    return session.simulated_cluster, recorder, first_violation(session.findings)


def explain_stored_run(evidence: Evidence, manifest: Manifest, finding: Finding) -> Explanation:
    """Explain a violation from the traces and timeline of a stored run."""
    diverged = list(of_states(evidence.traces, evidence.timeline)) if finding.check == RECOVERY else []
    if diverged:
        finding = replace(finding, indexes=tuple(diverged[0].entries))
    at_s = (manifest.seconds or 0.0) if finding.at_s is None else finding.at_s
    if not evidence.traces:
        return black_box_causes(finding, evidence, at_s)
    events = [*of_traces(evidence.traces), *_failed_starts(evidence), *diverged]
    return select_causes(finding, evidence, events, at_s)


def _failed_starts(evidence: Evidence) -> Iterator[Event]:
    """Yield the starts of nodes that exited before they could trace them."""
    started_s: dict[str, float] = {}
    for record in evidence.timeline:
        if isinstance(record, Started):
            started_s[record.node] = record.at_s
        elif isinstance(record, Exited) and record.node in started_s:
            at_s = started_s[record.node]
            trace = evidence.traces.get(record.node, ())
            if not any(at_s <= traced["at_s"] <= record.at_s for traced in trace):
                yield Event(at_s, (record.node,), "started", EventKind.UP)
