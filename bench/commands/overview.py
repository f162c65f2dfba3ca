"""The overview of a search's stored result: its verdict, its seeds and its violations."""

from pathlib import Path

from rich.console import Console

from bench.report import terminal
from bench.report.console import print_lines
from bench.runs.folders import runs_path
from bench.search.search_result import SearchResult
from bench.search.seeds import count, format_ranges
from faults.phrases import counted


def print_overview(out: Console, result: SearchResult, round_file: Path | None = None) -> None:
    """Print the search's verdict, the seeds that are missing, and each violation."""
    done = f"{count(result.done)} of {counted(count(result.seeds), 'seed')} done"
    lines = [f"{result.verdict:7} search {result.id}: {done}, {counted(len(result.kinds), 'violation')}"]
    if result.not_run:
        lines.append(f"  not run: {format_ranges(result.not_run)}")
    if result.unknown:
        lines.append(f"  ERROR or UNKNOWN, to run again: {format_ranges(result.unknown)}")
    if result.reason:
        lines.append(f"  {result.reason}")
    for kind in result.kinds:
        failure = result.failures[kind]
        seeds = counted(count(result.failing_seeds[kind]), "seed")
        lines.append(f"  {failure.finding.verdict} {kind}: {seeds}; the smallest case has {failure.case.body.size}")
        lines.append(f"    {replay_command(result, kind, round_file)}")
    lines += [f"  {line}" for line in result.describe_set_aside()]
    print_lines(out, "\n".join(lines))


def overview_as_json(result: SearchResult) -> dict[str, object]:
    violations = [
        {
            "check": result.failures[kind].finding.check,
            "name": kind,
            "seeds": result.failing_seeds[kind],
            "file": str(result.case_file(runs_path(), kind)),
        }
        for kind in result.kinds
    ]
    return {
        "id": result.id,
        "verdict": result.verdict,
        "done": result.done,
        "not_run": result.not_run,
        "unknown": result.unknown,
        "violations": violations,
        "set_aside": {kind: count(result.failing_seeds.get(kind, ())) for kind in result.set_aside},
    }


def replay_command(result: SearchResult, kind: str, round_file: Path | None) -> str:
    """Return the command that replays the smallest case of this kind. `round_file` has the user's own rounds."""
    space = result.space
    file = result.case_file(runs_path(), kind)
    return terminal.replay_command(file, "live", space.system, space.visibility, round_file)
