"""The state and events that a search shares with a running case, and the rules for when that case ends."""

import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.cluster.cluster import Cluster
from bench.cluster.round_engine.cluster import LONG_WAIT_S
from bench.cluster.round_engine.context import RoundContext
from bench.cluster.round_engine.fault_round import Round
from bench.cluster.round_engine.runner import STOPPED_AT_VIOLATION, RoundRunner
from bench.cluster.round_engine.sweep import Sweep
from bench.core.case import LoadSize, PlannedRound, Rounds
from bench.core.coverage import RoundResult
from bench.core.errors import WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.timeline import Overloaded, RoundEnded, RoundsPlanned, StopCause, select
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.core.violation import finding_of, is_covered
from bench.core.workload import Workload
from bench.report.brief import early_brief
from bench.runs.specs import LIMIT_S, RunSpec
from bench.search.budget import Budget
from bench.search.memory import Memory
from bench.search.selection import OPENING_ROUNDS, RoundSpec
from bench.search.sweeps import Executions, Slices, SweptSteps
from faults.unpatched import time

CHECKS = "the checks"
RECOVERY = "the recovery phase"
OVERHEAD_SHARE = 0.2
"""The share of a case's time for its start and recovery phase. Longer cases would try fewer sizes and settings."""
READ_BACK_SHARE = 0.05
MAX_READ_BACK_S = 15.0
"""The time for a case's final reads and checks, as a share of the time in which it has written, and at most."""
MAX_WRITES = 20_000
"""The writes after which a case ends, because a longer history takes too long to check."""
MIN_ROUNDS = 14
"""The minimum rounds per case. Without it, a system with slow elections would run mostly first and last rounds."""
STEP_SHARE = 0.25
"""The part of a round for which the step of a sweep counts towards `MIN_ROUNDS`."""
LAST_ROUND_S = 5.0
"""A case starts its last round this long before the search's deadline. It is about one round's duration."""
REST_S = 5.0
"""How long a case pauses on an overloaded machine: one load measurement window."""


class CaseEvent(NamedTuple):
    """A progress or violation message that a running case sends to its search."""

    seed: int
    activity: str
    """The name of a round, `CHECKS`, `RECOVERY`, or the reason for a slow start."""
    verdict: str = ""
    """The verdict of the case's violation so far, if it has one that is not ignored."""
    seconds: float | None = None
    """The time to add to a round's total, or None if this event marks the start of the activity."""
    pair: str = ""
    """The text of a starting round that has a modifier (an extra fault or load) or a step. Otherwise empty."""
    violation: CheckResult | None = None
    """A violation that the case has just proven."""
    rounds: tuple[RoundEnded, ...] = ()
    """The rounds up to that violation, so that it can be replayed even if the case never ends."""
    is_repeat: bool = False
    """Whether the search already has the violation behind `verdict`, from this case or another."""
    ended: RoundEnded | None = None
    """The round or the step of a sweep that has just ended."""
    too_long: str = ""
    """The name of a round that was due, but did not fit into the time."""
    attempt: str = ""
    """An ID that distinguishes the runs of one seed on Dask."""
    explanation: str = ""
    """The text that explains `violation`, which the case's previous event has reported."""
    is_idle: bool = False
    """Whether the case only waits, under a light load (`RoundWaits.is_idle`)."""

    @property
    def signature(self) -> str:
        return str(self.violation.signature) if self.violation else ""


def with_events(earlier: Executions, events: Iterable[CaseEvent]) -> Executions:
    """Return each round's run count and total seconds: `earlier`, updated by `events`. A run counts from its start."""
    executions = dict(earlier)
    for event in events:
        for name in filter(None, (event.activity, event.pair)):
            number, seconds = executions.get(name, (0, 0.0))
            executions[name] = (number + 1, seconds) if event.seconds is None else (number, seconds + event.seconds)
    return executions


RoundOrder = Callable[..., Iterator[PlannedRound]]
"""Chooses a case's rounds, as `bench.search.order.Order` does."""


