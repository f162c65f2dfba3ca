"""The result of a run that has ended."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from bench import PROGRAM
from bench.checkers.fault_coverage import coverage_of
from bench.core.case import Case
from bench.core.coverage import Coverage
from bench.core.verdict import CheckResult, Verdict, by_precedence, combined
from bench.runs import store
from bench.runs.outcomes import Phase
from faults.errors import UserError


@dataclass(frozen=True)
class Run:
    """The result of a run. The evidence is in `folder`."""

    folder: Path
    results: tuple[CheckResult, ...]
    seconds: float
    digest: str | None
    """A digest of all events, for simulated runs."""
    coverage: Coverage = field(default_factory=Coverage, compare=False)
    missed: str | None = None
    """Why the run did not meet the precondition of its `RunSpec`, if so."""
    phases_s: Mapping[Phase, float] = field(default_factory=dict, compare=False)
    """The real seconds of each phase, with the final checks as part of the recovery. They are not stored."""

    @classmethod
    def of_stored(cls, stored: store.StoredRun) -> Self:
        """Rebuild the result of a run from its folder. Raises UserError if it has no results or a damaged file."""
        results = stored.results()
        if not (results and results.all):
            raise UserError(f"{stored.id} has no result; check it with: {PROGRAM} check {stored.id}")
        manifest = stored.manifest
        coverage = coverage_of(stored.evidence(), results.all)
        return cls(stored.folder, results.all, manifest.seconds or 0.0, manifest.digest, coverage)

    @property
    def verdict(self) -> Verdict:
        return combined(self.results)

    @property
    def decisive(self) -> CheckResult:
        """The most severe check result, which determines the run's verdict."""
        return by_precedence(self.results)[0]

    def executed_case(self, case: Case) -> Case:
        """Return a copy of the case that lists the rounds and crash points which this run actually executed."""
        executed = tuple(ended.round for ended in self.coverage.rounds)
        return case.with_body(rounds=executed, repeat=1) if executed else case

    @property
    def stored(self) -> store.StoredRun:
        """The run as it is on disk. Raises UserError if its folder was removed."""
        return store.read(self.folder)


def worst_run(runs: Iterable[Run]) -> Run:
    return min(runs, key=lambda run: run.verdict.rank)
