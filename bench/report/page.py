"""The HTML report of a run: verdict, picture, explanation and commands to reproduce it.

Keys, values and names are escaped, and only the page's own script may run.
"""

import base64
import hashlib
import inspect
import re
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

import jinja2
from markupsafe import Markup

from bench import PROGRAM
from bench.checkers.traces import transitions
from bench.checkers.traces.rules import BY_NAME
from bench.core.analysis import periods
from bench.core.secrets import WORD_CHARS, Secrets
from bench.core.text.events import Event, of_faults
from bench.core.timeline import RoundEnded
from bench.core.verdict import (
    CheckResult,
    Verdict,
    by_precedence,
    count_waivers,
    signature,
)
from bench.report import terminal
from bench.report.logs.excerpts import application_excerpts, error_excerpt, node_excerpt
from bench.report.reproduce_pane import reproduce_pane
from bench.report.run_view import RunView, view_of, violation_address
from bench.report.stacks import stuck_nodes
from bench.report.timeline.chart import MAX_NAMED_FAULTS
from bench.report.timeline.drawing import svg
from bench.report.timeline.fault_bars import FaultSummary, faults_before
from bench.report.timeline.link_lanes import link_clues
from bench.report.timeline.log_panel import log_panel
from bench.report.timeline.shapes import Chart
from bench.runs import store
from bench.runs.private_files import write_atomically
from bench.runs.store import StoredRun
from bench.scenarios.known_bugs import BUGS
from bench.verdicts import table
from bench.verdicts.checklist import ChecklistRow, RecoveryCheck
from faults.phrases import counted

STATIC = Path(__file__).with_name("static")
SCRIPTS = ("chart.js", "topology.js", "page.js")
STYLE_SHEETS = ("chart.css", "topology.css", "page.css")
WORD_OR_NUMBER = re.compile(r"[A-Za-z_ -]+|[\d.]+")
VERDICT_SUMMARIES = {
    None: "The run has not been checked yet.",
    Verdict.ERROR: "An error occurred. Its cause may be the system, the test or the bench.",
    Verdict.UNKNOWN: "No violation was found, but some checks were inconclusive.",
    Verdict.SKIPPED: "The run was skipped.",
}


class Screen(NamedTuple):
    """The parts of the page that belong to one violation. A run without a violation has a single screen."""

    results: Sequence[CheckResult]
    """The violation, or else the errors and inconclusive results, if any."""
    chart: Chart
    events: Sequence[Event]
    clues: dict[str, list[str]]
    stacks: dict[str, list[str]]
    cause_s: float | None
    """The time of the log line that most likely names the cause."""
    opens_at_s: float
    faults: Sequence[FaultSummary] = ()
    risk: str = ""
    """The possible consequence, if known."""
    round: RoundEnded | None = None
    is_in_recovery: bool = False


def write(run: StoredRun) -> RunView:
    """Write the run's report.html and return its data. Raises UserError if the run cannot be read, and OSError."""
    view = view_of(run)
    write_atomically(run.report, _without_secrets(page(view), run).encode(), Secrets())  # CI uploads it.
    return view


def _without_secrets(text: str, run: StoredRun) -> str:
    """Hide the run's secrets in a whole page, such as in the system's options. Quotations have lost theirs already.

    A secret that is only a word or a number stays, because the page's own code may have it too.
    """
    secrets = run.secrets()
    distinct = (value for value in secrets if len(value) >= WORD_CHARS and not WORD_OR_NUMBER.fullmatch(value))
    return Secrets(distinct, paths=secrets.paths).hide(text)


def try_write_report(folder: Path) -> str:
    """Write the report of a finished run. Return an error message, or "" on success."""
    try:
        write(store.read(folder))
    except Exception as error:  # noqa: BLE001  A bug in the report must not lose the verdict.
        reason = f"{type(error).__name__}: {error}"
        return f"the run has no report ({reason}); for the traceback: {PROGRAM} show {folder.name} --open"
    return ""


def page(view: RunView) -> str:
    """Render the run as one self-contained HTML document."""
    manifest = view.run.manifest
    results = by_precedence(terminal.applicable(view.results))
    inconclusive = [result for result in results if result.verdict in (Verdict.ERROR, Verdict.UNKNOWN)]
    violations = [*view.violations, *view.further_violations]
    screens = [_screen(view, [violation]) for violation in violations] or [_screen(view, inconclusive)]
    panes = [reproduce_pane(view, violation, number) for number, violation in enumerate(violations, 1)]
    pinned = [(screen.chart.pin.at_s, screen.cause_s) for screen in screens if screen.chart.pin]
    instants = [at_s for times in pinned for at_s in times if at_s is not None]
    rows = terminal.applicable_recovery_checks(view.evidence, view.results)
    bug = BUGS.get(manifest.plan.seeded_bug or "")
    return template("run.html").render(
        manifest=manifest,
        outcome=terminal.outcome(view.run),
        summary=_summary(view),
        header=terminal.header(manifest),
        screens=screens,
        results=results,
        applications=view.evidence.applications,
        max_faults=MAX_NAMED_FAULTS,
        describe_check=describe_check,
        violations=violations,
        shown=[*view.violations, view.replay_target],
        signature=signature,
        address_of=violation_address,
        recovery_checks=_by_subject(rows),
        checks=[check for check in RecoveryCheck if any(row.check is check for row in rows)],
        rounds=list(view.evidence.records(RoundEnded)),
        waivers=terminal.waivers(count_waivers(view.results)),
        seeded_bug=_about(str(manifest.plan.seeded_bug)) if bug else "",
        bug=bug,
        pictures=[Markup(svg(screen.chart)) for screen in screens],
        faults=terminal.faults(view.case).splitlines() if view.case is not None else [],
        reproduce_panes=panes or [reproduce_pane(view, None, 1)],
        advice_after=terminal.advice,
        panel=log_panel(view.log, view.evidence, screens[0].chart, instants),
    )


