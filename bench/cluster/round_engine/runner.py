"""The runner of a case's rounds on one cluster.

    start the load -> for each round: run, heal, wait for service and views, compare
                   -> recovery phase -> restart all nodes -> recovery phase

The load rests during consecutive steps of sweeps, each of which heals and compares by itself. The checks also run
meanwhile (`bench.cluster.backend.fail_fast`).
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

from msgspec.structs import replace

from bench import option_name
from bench.checkers.outages.liveness import recovery_deadline_s
from bench.cluster.cluster import Cluster
from bench.cluster.other_workloads import recover_all_workloads
from bench.cluster.recovery.convergence import differing_views
from bench.cluster.recovery.phase import RecoveryPhase
from bench.cluster.round_engine.cluster import RoundCluster
from bench.cluster.round_engine.context import RoundContext, StepChain
from bench.cluster.round_engine.fault_round import Round
from bench.cluster.round_engine.load import BackgroundClients
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.cluster.round_engine.sweep import MAX_ATTEMPTS, Sweep, has_tried_step
from bench.core.case import LoadSize, PlannedRound, Rounds
from bench.core.errors import (
    FailFastError,
    NoSuchNodeError,
    UnknownNodeError,
    UnsupportedError,
    ViolationError,
    WaitTimeoutError,
)
from bench.core.operations import Access
from bench.core.timeline import DumpReason, HalfClosed, RoundEnded, RoundsPlanned, RoundsStopped, StopCause, select
from bench.core.user_code.tracebacks import without_pytest
from bench.core.verdict import Verdict
from bench.core.workload import Workload
from bench.verdicts.checklist import RESTART_OF_ALL
from faults.disk.file_syscalls import FileSyscall
from faults.errors import UserError
from faults.kinds import Kill
from faults.phrases import listed

WARM_UP_WRITES = 3
"""The writes per node before the first round. They give the latency, and show whether followers serve."""
VIEWS_MARGIN_S = 1.0
"""A margin, because a wait rounds the recovery time of nodes and links, and the checker does not."""
STOPPED_AT_VIOLATION = "the run stopped at its violation"
SHORT_HEAL_ELECTIONS = 3
"""The time for a healed cluster to resume service, in elections, if a longer wait would prove nothing new."""


class NeverServedError(UserError):
    """A new cluster acknowledged no write, so neither the rounds nor the recovery phase can run."""


class RoundRunner:
    """The runner of rounds on one cluster. Creating it starts the load, and raises UserError if no writes succeed."""

    def __init__(self, cluster: Cluster, workload: Workload, size: LoadSize) -> None:
        self._backend = cluster.backend
        self._fail_fast = cluster.backend.fail_fast
        self._clients = BackgroundClients(cluster, workload, size)
        self._cluster = RoundCluster(cluster, self._clients)
        self._recovery = RecoveryPhase(self._backend, cluster.injector, workload)
        self._tried_points = defaultdict[str, Counter[str]](Counter)
        """`CrashPoints.tried`, by the name of the round."""
        self._stops_at_violation = False
        """`RoundEnded.stopped_at_violation` of the current round, if it were to end now."""
        self._chain = StepChain()
        self._ended: RoundEnded | None = None
        """The record of the last round."""
        self.why_not_serving = ""
        """Why the cluster can run no further round, or ""."""
        if self._backend.state.is_forming:  # The first round starts the nodes.
            self._clients.restart()
        else:
            self._warm_up()

    def _warm_up(self) -> None:
        if self._cluster.supports("workload"):
            self._start_load()
        self._backend.stacks.dump(DumpReason.HEALTH)

    def _start_load(self) -> None:
        clients = self._clients
        writes = self._cluster.history.writes
        clients.restart()
        try:
            self._cluster.wait_until(lambda: writes, "the new cluster acknowledges a write")
            clients.adapt_timeout()
            self._cluster.wait_for_writes(WARM_UP_WRITES * len(clients.nodes))
            clients.adapt_timeout()
        except WaitTimeoutError as error:
            advice = f"check the client and the nodes' logs, or raise {option_name('timeout-scale')}"
            problem = f"{error.problem} ({self._describe_start()}); {advice}"
            if writes:
                raise UserError(problem) from None
            raise NeverServedError(f"the cluster never started: {problem}") from None
        clients.all_serve = {write.node for write in writes} == set(clients.nodes)

    def _describe_start(self) -> str:
        failed = [op for op in self._backend.history if op.request.access is Access.WRITE and not op.ok]
        errors = Counter(op.reason or "no response" for op in failed)
        facts = [f"most common error: {error}" for error, _ in errors.most_common(1)]
        facts += [f"{node}: {status or 'no status'}" for node, status in self._backend.statuses().items()]
        if half_closed := next(select(self._backend.timeline, HalfClosed), None):
            facts.append(half_closed.effect)
        return "; ".join(facts)

    # A case

    def run_case(self, body: Rounds, rounds: Mapping[str, Round]) -> None:
        """Run the rounds that `body` plans, and then the recovery phase. `rounds` has their definitions, by name."""
        why_stop = ""
        why_skipped = ""
        for planned in self._with_whole_sweeps(self._plan_rounds(body), rounds):
            if why_stop:
                why_skipped = why_stop
                break
            problem = self.run(planned, rounds[planned.name])
            if problem or self.why_not_serving:
                self._fail_fast.check()
            else:
                self._fail_fast.check_if_due()
            why_stop = self.why_not_serving
            if self._verdict and (self._should_stop(bool(problem)) or body.repeat > 1):
                why_stop = f"the run was already {self._verdict}"
        self._resume_load()
        self._cluster.injector.outside_changes.refuse()
        self._fail_fast.check()
        self._end_case(why_skipped)

    def _with_whole_sweeps(self, plan: Iterable[PlannedRound], rounds: Mapping[str, Round]) -> Iterator[PlannedRound]:
        """Yield the planned rounds. For a sweep without a point, yield its first step and then those that it lists."""
        for planned in plan:
            sweep = rounds[planned.name]
            if planned.point or not isinstance(sweep, Sweep):
                yield planned
                continue
            steps = [sweep.first_step]
            for step in steps:  # The first step adds the others.
                for _ in range(MAX_ATTEMPTS):
                    yield replace(planned, point=step)
                    assert self._ended is not None
                    listed = sweep.steps(self._ended.points) if step == sweep.first_step else [step]
                    steps += [other for other in listed if other not in steps]
                    if has_tried_step(self._ended) or (self._ended.points and step not in listed):
                        break

    def _rest_load(self) -> None:
        if not self._clients.is_resting:
            self._clients.set_resting(True)
            self._cluster.wait(self._clients.timeout_s)  # For the last requests.

    def _resume_load(self) -> None:
        if self._clients.is_resting:
            self._clients.set_resting(False)

    @property
    def _verdict(self) -> Verdict | None:
        return next((violation.verdict for violation in self._fail_fast.violations), None)

    # The decisions that a subclass may override

    def _plan_rounds(self, body: Rounds) -> Iterable[PlannedRound]:
        """Return the rounds to run, with repetitions. Record the planned number, to detect a run that ends early."""
        self._backend.timeline.record(RoundsPlanned(self._cluster.now_s, len(body.rounds)))
        repeatable = body.rounds[1:] if self._backend.state.is_forming else body.rounds
        return body.rounds + repeatable * (body.repeat - 1)

    def _should_stop(self, _is_incomplete: bool, /) -> bool:
        """Return whether the violations so far make further rounds useless."""
        return self._verdict is Verdict.INVALID

    def _shortens_heal_wait(self, is_incomplete: bool) -> bool:
        """Return whether to shorten the wait for recovery after a round, because the run has already failed."""
        return is_incomplete and self._fail_fast.has_failed and self._verdict is not Verdict.CRASH

    def _end_case(self, why_skipped: str) -> None:
        """Check recovery, and again after a full restart unless INVALID. `why_skipped` says why rounds were omitted."""
        if self._verdict is Verdict.INVALID:
            self._record_stop(f"the run was already {self._verdict}", StopCause.INVALID)
            # The reads tell a stale read from a lost write. A diverged cluster would block every further step.
            self._recovery.run()
            return
        if why_skipped:
            self._record_stop(why_skipped)
        self.end()

    def _record_stop(self, why: str, cause: StopCause | None = None) -> None:
        self._backend.timeline.record(RoundsStopped(self._cluster.now_s, why, cause))

    def end(self) -> None:
        """Run the recovery phase. If it passes, restart all nodes if possible, and run it again to test durability."""
        is_allowed = set(RESTART_OF_ALL).isdisjoint(self._backend.left_out)
        can_restart = is_allowed and all(map(self._backend.supports, RESTART_OF_ALL))
        if not can_restart:
            recover_all_workloads(self._backend, self._recovery)
        elif self._recovery.run(precedes_restart=True):
            self._fail_fast.check()
            self._restart_all()

    def _restart_all(self) -> None:
        self._cluster.annotate("restarting all nodes, to read again what is on their disks")
        self._cluster.begin(Kill(tuple(self._backend.membership().members)))
        recover_all_workloads(self._backend, self._recovery)

    # One round

    def run(self, planned: PlannedRound, round_: Round) -> str:
        """Run one round and heal its faults. Return why it did not complete, or "".

        A timeout, a missing capability or an absent node only leaves the round incomplete. Other errors are re-raised.
        """
        cluster = self._cluster
        starts_nodes = self._backend.state.is_forming
        context = RoundContext(cluster, planned, round_.declared_needs, self._tried_points[planned.name])
        context.chain = self._chain
        cluster.annotate(f"the round `{planned.pair}` begins")
        problem = STOPPED_AT_VIOLATION
        self._stops_at_violation = True
        self._fail_fast.open_round = lambda: self._end_record(context, problem)
        try:
            with self._backend.processes.supervised():
                if isinstance(round_, Sweep):
                    self._rest_load()
                else:
                    self._resume_load()
                problem = self._run_with_modifier(round_, context)
                if problem:  # A wait that has timed out may have proven an outage.
                    self._fail_fast.check()
                if problem or cluster.injector.active() or not isinstance(round_, Sweep):
                    self._resume_load()
                    is_short = self._shortens_heal_wait(bool(problem))
                    with cluster.injector.outside_changes.refused():
                        self._heal_and_wait(planned.name, context.began_s, is_short=is_short)
        except FailFastError:
            self._backend.timeline.record(self._end_record(context, problem))
            raise
        except KeyboardInterrupt:
            self._backend.timeline.record(self._end_record(context, problem and "it was interrupted"))
            raise
        finally:
            self._fail_fast.open_round = None
        self._ended = self._end_record(context, problem)
        self._backend.timeline.record(self._ended)
        if starts_nodes and not self.why_not_serving:
            self._warm_up()
        return problem

    def _run_with_modifier(self, round_: Round, context: RoundContext) -> str:
        """Run the round with its planned extra faults or load, if any. Return why the round did not complete, or ""."""
        cluster = self._cluster

        def collect(node: str, call: FileSyscall) -> bool:
            context.file_syscalls.append((cluster.now_s, node, call))
            return False

        try:
            with ExitStack() as stack:
                if cluster.supports("file_syscalls"):
                    stack.enter_context(cluster.watch_files(collect))
                if context.planned.modifier:
                    modifier = contextmanager(MODIFIERS[context.planned.modifier].function)
                    stack.enter_context(modifier(cluster, context))
                round_.run(cluster, context)
        except BaseException as raised:
            error = without_pytest(raised)
            is_refused = isinstance(error, UnsupportedError) and self._fail_fast.has_failed
            self._stops_at_violation = is_refused or isinstance(raised, FailFastError)
            if isinstance(error, ViolationError) or not isinstance(error, Exception):
                raise
            if failed := _assertion_before(raised):
                self._record_failure(context, failed)
                raise failed from None
            if problem := _why_incomplete(error):
                return self._backend.state.secrets.hide(problem)
            self._record_failure(context, error)
            raise
        self._stops_at_violation = False
        return ""

    def _record_failure(self, context: RoundContext, error: Exception) -> None:
        why = "its assertion failed" if isinstance(error, AssertionError) else f"it raised {type(error).__name__}"
        self._backend.timeline.record(self._end_record(context, why))
        self._record_stop(f"in {context.planned.name}, {why}", StopCause.ERROR)

    def _end_record(self, context: RoundContext, problem: str) -> RoundEnded:
        return RoundEnded(
            self._cluster.now_s,
            since_s=context.began_s,
            round=replace(context.planned, point=context.crash_points.chosen),
            missed=problem,
            points=context.listed_steps or tuple(sorted(context.crash_points.seen)),
            observations=tuple(context.observations.items()),
            needs=tuple(sorted(context.needs)),
            has_stand_in=context.has_stand_in,
            failovers_s=tuple(context.failovers_s),
            stopped_at_violation=self._stops_at_violation,
            step=context.step,
        )

    def _heal_and_wait(self, name: str, began_s: float, *, is_short: bool) -> None:
        """Heal after the round `name`, wait for service, and compare replicas. On failure, set `why_not_serving`."""
        backend = self._backend
        backend.check_clients()
        self._cluster.injector.finish_applications()
        while self._cluster.background_clients:  # Those that the round has started.
            self._cluster.background_clients.pop().stop()
        self._cluster.end_faults()
        backend.deferred_start.finish()
        membership = backend.membership()
        members = [node for node in membership.members if not membership.was_asked_to_leave(node, backend.now_s)]
        timeout_s = SHORT_HEAL_ELECTIONS * self._cluster.election_s if is_short else None
        try:
            has_written = self._cluster.writes_condition(1)
            self._wait_until_rejoined(backend.state.with_clients(members), timeout_s)
            if backend.supports("workload"):
                self._cluster.wait_until(has_written, "the healed cluster serves", timeout_s)
            self._wait_until_views_agree()
        except WaitTimeoutError as error:
            self.why_not_serving = f"after {name}, the bench {error.problem}"
            return
        self._clients.adapt_timeout()
        self._clients.queue_spot_checks(began_s)
        if missing := sorted({*backend.processes.reap(), *self._cluster.others(*members)}):
            self.why_not_serving = f"after {name}, {listed(missing)} may have exited or left the cluster"
            return
        self._clients.compare_replicas(began_s)

    def _wait_until_views_agree(self) -> None:
        """Wait until the nodes agree on the members and the leader, or until their disagreement counts as an outage."""
        backend = self._backend
        if backend.supports("leader") or backend.supports("members"):
            settings = backend.plan.settings
            timeout_s = (recovery_deadline_s(settings) + VIEWS_MARGIN_S) / settings.wait_factor
            self._cluster.wait_until(lambda: not differing_views(backend), "the nodes' views agree", timeout_s)

    def _wait_until_rejoined(self, nodes: Sequence[str], timeout_s: float | None) -> None:
        """Wait until each node that has not exited acknowledges a write, or names a leader if only leaders serve."""
        cluster = self._cluster
        has_written = {node: cluster.writes_condition(1, node) for node in nodes}

        def is_back(node: str) -> bool:
            if node in self._backend.processes.reap():
                return True
            if self._clients.all_serve:
                return has_written[node]()
            status = cluster.status(node)
            return status is not None and (bool(status.leader) or not cluster.supports("leader"))

        for node in nodes:
            cluster.wait_until(partial(is_back, node), f"{node} is back", timeout_s)
        if not self._clients.all_serve:  # A follower names its leader before it has caught up.
            cluster.wait(cluster.election_s / 2, until=cluster.writes_condition(10))


def _why_incomplete(error: Exception) -> str | None:
    """Return the message of an error that only leaves a round incomplete, such as a timeout, or None for any other."""
    if isinstance(error, WaitTimeoutError):
        return error.problem
    is_absent = isinstance(error, UnsupportedError | NoSuchNodeError) and not isinstance(error, UnknownNodeError)
    return str(error) if is_absent else None


def _assertion_before(error: BaseException) -> AssertionError | None:
    """Return the AssertionError that `error` has masked, as when a `finally` block raises, or else None."""
    earlier = error.__context__
    while earlier is not None and not isinstance(earlier, AssertionError):
        earlier = earlier.__context__
    return earlier
