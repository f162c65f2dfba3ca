"""The time budget of shrinking, and the choice of a reliable case among those that `shrink` has reduced."""

import shlex
import time
from collections.abc import Generator, Iterable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import structs
from rich.console import Console

from bench import PROGRAM
from bench.core.case import Case
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.core.violation import StoredViolation, is_covered
from bench.replays import case_file
from bench.replays.rates import with_rate
from bench.replays.reproduction import MEASURING_ATTEMPTS
from bench.replays.violations import find_in
from bench.report import terminal
from bench.report.console import print_lines, write_report
from bench.report.progress import duration, showing
from bench.runs import store
from bench.runs.private_files import write_atomically
from bench.runs.result import Run
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.explore import Search
from bench.search.pool import TimeUpError
from bench.search.replay import follow
from bench.search.shrink import ShrinkProgress, fallbacks, has_faults, has_several_rounds, shrink_case
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.phrases import counted, listed
from faults.processes.signals import preserving_interrupt

SHRINK_S = 240.0
"""The default time limit. At most half of a limit is for reducing a case, and the rest for measuring its rate."""
QUICK_S = 40.0
"""The default time for further reducing one round or steps. It counts from the end of the attempt without faults."""
RATE_ATTEMPTS = 6
THIN_FAILURES = 2
"""Measuring goes on until it has more failures than this, because a fix would otherwise need 50 passes or more."""
CERTAIN_ATTEMPTS = 4
"""Measuring the failure rate stops once this many replays have all failed. More would not shorten the test."""
RELIABLE = 0.5
"""The share of its replays in which a smaller case must fail."""
HOPELESS_LEAD = 2
"""A smaller case is dropped once it has passed this many more replays than it has failed. Passes take the longest."""


class OtherViolations:
    """Reports each kind of violation that an attempt proves beside the `seen` ones, and adds it to the `search`."""

    def __init__(self, out: Console, seen: Iterable[StoredViolation], search: Search | None = None) -> None:
        self._out = out
        self.seen = list(seen)
        self._search = search

    def __call__(self, attempt: CaseResult) -> None:
        ignored = {name for violation in self.seen for name in violation.ignored}
        if self._search:
            ignored = set(self._search.result.ignored)
        for failure in attempt.with_ignored(sorted(ignored)).by_signature():
            is_known = self._search and failure.known_as(self._search.known)
            if not (is_known or is_covered(failure.signature, ignored) or self._is_seen(failure.result)):
                self._report(failure)

    def without_known(self, attempt: CaseResult) -> CaseResult:
        """Return the attempt without the violations that a known finding of the search covers."""
        run = attempt.finished_run
        covered = attempt.known_violations(self._search.known if self._search else ())
        if not covered:
            return attempt
        return replace(attempt, run=replace(run, results=tuple(each for each in run.results if each not in covered)))

    def _is_seen(self, found: CheckResult) -> bool:
        # A cancelled attempt lacks the final reads, which would tell a lost write from a stale read.
        readings = [found]
        if found.anomaly is Anomaly.LOST_OR_STALE and found.signature:
            for symptom in (Anomaly.LOST_WRITE, Anomaly.STALE_READ):
                readings.append(replace(found, signature=found.signature._replace(symptom=symptom)))
        return any(find_in(readings, violation) for violation in self.seen)

    def _report(self, failure: CaseResult) -> None:
        self.seen.append(failure.wanted)
        failure = replace(failure, case=structs.replace(failure.case, found=None))  # That case had the first violation.
        run = failure.finished_run
        if failure.result == run.decisive:  # `shrink` and `replay` of this run then look for this violation.
            write_atomically(run.folder / store.CASE, failure.case.to_json())
        write_report(run.folder)
        found = f"{failure.result.verdict} {failure.signature}"
        print_lines(self._out, f"an attempt found another violation: {found}; see: {PROGRAM} show {run.stored.id}")
        if self._search:
            self._search.add_failure(failure)


def _stored_failure(case: Case, source: str) -> CaseResult | None:
    """Return the failure of the stored run `source`, if that run has this very case and its violation."""
    stored = case_file.live_run_of(source)
    if stored is None or stored.case() != case:
        return None
    return CaseResult.of(case, Run.of_stored(stored)).find_recurrence(case.violation)


def earlier_smallest(case: Case, source: str) -> Path | None:
    """Return the file of a smallest case that shrinking `source` would replace, or None."""
    failed = _stored_failure(case, source)
    if failed is None:
        return None
    file = _file_of(failed)
    return file if file.exists() and file.resolve() != Path(source).resolve() else None


