"""The report section of a failed test, and the table for GitHub's step summary."""

import html
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from itertools import takewhile

import pytest

from bench.checkers.fault_coverage import EFFECT_OF_FAULT, bypass_reason
from bench.checkers.logs import VOLATILE
from bench.checkers.python_tracebacks import is_connection_error
from bench.core.evidence import Evidence
from bench.core.text import event_listing
from bench.core.text.phrases import without_middle
from bench.core.timeline import Logged, Record, RecoveryBegan, select
from bench.core.verdict import CheckResult, Verdict, distinct_violations
from bench.pytest_plugin.options import OPTIONS
from bench.replays.failed_test import Command
from bench.report import terminal
from bench.report.brief import brief
from bench.report.logs.excerpts import application_excerpts
from bench.report.logs.stored import read_log
from bench.report.run_view import RunView
from bench.runs.manifest import RunKind
from bench.runs.result import Run
from bench.verdicts.checklist import EXCLUDED_REPLICA, NO_LOCAL_READS
from bench.verdicts.revision import DATA_NOT_CHECKED, NO_DATA
from faults.errors import printable

SECTION = "cluster"
"""The name of the bench's part of a test's report."""
MAX_ROWS = 200
"""The maximum number of tests in the table, because GitHub limits the size of a step summary."""
MAX_QUOTED_EXCEPTIONS = 5
MAX_EXCEPTION_CHARS = 120


def replay_command(owner: pytest.Item | pytest.Module, seed: int) -> str:
    """Return the pytest command that repeats the test with this seed."""
    options = owner.config.stash[OPTIONS]
    file = os.path.relpath(owner.path, owner.config.invocation_params.dir)
    return str(
        Command(file, name_in_file(owner), options.given | ({"seeds": f"{seed}-{seed}"} if options.seeds else {}))
    )


def name_in_file(node: pytest.Item | pytest.Module) -> str:
    """Return a test's name with those of its classes, such as "TestA::test_b[1]". Empty for a module."""
    inside = takewhile(lambda parent: not isinstance(parent, pytest.File), reversed(node.listchain()))
    return "::".join(reversed([parent.name for parent in inside]))


def attach(
    item: pytest.Item, run: Run, result: CheckResult, evidence: Callable[[], Evidence], *, has_headline: bool = True
) -> None:
    """Add `result`'s verdict to the test's properties. Unless VALID or SKIPPED, add a report on the run.

    Pass `has_headline=False` if the test's failure already shows the result's first line.
    """
    folder = run.folder
    verdict = result.verdict
    earlier = Verdict(str(dict(item.user_properties).get("cluster_verdict", Verdict.VALID)))
    if not earlier.exit_status or verdict.rank < earlier.rank:  # A test with several clusters has the worst verdict.
        reason = "" if verdict is Verdict.VALID else result.reason
        item.user_properties += [("cluster_verdict", verdict.value), ("cluster_reason", reason)]
        if verdict.exit_status or item.config.stash[OPTIONS].stores_valid_runs:
            item.user_properties.append(("cluster_run", str(folder)))
    if not verdict.exit_status and any(found.check == NO_DATA.check for found in run.results):
        item.user_properties.append(("cluster_note", DATA_NOT_CHECKED))
    for found in run.results:
        if found.check == EFFECT_OF_FAULT:
            item.user_properties.append(("cluster_note", f"{found.check} was not checked: {found.reason}"))
        if found.rule == NO_LOCAL_READS and not verdict.exit_status:
            _, _, why = found.reason.partition(": ")  # Without the nodes, so that all tests share one line.
            item.user_properties.append(("cluster_note", f"the nodes' own copies were not compared: {why}"))
        if found.rule == EXCLUDED_REPLICA and not verdict.exit_status:
            item.user_properties.append(("cluster_note", f"a node's own copy was not compared: {found.reason}"))
    if verdict.exit_status:
        stored = run.stored
        view = RunView(stored, evidence(), run.results, stored.case(), read_log(stored))
        headline, *lines = _section(view, result, name_in_file(item))
        if has_headline or not headline.endswith(result.reason):
            lines.insert(0, headline)
        item.add_report_section("call", SECTION, "\n".join(lines))


