"""One step of a sweep over an activity's file syscalls.

    prepare -> the activity, with the fault at one syscall -> restart, read
            -> prepare -> the activity without a fault      -> restart, read

The first reads come before anything can repair the node. The second are for leftovers of the fault, such as a temporary
file, which often do harm only when the activity meets them. In a search, the next step can stand in for that
repetition (`StepChain`).
"""

import functools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Unpack

from bench.api import Cluster, FailedFsync, FileSyscall, FullDisk, Put, RoundContext
from bench.cluster.round_engine.fault_round import ROUNDS_ATTRIBUTE
from bench.cluster.round_engine.sweep import END, OCCURS, ORDINALS, STOPS, CallStep, CallSweep, Traits
from bench.scenarios.round_helpers import FAULTS_AT_CALLS, FaultAtCall
from bench.scenarios.rounds.sweeps.follower import NEEDS, Follower

FAULT_WEIGHTS = {"kill": 3, "power_loss": 2, "failed_fsync": 3, "full_disk": 1}
QUIET_S = 0.15
"""An activity has ended once its node has reached no new step for this long. It may clean up in the background."""
REACTION_S = 0.3
"""The time in which a node may exit after a disk error, before the timeout scale."""

Activity = Callable[[Follower], Iterator[None]]
"""A function that prepares the node, yields, and then makes the node do something that changes its files."""


def sweep(
    does: str, *, needs: Sequence[str] = (), weight: int = 1, in_bare_majority: bool = False, **traits: Unpack[Traits]
) -> Callable[[Activity], Callable[..., None]]:
    """Declare an `Activity` as a family of sweeps, with a variant for each fault.

    `does` names the activity in a failure, as in "installed a snapshot". With `in_bare_majority`, only a bare majority
    with the node gets the writes, and the node must hand them on to the next.
    """

    def declare(activity: Activity) -> Callable[..., None]:
        @functools.wraps(activity)
        def run(cluster: Cluster, context: RoundContext, fault: str) -> None:
            _Step(Follower(cluster, context), activity, fault, in_bare_majority=in_bare_majority).run()

        del run.__wrapped__  # A round's parameters are read from its signature.
        vars(run)[ROUNDS_ATTRIBUTE] = tuple(
            CallSweep(run, does, fault, [*NEEDS, "file_syscalls", *needs, fault], weight * share, **traits)
            for fault, share in FAULT_WEIGHTS.items()
        )
        return run

    return declare


class _Step:
    def __init__(self, follower: Follower, activity: Activity, fault: str, *, in_bare_majority: bool) -> None:
        self._follower = follower
        self._cluster = follower.cluster
        self._context = follower.context
        self._node = follower.node
        self._activity = activity
        self._fault = fault
        self._in_bare_majority = in_bare_majority
        self._wanted = CallStep.parse(follower.context.planned.point)
        self._occurrences = Counter[str]()
        self._reached: list[CallStep] = []
        self._trigger = FaultAtCall(self._cluster, self._node, fault, self._selects)

    def run(self) -> None:
        follower = self._follower
        if self._in_bare_majority:
            self._context.partition(follower.sides.far)
        self._interrupt_activity()
        may_have_leftovers = self._trigger.has_fired if self._fault in STOPS else self._end_disk_fault()
        if self._in_bare_majority:
            follower.restart_in_bare_majority()
        else:
            follower.restart()
        is_confirmed = self._has_installed() or follower.lag is None
        # A fault can end an installation before the node reports it. A run without a fault then shows that one begins.
        is_confirmed |= self._trigger.has_fired and self._context.chain.has_installed
        if may_have_leftovers:
            follower.follow()
            if not (is_confirmed and follower.leave_to_next_step()):
                self._repeat_activity()
                is_confirmed |= self._has_installed()
        if follower.lag:
            follower.observe_snapshot(is_confirmed)

    def _has_installed(self) -> bool:
        """Return whether the node was seen to get a snapshot since it last missed a compaction."""
        is_seen = self._follower.lag is not None and self._follower.lag.got_snapshot()
        self._context.chain.has_installed |= is_seen
        return is_seen

    def _selects(self, call: FileSyscall) -> bool:
        self._occurrences[call.pattern] += 1
        step = CallStep(call.pattern, self._occurrences[call.pattern])
        if step.occurrence <= len(ORDINALS):
            self._reached.append(step)
        return step == self._wanted

    def _is_interrupted(self) -> bool:
        if not self._trigger.has_fired:
            return False
        return self._fault in STOPS or self._cluster.has_hit(self._node) or not self._cluster.is_running(self._node)

    def _interrupt_activity(self) -> None:
        """Run the activity with the fault at the wanted step. If that never comes, a stop follows the last step."""
        cluster = self._cluster
        phases = self._activity(self._follower)
        next(phases)
        self._follower.is_interrupted = self._is_interrupted
        with self._trigger.armed():
            next(phases, None)
            self._wait_until_quiet()
        self._follower.is_interrupted = lambda: False
        if not self._trigger.has_fired:
            self._context.listed_steps = (END, *map(str, self._reached))
            if self._wanted:
                self._context.step = f"the node did not reach {self._wanted.phrase}"
            if self._fault == "power_loss":  # It also takes the unsynced data of a node that has shut down.
                cluster.begin(FAULTS_AT_CALLS[self._fault](self._node))
        is_stop_at_end = self._wanted is None and self._fault in STOPS  # With a disk fault, that run only lists.
        self._context.observe(OCCURS, self._trigger.has_fired or is_stop_at_end)

    def _wait_until_quiet(self) -> None:
        count = -1
        while count < len(self._reached) and not self._is_interrupted():
            count = len(self._reached)
            self._cluster.wait(QUIET_S, until=self._is_interrupted)

    def _end_disk_fault(self) -> bool:
        """Let the node react to its disk error, and heal the disk. Return whether any call has failed.

        A node that carries on gets more writes, which put what it has skipped beyond the reach of a replay of its log.
        """
        cluster = self._cluster
        node = self._node
        has_hit = self._trigger.has_fired and cluster.has_hit(node)
        reaction_s = REACTION_S * cluster.plan.settings.wait_factor
        has_exited = has_hit and cluster.wait(reaction_s, until=lambda: not cluster.is_running(node))
        if has_exited or not cluster.is_running(node):
            self._follower.kill()  # Otherwise the end of the fault would start it.
        cluster.injector.heal([node], lambda fault: isinstance(fault, FailedFsync | FullDisk))
        if not has_hit:  # The rest of the activity may need no space.
            self._context.needs.discard(self._fault)
        elif cluster.is_running(node):
            self._use_survivor()
        return has_hit

    def _use_survivor(self) -> None:
        """Write, and read the node's keys if it catches up. It need not, because it may wait for a restart."""
        cluster = self._cluster
        follower = self._follower
        patience_s = 2 * self._context.election_s
        leader = cluster.leader() if cluster.supports("leader") else follower.sides.leader
        if leader is None:
            return
        cluster.wait(patience_s, until=cluster.send(leader, Put(follower.new_key(), "kept")))
        has_caught_up = cluster.wait(patience_s, until=lambda: cluster.caught_up(self._node))
        if has_caught_up and not self._in_bare_majority and cluster.supports("applied_index", "local_reads"):
            follower.read_keys()

    def _repeat_activity(self) -> None:
        follower = self._follower
        follower.is_repeating = True
        for _ in self._activity(follower):
            pass
        follower.restart()