@dataclass(frozen=True)
class SearchContext:
    """A search's deadline, its order of rounds, and what its other cases have run."""

    order: RoundOrder
    ends_at: float = math.inf
    """The time after which only a case's first round begins, in seconds since the epoch."""
    points: tuple[tuple[str, str], ...] = ()
    """The (round, syscall) pairs at which earlier cases have crashed a node."""
    events: list[CaseEvent] = field(default_factory=list)
    """The queue that all cases on this machine append to. They also read it, so that they run different rounds."""
    position: int = 0
    earlier: Executions = field(default_factory=dict)
    """The run counts and durations of the rounds in `events[:position]`, and from before --resume."""
    found: frozenset[str] = frozenset()
    """The failure signatures reported before `position`."""
    ignored: tuple[str, ...] = ()
    known_verdicts: frozenset[str] = frozenset()
    """The verdicts of the known findings. Whether such a violation is new is decided only when its case has ended."""
    rounds: tuple[RoundSpec, ...] = ()
    """The rounds of the search, among which `Slices` finds the sweeps."""
    swept_earlier: SweptSteps = field(default_factory=SweptSteps)
    """The steps of sweeps in `events[:position]`, and from before --resume."""
    remembered: Memory = field(default_factory=Memory)
    """The attempts of earlier searches."""
    timed_earlier: Memory = field(default_factory=Memory)
    """The durations of the rounds in `events[:position]`, and in earlier searches."""

    def round_runner(self, cluster: Cluster, workload: Workload, size: LoadSize) -> RoundRunner:
        return SearchRoundRunner(cluster, workload, size, self)

    def attach(self, spec: RunSpec) -> RunSpec:
        """Return a copy of `spec` whose run reports a slow start and each new violation to this search."""
        seed = spec.manifest.plan.seed
        return replace(
            spec,
            ignored=self.ignored,
            announce=partial(self._report_if_new, seed),
            on_slow_start=lambda why: self.events.append(CaseEvent(seed, f"no round ({why})")),
        )

    def _report_if_new(self, seed: int, folder: Path, evidence: Evidence, found: CheckResult) -> None:
        """Report a violation and its explanation to the search mid-run, unless it has that or --ignore may cover it."""
        name = str(found.signature)
        # The recovery phase may rename an anomaly.
        may_be_ignored = found.anomaly and any(other.startswith(tuple(Anomaly)) for other in self.ignored)
        if is_covered(name, self.ignored) or may_be_ignored or self.has_found(found):
            return
        rounds = tuple(evidence.records(RoundEnded))
        self.events.append(CaseEvent(seed, CHECKS, found.verdict, 0.0, violation=found, rounds=rounds))
        if found.verdict not in self.known_verdicts:
            explanation = early_brief(folder, evidence, found)
            self.events.append(CaseEvent(seed, CHECKS, seconds=0.0, violation=found, explanation=explanation))

    def has_found(self, violation: CheckResult) -> bool:
        if violation.verdict in self.known_verdicts:  # Its signature may stand for a known and for a new bug.
            return False
        found = self.found | {event.signature for event in self.events[self.position :]}
        return finding_of(str(violation.signature), found) in found

    def has_other_case(self, seed: int) -> bool:
        """Return whether this seed's case shares the machine: another has begun a round or phase since its launch."""
        return any(event.seed != seed and event.seconds is None for event in self.events[self.position :])

    def executions(self) -> Executions:
        return with_events(self.earlier, self.events[self.position :])

    def swept(self) -> SweptSteps:
        return self.swept_earlier.with_rounds(self._ended_rounds(), self.rounds)

    def budget(self, recovery_s: float = 0.0) -> Budget:
        """Return the time that is left for the rounds of a case whose recovery phase takes `recovery_s`."""
        return Budget(self.ends_at, recovery_s, self.timed_earlier.with_rounds(map(RoundResult, self._ended_rounds())))

    def slices(self, body: Rounds, budget: Callable[[], Budget] | None = None) -> Slices:
        return Slices(self.rounds, body, self.executions, self.swept, budget or self.budget, self.remembered)

    def _ended_rounds(self) -> list[RoundEnded]:
        return [event.ended for event in self.events[self.position :] if event.ended]


