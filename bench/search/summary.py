"""The summary of a search: what it covered and what it skipped."""

from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from bench.checkers.fault_coverage import PRECONDITION_NOT_MET
from bench.core.analysis.periods import appeared_in_recovery, round_of
from bench.core.case import PlannedRound, Rounds
from bench.core.coverage import Coverage, unmet_preconditions
from bench.core.verdict import CheckResult, Verdict
from bench.replays import case_file
from bench.runs.round_files import known_rounds
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from bench.scenarios.rounds.random_faults import overlapping_faults
from bench.search.case_result import CaseResult
from bench.search.cases import SIZES, SearchSpace
from bench.search.changes import (
    FEATURE_WEIGHT,
    Change,
    Skipped,
    impossible_fault,
    impossible_features,
    impossible_round,
    rank,
    settings_changes,
)
from bench.search.explore import Search
from bench.search.seeds import count
from bench.search.selection import CHECKSUM_ROUNDS, faults_of
from bench.workloads import supported_workloads
from faults.phrases import counted

NOT_CHOSEN = "not chosen; see --rounds and --nodes"
CHOOSE_ALL = "search all rounds and cluster sizes (no --rounds, no --nodes)"
STAND_IN = "a random node stood in for the leader"
CHECKSUMS = 'if the system detects damaged files, add checksummed_files = "*" to the system config'


class RoundRow(NamedTuple):
    """The statistics of one round, as a row of the table in a search's summary."""

    round: str
    executed: int
    completed: int
    """The number of runs in which no wait timed out."""
    preconditions_met: int
    """The number of completed runs that also met the round's precondition."""
    seconds: float
    longest_gap_s: float
    """The longest time without an acknowledged write. It has no verdict: many rounds leave no majority."""
    found: tuple[str, ...]
    sources: str
    """The public bugs that the round is modelled on. It may miss them."""
    shows: tuple[str, ...]
    """The known third-party bugs (`list --bugs`) that this round alone reproduces."""
    has_stand_in: bool
    """Whether the round targeted a random node, because the system config cannot identify the leader."""

    @property
    def remark(self) -> str:
        """The row's note: which known bugs the round targets, and whether a random node stood in for the leader."""
        parts = [STAND_IN] if self.has_stand_in else []
        if self.shows:
            is_tested = self.preconditions_met and not self.has_stand_in
            parts.append(f"{'tested' if is_tested else 'skipped'}: {', '.join(self.shows)}")
        if self.sources:
            parts.append(f"modelled on {self.sources}")
        return "; ".join(parts)


