"""The figures of each kind of round over all cases of a search, including those from before --resume."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from bench.core.verdict import Verdict
from bench.search.case_result import CaseResult


class RoundTotals(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The sums behind a `RoundRow`, which describes the fields."""

    executed: int = 0
    completed: int = 0
    preconditions_met: int = 0
    seconds: float = 0.0
    longest_gap_ms: int = 0
    found: frozenset[Verdict] = frozenset()
    has_stand_in: bool = False


def with_case(totals: Mapping[str, RoundTotals], case: CaseResult) -> dict[str, RoundTotals]:
    """Return the `totals` by round name, with the rounds of a finished case added."""
    coverage = case.coverage
    met = [planned.name for planned in coverage.preconditions_met]
    found = {failure.result.verdict for failure in case.by_signature() if failure.only_round}
    added = dict(totals)
    for name in {ended.round.name for ended in coverage.rounds}:
        before = totals.get(name, RoundTotals())
        executed = [ended for ended in coverage.rounds if ended.round.name == name]
        added[name] = RoundTotals(
            executed=before.executed + len(executed),
            completed=before.completed + sum(not ended.missed for ended in executed),
            preconditions_met=before.preconditions_met + met.count(name),
            seconds=before.seconds + sum(ended.at_s - ended.since_s for ended in executed),
            longest_gap_ms=max(before.longest_gap_ms, coverage.write_gaps_ms[name]),
            found=before.found | found,
            has_stand_in=before.has_stand_in or any(ended.has_stand_in for ended in executed),
        )
    return added
