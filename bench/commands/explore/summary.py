"""The result of a search as text for one screen, and its whole summary as an HTML page and as JSON.

After --resume, the verdict, the violations, the table of rounds, the longest outage and the skipped faults and rounds
cover the whole search. All other figures count only the cases that this command ran.
"""

import math
import os
import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from bench.checkers.fault_coverage import REAL_PARTITIONS
from bench.commands.common.cases import run_as_json
from bench.commands.explore.known import KnownReport
from bench.core.coverage import Coverage
from bench.core.secrets import Secrets
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import is_covered
from bench.replays.known import why_cannot_cover
from bench.report import terminal
from bench.report.brief import ROWS, brief, height
from bench.report.page import template
from bench.report.run_view import view_of, violation_address
from bench.runs.private_files import write_atomically
from bench.runs.store import CASE, REPORT, SMALLEST
from bench.search.case_result import CaseResult
from bench.search.explore import Search
from bench.search.search_result import known_key
from bench.search.seeds import count, format_ranges
from bench.search.shrinker import advice_if_rare, source_of
from bench.search.summary import STAND_IN, RoundRow, SearchSummary, detection_phase, failed_step
from faults.phrases import counted, some_of

MAX_UNDECIDED_SHOWN = 2
"""The number of ERROR or UNKNOWN cases whose reason is printed. The totals count all."""
MAX_CHANGES_SHOWN = 3
MAX_NAMES_SHOWN = 3
INDENT = " " * 8
"""The width of the column of verdicts."""


