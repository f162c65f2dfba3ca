"""The known findings in the result of a search."""

from collections.abc import Iterator
from typing import NamedTuple

from bench.replays.known import KnownFinding
from bench.report import terminal
from bench.search.explore import Search
from bench.search.search_result import known_key
from bench.search.seeds import count
from faults.phrases import counted


class KnownRow(NamedTuple):
    finding: KnownFinding
    cases: int
    """The number of the search's cases that had the finding."""
    replay: str
    """The command that confirms a fix."""

    @property
    def text(self) -> str:
        """Its state, its signature and its note, on one line."""
        finding = self.finding
        state = f"known, in {counted(self.cases, 'case')}" if self.cases else "not seen"
        note = f" ({' '.join(finding.note.split())})" if finding.note.strip() else ""
        return f"{state}: {finding.violation.verdict} {finding.violation.signature}{note}"

    def as_json(self) -> dict[str, object]:
        finding = self.finding
        return {
            "file": str(finding.file),
            "verdict": finding.violation.verdict,
            "name": str(finding.violation.signature),
            "note": finding.note,
            "cases": self.cases,
            "replay": self.replay,
        }


class KnownReport:
    """The known findings of a search that has --known. Those that it has seen come first."""

    def __init__(self, search: Search) -> None:
        space = search.space
        rows = []
        for finding in search.known:
            seeds = search.result.failing_seeds.get(known_key(finding), ())
            round_file = search.runner.round_file
            replay = terminal.replay_command(finding.file, "live", space.system, space.visibility, round_file)
            rows.append(KnownRow(finding, count(seeds), replay))
        self.rows = sorted(rows, key=lambda row: not row.cases)
        seen = sum(bool(row.cases) for row in rows)
        self.counts = {"new": len(search.result.signatures), "known": seen, "not_seen": len(rows) - seen}

    @property
    def tally(self) -> str:
        """A phrase such as "1 new, 2 known, 1 not seen"."""
        return ", ".join(f"{number} {state.replace('_', ' ')}" for state, number in self.counts.items())

    def lines(self) -> Iterator[str]:
        for row in self.rows:
            yield row.text
            if not row.cases:
                yield f"  to see whether it is fixed: {row.replay}"
        yield self.tally

    def as_json(self) -> dict[str, object]:
        return {**self.counts, "findings": [row.as_json() for row in self.rows]}
