"""A run's results on one screen: their notes, as much evidence as fits, and the command that replays them.

Headlines and notes are never cut, because they can weaken a verdict. Many faults can also exceed the screen. The report
has all that is left out.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path

from bench import option_name
from bench.checkers.suspects import OLD_READS, cited_operations
from bench.core.analysis.periods import appeared_in_recovery, round_of
from bench.core.evidence import Evidence
from bench.core.text.events import EventKind
from bench.core.timeline import FaultBegan, RoundEnded, Started
from bench.core.verdict import CheckResult, Verdict, signature
from bench.report import terminal
from bench.report.causes import Explanation
from bench.report.logs.excerpts import LINES, application_excerpts, error_excerpt, node_excerpt
from bench.report.logs.stored import read_log
from bench.report.run_view import RunView
from bench.report.stacks import MAX_STACKS, stuck_nodes
from bench.report.timeline.link_lanes import link_clues
from bench.runs import store
from bench.runs.checking import CRASHED, OUTCOME
from bench.runs.outcomes import STOPPED, TIME_LIMIT

COLUMNS = 120
ROWS = 25
"""The row budget for a result. A 30-row terminal then still shows the command and its last progress lines."""
MIN_EVIDENCE_ROWS = 6
"""The rows reserved for events and log lines, even if headlines and notes fill the screen."""
MIN_LOG_LINES = 3
MAX_DETAILS = 4
MAX_OUTAGE_DETAILS = 6
"""Enough for all responses of the node that should have served."""
MAX_FAULTS = 6
MAX_ERRORS = 3


def height(lines: Iterable[str]) -> int:
    """Return the rows that these lines take on a screen of `COLUMNS`."""
    return sum(math.ceil(len(line) / COLUMNS) or 1 for text in lines for line in text.split("\n"))


def notable(view: RunView) -> list[CheckResult]:
    """Return the results that explain the run's verdict, followed by the skipped checks worth showing."""
    results = terminal.notable(view.results)
    others = [result for result in terminal.applicable(view.results) if result not in results]
    return results + [result for result in others if result.verdict is Verdict.SKIPPED]


def brief(view: RunView, results: Sequence[CheckResult], replay: str, rows: float = ROWS) -> list[str]:
    """Return a one-screen summary of a run: results, case, evidence, report path and the `replay` command.

    Events and log lines are cut to fit into `rows`. With `math.inf`, nothing is cut.
    """
    is_uncut = math.isinf(rows)
    explanation = _explanation(view, results)
    shown = list(results)
    if explanation is not None and not is_uncut:
        shown = [_with_few_details(result, view, explanation) for result in results]
    system = terminal.system_of(view.run.manifest)
    head = terminal.results(shown, system=system)
    head += _case(view, results[0], is_uncut=is_uncut)
    foot = [*terminal.advice(results), *_paths(view, replay)]
    clues = terminal.sections(link_clues(results, view.evidence))
    clues += terminal.sections(stuck_nodes(results, view.evidence, None if is_uncut else MAX_STACKS))
    spare = max(MIN_EVIDENCE_ROWS, rows - height([*head, *clues, *foot]))
    return [*head, *_evidence(view, results[0], explanation, spare), *clues, *foot]


def early_brief(folder: Path, evidence: Evidence, result: CheckResult) -> str:
    """Return the one-screen summary of the violation `result`, for the unfinished run in `folder`."""
    run = store.read(folder)
    view = RunView(run, evidence, (result,), None, read_log(run))
    lines = brief(view, [replace(result, advice=(), remedies=())], "")
    lines[-1] = f"the run continues, and then writes the report: {terminal.relative_path(run.report)}"
    return "\n".join(lines)


def _explanation(view: RunView, results: Sequence[CheckResult]) -> Explanation | None:
    """Return the events that led to one of `results`, preferably the worst. None if no event can explain them."""
    if view.explanation is None:
        # An exception or a hang is how a driver in the test usually fails under a fault.
        has_raised = results[0].check == OUTCOME and results[0].rule in (CRASHED, TIME_LIMIT)
        if has_raised and any(view.evidence.records(FaultBegan)):
            return view.explain(replace(results[0], verdict=Verdict.FAILED))
        return None
    if signature(view.explanation.result) in map(signature, results):
        return view.explanation
    return view.explain(results[0])