class _Finding:
    """The failures of a search that share one signature, represented by the smallest case."""

    def __init__(self, search: Search, signature: str, known_folder: Path | None) -> None:
        self.signature = signature
        self.failure = search.result.failures[signature]
        self.name = self.failure.signature if is_covered(signature, [self.failure.signature]) else signature
        """The signature without the faults that shrinking has removed."""
        self.seeds = search.result.failing_seeds[signature]
        self.case_file = search.result.case_file(search.runner.runs, signature)
        self.report = _report_of(self.failure, search)
        self._search = search
        self._known_folder = known_folder

    def _source(self) -> str:
        return source_of(self.failure) if self.failure.run else str(terminal.relative_path(self.case_file))

    def known_command(self) -> str:
        """Return the command that marks the finding as known, or "" without --known or if it could cover nothing."""
        violation = self.failure.case.violation
        if self._known_folder is None or violation is None or why_cannot_cover(violation):
            return ""
        return terminal.command("known", Path(self._source()), str(self._known_folder), "NOTE")

    def _exclusion_hint(self) -> str:
        if command := self.known_command():
            return f"to mark as known: {command}"
        hint = f"to ignore: --ignore {shlex.quote(self.name)}"
        return f"it has too little evidence of its cause to be marked as known; {hint}" if self._known_folder else hint

    def describe(self, rows: float) -> list[str]:
        """Explain the failure in about `rows` screen rows. With 0, the only evidence is operations and faults.

        Unless `rows` is infinite, evidence that the search has printed when it found the failure is not repeated.
        """
        run = self.failure.run
        replay = self.replay_command()
        commands = [terminal.as_test_line(self._source()), self._exclusion_hint()]
        reference = "" if math.isinf(rows) else self._reference_to_evidence()
        if run and self.report and rows and not reference:  # A run without a report cannot be explained either.
            violation = self.violation(names_round=False)
            return [*brief(view_of(run.stored), [violation], replay, rows - len(commands)), *commands]
        violation = replace(self.violation(), details=())
        if reference:
            violation = replace(violation, details=(reference,))
        elif run and self.report:
            violation = terminal.with_events(violation, run.stored.evidence())
        system = terminal.system_of(run.stored.manifest) if run else ""
        lines = [*terminal.result(violation, system=system), *terminal.advice([violation])]
        if self.report:
            lines.append(f"report: {terminal.relative_path(self.report)}")
        return [*lines, f"replay: {replay}", *commands]

    def _reference_to_evidence(self) -> str:
        """Return a line that refers to the evidence printed earlier, or "" if there is none or shrinking has newer."""
        seed = self._search.explained_seed(self.signature)
        is_as_found = any(case.run is self.failure.run for case in self._search.totals.executed)
        if seed is None or not (self.failure.run and is_as_found):
            return ""
        if seed == self.failure.case.seed:
            return f"the first evidence of seed {seed} is above; the report has all"
        return f"the evidence of seed {seed} is above; the report has that of this case, seed {self.failure.case.seed}"

    def violation(self, *, names_round: bool = True) -> CheckResult:
        """Return the failed check's result, with a note on how many cases had it and in which round."""
        cases = count(self.seeds)
        where = detection_phase(self.failure) if names_round else ""
        if where and (step := failed_step(self.failure)):
            where += f": {step}"
        notes = list(self.failure.result.notes)
        if cases > 1:
            example = f", this one in {where}" if where else ""
            notes.append(f"it occurred in {cases} cases{example}")
        elif where:
            notes.append(f"it occurred once, in {where}")
        return replace(self.failure.result, notes=tuple(notes), waived=())

    def replay_command(self) -> str:
        if self.signature in self._search.replay_commands:
            return self._search.replay_commands[self.signature]
        run = self.failure.run
        if run and self.failure.result == run.decisive:  # A run's own case replays only that violation.
            return terminal.repeat_command(run.stored)
        return self.case_file_command()

    def shrink_hint(self) -> str:
        """Return the line that asks to measure the case or find a better one, or "" if it can confirm a fix."""
        violation = self.failure.case.violation
        if violation and violation.attempts_needed:
            return ""
        if advice := advice_if_rare(self.failure.case, self._search.space.system):
            return advice
        run = self.failure.run
        file = run.folder / CASE if run and self.failure.result == run.decisive else self.case_file
        space = self._search.space
        return terminal.shrink_line(file, space.system, space.visibility, self._search.runner.round_file)

    def case_file_command(self) -> str:
        space = self._search.space
        round_file = self._search.runner.round_file
        return terminal.replay_command(self.case_file, "live", space.system, space.visibility, round_file)

    def as_json(self) -> dict[str, object]:
        violation = self.failure.result
        folder = _folder_of(self._search).absolute() / self.failure.run_id
        return {
            "verdict": violation.verdict,
            "name": self.name,
            "cases": count(self.seeds),
            "reason": violation.reason,
            "notes": violation.notes + terminal.advice_of(violation),
            "report": str(self.report or ""),
            "run": str(folder) if self.failure.run_id and folder.exists() else "",
            "replay": self.replay_command(),
            "mark_as_known": self.known_command(),
            "round": detection_phase(self.failure),
            "step": failed_step(self.failure),
            "seconds": round(self._search.totals.found_s.get(self.signature, 0), 1),
        }


