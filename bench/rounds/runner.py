"""One cluster's life under rounds.

    start the load -> for each round: steer, heal, wait for service, read -> ending -> restart all nodes -> ending

The checks also run between rounds, but only to end the life early. The run's verdict comes from its stored evidence.
"""

import contextlib
import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.cluster import Cluster
from bench.cluster.recovery import Recovery
from bench.core.case import Case, LoadSize, PlannedRound
from bench.core.errors import NoSuchNodeError, UnsupportedError, WaitTimeoutError
from bench.core.operations import Access
from bench.core.timeline import RoundEnded, RoundsPlanned, RoundsStopped
from bench.core.verdict import Finding, Verdict
from bench.core.workload import Workload
from bench.rounds.load import Load
from bench.rounds.steering import Steer, Steering
from bench.workloads import default_workload
from faults.errors import UserError
from faults.kinds import DamagedFile, Target
from faults.phrases import listed
from faults.unpatched import time

OVERHEAD_SHARE, CHECK_SHARE = 0.2, 0.05
"""The shares of a life for its start and ending, and for the checks between its rounds."""
MAX_WRITES = 20_000
"""A longer history takes too long to check."""
MIN_ROUNDS = 14
"""Otherwise a system with a quick start and slow elections would play little but first and last rounds."""
TRIES_ALONE = 3


class NeverServedError(UserError):
    """A new cluster that acknowledged no write, so that no round can begin and nothing needs an ending."""


@dataclass(frozen=True)
class Budget:
    """The limits and the memory of a search. Its cases play only as many of their rounds as are worth a start."""

    ends_at: float = math.inf
    """The time after which only a case's first round begins, in seconds since the epoch."""
    points: tuple[tuple[str, str], ...] = ()
    """The round and the crash point of each fault that earlier cases have placed at one."""
    progress: Path | None = None
    """A folder with a file for each running case, which names its present round."""


