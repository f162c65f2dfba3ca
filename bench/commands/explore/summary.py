"""The result of a search as text for one screen, and its whole summary as an HTML page and as JSON.

After --resume, the verdict, the violations and the skipped faults and
rounds cover the whole search. All other figures count only the cases that this command ran.
"""

import math
import os
import shlex
import urllib.parse
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from rich.console import Console

from bench.checkers.fault_coverage import REAL_PARTITIONS
from bench.core.coverage import Coverage
from bench.core.verdict import CheckResult, Verdict
from bench.report import terminal
from bench.report.brief import ROWS, brief, height
from bench.report.console import print_lines
from bench.report.page import template
from bench.report.run_view import view_of
from bench.runs.folders import runs_path
from bench.runs.store import write_atomically
from bench.search.case_result import CaseResult
from bench.search.explore import Search
from bench.search.search_result import SearchResult
from bench.search.seeds import count, format_ranges
from bench.search.shrinker import as_test_hint
from bench.search.summary import (
    STAND_IN,
    best_changes,
    count_skips,
    crash_points,
    detection_phase,
    round_rows,
    skip_reasons,
    total_coverage,
)
from faults.phrases import counted

MAX_UNDECIDED_SHOWN = 2
"""The number of ERROR or UNKNOWN cases whose reason is printed. The totals count all."""
MAX_CHANGES_SHOWN = 3
INDENT = " " * 8
"""The width of the column of verdicts."""


def result_text(search: Search, seconds: float, page: Path, *, verbose: bool = False) -> str:
    """Return the text for each failure signature, worst first, then the totals and the path of the summary `page`."""
    summary = summary_text(search, seconds, verbose=verbose)
    summary += f"\nsummary: {terminal.relative_path(page)}"
    if not search.result.signatures:
        return summary
    worst, *others = search.result.signatures
    rest = ["\n".join(_describe_violation(search, signature, math.inf if verbose else 0)) for signature in others]
    rest.append(summary)
    rows = math.inf if verbose else max(1, ROWS - height(rest) - len(rest))
    first = "\n".join(_describe_violation(search, worst, rows))
    return "\n" + "\n\n".join([first, *rest])


def summary_text(search: Search, seconds: float, *, verbose: bool = False) -> str:
    """Return the totals and suggestions of a search that took `seconds`. `verbose` lists all rounds and all skips."""
    headline, *totals = _totals(search, seconds, is_whole=verbose)
    lines = [f"{search.result.verdict:8}{headline}"]
    lines += [INDENT + line for line in totals]
    changes = best_changes(search)
    if verbose:
        lines += _table_of_rounds(search)
        lines += _footer(total_coverage(search))
        lines.append("skipped")
        lines += [f"  {skipped}: {reason}" for skipped, reason in skip_reasons(search).items()]
        heading = "to test more"
    else:
        changes = changes[:MAX_CHANGES_SHOWN]
        heading = f"skipped: {count_skips(search)} rounds, faults and checks, which the summary lists"
        if changes:
            heading += ". To test more:"
    lines.append(heading)
    lines += [f"  {number}. {change}" for number, change in enumerate(changes, 1)]
    return "\n".join(lines)


def write_summary_page(search: Search, seconds: float) -> Path:
    """Write the search's HTML summary next to its runs, and return the file's path. Raises OSError."""
    folder = search.runner.runs / search.runner.name
    violations = []
    for signature in search.result.signatures:
        failure = search.result.failures[signature]
        target = _report_of(failure) or search.result.case_file(search.runner.runs, signature)
        link = urllib.parse.quote(os.path.relpath(target, folder))
        violations.append((signature, _with_occurrences(search, signature), link, _replay_command(search, signature)))
    page = template("search.html").render(
        system=search.space.system,
        verdict=search.result.verdict,
        totals=[*_totals(search, seconds, is_whole=True), *_footer(total_coverage(search))],
        violations=violations,
        rounds=round_rows(search),
        changes=best_changes(search),
        skipped=skip_reasons(search),
    )
    file = folder / f"summary-{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{os.getpid()}.html"
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(file, page.encode())
    return file