class SearchReport:
    """The result of a search that has ended after `seconds`, as text, HTML and JSON. `known_folder` is --known."""

    def __init__(self, search: Search, seconds: float, known_folder: Path | None = None) -> None:
        self._known = KnownReport(search) if known_folder else None
        self._search = search
        self._seconds = seconds
        self._result = search.result
        self._summary = SearchSummary(search)
        self._findings = [_Finding(search, signature, known_folder) for signature in search.result.signatures]
        found_s = search.totals.found_s
        self._findings.sort(key=lambda found: (found.failure.result.verdict.rank, found_s.get(found.signature, 0.0)))

    def text(self, page: Path, *, verbose: bool) -> str:
        """Return the text for each failure signature, worst first, then the totals and the path of the HTML `page`."""
        summary = self.summary_text(verbose=verbose)
        summary += f"\nsummary: {terminal.relative_path(page)}"
        if hint := next(filter(None, (finding.shrink_hint() for finding in self._findings)), ""):
            summary += f"\n{hint}"
        summary = "\n".join([summary, *self._known_lines()])
        if not self._findings:
            return summary
        worst, *others = self._findings
        rest = ["\n".join(finding.describe(math.inf if verbose else 0)) for finding in others]
        rest.append(summary)
        rows = math.inf if verbose else max(1, ROWS - height(rest) - len(rest))
        first = "\n".join(worst.describe(rows))
        return "\n" + "\n\n".join([first, *rest])

    def _known_lines(self) -> Iterable[str]:
        return self._known.lines() if self._known else ()

    def summary_text(self, *, verbose: bool = False) -> str:
        """Return the totals, and suggestions for testing more. `verbose` lists all rounds and all skips."""
        headline, *totals = self._totals(is_whole=verbose)
        lines = [f"{self._result.verdict:8}{headline}"]
        lines += [INDENT + line for line in totals]
        changes = self._summary.best_changes()
        if verbose:
            lines += _table_of_rounds(self._summary.rounds)
            lines += _footer(self._summary)
            lines.append("skipped")
            lines += [f"  {skipped}: {reason}" for skipped, reason in self._summary.skip_reasons().items()]
            heading = "to test more"
        else:
            changes = changes[:MAX_CHANGES_SHOWN]
            heading = f"skipped: {len(self._summary.skips)} rounds, faults and checks, which the summary lists"
            if changes:
                heading += ". To test more:"
        lines.append(heading)
        lines += [f"  {number}. {change}" for number, change in enumerate(changes, 1)]
        return "\n".join(lines)

    def overview_text(self) -> str:
        """Return the search's verdict, the seeds that still lack a verdict, and two lines for each violation."""
        result = self._result
        done = f"{count(result.done)} of {counted(count(result.seeds), 'seed')} done"
        lines = [f"{result.verdict:7} search {result.id}: {done}, {counted(len(self._findings), 'violation')}"]
        if result.not_run:
            lines.append(f"  not run: {format_ranges(result.not_run)}")
        if result.unknown:
            lines.append(f"  ERROR or UNKNOWN, to run again: {format_ranges(result.unknown)}")
        if result.reason:
            lines.append(f"  {result.reason}")
        for finding in self._findings:
            seeds = counted(count(finding.seeds), "seed")
            smallest = f"the smallest case has {finding.failure.case.body.size}"
            lines.append(f"  {finding.failure.result.verdict} {finding.name}: {seeds}; {smallest}")
            lines.append(f"    {finding.case_file_command()}")
        lines += [f"  {line}" for line in result.describe_ignored()]
        return "\n".join(lines)

    def write_page(self) -> Path:
        """Write the search's HTML summary next to its runs, and return the file's path. Raises OSError."""
        folder = _folder_of(self._search)
        violations = [
            (finding.name, finding.violation(), self._link_to(finding.failure), finding.replay_command())
            for finding in self._findings
        ]
        known = []
        for row in self._known.rows if self._known else ():
            failure = self._result.failures.get(known_key(row.finding))
            known.append((row, failure, failure and self._link_to(failure)))
        tally = [self._known.tally] if self._known else []
        page = template("search.html").render(
            system=self._search.space.system,
            verdict=self._result.verdict,
            totals=[*self._totals(is_whole=True), *_footer(self._summary), *tally],
            violations=violations,
            known=known,
            advice_of=terminal.advice_of,
            rounds=self._summary.rounds,
            changes=self._summary.best_changes(),
            skipped=self._summary.skip_reasons(),
        )
        file = folder / f"summary-{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{os.getpid()}.html"
        folder.mkdir(parents=True, exist_ok=True)
        write_atomically(file, page.encode(), Secrets())
        return file

    def _link_to(self, failure: CaseResult) -> str:
        """Return the URL of this violation in its report, relative to the summary, or "" if there is no report."""
        if _report_of(failure, self._search) is None:
            return ""
        return f"{failure.run_id}/{REPORT}#{violation_address(failure.result)}"

    def _totals(self, *, is_whole: bool) -> Iterator[str]:
        if self._result.reason:
            yield self._result.reason
        if self._search.done_earlier and not self._search.totals.submitted:
            cases = counted(count(self._search.done_earlier), "case")
            yield f"no case ran now: this is the stored result of {cases}; to search again, leave out --resume"
            yield from self._result.describe_ignored()
            yield self._covered()
            yield from self._swept()
            return
        yield self._cases_and_rounds()
        yield from self._result.describe_ignored()
        if self._search.done_earlier:
            earlier = counted(count(self._search.done_earlier), "case")
            yield f"not counted here: {earlier} from before --resume, which the table of rounds includes"
        if self._search.lost_attempts:
            lost = counted(self._search.lost_attempts, "attempt")
            yield f"not counted here: {lost} with a violation on a lost worker"
        coverage = self._summary.coverage
        runs = self._search.totals.runs(decided=False)
        undecided = [f"no verdict for {run.folder.name}: {terminal.reason_and_advice(run.decisive)}" for run in runs]
        yield from undecided if is_whole else undecided[:MAX_UNDECIDED_SHOWN]
        if self._search.totals.interrupted and not (self._search.totals.executed or self._search.done_earlier):
            return  # Every figure would be 0.
        yield self._covered()
        yield from self._swept()
        yield from self._left_for_later(is_whole=is_whole)
        if stand_ins := sum(row.has_stand_in for row in self._summary.rounds):
            yield f"{STAND_IN} in {counted(stand_ins, 'kind')} of round, because the system config cannot identify it"
        operations = f"{counted(coverage.acknowledged, 'operation')} acknowledged"
        if coverage.writes:
            share = coverage.verified_writes / coverage.writes
            writes = counted(coverage.writes, "write")
            operations += f"; {share:.0%} of {writes} verified, by a later read or a compare-and-set"
        has_data = not self._search.space.system.definition.why_unsupported("workload")
        yield operations if has_data else "the cluster has no data, so only its views and crashes were checked"
        results = (result for case in self._search.totals.executed if case.run for result in case.run.results)
        fallbacks = {result.reason for result in results if result.check == REAL_PARTITIONS}
        yield from (f"note: {fallback}" for fallback in fallbacks)
        yield from terminal.waivers(dict(coverage.waived.most_common()))

    def _covered(self) -> str:
        rounds = f"{len(self._result.preconditions_met)} of {counted(len(self._search.space.rounds), 'kind')} of round"
        covered = f"covered: {rounds}, and {counted(len(self._result.faults_hit), 'kind')} of fault"
        points_tried, points_seen = self._summary.crash_points()
        if points_seen:
            covered += f"; {points_tried} of {counted(points_seen, 'crash point')} tried"
        pairs_tried, pairs = self._result.count_pairs()
        if pairs:
            covered += f"; {pairs_tried} of {pairs} combinations of a round and a modifier (an extra fault or load)"
        return covered

    def _swept(self) -> Iterator[str]:
        """Yield a line with the tried steps of each activity, unless no sweep has begun."""
        counts = self._result.swept.count(self._search.space.sweeps)
        if any(known for _, known in counts.values()):
            parts = (
                f"{family.removeprefix('sweep_')} {f'{tried} of {known}' if known else 'none'}"
                for family, (tried, known) in counts.items()
            )
            yield f"steps tried by the sweeps: {', '.join(parts)}"

    def _left_for_later(self, *, is_whole: bool) -> Iterator[str]:
        """Yield the rounds that did not fit or have never met their precondition, and what has waited longest.

        A search that has stopped at its violation needs the screen for that.
        """
        if self._search.has_stopped and not is_whole:
            return

        def names_of(names: Sequence[str]) -> str:
            return some_of(names, len(names) if is_whole else MAX_NAMES_SHOWN)

        if too_long := self._summary.too_long():
            yield f"did not fit into --for: {names_of(too_long)}"
        if never_met := self._summary.never_met():
            yield f"never met the precondition, in this search or an earlier one: {names_of(never_met)}"
        waiting, attempted_at = self._summary.longest_waiting()
        if waiting:
            since = f"since {_time_of(attempted_at)}" if attempted_at else "never attempted"
            yield f"waiting longest ({since}): {some_of(waiting, MAX_NAMES_SHOWN)}"

    def _cases_and_rounds(self) -> str:
        """Return a line that counts the search's cases by outcome, and the rounds that met their precondition.

        It says "passed" and "failed" rather than naming verdicts, since the search's own verdict may precede it.
        """
        failed = [case for case in self._search.totals.executed if case.violation]
        new = [[each for each in case.by_signature() if not each.known_as(self._search.known)] for case in failed]
        known = new.count([])
        ignored = sum(all(is_covered(each.signature, self._result.ignored) for each in some) for some in new if some)
        by_result = {
            "passed": self._cases_by_verdict()[Verdict.VALID],
            "failed": len(failed) - known - ignored,
            "with a known finding": known,
            "ignored": ignored,
            "without a verdict": count(self._search.unknown),
            "interrupted": count(self._search.totals.interrupted),
        }
        cases = counted(sum(by_result.values()), "case")
        results = [f"{number} {result}" for result, number in by_result.items() if number]
        if results:
            cases += f" ({', '.join(results)})"
        executed = len(self._summary.coverage.rounds)
        met = len(self._summary.coverage.preconditions_met)
        line = f"ran {cases} in {self._seconds:.0f} s"
        if executed:
            line += f"; rounds that met their precondition: {met} of {executed}"
        if self._search.totals.interrupted:
            line += "; the rounds and operations of interrupted cases are not counted"
        return line

    def _cases_by_verdict(self) -> Counter[Verdict]:
        return Counter(executed.result.verdict for executed in self._search.totals.executed if executed.is_decided)

    def as_json(self, page: Path) -> dict[str, object]:
        counting = (
            failure for failure in self._search.totals.failed if not is_covered(failure.signature, self._result.ignored)
        )
        failed = sorted(counting, key=lambda failure: failure.result.verdict.rank)
        runs = list({failure.run.folder: failure.run for failure in failed if failure.run}.values())
        violation = None
        if runs and failed[0].result.verdict is self._result.verdict:
            folder = runs[0].folder
            file = folder / SMALLEST if (folder / SMALLEST).exists() else folder / CASE
            violation = {"seed": failed[0].case.seed, "file": str(file), **run_as_json(runs[0])}
        elif self._findings:  # The worst violation has no run: its case did not end, or an earlier command ran it.
            worst = self._findings[0]
            violation = {"seed": worst.failure.case.seed, "file": str(worst.case_file), "verdict": self._result.verdict}
        return {
            "cases": count(self._search.done),
            "not_checked": count(self._search.unknown),
            "done_earlier": count(self._search.done_earlier),
            "failed": [run_as_json(run) for run in runs],
            "violation": violation,
            "search": self._overview_as_json(),
            "summary": self._summary_as_json(),
            "known": self._known and self._known.as_json(),
            "page": str(page),
        }

    def _overview_as_json(self) -> dict[str, object]:
        result = self._result
        violations = [
            {
                "check": finding.failure.result.check,
                "name": finding.name,
                "seeds": finding.seeds,
                "file": str(finding.case_file),
            }
            for finding in self._findings
        ]
        return {
            "id": result.id,
            "seeds": result.seeds,
            "verdict": result.verdict,
            "done": result.done,
            "not_run": result.not_run,
            "unknown": result.unknown,
            "violations": violations,
            "ignored": result.ignored_cases(),
        }

    def _summary_as_json(self) -> dict[str, object]:
        coverage = self._summary.coverage
        points_tried, points_seen = self._summary.crash_points()
        pairs_tried, pairs = self._result.count_pairs()
        waiting, attempted_at = self._summary.longest_waiting()
        faults = [
            {"fault": fault, "executed": executed, "hit": coverage.hit[fault]}
            for fault, executed in coverage.injected.most_common()
        ]
        return {
            "system": str(self._search.space.system),
            "verdict": self._result.verdict,
            "reason": self._result.reason,
            "seconds": round(self._seconds, 1),
            "cases": self._cases_by_verdict(),
            "undecided": count(self._search.unknown),
            "why_undecided": {run.folder.name: run.decisive.reason for run in self._search.totals.runs(decided=False)},
            "interrupted": count(self._search.totals.interrupted),
            "acknowledged": coverage.acknowledged,
            "writes": coverage.writes,
            "verified_writes": coverage.verified_writes,
            "points_tried": points_tried,
            "points_seen": points_seen,
            "sweeps": [
                {"sweep": family, "steps_tried": tried, "steps": known}
                for family, (tried, known) in self._result.swept.count(self._search.space.sweeps).items()
            ],
            "pairs_tried": pairs_tried,
            "pairs": pairs,
            "too_long": self._summary.too_long(),
            "never_met_precondition": self._summary.never_met(),
            "waiting_longest": {"names": waiting, "since": _time_of(attempted_at) if attempted_at else None},
            "longest_outage": self._summary.longest_outage(),
            "time_shares": _time_shares(coverage),
            "rounds": [row._asdict() for row in self._summary.rounds],
            "faults": faults,
            "violations": [finding.as_json() for finding in self._findings],
            "waived": dict(coverage.waived.most_common()),
            "skipped": self._summary.skip_reasons(),
            "changes": [
                {"change": change.advice, "weight": change.weight, "tests": [skip.name for skip in change.skips]}
                for change in self._summary.best_changes()
            ],
        }


