"""Explains a violation from the evidence of a stored run."""

from collections.abc import Iterator
from dataclasses import replace

from bench.checkers.liveness import RECOVERY
from bench.core.evidence import Evidence
from bench.core.text.events import Event, EventKind, of_states, of_traces
from bench.core.timeline import Exited, Started
from bench.core.verdict import CheckResult
from bench.report.causes import Explanation, black_box_causes, select_causes
from bench.runs.manifest import Manifest


def explain_stored_run(evidence: Evidence, manifest: Manifest, result: CheckResult) -> Explanation:
    """Explain a violation from the traces and timeline of a stored run."""
    diverged = list(of_states(evidence.traces, evidence.timeline)) if result.check == RECOVERY else []
    if diverged:
        result = replace(result, indexes=tuple(diverged[0].entries))
    at_s = (manifest.seconds or 0.0) if result.at_s is None else result.at_s
    if not evidence.traces:
        return black_box_causes(result, evidence, at_s)
    events = [*of_traces(evidence.traces), *_failed_starts(evidence), *diverged]
    return select_causes(result, evidence, events, at_s)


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