def summary_as_json(search: Search, seconds: float) -> dict[str, object]:
    coverage = total_coverage(search)
    points_tried, points_seen = crash_points(search)
    pairs_tried, pairs = search.result.count_pairs()
    faults = [
        {"fault": fault, "executed": executed, "hit": coverage.hit[fault]}
        for fault, executed in coverage.injected.most_common()
    ]
    return {
        "system": str(search.space.system),
        "verdict": search.result.verdict,
        "reason": search.result.reason,
        "seconds": round(seconds, 1),
        "cases": _cases_by_verdict(search),
        "undecided": count(search.unknown),
        "why_undecided": {run.folder.name: run.decisive.reason for run in search.totals.runs(decided=False)},
        "interrupted": count(search.totals.interrupted),
        "acknowledged": coverage.acknowledged,
        "writes": coverage.writes,
        "verified_writes": coverage.verified_writes,
        "points_tried": points_tried,
        "points_seen": points_seen,
        "pairs_tried": pairs_tried,
        "pairs": pairs,
        "longest_outage": coverage.longest_outage,
        "time_shares": _time_shares(coverage),
        "rounds": [row._asdict() for row in round_rows(search)],
        "faults": faults,
        "violations": [_violation_as_json(search, signature) for signature in search.result.signatures],
        "waived": dict(coverage.waived.most_common()),
        "skipped": skip_reasons(search),
        "changes": [
            {"change": change.advice, "weight": change.weight, "tests": [gap.name for gap in change.skips]}
            for change in best_changes(search)
        ],
    }


def _violation_as_json(search: Search, signature: str) -> dict[str, object]:
    failure = search.result.failures[signature]
    finding = failure.result
    return {
        "verdict": finding.verdict,
        "name": signature,
        "cases": count(search.result.failing_seeds[signature]),
        "reason": finding.reason,
        "notes": finding.notes + finding.advice,
        "report": _report_of(failure),
        "replay": _replay_command(search, signature),
        "round": detection_phase(failure),
        "seconds": round(search.totals.found_s.get(signature, 0), 1),
    }


def _describe_violation(search: Search, signature: str, rows: float) -> list[str]:
    """Describe one failure signature in about `rows` screen rows. Omits evidence if `rows` is 0 or no run exists."""
    run = search.result.failures[signature].run
    replay = _replay_command(search, signature)
    commands = [as_test_hint(search.result.failures[signature])] if run else []
    commands.append(f"to ignore: --ignore {shlex.quote(signature)}")
    has_report = run is not None and run.stored.report.exists()  # A run without one cannot be explained either.
    if run and has_report and rows:
        finding = _with_occurrences(search, signature, names_round=False)
        return [*brief(view_of(run.stored), [finding], replay, rows - len(commands)), *commands]
    finding = replace(_with_occurrences(search, signature), details=())
    system = terminal.system_of(run.stored.manifest) if run else ""
    lines = [*terminal.result(finding, system=system), *terminal.advice([finding])]
    if run and has_report:
        lines.append(f"report: {terminal.relative_path(run.stored.report)}")
    return [*lines, f"replay: {replay}", *commands]


def _with_occurrences(search: Search, signature: str, *, names_round: bool = True) -> CheckResult:
    """Return the check result for this failure signature, noting how many cases hit it and in which round."""
    failure = search.result.failures[signature]
    cases = count(search.result.failing_seeds[signature])
    where = detection_phase(failure) if names_round else ""
    notes = list(failure.result.notes)
    if cases > 1:
        notes.append(f"{cases} cases reproduced it, this one in {where}" if where else f"{cases} cases reproduced it")
    elif where:
        notes.append(f"it reproduced in {where}")
    return replace(failure.result, notes=tuple(notes), waived=())