def failure_to_shrink(out: Console, runner: CaseRunner, case: Case, source: str, others: OtherViolations) -> CaseResult:
    """Return a failed result of the case: the stored run `source` if it matches, or else a new replay.

    Raises UserError if the violation does not reproduce.
    """
    if failed := _stored_failure(case, source):
        return failed
    kept = case.violation
    attempts: list[CaseResult] = []
    try:
        *_, last = follow(out, runner.reproduce(case, on_result=attempts.append))
        if failed := last.find_recurrence(kept):
            others.seen.append(failed.wanted)
    finally:
        for attempt in attempts:
            others(attempt)
    if failed:
        return failed
    if kept:
        advice = "if it is not fixed, find a case that fails more often with: explore --keep-going"
        raise UserError(f"nothing to shrink: {kept.signature} did not recur; {advice}")
    raise UserError(f"nothing to shrink: the case is {last.result.verdict}; see: {PROGRAM} replay")


def lacks_only_rate(case: Case) -> bool:
    """Return whether shrinking has reduced the case to steps or one round, and then had no time to replay it."""
    is_reduced = case.original is not None and not has_several_rounds(case)
    return is_reduced and case.violation is not None and not case.violation.attempts


def shrink_failures(out: Console, search: Search, limit_s: float) -> None:
    """Shrink and measure one case per failure signature, worst first, for `limit_s` in all."""
    deadline_s = time.monotonic() + limit_s
    failures = search.result.failures

    def priority(signature: str) -> tuple[int, float]:
        return failures[signature].result.verdict.rank, search.totals.found_s.get(signature, 0.0)

    others = OtherViolations(out, (failures[signature].wanted for signature in search.result.signatures), search)
    unshrunk = [signature for signature in search.result.signatures if not failures[signature].is_shrunk]
    if unshrunk:
        limit = f"up to {duration(limit_s)} (--shrink-for)"
        print_lines(out, f"shrinking and measuring for {limit}; Ctrl-C keeps the best case so far")
    for position, signature in enumerate(sorted(unshrunk, key=priority)):
        if position and deadline_s - time.monotonic() < QUICK_S:
            print_lines(out, f"not shrinking {signature}: too little of --shrink-for is left")
        else:
            _shrink_failure(out, search, signature, deadline_s, others)


def _shrink_failure(out: Console, search: Search, signature: str, deadline_s: float, others: OtherViolations) -> None:
    """Shrink and save a case with this signature by the monotonic `deadline_s`. Replay it if no run is stored."""
    if search.stored_failure(signature) is None:
        if search.has_stopped and signature in search.proven:  # Another case's INVALID has interrupted this one.
            return
        with suppress(TimeUpError):
            list(follow(out, search.replay(signature, lambda: time.monotonic() > deadline_s, others)))
    failure = search.stored_failure(signature)
    if failure is None:
        print_lines(out, f"not shrinking {signature}: no replay reproduced this failure signature")
        return
    if len(search.result.signatures) > 1:
        print_lines(out, f"shrinking {signature}")
    with preserving_interrupt():  # Ctrl-C saves the smallest case so far, and then ends the command.
        smallest, replay = Shrinker(out, search.runner, failure, others).shrink(deadline_s - time.monotonic())
        search.keep_smallest(signature, replace(smallest, is_shrunk=True), replay)