def attach_events(item: pytest.Item, run: Run, evidence: Callable[[], Evidence], since_s: float) -> None:
    """With -rP, add a passing test's events and its applications' last lines, from `since_s` to its recovery phase."""
    if set("PA").isdisjoint(item.config.getoption("reportchars", "")):
        return
    whole = evidence()
    until_s = max((began.at_s for began in whole.records(RecoveryBegan)), default=whole.end_s)
    lines = event_listing.lines(whole.until(until_s), since_s)
    log = (line for line in read_log(run.stored) if line.at_s >= since_s)
    lines += terminal.sections(application_excerpts(log, whole.until(until_s), None))
    item.add_report_section("call", SECTION, "\n".join(["faults and events, in seconds from the start", *lines]))


def attach_waivers(item: pytest.Item, counts: Mapping[str, int]) -> None:
    """Record in the test's properties which expected symptoms were excused, for pytest's terminal summary."""
    item.user_properties += [("cluster_waiver", line) for line in terminal.waivers(counts)]


def attach_exceptions(item: pytest.Item, lines: Iterable[str]) -> None:
    """Record in the test's properties the exceptions that its nodes logged without a crash, for `exceptions_line`."""
    item.user_properties += [("cluster_exception", printable(line)) for line in dict.fromkeys(lines)]


def survived_exceptions(timeline: Iterable[Record]) -> list[str]:
    """Return each exception that was no crash. Its place stands in for a missing message."""
    survived = (logged for logged in select(timeline, Logged) if logged.is_survived_exception)
    return [f"{each.line}: {each.place}" if each.place and ":" not in each.line else each.line for each in survived]


def exceptions_line(logged: Iterable[tuple[str, str]]) -> str:
    """Return one line for pytest's summary, from pairs of a passing test and an exception that its nodes logged.

    The first few exceptions appear with their message and a test, and the others only with their class. The errors of
    connections come last, because most runs with a fault have them.
    """
    alike: dict[str, list[tuple[str, str]]] = {}
    for test, line in sorted(logged, key=lambda pair: (is_connection_error(pair[1]), pair)):
        alike.setdefault(VOLATILE.sub("#", line), []).append((test, line))
    groups = list(alike.values())
    phrases = []
    for (test, line), *repeats in groups[:MAX_QUOTED_EXCEPTIONS]:
        others = {other for other, _ in repeats} - {test}
        tests = f"{test} and {len(others)} more" if others else test
        phrases.append(f"{without_middle(line, MAX_EXCEPTION_CHARS)} ({tests})")
    phrases += dict.fromkeys(line.partition(":")[0] for (_, line), *_ in groups[MAX_QUOTED_EXCEPTIONS:])
    return f"nodes logged exceptions in passing tests: {'; '.join(phrases)}"


def _section(view: RunView, result: CheckResult, test: str) -> list[str]:
    violations = [other for other in distinct_violations(view.results) if other != result]
    bypass = bypass_reason(view.evidence)
    if bypass and bypass not in (result.reason, *result.notes):
        result = replace(result, notes=(*result.notes, bypass))
    others = [other if other.verdict is Verdict.FAILED else replace(other, details=()) for other in violations]
    is_replayable = view.run.manifest.kind is RunKind.TEST and result.verdict.is_failure
    command = terminal.pytest_replay_command(view.run, test) if is_replayable else terminal.repeat_command(view.run)
    return brief(view, [result, *others], command)


def summary_table(reports: Iterable[pytest.TestReport]) -> str:
    """Return a Markdown table of the tests' verdicts, worst first."""
    in_order = sorted(reports, key=lambda report: report.when == "teardown")
    results = {report.nodeid: dict(report.user_properties) for report in in_order}
    rows = [(test, str(found["cluster_verdict"]), str(found["cluster_reason"])) for test, found in results.items()]
    rows.sort(key=lambda row: (Verdict(row[1]).rank, row))
    lines = [f"| {' | '.join(map(_cell, row))} |" for row in rows[:MAX_ROWS]]
    more = f"\nand {len(rows) - MAX_ROWS} more\n" if len(rows) > MAX_ROWS else ""
    return "\n".join(["", "| test | verdict | reason |", "|---|---|---|", *lines, more])


def _cell(text: str) -> str:
    return html.escape(" ".join(text.split()), quote=False).replace("|", "\\|")
