"""The result of one case in a search, in shrinking or in a replay, and its split by failure signature."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Annotated

import msgspec

from bench.checkers.fault_coverage import longest_reported_outage
from bench.core.build import Build
from bench.core.case import Case
from bench.core.coverage import Coverage
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, Verdict, distinct_violations, signature
from bench.core.violation import StoredViolation
from bench.replays.known import KnownFinding, find_known
from bench.replays.violations import find_in, stored_violation
from bench.runs.result import Run
from bench.search.context import CaseEvent


class RunOutline(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The facts about a failure's run that a search stores for its summary."""

    id: Annotated[str, msgspec.Meta(pattern=r"^[\w-]{0,100}\Z")] = ""
    """The run's ID, or "" if its case did not end. It is no path, because the file may come from anybody."""
    rounds: tuple[RoundEnded, ...] = ()
    longest_outage: tuple[float, str] = (0.0, "")


@dataclass(frozen=True)
class CaseResult:
    """A case and the result of running it once."""

    case: Case
    result: CheckResult
    """The check result that explains the verdict."""
    other_violations: tuple[CheckResult, ...] = ()
    """The run's first violation with each other failure signature."""
    is_shrunk: bool = False
    run: Run | None = None
    """None for a failure that an earlier command has stored, or whose case did not end."""
    ignored: tuple[str, ...] = ()
    """The failure signatures that the search ignores (--ignore)."""
    files: Mapping[str, bytes] = field(default_factory=dict)
    """The files of `run` by relative path, when a remote worker sends them."""
    attempt: str = ""
    """The ID that matches this result to its `CaseEvent`s, as Dask may run a seed twice. Empty without Dask."""
    build: Build | None = None
    """The build of `run`, if this command has made that."""
    outline: RunOutline = field(default_factory=RunOutline)
    """The substitute for a missing `run`."""

    @classmethod
    def of(cls, case: Case, run: Run, build: Build | None = None) -> CaseResult:
        violations = distinct_violations(run.results)
        return cls(case, run.decisive, other_violations=tuple(violations[1:]), run=run, build=build)

    @classmethod
    def of_event(cls, case: Case, event: CaseEvent, ignored: tuple[str, ...]) -> CaseResult:
        """Build a result from a violation `event` of an unfinished case. Its case has only the rounds run so far."""
        assert event.violation is not None
        if event.rounds:
            case = case.with_body(rounds=tuple(ended.round for ended in event.rounds))
        # The final checks often rename an INVALID, so a replay that looked for this name could miss it.
        if event.violation.verdict is not Verdict.INVALID:
            case = case.with_violation(stored_violation(event.violation, Coverage(rounds=event.rounds), ignored))
        note = "the run was cut short after it had detected this, so it has no report; a replay writes one"
        result = replace(event.violation, notes=(*event.violation.notes, note))
        outline = RunOutline(rounds=event.rounds, longest_outage=longest_reported_outage([result], event.rounds))
        return cls(case, result, ignored=ignored, outline=outline)

    def without_run(self) -> CaseResult:
        """Return this failure as a search stores it. A stored file must not name a folder to which the bench writes."""
        outline = RunOutline(self.run_id, self.coverage.rounds, self.coverage.longest_outage)
        return CaseResult(self.case, self.result, is_shrunk=self.is_shrunk, outline=outline)

    @property
    def run_id(self) -> str:
        return self.run.folder.name if self.run else self.outline.id

    @property
    def finished_run(self) -> Run:
        """The `run`, asserted to be present. Use it only for a case that this command has run to its end."""
        assert self.run is not None
        return self.run

    @property
    def coverage(self) -> Coverage:
        if self.run:
            return self.run.coverage
        return Coverage(rounds=self.outline.rounds, longest_outage=self.outline.longest_outage)

    @property
    def only_round(self) -> str:
        """The name of the only round that the run executed, or "" if there was not exactly one."""
        names = {ended.round.name for ended in self.coverage.rounds}
        return names.pop() if len(names) == 1 else ""

    @property
    def violation(self) -> CheckResult | None:
        return self.result if self.result.verdict.is_violation else None

    @property
    def error(self) -> CheckResult | None:
        """The run's first check result with the verdict ERROR, or None. A violation in the run does not hide it."""
        results = (self.result, *(self.run.results if self.run else ()))
        return next((result for result in results if result.verdict is Verdict.ERROR), None)

    @property
    def is_decided(self) -> bool:
        return self.result.verdict not in (Verdict.ERROR, Verdict.UNKNOWN, Verdict.SKIPPED)

    @property
    def signature(self) -> str:
        return str(signature(self.result))

    def with_ignored(self, ignored: Collection[str], known: Sequence[KnownFinding] = ()) -> CaseResult:
        """Return a copy that also lists the violations which an ignored or a `known` failure would otherwise hide.

        Normally only the first INVALID result is listed. If it is one of those, it stays, and so does the next one.
        """
        if not (self.run and self.violation):
            return self
        covered = [str(signature(result)) for result in self.known_violations(known)]
        first, *others = distinct_violations(self.run.results, [*ignored, *covered])
        return replace(self, result=first, other_violations=tuple(others), ignored=tuple(ignored))

    def by_signature(self) -> list[CaseResult]:
        """Split this result into one copy per failure signature. Return an empty list if there is no violation."""
        return [self.with_only(violation) for violation in (self.violation, *self.other_violations) if violation]

    def with_only(self, violation: CheckResult) -> CaseResult:
        """Return a copy with only this violation, which is also stored in its case."""
        only = replace(self, result=violation, other_violations=())
        return replace(only, case=self.case.with_violation(only.wanted).failed_on(self.build)) if self.run else only

    def find_recurrence(self, wanted: StoredViolation | None) -> CaseResult | None:
        """Return a copy with only the wanted violation, or None if the run did not reproduce it.

        If `wanted` is None, any violation counts.
        """
        if wanted is None:
            return next(iter(self.by_signature()), None)
        result = find_in(self.run.results, wanted) if self.run else None
        return replace(self, ignored=wanted.ignored).with_only(result) if result else None

    def known_violations(self, findings: Sequence[KnownFinding]) -> list[CheckResult]:
        """Return those results of the run that one of the findings covers."""
        results = self.run.results if self.run and findings else ()
        return [each for each in results if each.verdict.is_violation and self.with_only(each).known_as(findings)]

    def known_as(self, findings: Iterable[KnownFinding]) -> KnownFinding | None:
        """Return the known finding that covers the violation which this failure's case stores, or None."""
        return find_known(findings, self.case.violation) if self.case.violation else None

    @property
    def wanted(self) -> StoredViolation:
        """This result's violation in the form that a case stores, and that a replay must reproduce."""
        return stored_violation(self.result, self.coverage, self.ignored)