class Shrinker:
    """Shrinks the case of a stored run, and saves each better case beside that run."""

    def __init__(self, out: Console, runner: CaseRunner, failed: CaseResult, others: OtherViolations) -> None:
        self._out = out
        others.seen.append(failed.wanted)
        self._runner = replace(runner, wanted=failed.wanted)
        self._others = others
        self._found = failed
        self._smallest = failed
        self._outage_of_load_alone: Run | None = None

    def shrink(self, limit_s: float, *, is_quick: bool = True, reduces: bool = True) -> tuple[CaseResult, str]:
        """Shrink for up to `limit_s` or until Ctrl-C. Return the best case's result and the command that replays it.

        With `is_quick`, reduction stops after `QUICK_S` if the case is down to one round or to steps. Without
        `reduces`, only the failure rate is measured.
        """
        found = self._found
        self._save(found)
        if limit_s > 0:
            deadline_s = time.monotonic() + limit_s
            with suppress(KeyboardInterrupt):
                progress = self._reduce(found, limit_s / 2, is_quick=is_quick) if reduces else ShrinkProgress(found)
                self._save_most_reliable(fallbacks(progress), deadline_s)
                original = self._smallest.case.original
                if original and (has_several_rounds(original) or not reduces):  # Otherwise it is among the fallbacks.
                    self._revert_if_not_reproduced(original, deadline_s)
        smallest = self._smallest
        if self._outage_of_load_alone and smallest.result.verdict is Verdict.OUTAGE and has_faults(smallest.case):
            doubt = "the load alone had an outage too, which may or may not have the same cause"
            print_lines(self._out, f"{doubt}; see: {PROGRAM} show {self._outage_of_load_alone.stored.id}")
        # The run's ID then stands for the smallest case, unless it stands for a worse violation of that run.
        is_decisive = smallest.result == smallest.finished_run.decisive
        if smallest.case.violation and smallest.run is not found.run and is_decisive:
            write_atomically(smallest.finished_run.folder / store.CASE, smallest.case.to_json())
        write_report(smallest.finished_run.folder)
        return smallest, terminal.replay_command_for(_file_of(found), found.finished_run.stored.manifest)

    def _run_all(self, cases: Iterable[Case], **options: Any) -> Generator[CaseResult, None, None]:
        """Run attempts as `CaseRunner.run_all` does. A known finding with the same symptom is no recurrence."""
        with closing(self._runner.run_all(cases, on_result=self._note_attempt, **options)) as results:
            yield from map(self._others.without_known, results)

    def _note_attempt(self, attempt: CaseResult) -> None:
        self._others(attempt)
        run = attempt.finished_run
        if not has_faults(attempt.case) and any(result.verdict is Verdict.OUTAGE for result in run.results):
            self._outage_of_load_alone = run

    def _save(self, better: CaseResult) -> None:
        self._smallest = replace(better, case=better.case.shrunk_from(self._found.case))
        write_atomically(_file_of(self._found), self._smallest.case.to_json())

    def _reduce(self, failed: CaseResult, limit_s: float, *, is_quick: bool) -> ShrinkProgress:
        """Save ever smaller cases until none is left or `limit_s` has passed, and return the last progress."""
        best = ShrinkProgress(failed)
        began_s = quick_since_s = time.monotonic()

        def is_time_up() -> bool:
            nonlocal quick_since_s
            now_s = time.monotonic()
            if best.may_need_no_fault:  # That attempt must leave time for the others.
                quick_since_s = now_s
            is_enough = is_quick and now_s - quick_since_s > QUICK_S and not has_several_rounds(best.case)
            return now_s - began_s > limit_s or is_enough

        try:
            with (
                suppress(TimeUpError),
                closing(shrink_case(failed, partial(self._run_all, is_time_up=is_time_up))) as steps,
                showing(self._out, f"shrinking: {_describe_size(failed.case)}", limit_s) as progress,
            ):
                progress.detail = "Ctrl-C keeps the smallest case so far"
                for best in steps:
                    self._save(best.smallest)
                    attempts = counted(best.attempts, "attempt")
                    progress.done = f"shrinking: {_describe_size(best.case)} after {attempts}"
        finally:
            print_lines(self._out, _describe_reduction(failed.case, best))
        return best

    def _save_most_reliable(self, candidates: list[CaseResult], deadline_s: float) -> None:
        """Replay the candidates, and save the first that fails at least half the time, or else the most reliable."""
        measured: dict[Case, CaseResult] = {}
        best = None
        with suppress(TimeUpError):
            for candidate in candidates:
                is_last = candidate is candidates[-1]
                with closing(self._measure(candidate, deadline_s, may_give_up=not is_last)) as results:
                    for result in results:
                        measured[candidate.case] = result
                        best = max(reversed(measured.values()), key=_rate)
                        self._save(best)
                if is_last or _rate(result) >= RELIABLE:
                    break
                if best and not _rate(best):  # The time may run out before the next candidate's first replay.
                    self._save(candidates[candidates.index(candidate) + 1])
                    measured.clear()
                    best = None
                print_lines(self._out, f"the case {_describe_rate(result)}; falling back to a larger one")
        if best is None:
            print_lines(self._out, "no replay finished in time; to measure the failure rate, use `shrink --for 10m`")
            return
        faults = best.wanted.signature.faults
        needs = f"; its faults: {listed(faults)}" if faults else ""
        if self._found.wanted.signature.faults and not faults and _rate(best):
            needs = f"; it needs no fault, so its name is now: {best.signature}"
        print_lines(self._out, f"the smallest case {_describe_rate(best)}{needs}")

    def _revert_if_not_reproduced(self, case: Case, deadline_s: float) -> None:
        """Save and measure the `case` from before shrinking, if the saved one has passed all of its replays."""
        if time.monotonic() > deadline_s:  # Some of those replays did not finish.
            return
        violation = self._smallest.case.violation
        if violation and violation.attempts == RATE_ATTEMPTS and not violation.reproduced:
            print_lines(self._out, "it failed only by chance; falling back to the case from before shrinking")
            original = replace(self._found, case=case)
            self._save(original)
            self._save_most_reliable([original], deadline_s)

    def _measure(
        self, failed: CaseResult, deadline_s: float, *, may_give_up: bool
    ) -> Generator[CaseResult, None, None]:
        """Replay the case repeatedly, each time yielding its latest failure with the updated reproduction rate.

        With `may_give_up`, stops once passes lead by `HOPELESS_LEAD`. Raises TimeUpError after `deadline_s`.
        """
        wanted = failed.case.violation or failed.wanted  # After a revert, the run may be that of a smaller case.
        case = failed.case.with_violation(wanted)
        runs = []
        reproduced = 0
        cases = [case] * MEASURING_ATTEMPTS["live"]
        # In order, because a replay that fails ends sooner, so the first results would overstate the rate.
        results = self._run_all(cases, in_order=True, is_time_up=lambda: time.monotonic() > deadline_s)
        left_s = deadline_s - time.monotonic()
        with closing(results), showing(self._out, "replaying the smallest case", left_s) as progress:
            try:
                for result in results:
                    runs.append(result.finished_run)
                    if check_result := find_in(result.finished_run.results, wanted):
                        failed = replace(result, result=check_result, other_violations=())
                        case = case.failed_on(result.build)
                        reproduced += 1
                    progress.done = f"replaying the smallest case: {reproduced} of {len(runs)} failed"
                    progress.share = min(1, len(runs) / RATE_ATTEMPTS)
                    yield replace(failed, case=with_rate(case, runs))
                    passed = len(runs) - reproduced
                    is_hopeless = may_give_up and passed - reproduced >= HOPELESS_LEAD
                    is_certain = reproduced == len(runs) == CERTAIN_ATTEMPTS and time.monotonic() < deadline_s
                    is_enough = len(runs) >= RATE_ATTEMPTS and not 0 < reproduced <= THIN_FAILURES
                    if is_hopeless or is_certain or is_enough:
                        return
            except TimeUpError as error:
                if error.overtaken:  # For the same reason, those count as replays that have not failed.
                    yield replace(failed, case=with_rate(case, runs, unfinished=error.overtaken))
                raise