class SearchSummary:
    """The rounds and faults that a finished search has covered, those that it has skipped, and how to test more."""

    def __init__(self, search: Search) -> None:
        self._search = search
        self._space = search.space
        self._result = search.result
        self._known_rounds = known_rounds(search.runner.round_file)
        self._decided = sum((run.coverage for run in search.totals.runs(decided=True)), Coverage())
        self.coverage = sum((run.coverage for run in search.totals.runs(decided=False)), self._decided)
        """The coverage of all cases of this command, including the cases without a verdict."""
        self.rounds = list(self._round_rows())
        """The rounds of the whole search, including those from before --resume."""
        self.skips = [
            *self._skipped_faults(),
            *impossible_features(search.space.system),
            _skipped_messages(search.space),
            *self._skipped_rounds(),
            *self._skipped_setups(),
            *self._skipped_checks(),
        ]

    def crash_points(self) -> tuple[int, int]:
        """Return how many points for killing a node the search has tried, and how many its rounds have found."""
        met = self._decided.preconditions_met
        tried = {(planned.name, planned.point) for planned in met if planned.point}
        seen = {(ended.round.name, point) for ended in self.coverage.rounds for point in ended.points}
        sweeps = {spec.name for spec in self._space.sweeps}
        return sum(name not in sweeps for name, _ in tried), sum(name not in sweeps for name, _ in seen)

    def longest_outage(self) -> tuple[float, str]:
        """Return the `Coverage.longest_outage` of the whole search, and of the runs that shrinking has found."""
        of_findings = (failure.coverage.longest_outage for failure in self._result.failures.values())
        return max([self._result.longest_outage, *of_findings])

    def too_long(self) -> list[str]:
        """Return the rounds that this search has left out, because they did not fit into its time."""
        return sorted(self._search.totals.too_long.difference(self._result.rounds_run))

    def never_met(self) -> list[str]:
        """Return the rounds that this search or earlier ones have attempted, but that never met their precondition."""
        entries = {spec.name: self._search.memory[spec.name] for spec in self._space.rounds}
        return [name for name, entry in entries.items() if entry.attempted_at and not entry.has_met_precondition]

    def longest_waiting(self) -> tuple[list[str], int]:
        """Return the rounds and steps that have waited longest, and the `Entry.attempted_at` that they share.

        Those that this search has run are not among them.
        """
        names = [spec.name for spec in self._space.rounds if not spec.is_sweep]
        for spec in self._space.sweeps:
            steps = self._result.swept.steps(spec)
            names += [str(PlannedRound(spec.name, point=step)) for step in steps]
            if spec.family not in self._result.swept.listings:
                names.append(spec.name)
        times = {name: self._search.memory[name].attempted_at for name in names if name not in self._result.rounds_run}
        oldest = min(times.values(), default=0)
        return [name for name, attempted_at in times.items() if attempted_at == oldest], oldest

    def skip_reasons(self) -> dict[str, str]:
        """Return the skipped rounds, faults and checks by reason, as in {"kill, pause": "left out by --faults"}."""
        chosen = {spec.name for spec in self._space.rounds}
        are_most_chosen = 2 * len(chosen) > len(self._known_rounds)
        by_reason: dict[str, list[str]] = {}
        for skip in self.skips:
            is_one_of_many = not skip.is_chosen and not are_most_chosen
            by_reason.setdefault(skip.reason, []).append("all other rounds" if is_one_of_many else skip.name)
        return {", ".join(dict.fromkeys(names)): reason for reason, names in by_reason.items()}

    def best_changes(self) -> list[Change]:
        """Return the changes of settings, options, system config or machine that would test more, the best first.

        Advice on cases without a verdict and on the system's settings comes first, as a longer search fixes neither.
        """
        config_advice = self._space.system.definition.config_advice
        tuning = [Change(config_advice(advice), skips) for advice, skips in settings_changes(self.coverage.rounds)]
        changes = [*tuning, *rank(self.skips)]
        if self._search.unknown and self._result.lacks_verdicts:
            lost = Skipped(f"the rounds of {counted(count(self._search.unknown), 'more case')}", "no verdict")
            changes.insert(0, Change('remove the cause of "no verdict" above', (lost,)))
        return changes

    def _round_rows(self) -> Iterator[RoundRow]:
        shrunk = {(failure.only_round, failure.result.verdict) for failure in self._result.failures.values()}
        for name, known in self._known_rounds.items():
            totals = self._result.round_totals.get(name)
            if totals is None:
                continue
            yield RoundRow(
                round=name,
                executed=totals.executed,
                completed=totals.completed,
                preconditions_met=totals.preconditions_met,
                seconds=round(totals.seconds, 1),
                longest_gap_s=totals.longest_gap_ms / 1000,
                found=tuple(verdict for verdict in Verdict if verdict in totals.found or (name, verdict) in shrunk),
                sources=known.sources,
                shows=tuple(_bugs_by_round().get(name, ())),
                has_stand_in=totals.has_stand_in,
            )

    def _not_covered(self, name: str, kind: str, weight: int = 1) -> Skipped:
        keep_going = "continue past violations with --resume --keep-going"
        change = keep_going if self._search.has_stopped else self._result.continuation_advice
        return Skipped(name, f"not covered by any case with a verdict; {change}", change, kind, weight)

    def _skipped_faults(self) -> Iterator[Skipped]:
        # A round that has met its precondition without one of its faults does not need that fault on this system.
        settled = self._result.preconditions_met - {overlapping_faults.__name__}
        chosen = faults_of(spec for spec in self._space.rounds if spec.name not in settled)
        misses = self._decided.misses
        for fault in faults_of(self._known_rounds.values()):
            if fault in self._result.faults_hit:
                continue
            if skip := impossible_fault(self._space.system, fault, self._space.left_out):
                yield skip
            elif fault in misses:
                yield Skipped(fault, misses[fault], kind="fault")
            elif fault in chosen:
                yield self._not_covered(fault, "fault")
            else:
                yield Skipped(fault, NOT_CHOSEN, kind="fault")

    def _skipped_rounds(self) -> Iterator[Skipped]:
        chosen = {spec.name: spec for spec in self._space.rounds}
        missed = unmet_preconditions(self._decided.results)
        largest_size = len(self._space.system.definition.roles) or max(SIZES)
        for name, known in self._known_rounds.items():
            if name in self._result.preconditions_met:
                continue
            if name in missed:
                yield Skipped(name, missed[name], kind="round")
            elif name in chosen:
                yield self._not_covered(name, "round", chosen[name].weight)
            elif skip := impossible_round(self._space.system, known, self._space.left_out):
                yield skip
            else:
                is_default = known.weight > 0 and known.minimum <= largest_size
                change = CHOOSE_ALL if is_default else ""
                yield Skipped(name, NOT_CHOSEN, change, "round", known.weight, is_chosen=False)

    def _skipped_setups(self) -> Iterator[Skipped]:
        """Yield a `Skipped` for each item that needs a different workload, system config or disk model."""
        system = self._space.system.definition
        if system.why_unsupported("workload"):
            return
        faults_hit = self._result.faults_hit
        others = [workload for workload in supported_workloads(system) if workload.name not in self._space.workloads]
        first_by_checks = {workload.checks: workload.name for workload in reversed(others)}
        for name in first_by_checks.values():
            yield _setup_skip(f"the workload {name}", "search again with --workload NAME")
        can_damage = impossible_fault(self._space.system, "damaged_file", self._space.left_out) is None
        if can_damage and not system.checksummed_files and "damaged_file" not in faults_hit:
            advice = system.config_advice(CHECKSUMS)
            yield Skipped("checksums", advice, advice, weight=len(CHECKSUM_ROUNDS))
        if system.compacts_after(self._space.case_of(0).plan) is None:
            advice = system.config_advice(
                "make the system compact early, and add compacts_after = 100 to the system config"
            )
            reason = f"the bench cannot tell whether the log was compacted; {advice}"
            yield Skipped("compactions", reason, advice, weight=FEATURE_WEIGHT)
        if "power_loss" in faults_hit and self._space.disk != "posix":
            yield _setup_skip("missing directory fsyncs", "search again with --disk posix")

    def _skipped_checks(self) -> Iterator[Skipped]:
        """Yield each check that a case with a verdict has skipped, with one reason and the number of such cases."""
        runs = self._search.totals.runs(decided=True)
        by_check: dict[str, list[CheckResult]] = {}
        for run in runs:
            skipped = {result.check: result for result in run.results if result.verdict is Verdict.SKIPPED}
            for check, result in skipped.items():
                by_check.setdefault(check, []).append(result)
        for check, results in by_check.items():
            if results[0].rule != PRECONDITION_NOT_MET:  # The table of rounds counts those.
                reason = results[0].reason.partition(";")[0]
                yield Skipped(check, f"{reason} (in {len(results)} of {counted(len(runs), 'case')})")


