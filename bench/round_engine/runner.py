"""The runner of a case's rounds on one cluster.

    start the load -> for each round: play, heal, wait for service and views, compare
                   -> ending -> restart all nodes -> ending

The checks also run meanwhile (`bench.backend.lookout`).
"""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from bench.checkers.liveness import recovery_deadline_s
from bench.cluster.cluster import Cluster
from bench.core.case import LoadSize, PlannedRound, Rounds
from bench.core.errors import (
    NoSuchNodeError,
    UnknownNodeError,
    UnsupportedError,
    ViolationError,
    ViolationShownError,
    WaitTimeoutError,
)
from bench.core.operations import Access
from bench.core.timeline import Occasion, Overloaded, RoundEnded, RoundsPlanned, RoundsStopped, select
from bench.core.verdict import Verdict
from bench.core.workload import Workload
from bench.ending.convergence import differing_views
from bench.ending.ending import Ending
from bench.ending.obligations import RESTART_OF_ALL
from bench.round_engine.circumstances import in_circumstance
from bench.round_engine.cluster import RoundCluster
from bench.round_engine.context import Experience, RoundContext, usual_election_s
from bench.round_engine.load import BackgroundClients, Load, Mix
from bench.round_engine.search_context import ENDING, CaseEvent, SearchContext
from bench.user_code.tracebacks import without_pytest
from faults.disk.file_calls import FileCall
from faults.errors import UserError
from faults.kinds import Crash
from faults.phrases import listed
from faults.unpatched import time

OVERHEAD_SHARE = 0.2
"""The share of a case's time for its start and ending. Longer cases would try fewer sizes and settings."""
MAX_WRITES = 20_000
"""A longer history takes too long to check."""
MIN_ROUNDS = 14
"""Otherwise a system with a quick start and slow elections would play little but first and last rounds."""
LAST_ROUND_S = 5.0
"""The time before the end of a search at which a case turns to its last round, which is about a round's length."""
LAST_COMPARISON = 12
"""The size of the comparison of replicas after the last round, as a multiple of that after any other."""
WARM_UP_WRITES = 3
"""The writes per node before the first round. They give the latency, and show whether followers serve."""
VIEWS_MARGIN_S = 1.0
"""A wait rounds the time that nodes and links need to return, which the check does not."""
REST_S = 5.0
"""The pause of a case on an overloaded machine, which is as long as one measurement of the load."""
STOPPED_AT_VIOLATION = "the run stopped at its violation"
SHORT_SETTLING_ELECTIONS = 3
"""The time that a healed cluster gets to serve, if a longer wait would prove nothing new."""


class RoundFunction(NamedTuple):
    """The code of a round, and the capabilities that it declares."""

    call: Callable[[Cluster, RoundContext], None]
    needs: Sequence[str]


class NeverServedError(UserError):
    """A new cluster that acknowledged no write, so that no round can begin and nothing needs an ending."""


