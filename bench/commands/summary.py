"""The summary of a live search, as text, as an HTML page and as JSON.

Its verdict, violations, and untested faults and rounds are those of the whole search. The rest counts only the cases of
this command.
"""

import os
import urllib.parse
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from bench.core.coverage import Coverage
from bench.core.phrases import counted
from bench.report import terminal
from bench.report.page import template
from bench.runs.store import write_atomically
from bench.search.case_result import CaseResult
from bench.search.explore import Search
from bench.search.seeds import count
from bench.search.summary import crash_points, not_tested, round_rows, total_coverage, where_it_showed

MAX_UNDECIDED_SHOWN = 3
"""The UNKNOWN cases whose reason the summary repeats. Each has already had its own line."""
MAX_NOTES_SHOWN = 3
"""A leak shows in most cases, and their notes differ only in the figures."""
INDENT = " " * 8
"""The width of the column of verdicts."""


def summary_text(search: Search, seconds: float) -> str:
    headline, *totals = _totals(search, seconds)
    lines = [f"{search.result.verdict:8}{headline}"]
    lines += [INDENT + line for line in totals]
    lines += _table_of_rounds(search)
    lines += _footer(total_coverage(search))
    lines.append("not tested")
    lines += [f"  {gap}: {advice}" for gap, advice in not_tested(search).items()]
    for kind in reversed(search.result.kinds):  # The worst one stays on the screen.
        lines += _describe_violation(search, kind)
    return "\n".join(lines)


def write_summary_page(search: Search, seconds: float) -> Path:
    """Write the page into the folder of the search's runs, and return its path. Raises OSError."""
    folder = search.world.runs / search.world.name
    violations = []
    for kind in search.result.kinds:
        failure = search.result.failures[kind]
        target = _report_of(failure) or search.result.case_file(search.world.runs, kind)
        violations.append((failure.finding, urllib.parse.quote(os.path.relpath(target, folder))))
    page = template("search.html").render(
        system=search.space.system,
        verdict=search.result.verdict,
        totals=[*_totals(search, seconds), *_footer(total_coverage(search))],
        violations=violations,
        rounds=round_rows(search),
        not_tested=not_tested(search),
    )
    file = folder / f"summary-{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{os.getpid()}.html"
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(file, page.encode())
    return file


def summary_as_json(search: Search, seconds: float) -> dict[str, object]:
    coverage = total_coverage(search)
    points_tried, points_seen = crash_points(search)
    faults = [
        {"fault": fault, "played": played, "hit": coverage.hit[fault]}
        for fault, played in coverage.played.most_common()
    ]
    return {
        "system": search.space.system,
        "verdict": search.result.verdict,
        "why_unknown": search.result.why_too_little,
        "seconds": round(seconds, 1),
        "cases": _cases_by_verdict(search),
        "undecided": count(search.unknown),
        "why_undecided": {run.folder.name: run.decisive.reason for run in search.runs(decided=False)},
        "interrupted": count(search.interrupted),
        "acknowledged": coverage.acknowledged,
        "writes": coverage.writes,
        "verified_writes": coverage.verified_writes,
        "notes": coverage.notes,
        "points_tried": points_tried,
        "points_seen": points_seen,
        "longest_outage": coverage.longest_outage,
        "time_shares": _time_shares(coverage),
        "rounds": [row._asdict() for row in round_rows(search)],
        "faults": faults,
        "violations": [_violation_as_json(search, kind) for kind in search.result.kinds],
        "expected": dict(coverage.expected.most_common()),
        "not_tested": not_tested(search),
    }


def _violation_as_json(search: Search, kind: str) -> dict[str, object]:
    failure = search.result.failures[kind]
    finding = failure.finding
    return {
        "verdict": finding.verdict,
        "name": str(finding.fingerprint),
        "cases": count(search.result.failing_seeds[kind]),
        "reason": finding.reason,
        "notes": finding.notes + finding.advice,
        "report": _report_of(failure),
        "round": where_it_showed(failure),
        "seconds": round(search.found_s.get(kind, 0), 1),
    }