def _replay_command(search: Search, signature: str) -> str:
    if signature in search.replay_commands:
        return search.replay_commands[signature]
    failure = search.result.failures[signature]
    if failure.run and failure.result == failure.run.decisive:  # A run's own case replays only that violation.
        return terminal.repeat_command(failure.run.stored)
    return replay_command(search.result, signature, search.runner.round_file)


def _report_of(failure: CaseResult) -> str:
    """Return the path of the failure's HTML report, or "" if no run is attached, as after --resume."""
    return str(failure.run.stored.report) if failure.run else ""


def _cases_by_verdict(search: Search) -> Counter[Verdict]:
    return Counter(executed.result.verdict for executed in search.totals.executed if executed.is_decided)


def _time_shares(coverage: Coverage) -> dict[str, float]:
    total_ms = coverage.milliseconds.total()
    return {part: round(milliseconds / total_ms, 2) for part, milliseconds in coverage.milliseconds.items()}


def _totals(search: Search, seconds: float, *, is_whole: bool) -> Iterator[str]:
    if search.result.reason:
        yield search.result.reason
    if search.done_earlier and not search.totals.submitted:
        cases = counted(count(search.done_earlier), "case")
        folder = terminal.relative_path(search.result.file(search.runner.runs).parent)
        yield f"no case ran now: this is the stored result of {cases}; to search again, delete {folder}"
        yield from search.result.describe_ignored()
        yield _covered(search)
        return
    yield _cases_and_rounds(search, seconds)
    yield from search.result.describe_ignored()
    if search.done_earlier:
        yield f"not counted here: {counted(count(search.done_earlier), 'case')} from before --resume"
    if search.lost_attempts:
        yield f"not counted here: {counted(search.lost_attempts, 'attempt')} with a violation on a lost worker"
    coverage = total_coverage(search)
    undecided = [
        f"no verdict for {run.folder.name}: {run.decisive.reason}" for run in search.totals.runs(decided=False)
    ]
    yield from undecided if is_whole else undecided[:MAX_UNDECIDED_SHOWN]
    if search.totals.interrupted and not (search.totals.executed or search.done_earlier):
        return  # Every figure would be 0.
    yield _covered(search)
    if stand_ins := sum(row.has_stand_in for row in round_rows(search)):
        yield f"{STAND_IN} in {counted(stand_ins, 'kind')} of round, because the system config cannot identify it"
    operations = f"{counted(coverage.acknowledged, 'operation')} acknowledged"
    if coverage.writes:
        share = coverage.verified_writes / coverage.writes
        writes = counted(coverage.writes, "write")
        operations += f"; {share:.0%} of {writes} verified, by a later read or a compare-and-set"
    has_data = not search.space.system.definition.why_unsupported("workload")
    yield operations if has_data else "the cluster has no data, so only its views and crashes were checked"
    findings = (finding for executed in search.totals.executed if executed.run for finding in executed.run.results)
    fallbacks = {finding.reason for finding in findings if finding.check == REAL_PARTITIONS}
    yield from (f"note: {fallback}" for fallback in fallbacks)
    yield from terminal.waivers(dict(coverage.waived.most_common()))


def _covered(search: Search) -> str:
    result = search.result
    rounds = f"{len(result.preconditions_met)} of {counted(len(search.space.rounds), 'kind')} of round"
    covered = f"covered: {rounds}, and {counted(len(result.faults_hit), 'kind')} of fault"
    points_tried, points_seen = crash_points(search)
    if points_seen:
        covered += f"; {points_tried} of {counted(points_seen, 'crash point')} tried"
    pairs_tried, pairs = result.count_pairs()
    if pairs:
        covered += f"; {pairs_tried} of {pairs} combinations of a round and a modifier (an extra fault or load)"
    return covered


