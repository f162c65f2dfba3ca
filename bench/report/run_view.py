"""The data behind a run's report."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import msgspec

from bench.core.case import Case
from bench.core.evidence import Evidence, LogLine, TraceRecord
from bench.core.schedule import Schedule
from bench.core.steps import Steps
from bench.core.verdict import Finding, first_violation
from bench.report.causes import Explanation
from bench.report.chart import chart_of
from bench.report.explain import Replay, explain_stored_run, replay_with_causes
from bench.report.log_excerpts import read_log
from bench.report.shapes import Chart, Message
from bench.runs.manifest import Manifest, code_digest
from bench.runs.store import StoredRun
from bench.text.events import raw
from bench.user_code.timeouts import TimeLimitError, time_limit

MAX_REPLAY_OPERATIONS = 10_000
"""Larger runs are not replayed: a replay takes a second per 1,000 to 2,000 operations."""
REPLAY_LIMIT_S = 30.0
"""Time limit for a replay: the original run may have been stuck in an endless loop."""

Traces = Mapping[str, Sequence[TraceRecord]]


@dataclass(frozen=True)
class RunView:
    run: StoredRun
    evidence: Evidence
    findings: tuple[Finding, ...]
    """Empty if the run did not finish."""
    case: Case | None
    explanation: Explanation | None
    """The explanation of the first violation."""
    chart: Chart
    log: Sequence[LogLine]
    with_applications: bool = True
    """Whether the report quotes the output of applications. That of an export does not."""

    @property
    def has_steps(self) -> bool:
        """Whether the run was made by hand, or replays such a run."""
        return self.case is not None and isinstance(self.case.body, Steps)


def view_of(run: StoredRun) -> RunView:
    """Load the run and build its chart. Raises UserError if its files cannot be read."""
    evidence = run.evidence()
    stored = run.findings()
    findings = stored.all if stored is not None else ()
    case = run.case()
    violation = first_violation(findings)
    replay = _replay(case, run.manifest, len(evidence.history))
    explanation = replay.explanation
    if violation is None:
        explanation = None
    elif explanation is None or explanation.finding.fingerprint != violation.fingerprint:
        explanation = explain_stored_run(evidence, run.manifest, violation)
    traces = dict(evidence.traces)
    traces.update(_complete_traces(evidence.traces, replay.traces))
    log = list(read_log(run))
    chart = chart_of(
        replace(evidence, traces=traces),
        run.manifest.plan.nodes,
        findings,
        messages=tuple(_messages(replay)),
        log=log,
        final_burst_s=explanation.final_burst_s if explanation is not None else None,
    )
    return RunView(run, evidence, findings, case, explanation, chart, log)


def _replay(case: Case | None, manifest: Manifest, operations: int) -> Replay:
    """Replay a short simulated case, if the code is unchanged and so gives the same run."""
    if (
        case is None
        or not isinstance(case.body, Schedule)
        or manifest.world == "live"
        or manifest.machine.code != code_digest()
        or operations > MAX_REPLAY_OPERATIONS
    ):
        return Replay(None)
    try:
        with time_limit(REPLAY_LIMIT_S):
            return replay_with_causes(case, manifest.visibility)
    except TimeLimitError:
        return Replay(None)


def _complete_traces(stored: Traces, replay: Traces) -> Iterator[tuple[str, tuple[TraceRecord, ...]]]:
    """Add the records of the step that caused the violation, which only the replay has."""
    for node, trace in replay.items():
        original = stored.get(node, ())
        last_s = original[-1]["at_s"] if original else -1.0
        yield node, (*original, *(record for record in trace if record["at_s"] > last_s))


def _messages(replay: Replay) -> Iterator[Message]:
    """Yield the messages to draw, which exclude heartbeats and plain acknowledgements."""
    for message, sent_s, arrived_s in replay.messages:
        name = type(message).__name__
        fields = msgspec.structs.asdict(message)
        if name in ("Heartbeat", "HeartbeatResponse") or fields.get("success") or fields.get("entries") == ():
            continue
        shown = {key: value for key, value in fields.items() if isinstance(value, int)}
        if "entries" in fields:
            shown["entries"] = len(fields["entries"])
        fate = f"arrived at {arrived_s:.6f}" if arrived_s is not None else "and never arrived"
        text = f"{message.sender} -> {message.recipient} {raw({'event': name, **shown})}, sent at {sent_s:.6f}, {fate}"
        yield Message(message.sender, sent_s, message.recipient, arrived_s, text)