def _describe_violation(search: Search, kind: str) -> Iterator[str]:
    failure = search.result.failures[kind]
    finding = failure.finding
    cases = count(search.result.failing_seeds[kind])
    where = where_it_showed(failure)
    if where:
        where = f", one in {where}" if cases > 1 else f", in {where}"
    yield f"{finding.verdict:8}{counted(cases, 'case')}{where}: {finding.reason}"
    for note in finding.notes + finding.advice:
        yield f"{INDENT}note: {note}"
    yield INDENT + (_report_of(failure) or "found before --resume")


def _report_of(failure: CaseResult) -> str:
    """Return the path of the failure's report, or "" if an earlier command ran it."""
    return str(failure.run.stored.report) if failure.run else ""


def _cases_by_verdict(search: Search) -> dict[str, int]:
    return Counter(played.finding.verdict for played in search.played if played.is_decided)


def _time_shares(coverage: Coverage) -> dict[str, float]:
    total_ms = coverage.milliseconds.total()
    return {part: round(milliseconds / total_ms, 2) for part, milliseconds in coverage.milliseconds.items()}


def _totals(search: Search, seconds: float) -> Iterator[str]:
    yield _headline(search, seconds)
    if search.done_earlier:
        yield f"not counted here: {counted(count(search.done_earlier), 'case')} from before --resume"
    if search.result.why_too_little:
        yield search.result.why_too_little
    for run in search.runs(decided=False)[:MAX_UNDECIDED_SHOWN]:
        yield f"no verdict for {run.folder.name}: {run.decisive.reason}"
    coverage = total_coverage(search)
    points_tried, points_seen = crash_points(search)
    points = f"; {points_tried} of {counted(points_seen, 'crash point')} tried" if points_seen else ""
    yield f"{counted(coverage.acknowledged, 'operation')} acknowledged{points}"
    if coverage.writes:
        share = coverage.verified_writes / coverage.writes
        yield f"{share:.0%} of {counted(coverage.writes, 'write')} verified, by a later read or by a condition"
    yield from (f"note: {note}" for note in coverage.notes[:MAX_NOTES_SHOWN])
    yield from terminal.expected(dict(coverage.expected.most_common()))


def _headline(search: Search, seconds: float) -> str:
    by_result = {
        **_cases_by_verdict(search),
        "UNKNOWN": count(search.unknown),
        "interrupted": count(search.interrupted),
    }
    cases = counted(sum(by_result.values()), "case")
    results = [f"{number} {result}" for result, number in by_result.items() if number]
    if results:
        cases += f" ({', '.join(results)})"
    rows = round_rows(search)
    played = sum(row.played for row in rows)
    reached = sum(row.reached for row in rows)
    return f"{cases} in {seconds:.0f} s; rounds that reached their state: {reached} of {played}"


def _table_of_rounds(search: Search) -> Iterator[str]:
    rows = round_rows(search)
    if rows:
        yield f"{'round':36}played completed reached  time write gap  {'found':8} public bugs of this kind"
    for row in rows:
        counts = f"{row.played:6}{row.completed:10}{row.reached:8}{row.seconds:4.0f} s{row.longest_gap_s:8.1f} s"
        sources = f"not tested: {row.sources}" if row.sources and not row.reached else row.sources
        yield f"{row.round:36}{counts}  {' '.join(row.found):8} {sources}".rstrip()


def _footer(coverage: Coverage) -> Iterator[str]:
    hits = [f"{fault} {coverage.hit[fault]} of {played}" for fault, played in coverage.played.most_common()]
    if hits:
        yield f"faults that hit: {', '.join(hits)}"
    outage_s, outage_round = coverage.longest_outage
    if outage_round:
        yield f"longest outage of a healthy majority: {outage_s:.1f} s, in {outage_round}"
    shares = [f"{part} {share:.0%}" for part, share in _time_shares(coverage).items()]
    if shares:
        yield f"time: {', '.join(shares)}"