class RoundRunner:
    """The runner of rounds on a started cluster. Raises UserError if that acknowledges no write."""

    def __init__(self, cluster: Cluster, workload: Workload, size: LoadSize) -> None:
        self._cluster, self._backend, self._workload = cluster, cluster.backend, workload
        self._steering = steering = Steering(cluster, load := Load(cluster.backend, workload, size))
        self._backend.links.scans_rarely = True
        self._start_s, self._check_at_s = cluster.now_s, 0.0
        self.why_not_serving = ""
        """Why the cluster can play no further round, or ""."""
        load.start_slow_clients()
        try:
            steering.wait_until(lambda: load.writes, "the new cluster acknowledges a write")
            load.follow_latency()
            steering.wait_for_writes(3 * len(load.nodes))
            load.follow_latency()
        except WaitTimeoutError as error:
            problem = f"{error} ({self._describe_start()}); check the client and the nodes' logs, or raise --patience"
            if load.writes:
                raise UserError(problem) from None
            raise NeverServedError(f"the cluster never started: {problem}") from None
        steering.all_serve = {op.node for op in load.writes} == {*load.nodes}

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
    def _ending_s(self) -> float:
        """An estimate of the time for restarting all nodes, their election, and the final reads."""
        return 1 + self._start_s + 2 * self._steering.election_s + self._steering.load.final_reads_s

    def play(self, turn: PlannedRound, steer: Steer) -> str:
        """Play one round and heal its faults. Return why it did not complete, or ""."""
        steering, missed = self._steering, ""
        steering.begin_turn(turn)
        self._cluster.annotate(f"the round {turn.name} begins")
        with self._backend.processes.supervised():
            try:
                with steering.watching_files():
                    steer(steering)
            except WaitTimeoutError as error:
                missed = error.problem
            except (NoSuchNodeError, UnsupportedError) as error:
                missed = str(error)
            self._settle()
        seen = tuple(sorted(steering.points_seen))
        needs = tuple(sorted(steering.needs))
        observations = tuple(steering.observations.items())
        self._backend.timeline.record(
            RoundEnded(self._cluster.now_s, steering.since_s, steering.round, missed, seen, observations, needs)
        )
        return missed

    def play_case(
        self, case: Case, rounds: Mapping[str, Steer], check: Callable[[], Finding | None], budget: Budget | None
    ) -> None:
        """Play the case's rounds and its ending. `check` returns the worst violation so far."""
        timeline = self._backend.timeline
        timeline.record(RoundsPlanned(self._cluster.now_s, 1 if budget else len(case.rounds)))
        why_stop = ""
        for turn in self._within(budget, case) if budget else case.rounds * case.repeat:
            if why_stop:
                timeline.record(RoundsStopped(self._cluster.now_s, why_stop))
                break
            if budget and budget.progress:
                with contextlib.suppress(FileNotFoundError):  # The search may just have ended.
                    (budget.progress / str(case.seed)).write_text(turn.name)
            self.play(turn, rounds[turn.name])
            found = self._check_if_due(check)
            why_stop = self.why_not_serving
            if found and (found.verdict is Verdict.INVALID or case.repeat > 1):
                why_stop = f"the run was already {found.verdict}"
        found = check()
        if found and found.verdict is Verdict.INVALID:
            # The reads tell a stale read from a lost write. A diverged cluster would stall every further step.
            Recovery(self._backend, self._cluster.injector, self._workload).run(escalates=False)
        else:
            self.end()

    def _within(self, budget: Budget, case: Case) -> Iterator[PlannedRound]:
        """Yield rounds until the start and the ending have become a small share of the life, and then the last one.

        The end of the search stops all rounds but the first.
        """
        self._steering.tries.update(budget.points)
        until_s = (self._start_s + self._ending_s) / OVERHEAD_SHARE - self._ending_s
        for number, turn in enumerate(case.rounds, 1):
            is_young = number <= MIN_ROUNDS or self._cluster.now_s < until_s
            is_young &= len(self._steering.load.writes) < MAX_WRITES
            if is_young or number == len(case.rounds):
                yield turn
            if time.time() >= budget.ends_at:
                return

    def _check_if_due(self, check: Callable[[], Finding | None]) -> Finding | None:
        if (since_s := self._cluster.now_s) < self._check_at_s:
            return None
        found = check()
        self._check_at_s = since_s + (self._cluster.now_s - since_s) / CHECK_SHARE
        return found

    def _settle(self) -> None:
        """Heal all faults, wait until every node is back, and read. A cluster that does not return ends its life."""
        backend, steering = self._backend, self._steering
        backend.check_clients()
        targets: list[Target] = [*backend.nodes, *backend.links.faults.states]
        self._cluster.injector.heal(targets, lambda fault: not isinstance(fault, DamagedFile))
        roster = backend.roster()
        members = [node for node in roster.members if not roster.was_asked_to_leave(node, backend.now_s)]
        try:
            has_written = steering.written(1)
            steering.wait_until_back(*backend.with_clients(members))
            steering.wait_until(has_written, "the healed cluster serves")
        except WaitTimeoutError as error:
            self.why_not_serving = f"after {steering.round.name}, the bench {error}"
            return
        steering.load.follow_latency()
        steering.load.review(steering.since_s)
        if missing := sorted({*backend.processes.reap(), *self._cluster.others(*members)}):
            self.why_not_serving = f"after {steering.round.name}, the cluster may lack {listed(missing)}"

    def end(self) -> None:
        """Play the ending. Repeat it after a restart of all nodes, because damage on a disk shows only then."""
        backend = self._backend
        recovery = Recovery(backend, self._cluster.injector, self._workload)
        can_restart = all(map(backend.supports, ("crash", "restart", "full_restart")))
        is_in_service = recovery.run(precedes_restart=can_restart)
        if is_in_service and can_restart:
            self._cluster.annotate("restarting all nodes, to read again what is on their disks")
            self._steering.kill(*backend.roster().members)
            recovery.run()


def play_alone(name: str, steer: Steer, cluster: Cluster) -> None:
    """Play one round until it completes, and then the ending. Raises UserError if it never does."""
    runner = RoundRunner(cluster, default_workload(cluster.backend), LoadSize())
    cluster.timeline.record(RoundsPlanned(cluster.now_s, 1))
    for attempt in range(TRIES_ALONE):
        missed = runner.play(PlannedRound(name, TRIES_ALONE * cluster.plan.seed + attempt), steer)
        if not missed or runner.why_not_serving:
            break
    runner.end()
    if missed:
        raise UserError(f"the round did not reach its state: {missed}; run it again, or raise --patience")