def _folder_of(search: Search) -> Path:
    """Return the folder that has the search's runs and its summaries."""
    return search.runner.runs / search.runner.name


def _report_of(failure: CaseResult, search: Search) -> Path | None:
    """Return the HTML report of the failure's run, or None if its case did not end or the run has been removed."""
    report = _folder_of(search).absolute() / failure.run_id / REPORT
    return report if failure.run_id and report.exists() else None


def _time_of(epoch_s: int) -> str:
    return f"{datetime.fromtimestamp(epoch_s, UTC):%Y-%m-%dT%H:%MZ}"


def _table_of_rounds(rows: list[RoundRow]) -> Iterator[str]:
    if rows:
        yield f"{'round':36}  runs completed precondition met  time write gap  {'found':8} public bugs"
    for row in rows:
        counts = f"{row.executed:6}{row.completed:10}{row.preconditions_met:17}"
        times = f"{row.seconds:4.0f} s{row.longest_gap_s:8.1f} s"
        yield f"{row.round:36}{counts}{times}  {' '.join(row.found):8} {row.remark}".rstrip()


def _footer(summary: SearchSummary) -> Iterator[str]:
    coverage = summary.coverage
    hits = [f"{fault} {coverage.hit[fault]} of {executed}" for fault, executed in coverage.injected.most_common()]
    if hits:
        yield f"faults that took effect: {', '.join(hits)}"
    outage_s, outage_round = summary.longest_outage()
    if outage_round:
        yield f"longest outage despite a healthy majority: {outage_s:.1f} s, in {outage_round}"
    shares = [f"{part} {share:.0%}" for part, share in _time_shares(coverage).items()]
    if shares:
        yield f"time: {', '.join(shares)}"


def _time_shares(coverage: Coverage) -> dict[str, float]:
    total_ms = coverage.milliseconds.total()
    return {part: round(milliseconds / total_ms, 2) for part, milliseconds in coverage.milliseconds.items()}