class RoundRunner:
    """The runner of rounds on a started cluster. Raises UserError if that acknowledges no write."""

    def __init__(self, cluster: Cluster, workload: Workload, size: LoadSize) -> None:
        self._backend = cluster.backend
        self._lookout = cluster.backend.lookout
        self._search: SearchContext | None = None
        self._workload = workload
        self._clients = BackgroundClients(cluster, workload, size)
        self._cluster = RoundCluster(cluster, self._clients)
        self._experience = Experience()
        self._start_s = cluster.now_s
        """The time that the cluster took to start."""
        self.why_not_serving = ""
        """Why the cluster can play no further round, or ""."""
        self._starts_nodes = self._backend.is_forming
        """Whether the next round is one that starts the nodes."""

        if self._starts_nodes:
            self._clients.restart()
        else:
            self._warm_up()

    def _warm_up(self) -> None:
        if self._cluster.supports("workload"):
            self._start_load()
        self._backend.stacks.dump(Occasion.HEALTH)

    def _start_load(self) -> None:
        clients = self._clients
        writes = self._cluster.history.writes
        clients.restart()
        try:
            self._cluster.wait_until(lambda: writes, "the new cluster acknowledges a write")
            clients.follow_latency()
            self._cluster.wait_for_writes(WARM_UP_WRITES * len(clients.nodes))
            clients.follow_latency()
        except WaitTimeoutError as error:
            advice = "check the client and the nodes' logs, or raise --patience"
            problem = f"{error.problem} ({self._describe_start()}); {advice}"
            if writes:
                raise UserError(problem) from None
            raise NeverServedError(f"the cluster never started: {problem}") from None
        clients.note_serving_nodes()

    def _describe_start(self) -> str:
        """Return the most common error of the writes so far, and each node's status."""
        failed = [op for op in self._backend.history if op.request.access is Access.WRITE and not op.ok]
        errors = Counter(op.reason or "no response" for op in failed)
        facts = [f"most common error: {error}" for error, _ in errors.most_common(1)]
        facts += [f"{node}: {status or 'no status'}" for node, status in self._backend.statuses().items()]
        if hint := self._backend.links.startup_hint():
            facts.append(hint)
        return "; ".join(facts)

    @property
    def _election_s(self) -> float:
        return usual_election_s(self._cluster, self._experience.failovers_s)

    # A case

    def play_case(self, body: Rounds, rounds: Mapping[str, RoundFunction], search: SearchContext | None) -> None:
        """Play the case's rounds and its ending."""
        self._search = search
        if search:
            self._cluster.on_long_wait = partial(self._on_long_wait, search)
        self._backend.timeline.record(RoundsPlanned(self._cluster.now_s, 1 if search else len(body.rounds)))
        why_stop = ""
        why_skipped = ""
        repeatable = body.rounds[1:] if self._starts_nodes else body.rounds
        for planned in self._within(search, body) if search else body.rounds + repeatable * (body.repeat - 1):
            if why_stop:
                why_skipped = why_stop
                break
            self._report(planned.name, pair=planned.pair if planned.circumstance else "")
            since_s = self._cluster.now_s
            missed = self.play(planned, rounds[planned.name])
            # The search charges a round for its finding. With the wait for an outage too, it would hardly play again.
            has_stalled = bool(missed) and self._verdict is Verdict.OUTAGE
            self._report(planned.name, 0.0 if has_stalled else self._cluster.now_s - since_s)
            if missed or self.why_not_serving:
                self._lookout.look()
            else:
                self._lookout.look_if_due()
            why_stop = self.why_not_serving
            # An outage that made this round time out would do the same to the next ones.
            is_blocked = bool(search and missed and self._verdict is Verdict.OUTAGE)
            is_decided = self._verdict is Verdict.INVALID or is_blocked or self._is_set_aside
            if self._verdict and (is_decided or body.repeat > 1):
                why_stop = f"the run was already {self._verdict}"
        if not why_stop:  # The ending reads a node's own copy only if statuses show that the node has caught up.
            with self._clients.mixed(Mix(fast=False)):  # These many reads would each queue behind the fast clients.
                self._clients.compare_replicas(0.0, LAST_COMPARISON)
        self._lookout.look()
        self._report(ENDING)
        self._end_case(why_skipped)

    @property
    def _verdict(self) -> Verdict | None:
        """The verdict of the worst violation so far, if there is one."""
        return next((found.verdict for found in self._lookout.violations), None)

    @property
    def _is_set_aside(self) -> bool:
        """Whether there are violations, and the search has set all of them aside."""
        names = {str(found.situation) for found in self._lookout.violations}
        return bool(names and self._search and names.issubset(self._search.set_aside))

    def _on_long_wait(self, search: SearchContext) -> None:
        self._lookout.look_if_due()
        may_have_failed = self._verdict or not self._cluster.injector.active()
        if may_have_failed and not self._is_set_aside and time.time() >= search.ends_at:
            self._report(ENDING)  # No round follows. A search that is overdue interrupts a round, but no ending.
        # After an outage, the cluster must get its time to return, or nothing would be read back.
        is_final = self._lookout.certain == self._lookout.violations and self._verdict is not Verdict.OUTAGE
        if is_final and self._is_set_aside:
            self._cluster.on_long_wait = None
            raise WaitTimeoutError(f"gave up a wait, because the run was already {self._verdict}")

    def _report(self, activity: str, seconds: float | None = None, pair: str = "") -> None:
        """Report to the search that an activity begins, or has taken `seconds`."""
        search = self._search
        if search is None:
            return
        event = CaseEvent(self._backend.plan.seed, activity, seconds=seconds, pair=pair)
        counting = (found for found in self._lookout.violations if str(found.situation) not in search.set_aside)
        if worst := next(counting, None):
            event = event._replace(verdict=worst.verdict, is_known=search.has_found(str(worst.situation)))
        search.report(event)

    def _end_case(self, why_skipped: str) -> None:
        """Play the whole ending, or only its reads if the verdict is known and needs no explanation."""
        timeline = self._backend.timeline
        is_proof = self._verdict is Verdict.INVALID
        if is_proof or self._is_set_aside:
            why = f"the run was already {self._verdict}"
            timeline.record(RoundsStopped(self._cluster.now_s, why, by_proof=is_proof, is_set_aside=not is_proof))
            # The reads tell a stale read from a lost write. A diverged cluster would stall every further step.
            if is_proof or not self.why_not_serving:
                Ending(self._backend, self._cluster.injector, self._workload).run()
            return
        if why_skipped:
            timeline.record(RoundsStopped(self._cluster.now_s, why_skipped))
        self.end()

    def _within(self, search: SearchContext, body: Rounds) -> Iterator[PlannedRound]:
        """Yield rounds until the start and the ending have become a small share of the time, and then the last one.

        A case continues if the search has too little time left for another case. After the search's deadline, only a
        case's first round begins.
        """
        for name, point in search.points:
            self._experience.crash_points[name][point] += 1
        # The ending kills all nodes, and waits for their start, their election and the final reads.
        ending_s = 1 + self._start_s + 2 * self._election_s + self._clients.final_reads_s
        worthwhile_s = (self._start_s + ending_s) / OVERHEAD_SHARE
        played = 0

        def has_time() -> bool:
            left_s = search.ends_at - time.time()
            is_short = played < MIN_ROUNDS or self._cluster.now_s < worthwhile_s - ending_s
            has_room = len(self._cluster.history.writes) < MAX_WRITES
            return (is_short or left_s < worthwhile_s) and has_room and left_s > LAST_ROUND_S

        for planned in search.order(body, self._cluster.plan.seed, has_time, search.plays):
            yield planned
            played += 1
            if time.time() >= search.ends_at:
                return
            if search.has_other_case(self._cluster.plan.seed):
                self._rest_if_overloaded()

    def _rest_if_overloaded(self) -> None:
        """Leave the cores to the other cases for a while, because an overload casts doubt on their outages."""
        since_s = self._cluster.now_s - REST_S
        if any(overload.at_s > since_s for overload in select(self._backend.timeline, Overloaded)):
            with self._backend.processes.supervised(), self._clients.mixed(Mix(fast=False)):
                self._cluster.wait(REST_S)

    def end(self) -> None:
        """Play the ending. Repeat it after a restart of all nodes, because damage on a disk shows only then."""
        ending = Ending(self._backend, self._cluster.injector, self._workload)
        is_allowed = set(RESTART_OF_ALL).isdisjoint(self._backend.left_out)
        can_restart = is_allowed and all(map(self._backend.supports, RESTART_OF_ALL))
        is_in_service = ending.run(precedes_restart=can_restart)
        if is_in_service and can_restart:
            self._lookout.look()
            self._cluster.annotate("restarting all nodes, to read again what is on their disks")
            self._cluster.begin(Crash(tuple(self._backend.roster().members)))
            ending.run()

    # One round

    def play(self, planned: PlannedRound, function: RoundFunction) -> str:
        """Play one round and heal its faults. Return why it did not complete, or "".

        Any error of the round ends the case, unless it only shows that the cluster was not in the round's state.
        """
        cluster = self._cluster
        context = RoundContext(cluster, Load(cluster, self._clients), planned, function.needs, self._experience)
        cluster.annotate(f"the round {planned.pair} begins")
        missed = STOPPED_AT_VIOLATION
        self._lookout.open_round = lambda: self._end_of(planned, context, missed)
        try:
            with self._backend.processes.supervised():
                missed = self._call(planned, function, context)
                if missed:  # A wait that has timed out may have proven an outage.
                    self._lookout.look()
                # If the round has already waited in vain without any fault, the ending proves that outage sooner.
                is_stuck = bool(self._search) and not cluster.injector.active()
                has_failed = self._lookout.has_failed and self._verdict is not Verdict.CRASH
                is_short = self._is_set_aside or bool(missed and (is_stuck or has_failed))
                self._settle(planned.name, context.began_s, is_short=is_short)
        except ViolationShownError:
            self._backend.timeline.record(self._end_of(planned, context, missed))
            raise
        except KeyboardInterrupt:
            self._backend.timeline.record(self._end_of(planned, context, missed and "it was interrupted"))
            raise
        finally:
            self._lookout.open_round = None
        self._backend.timeline.record(self._end_of(planned, context, missed))
        if self._starts_nodes and not self.why_not_serving:
            self._starts_nodes = False
            self._warm_up()
        return missed

    def _call(self, planned: PlannedRound, function: RoundFunction, context: RoundContext) -> str:
        """Call the round's function, and return why it did not complete, or ""."""
        try:
            with self._collecting_file_calls(context), in_circumstance(planned.circumstance, self._cluster, context):
                function.call(self._cluster, context)
        except BaseException as raised:
            error = without_pytest(raised)
            if isinstance(error, ViolationError) or not isinstance(error, Exception):
                raise
            if failed := _assertion_before(raised):
                self._record_failure(planned, context, failed)
                raise failed from None
            if missed := self._why_missed(error):
                return missed
            self._record_failure(planned, context, error)
            raise
        return ""

    def _why_missed(self, error: Exception) -> str:
        """Return why the round has missed its state, or "" if the error is a failure or a mistake in the round."""
        if isinstance(error, WaitTimeoutError):
            return error.problem
        if isinstance(error, UnsupportedError):
            return str(error)
        is_absent = isinstance(error, NoSuchNodeError) and not isinstance(error, UnknownNodeError)
        return str(error) if is_absent else ""

    def _record_failure(self, planned: PlannedRound, context: RoundContext, error: Exception) -> None:
        why = "its assertion failed" if isinstance(error, AssertionError) else f"it raised {type(error).__name__}"
        self._backend.timeline.record(self._end_of(planned, context, why))
        self._backend.timeline.record(RoundsStopped(self._cluster.now_s, f"in {planned.name}, {why}", by_error=True))

    def _collecting_file_calls(self, context: RoundContext) -> contextlib.AbstractContextManager[None]:
        def collect(node: str, call: FileCall) -> bool:
            context.file_calls.append((self._cluster.now_s, node, call))
            return False

        if not self._cluster.supports("file_calls"):
            return contextlib.nullcontext()
        return self._cluster.watch_files(collect)

    def _end_of(self, planned: PlannedRound, context: RoundContext, missed: str) -> RoundEnded:
        return RoundEnded(
            self._cluster.now_s,
            since_s=context.began_s,
            round=replace(planned, point=context.crash_points.chosen),
            missed=missed,
            points=tuple(sorted(context.crash_points.seen)),
            observations=tuple(context.observations.items()),
            needs=tuple(sorted(context.needs)),
            has_stand_in=context.has_stand_in,
            failovers_s=tuple(context.failovers_s),
        )

    def _settle(self, name: str, since_s: float, *, is_short: bool) -> None:
        """Heal all faults, wait until every node is back, and read. A cluster that does not return ends the case."""
        backend = self._backend
        backend.check_clients()
        self._cluster.injector.finish_applications()
        while self._cluster.background_clients:  # Those that the round has started.
            self._cluster.background_clients.pop().stop()
        self._cluster.end_faults()
        backend.deferred_start.finish()
        roster = backend.roster()
        members = [node for node in roster.members if not roster.was_asked_to_leave(node, backend.now_s)]
        timeout_s = SHORT_SETTLING_ELECTIONS * self._election_s if is_short else None
        try:
            has_written = self._cluster.writes_condition(1)
            self._wait_until_back(backend.with_clients(members), timeout_s)
            if backend.supports("workload"):
                self._cluster.wait_until(has_written, "the healed cluster serves", timeout_s)
            self._wait_until_views_agree()
        except WaitTimeoutError as error:
            self.why_not_serving = f"after {name}, the bench {error.problem}"
            return
        self._clients.follow_latency()
        self._clients.review(since_s)
        if missing := sorted({*backend.processes.reap(), *self._cluster.others(*members)}):
            self.why_not_serving = f"after {name}, the cluster may lack {listed(missing)}"
            return
        self._clients.compare_replicas(since_s)

    def _wait_until_views_agree(self) -> None:
        """Wait long enough for `bench.checkers.views` to prove an outage."""
        backend = self._backend
        if backend.supports("leader") or backend.supports("members"):
            settings = backend.plan.settings
            timeout_s = (recovery_deadline_s(settings) + VIEWS_MARGIN_S) / settings.wait_factor
            self._cluster.wait_until(lambda: not differing_views(backend), "the nodes' views agree", timeout_s)

    def _wait_until_back(self, nodes: Sequence[str], timeout_s: float | None) -> None:
        """Wait until each node serves, or follows a leader if only leaders serve, or has exited for good."""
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
            cluster.wait(self._election_s / 2, until=cluster.writes_condition(10))


def _assertion_before(error: BaseException) -> AssertionError | None:
    """Return the failed assertion during whose cleanup the error was raised, as in a `finally` block, if any."""
    earlier = error.__context__
    while earlier is not None and not isinstance(earlier, AssertionError):
        earlier = earlier.__context__
    return earlier