def advice_if_rare(case: Case, system: SystemSpec) -> str:
    """Return what to do about a violation that no replay has reproduced, or "" for any other case."""
    violation = case.violation
    if violation is None or violation.reproduced or not violation.attempts:
        return ""
    advice = "to find a case that fails more often, run explore with --keep-going"
    if violation.round:
        advice += f" --rounds {shlex.quote(violation.round)}"
    if (missing := system.definition.missing_capability("leader")) and missing.change:
        advice += f"; and so that faults can aim at the leader, {system.definition.config_advice(missing.change)}"
    return f"this failure is too rare to confirm a fix; {advice}"


def as_test_hint(failed: CaseResult) -> str:
    return terminal.as_test_line(source_of(failed))


def source_of(failed: CaseResult) -> str:
    """Return the run's ID or the file that stands for this failure's case. For a secondary failure, save that file."""
    if failed.result == failed.finished_run.decisive:
        return failed.finished_run.stored.id
    file = _file_of(failed)
    write_atomically(file, failed.case.to_json())
    return str(terminal.relative_path(file))


def _file_of(failed: CaseResult) -> Path:
    """Return the path for the smallest case of a failure. A run can have several kinds of violation."""
    run = failed.finished_run
    file = run.folder / store.SMALLEST
    return file if failed.result == run.decisive else file.with_stem(f"{file.stem}-{run.results.index(failed.result)}")


def _rate(measured: CaseResult) -> float:
    violation = measured.case.violation
    assert violation is not None
    return violation.reproduced / violation.attempts


def _describe_rate(measured: CaseResult) -> str:
    violation = measured.case.violation
    assert violation is not None
    replays = counted(violation.attempts, "replay")
    return f"({measured.case.body.size}) failed again in {violation.reproduced} of {replays}"


def _describe_reduction(found: Case, best: ShrinkProgress) -> str:
    attempts = counted(best.attempts, "attempt")
    end = "nothing more can be removed" if best.minimal else "`shrink --for 10m` may reduce it further"
    if not best.larger:
        why = f"no smaller case failed in {attempts}" if best.attempts or best.minimal else "no attempt ended in time"
        return f"kept {_describe_size(found)}: {why}; {end}"
    faults = " without a fault" if has_faults(found) and not has_faults(best.case) else ""
    return f"shrunk to {_describe_size(best.case)}{faults}, from {found.body.size} in {attempts}; {end}"


def _describe_size(case: Case) -> str:
    return f"{case.body.size} on {counted(len(case.body.names.nodes), 'node')}"