@cache
def _bugs_by_round() -> dict[str, list[str]]:
    """Return the names of the third-party bugs that each round reproduces alone, without a modifier."""
    bugs: dict[str, list[str]] = {}
    for name, bug in THIRD_PARTY_BUGS.items():
        body = case_file.read(bug.file).body if bug.file.suffix == ".json" else None
        if isinstance(body, Rounds) and len(body.rounds) == 1:
            bugs.setdefault(body.rounds[0].pair, []).append(name)
    return bugs


def detection_phase(failure: CaseResult) -> str:
    """Return the round in which the violation was detected, "the recovery phase", or "" if that is unknown."""
    rounds = failure.coverage.rounds
    if appeared_in_recovery(failure.result, rounds):
        return "the recovery phase"
    ended = round_of(failure.result, rounds)
    return ended.round.name if ended else ""


def failed_step(failure: CaseResult) -> str:
    """Return the `RoundEnded.step` of the sweep in which the violation was detected, or ""."""
    ended = round_of(failure.result, failure.coverage.rounds)
    return ended.step if ended else ""


def _skipped_messages(space: SearchSpace) -> Skipped:
    udp = "delay, duplication and reordering of datagrams, " if space.system.definition.udp_ports else ""
    return Skipped(
        f"{udp}duplication and reordering of messages within a TCP connection", "not supported on real processes"
    )


def _setup_skip(name: str, change: str) -> Skipped:
    return Skipped(name, change, change, weight=FEATURE_WEIGHT)