def _cases_and_rounds(search: Search, seconds: float) -> str:
    """Return a line that counts the search's cases by outcome, and the rounds that met their precondition.

    It says "passed" and "failed" rather than naming verdicts, since the search's own verdict may precede it.
    """
    failed = [executed for executed in search.totals.executed if executed.violation]
    ignored = sum(
        all(found.signature in search.result.ignored for found in executed.by_signature()) for executed in failed
    )
    by_result = {
        "passed": _cases_by_verdict(search)[Verdict.VALID],
        "failed": len(failed) - ignored,
        "ignored": ignored,
        "without a verdict": count(search.unknown),
        "interrupted": count(search.totals.interrupted),
    }
    cases = counted(sum(by_result.values()), "case")
    results = [f"{number} {result}" for result, number in by_result.items() if number]
    if results:
        cases += f" ({', '.join(results)})"
    rows = round_rows(search)
    executed = sum(row.executed for row in rows)
    met = sum(row.preconditions_met for row in rows)
    line = f"ran {cases} in {seconds:.0f} s"
    if executed:
        line += f"; rounds that met their precondition: {met} of {executed}"
    if search.totals.interrupted:
        line += "; the rounds and operations of interrupted cases are not counted"
    return line


def _table_of_rounds(search: Search) -> Iterator[str]:
    rows = round_rows(search)
    if rows:
        yield f"{'round':36}  runs completed precondition met  time write gap  {'found':8} public bugs"
    for row in rows:
        counts = f"{row.executed:6}{row.completed:10}{row.preconditions_met:17}"
        times = f"{row.seconds:4.0f} s{row.longest_gap_s:8.1f} s"
        yield f"{row.round:36}{counts}{times}  {' '.join(row.found):8} {row.remark}".rstrip()


def _footer(coverage: Coverage) -> Iterator[str]:
    hits = [f"{fault} {coverage.hit[fault]} of {executed}" for fault, executed in coverage.injected.most_common()]
    if hits:
        yield f"faults that hit: {', '.join(hits)}"
    outage_s, outage_round = coverage.longest_outage
    if outage_round:
        yield f"longest outage of a healthy majority: {outage_s:.1f} s, in {outage_round}"
    shares = [f"{part} {share:.0%}" for part, share in _time_shares(coverage).items()]
    if shares:
        yield f"time: {', '.join(shares)}"


def print_overview(out: Console, result: SearchResult, round_file: Path | None) -> None:
    """Print the search's verdict, the seeds that are missing, and each violation."""
    done = f"{count(result.done)} of {counted(count(result.seeds), 'seed')} done"
    lines = [f"{result.verdict:7} search {result.id}: {done}, {counted(len(result.signatures), 'violation')}"]
    if result.not_run:
        lines.append(f"  not run: {format_ranges(result.not_run)}")
    if result.unknown:
        lines.append(f"  ERROR or UNKNOWN, to run again: {format_ranges(result.unknown)}")
    if result.reason:
        lines.append(f"  {result.reason}")
    for signature in result.signatures:
        failure = result.failures[signature]
        seeds = counted(count(result.failing_seeds[signature]), "seed")
        lines.append(f"  {failure.result.verdict} {signature}: {seeds}; the smallest case has {failure.case.body.size}")
        lines.append(f"    {replay_command(result, signature, round_file)}")
    lines += [f"  {line}" for line in result.describe_ignored()]
    print_lines(out, "\n".join(lines))


def overview_as_json(result: SearchResult) -> dict[str, object]:
    violations = [
        {
            "check": result.failures[signature].result.check,
            "name": signature,
            "seeds": result.failing_seeds[signature],
            "file": str(result.case_file(runs_path(), signature)),
        }
        for signature in result.signatures
    ]
    return {
        "id": result.id,
        "verdict": result.verdict,
        "done": result.done,
        "not_run": result.not_run,
        "unknown": result.unknown,
        "violations": violations,
        "ignored": {signature: count(result.failing_seeds.get(signature, ())) for signature in result.ignored},
    }


def replay_command(result: SearchResult, signature: str, round_file: Path | None) -> str:
    """Return the command that replays the smallest case with this failure signature.

    `round_file` is the file with the user's own rounds, if any.
    """
    space = result.space
    file = result.case_file(runs_path(), signature)
    return terminal.replay_command(file, "live", space.system, space.visibility, round_file)
