"""All that is known of a run, for whoever draws it or writes a page of it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import msgspec

from bench.core.case import Case
from bench.core.events import raw
from bench.core.evidence import Evidence, Record
from bench.core.timeouts import TimeLimitError, time_limit
from bench.core.verdict import Finding, first_violation
from bench.report.axis import axis_of
from bench.report.causes import Explanation
from bench.report.explain import Replay, explain_stored_run, replay_with_causes
from bench.report.shapes import Axis, Message
from bench.runs.manifest import Manifest, code_digest
from bench.runs.store import StoredRun

MOST_AGAIN = 10_000
"""A run with more operations is not played once more: that takes a second for each thousand or two."""
AGAIN_S = 30.0
"""No other run goes on for longer: the first one may have been ended because it would never have."""

Traces = Mapping[str, Sequence[Record]]


@dataclass(frozen=True)
class RunView:
    run: StoredRun
    evidence: Evidence
    findings: tuple[Finding, ...]
    """None if the run did not end."""
    case: Case | None
    explanation: Explanation | None
    """How the first broken promise came to be broken."""
    axis: Axis


def view_of(run: StoredRun) -> RunView:
    """Raises UserError if the manifest, the case or the findings cannot be read."""
    evidence = run.evidence()
    findings = said.all if (said := run.findings()) is not None else ()
    case, broken = run.case(), first_violation(findings)
    again = _again(case, run.manifest, len(evidence.history))
    story = again.explanation
    if broken is None or story is None or story.finding.fingerprint != broken.fingerprint:
        story = explain_stored_run(evidence, run.manifest, broken) if broken is not None else None
    axis = axis_of(
        replace(evidence, traces={**evidence.traces, **dict(_to_the_end(evidence.traces, again.traces))}),
        run.manifest.plan.nodes,
        findings,
        messages=tuple(_messages(again)),
        decisive_s=story.decisive_s if story is not None else None,
    )
    return RunView(run, evidence, findings, case, story, axis)


def _again(case: Case | None, manifest: Manifest, operations: int) -> Replay:
    """A case is the same run each time in virtual time, as long as the program is the same."""
    if case is None or manifest.world == "live" or manifest.machine.code != code_digest() or operations > MOST_AGAIN:
        return Replay(None)
    try:
        with time_limit(AGAIN_S):
            return replay_with_causes(case, manifest.visibility)
    except TimeLimitError:
        return Replay(None)


def _to_the_end(left: Traces, again: Traces) -> Iterator[tuple[str, tuple[Record, ...]]]:
    """What nodes did in the round that broke the promise stands only in the traces of the other run."""
    for node, trace in again.items():
        own = left.get(node, ())
        last_s = own[-1]["at_s"] if own else -1.0
        yield node, (*own, *(record for record in trace if record["at_s"] > last_s))


def _messages(again: Replay) -> Iterator[Message]:
    """Yield the messages to draw, which exclude heartbeats and plain acknowledgements."""
    for message, sent_s, arrived_s in again.messages:
        name, fields = type(message).__name__, msgspec.structs.asdict(message)
        if name in ("Heartbeat", "HeartbeatResponse") or fields.get("success") or fields.get("entries") == ():
            continue
        shown = {key: value for key, value in fields.items() if isinstance(value, int)}
        if "entries" in fields:
            shown["entries"] = len(fields["entries"])
        fate = f"arrived at {arrived_s:.6f}" if arrived_s is not None else "and never arrived"
        text = f"{message.sender} -> {message.recipient} {raw({'event': name, **shown})}, sent at {sent_s:.6f}, {fate}"
        yield Message(message.sender, sent_s, message.recipient, arrived_s, text)