def _summary(view: RunView) -> str:
    """Return the sentence that explains the run's verdict, or "" for a violation."""
    verdict = view.run.manifest.verdict
    if verdict is not Verdict.VALID:
        return VERDICT_SUMMARIES.get(verdict, "")
    skipped = sum(result.verdict is Verdict.SKIPPED for result in view.results)
    if not skipped:
        return "All checks passed."
    return f"{counted(len(view.results) - skipped, 'check')} passed, and {counted(skipped, 'was', 'were')} skipped."


def _by_subject(rows: list[ChecklistRow]) -> dict[str, dict[RecoveryCheck, ChecklistRow]]:
    table: dict[str, dict[RecoveryCheck, ChecklistRow]] = {}
    for row in rows:
        table.setdefault(row.subject, {})[row.check] = row
    return table


def _screen(view: RunView, results: Sequence[CheckResult]) -> Screen:
    evidence = view.evidence
    first = results[0] if results else None
    explanation = view.explain(first) if first and first.verdict.is_violation else None
    # A simulated node logs only its events, which the explanation has.
    excerpt = node_excerpt(view.log if view.run.manifest.backend == "live" else (), evidence, first)
    output = application_excerpts(view.log, evidence, first)
    errors = error_excerpt(evidence, first) if first and first.verdict.is_failure else {}
    screen = Screen(
        results,
        view.chart_with(explanation),
        events=explanation.events if explanation else list(of_faults(evidence.timeline)),
        clues=output | errors | excerpt.sections | link_clues(results, evidence),
        stacks=stuck_nodes(results, evidence, limit=None),
        cause_s=excerpt.at_s,
        opens_at_s=evidence.end_s,
    )
    if first is None or first.at_s is None or explanation is None:
        return screen
    rule = BY_NAME.get(first.rule) if first.check == transitions.CHECK else None
    rounds = list(evidence.records(RoundEnded))
    faults = faults_before(first, evidence)
    return screen._replace(
        opens_at_s=_opening_s(first, first.at_s, faults),
        faults=faults,
        risk=rule.risk if rule else "",
        round=periods.round_of(first, rounds),
        is_in_recovery=periods.appeared_in_recovery(first, rounds),
    )


def _opening_s(violation: CheckResult, at_s: float, faults: Sequence[FaultSummary]) -> float:
    """Return the moment to select at first: the violation or, if its first fault was over, an operation under it."""
    if violation.verdict is Verdict.FAILED:  # In virtual time, an exception heals the faults at that same instant.
        return max(0.0, at_s - 10.0**-periods.DECIMALS)
    for moment_s in (at_s, *(cited.invoked_s for cited in reversed(violation.operations))):
        if faults and faults[0].since_s <= moment_s < faults[0].until_s:
            return moment_s
    return at_s


def describe_check(check: str) -> str:
    """Return the first paragraph of a built-in check's docstring, or "" for other names."""
    function = table.find(check)
    docstring = inspect.getdoc(function) if function else None  # Since Python 3.13, None has a docstring too.
    first_paragraph = (docstring or "").partition("\n\n")[0]
    return " ".join(first_paragraph.split())


def _about(seeded_bug: str) -> str:
    from bench.backends.simulated.seeded_bugs import about  # Slow to import.

    return about(seeded_bug)


@cache
def styles() -> str:
    return (STATIC / "chart.css").read_text(encoding="utf-8")


@cache
def template(name: str) -> jinja2.Template:
    """Load a Jinja template. Its globals are the report's CSS (`style`), `script`, and the script's hash (`digest`)."""
    script = "\n".join((STATIC / file).read_text(encoding="utf-8") for file in SCRIPTS)
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    environment = jinja2.Environment(
        autoescape=True, undefined=jinja2.StrictUndefined, trim_blocks=True, lstrip_blocks=True
    )
    style = "".join((STATIC / file).read_text(encoding="utf-8") for file in STYLE_SHEETS)
    environment.globals.update(script=Markup(script), digest=digest, style=Markup(style))
    return environment.from_string((Path(__file__).parent / name).read_text(encoding="utf-8"))