class SearchRoundRunner(RoundRunner):
    """A runner for the rounds that a search picks. It reports progress, and injects nothing after a violation."""

    def __init__(self, cluster: Cluster, workload: Workload, size: LoadSize, search: SearchContext) -> None:
        self._search = search
        self._start_s = cluster.now_s
        """The time that the cluster took to start."""
        self._round = ""
        """The name of the running round."""
        self._charged_until_s = 0.0
        """The time up to which the search has received that round's duration."""
        self._may_give_up = False
        """Whether a long wait may end the running round after the search's limit."""
        super().__init__(cluster, workload, size)

    def run(self, planned: PlannedRound, round_: Round) -> str:
        is_step = isinstance(round_, Sweep)
        self._report(planned.name, pair=str(planned) if planned.modifier or is_step else "")
        since_s = self._cluster.now_s
        self._round = planned.name
        self._charged_until_s = since_s
        injector = self._cluster.injector
        injector.why_refusing = lambda: STOPPED_AT_VIOLATION if self._fail_fast.has_failed else ""
        try:
            missed = super().run(planned, round_)
        finally:
            injector.why_refusing = str  # The recovery phase may have to stop a damaged node.
        if planned.name in OPENING_ROUNDS:  # A later check would let the next round add its faults to the finding.
            self._fail_fast.check()
        # A finding already incurs a time penalty. Adding the outage's duration would starve the round.
        has_met_outage = bool(missed) and self._verdict is Verdict.OUTAGE
        self._charge(until_s=since_s if has_met_outage else self._cluster.now_s)
        self._search.events.append(CaseEvent(self._backend.plan.seed, planned.name, seconds=0.0, ended=self._ended))
        return missed

    def _charge(self, until_s: float) -> None:
        """Make the search count the running round's time from its start to `until_s`."""
        self._report(self._round, until_s - self._charged_until_s)
        self._charged_until_s = until_s

    def _plan_rounds(self, body: Rounds) -> Iterator[PlannedRound]:
        """Yield the search's choice of rounds, until startup and recovery are a small share of the case's time.

        A case continues if the search has too little time left for another case. After the search's deadline, only a
        case's first round begins.
        """
        search = self._search
        seed = self._cluster.plan.seed
        self._cluster.waits.on_long_wait = self._on_long_wait
        self._backend.timeline.record(RoundsPlanned(self._cluster.now_s, 1))
        for name, point in search.points:
            self._tried_points[name][point] += 1
        # The recovery phase kills all nodes, and waits for their start and their election.
        recovery_s = 1 + self._start_s + 2 * self._cluster.election_s
        worthwhile_s = (self._start_s + recovery_s) / OVERHEAD_SHARE
        latest_s = self._start_s + LIMIT_S * self._cluster.plan.settings.wait_factor / 2  # A round may take minutes.
        executed = 0.0

        def has_time() -> bool:
            left_s = search.ends_at - time.time()
            is_short = executed < MIN_ROUNDS or self._cluster.now_s < worthwhile_s - recovery_s
            has_room = len(self._cluster.history.writes) < MAX_WRITES and self._cluster.now_s < latest_s
            return (is_short or left_s < worthwhile_s) and has_room and left_s > LAST_ROUND_S

        def on_too_long(name: str) -> None:
            search.events.append(CaseEvent(seed, CHECKS, seconds=0.0, too_long=name))

        def budget() -> Budget:
            return search.budget(recovery_s + min(READ_BACK_SHARE * self._cluster.now_s, MAX_READ_BACK_S))

        slices = search.slices(body, budget)
        for planned in search.order(body, seed, has_time, search.executions, slices, budget, on_too_long):
            self._chain.continues = slices.continues
            yield planned
            executed += STEP_SHARE if planned.point else 1
            if time.time() >= search.ends_at:
                return
            if search.has_other_case(seed):
                self._rest_if_overloaded()

    def _rest_if_overloaded(self) -> None:
        """Ease the workload for `REST_S` after a CPU overload, which could cause false outages in parallel cases."""
        since_s = self._cluster.now_s - REST_S
        if any(overload.at_s > since_s for overload in select(self._backend.timeline, Overloaded)):
            with self._backend.processes.supervised(), self._clients.mixed(fast=False):
                self._cluster.wait(REST_S)

    def _should_stop(self, is_incomplete: bool, /) -> bool:
        # An outage that made this round time out would do the same to the next ones.
        is_blocked = is_incomplete and self._verdict is Verdict.OUTAGE
        return super()._should_stop(is_incomplete) or self._fail_fast.has_failed or is_blocked or self._is_ignored

    def _shortens_heal_wait(self, is_incomplete: bool) -> bool:
        # If the round has already waited in vain without any fault, the recovery phase proves that outage sooner.
        is_stuck = is_incomplete and not self._cluster.injector.active()
        return super()._shortens_heal_wait(is_incomplete) or is_stuck or self._is_ignored

    def _end_case(self, why_skipped: str) -> None:
        self._report(RECOVERY)
        has_failed = self._fail_fast.has_failed
        if self._verdict is Verdict.INVALID or not (has_failed or self._is_ignored):
            super()._end_case(why_skipped)
            return
        cause = StopCause.VIOLATION if has_failed else StopCause.IGNORED
        self._record_stop(f"the run was already {self._verdict}", cause)
        if has_failed or not self.why_not_serving:
            self._recovery.run()

    def _restart_all(self) -> None:
        if self._fail_fast.has_failed:
            self._record_stop(f"the run was already {self._verdict}", StopCause.VIOLATION)
        else:
            super()._restart_all()

    @property
    def _is_ignored(self) -> bool:
        names = {str(found.signature) for found in self._fail_fast.violations}
        return bool(names) and all(is_covered(name, self._search.ignored) for name in names)

    def _run_with_modifier(self, round_: Round, context: RoundContext) -> str:
        # The rest of a step restores its node, and the waits after a round give a node its deadline.
        self._may_give_up = not isinstance(round_, Sweep)
        try:
            return super()._run_with_modifier(round_, context)
        finally:
            self._may_give_up = False

    def _is_serving(self) -> bool:
        """Return whether the cluster has just acknowledged a write, so that no deadline of an outage is running."""
        writes = self._cluster.history.writes
        return bool(writes) and writes[-1].completed_s > self._cluster.now_s - LONG_WAIT_S and not self._verdict

    def _on_long_wait(self) -> None:
        self._fail_fast.check_if_due()
        # Otherwise a round that waits for minutes looks cheap meanwhile, and another case begins it too.
        self._charge(until_s=self._cluster.now_s)
        if self._may_give_up and time.time() >= self._search.ends_at and self._is_serving():
            raise WaitTimeoutError("gave up a wait, because the search's time was over")
        # After an outage, the cluster must get its time to return, or nothing would be read back.
        is_final = self._fail_fast.certain == self._fail_fast.violations and self._verdict is not Verdict.OUTAGE
        if is_final and self._is_ignored:
            self._cluster.waits.on_long_wait = None
            raise WaitTimeoutError(f"gave up a wait, because the run was already {self._verdict}")

    def _report(self, activity: str, seconds: float | None = None, pair: str = "") -> None:
        """Report to the search that `activity`, a round or phase, begins, or has taken `seconds` more."""
        search = self._search
        is_idle = self._cluster.waits.is_idle
        event = CaseEvent(self._backend.plan.seed, activity, seconds=seconds, pair=pair, is_idle=is_idle)
        counting = (
            found for found in self._fail_fast.violations if not is_covered(str(found.signature), search.ignored)
        )
        if worst := next(counting, None):
            event = event._replace(verdict=worst.verdict, is_repeat=search.has_found(worst))
        search.events.append(event)