def _with_few_details(result: CheckResult, view: RunView, explanation: Explanation) -> CheckResult:
    """Return `result` with its details shortened, or removed if `explanation` repeats them.

    A failed assertion keeps its source and values.
    """
    if result.verdict is Verdict.FAILED or not result.verdict.is_violation:
        return result
    if signature(result) == signature(explanation.result) and result.detected_by is not None:
        cites_operations = bool(result.operations) and result.since_s is None
        has_traces = not terminal.system_of(view.run.manifest)
        if cites_operations or (has_traces and result.verdict is not Verdict.CRASH):
            return replace(result, details=())
    details = list(result.details)
    if result.verdict is Verdict.CRASH:  # A traceback ends with its cause.
        return replace(result, details=tuple(_first(details[::-1], MAX_DETAILS)[::-1]))
    limit = MAX_OUTAGE_DETAILS if result.verdict is Verdict.OUTAGE else MAX_DETAILS
    return replace(result, details=tuple(_first(details, limit)))


def _first(lines: list[str], limit: int, indent: str = "") -> list[str]:
    if len(lines) <= limit:
        return lines
    kept = lines[: limit - 1]
    return [*kept, f"{indent}... {len(lines) - len(kept)} more lines in the report"]


def _case(view: RunView, result: CheckResult, *, is_uncut: bool) -> list[str]:
    if view.case is None:
        return []
    rounds = list(view.evidence.records(RoundEnded))
    has_failed = result.verdict.is_violation
    failed = round_of(result, rounds) if has_failed else None
    title, *items = terminal.faults(view.case, failed, rounds).splitlines()
    if has_failed and appeared_in_recovery(result, rounds):
        title += "; the violation was detected after the last round"
    return [title, *(items if is_uncut else _first(items, MAX_FAULTS, "  "))]


def _paths(view: RunView, replay: str) -> list[str]:
    lines = [f"report: {terminal.relative_path(view.run.report)}"]
    if view.run.manifest.digest:
        lines.insert(0, f"digest: {view.run.manifest.digest} (a hash of all events, equal on every replay)")
    if any(result.rule == STOPPED for result in view.results):
        option = option_name("diagnose")
        lines.insert(0, f"the run stopped at this violation; {option} runs it to the end of its recovery phase")
    if replay:
        lines.append(f"replay: {replay}")
    return lines


def _evidence(view: RunView, result: CheckResult, explanation: Explanation | None, rows: float) -> list[str]:
    """Return the events and log lines behind a failure, cut to about `rows` screen rows plus application output."""
    if not result.verdict.exit_status:
        return []
    # A simulated node logs only its events.
    needs_logs = explanation is None or (view.run.manifest.backend == "live" and may_be_logged(result, view.evidence))
    if set(result.nodes).intersection(view.evidence.applications):
        needs_logs = False
    logs = terminal.sections(error_excerpt(view.evidence, result, 0 if math.isinf(rows) else MAX_ERRORS))
    if needs_logs:
        logs += _node_logs(view, result, (rows if explanation is None else rows / 2) - height(logs))
    causes = events(explanation, rows - height(logs)) if explanation else []
    return [*causes, *terminal.sections(application_excerpts(view.log, view.evidence, result)), *logs]


def may_be_logged(result: CheckResult, evidence: Evidence) -> bool:
    """Return whether the nodes' logs can name the cause of `result`.

    A stale read leaves no log line. But if the node has restarted since the write, its log may show the lost data.
    """
    if result.anomaly not in OLD_READS:
        return True
    cited = cited_operations(result, evidence)
    if not cited:
        return False
    since_s = min(op.invoked_s for op in cited)
    read = cited[-1]
    starts = evidence.records(Started)
    return any(start.node == read.node and since_s < start.at_s < read.completed_s for start in starts)


def events(explanation: Explanation, rows: float = math.inf) -> list[str]:
    """Format the events before the violation under a heading. To fit `rows`, keep the essential and the latest."""
    *before, violation = explanation.events
    if explanation.result.verdict is Verdict.CRASH:  # The headline is about that exit.
        before = [
            event for event in before if event.kind is not EventKind.DOWN or event.at_s != explanation.result.at_s
        ]
    if not before:
        return []
    heading = f"events before the {violation.kind.value} at {violation.at_s:.4f}, in seconds from the start"
    *kept, _ = replace(explanation, events=(*before, violation)).shortened(rows - 1, COLUMNS).events
    lines = replace(explanation, events=tuple(kept)).lines(COLUMNS)
    if len(kept) < len(before):
        heading += f" ({len(kept)} of {len(before)}; the report has all)"
    return [heading, *lines]


def _node_logs(view: RunView, result: CheckResult, rows: float) -> list[str]:
    """Return an excerpt of the nodes' logs for about `rows` screen rows, allowing for long lines that wrap."""
    limit = 0 if math.isinf(rows) else min(LINES, max(MIN_LOG_LINES, int(rows) * 2 // 3))
    return terminal.sections(node_excerpt(view.log, view.evidence, result, limit).sections)
