"""The summary of a live search, as text and as an HTML page."""

import os
import urllib.parse
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from bench.core.phrases import counted
from bench.report import terminal
from bench.report.page import template
from bench.runs.store import write_atomically
from bench.search.summary import Summary

MAX_UNDECIDED_SHOWN = 3


def summary_text(summary: Summary) -> str:
    headline, *totals = _totals(summary)
    lines = [f"{summary.verdict:8}{headline}", *(f"{'':8}{line}" for line in totals)]
    if summary.rounds:
        lines.append(f"{'round':36}played completed reached  time write gap  {'found':8} public bugs of this kind")
    for row in summary.rounds:
        counts = f"{row.played:6}{row.completed:10}{row.reached:8}{row.seconds:4.0f} s{row.longest_gap_s:8.1f} s"
        sources = f"not tested: {row.sources}" if row.sources and not row.reached else row.sources
        lines.append(f"{row.round:36}{counts}  {' '.join(row.found):8} {sources}".rstrip())
    lines += _footer(summary)
    lines += ["not tested", *(f"  {gap}: {advice}" for gap, advice in summary.not_tested.items())]
    for it in reversed(summary.violations):  # The worst one stays on the screen.
        where = it.round and f", {'one ' * (it.cases > 1)}in {it.round}"
        lines.append(f"{it.verdict:8}{counted(it.cases, 'case')}{where}: {it.reason}")
        lines += (f"{'':8}{line}" for line in (*(f"note: {note}" for note in it.notes), it.report))
    return "\n".join(lines)


def write_summary_page(summary: Summary, folder: Path) -> Path:
    """Write the page into the folder of the search's runs, and return its path. Raises OSError."""
    file = folder / f"summary-{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{os.getpid()}.html"
    violations = [(it, urllib.parse.quote(os.path.relpath(it.report, folder))) for it in summary.violations]
    fields = msgspec.structs.asdict(summary) | {
        "totals": [*_totals(summary), *_footer(summary)],
        "violations": violations,
    }
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(file, template("search.html").render(fields).encode())
    return file


def _totals(summary: Summary) -> Iterator[str]:
    by_result = {**summary.cases, "UNKNOWN": summary.undecided, "interrupted": summary.interrupted}
    cases = counted(sum(by_result.values()), "case")
    if results := [f"{number} {result}" for result, number in by_result.items() if number]:
        cases += f" ({', '.join(results)})"
    played, reached = sum(it.played for it in summary.rounds), sum(it.reached for it in summary.rounds)
    yield f"{cases} in {summary.seconds:.0f} s; rounds that reached their state: {reached} of {played}"
    if summary.why_unknown:
        yield summary.why_unknown
    for run, reason in list(summary.why_undecided.items())[:MAX_UNDECIDED_SHOWN]:
        yield f"no verdict for {run}: {reason}"
    points = f"{summary.points_tried} of {counted(summary.points_seen, 'crash point')} tried"
    yield f"{counted(summary.acknowledged, 'operation')} acknowledged{f'; {points}' * bool(summary.points_seen)}"
    yield from terminal.expected(summary.expected)


def _footer(summary: Summary) -> Iterator[str]:
    if summary.faults:
        yield f"faults that hit: {', '.join(f'{it.fault} {it.hit} of {it.played}' for it in summary.faults)}"
    if summary.longest_outage[1]:
        yield "longest outage of a healthy majority: {:.1f} s, in {}".format(*summary.longest_outage)
    if summary.time_shares:
        yield f"time: {', '.join(f'{part} {share:.0%}' for part, share in summary.time_shares.items())}"
