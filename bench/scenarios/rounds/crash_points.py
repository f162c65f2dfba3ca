"""Rounds that stop a node between two steps of a change to its files.

A kill at a random time almost never falls between two steps of a compaction. So these rounds watch a node's file
syscalls. Each kind of call, such as ``rename snap/*.tmp snap/*.snap``, is a *crash point*. A round tries one point, if
possible a new one. Its variant decides whether the node is killed after the call, loses power before it, or gets a full
disk.

Within the next majority, only this node has the newest writes, so a single kill can expose data loss. The point counts
as tried once that majority has served reads.
"""

from collections.abc import Callable
from fnmatch import fnmatchcase

from raft_bench.api import (
    Cluster,
    FileSyscall,
    Kill,
    PowerLoss,
    Reset,
    RoundContext,
    WaitTimeoutError,
    fault_round,
)
from raft_bench.round_helpers import (
    GETS_SNAPSHOT,
    TWO_COMPACTIONS,
    FaultAtCall,
    LaggingNode,
    fall_behind,
    is_destructive,
)

RISKY_CHANCE = 0.6
"""The probability of choosing a syscall that destroys or replaces old state. Below 1, so later ones are tried too."""
CHANCE_PER_TRIED_POINT = 0.04
MAX_OTHER_CHANCE = 0.2
"""The highest probability of choosing any other syscall. Those are frequent and early, so it grows from 0."""
IDLE_S = 0.4
"""A snapshot counts as installed once the node has made no file syscall other than syncs for this long."""

ChangeFiles = Callable[[Callable[[], bool]], None]
"""A function that makes a node change its files, and may return early once the given condition holds."""


class CrashPointTrigger:
    """A trigger that injects `fault` on `node` at a crash point: one kind of file syscall, such as a snapshot rename.

    A replay uses the crash point stored in the case. Otherwise it is drawn as the syscalls occur.
    """

    def __init__(self, cluster: Cluster, context: RoundContext, node: str, fault: str) -> None:
        self._cluster = cluster
        self._context = context
        self._points = context.crash_points
        self._node = node
        self._fault = fault
        self._wanted = self._points.chosen
        self._is_drawn: dict[str, bool] = {}
        self._previous_kind = ""
        self._trigger = FaultAtCall(cluster, node, fault, self._selects)

    def inject(self, change_files: ChangeFiles, prepare: Callable[[], object] | None = None) -> None:
        """Call `change_files` to make the node change its files, and inject the fault at one of those syscalls.

        The first attempt picks a new crash point at random, and the second picks the least tried one.

        `prepare` runs before each attempt, while syscalls are not watched. Raises WaitTimeoutError if the node never
        makes the syscall.
        """
        cluster = self._cluster
        trigger = self._trigger
        for _ in range(2):
            if prepare:
                prepare()
            with trigger.armed():
                change_files(lambda: trigger.has_fired)
                # A node may serve again while it still changes its files in the background.
                cluster.wait(self._context.election_s, until=lambda: trigger.has_fired)
            if trigger.has_fired or not self._points.seen:
                break
            least_tried = self._least_tried()
            self._wanted = self._wanted or least_tried
        if not trigger.has_fired:
            raise WaitTimeoutError(f"the node made no syscall {self._wanted or 'that changes its files in {data}'}")
        self._points.tried[self._points.chosen] += 1
        self._context.observe("the fault begins at a file syscall of the node")
        if self._fault == "full_disk":
            cluster.wait(0.5)  # The time for the node to handle the error.
            self._context.needs.discard("kill")  # The node may have exited.
            cluster.begin(Kill(self._node))

    def _selects(self, call: FileSyscall) -> bool:
        if self._fault == "kill" and call.kind == "sync":  # A kill leaves the same files before and after a sync.
            return False
        point = call.pattern
        self._points.seen.add(point)
        is_wanted = self._is_wanted(point)
        if is_wanted:
            self._points.chosen = point
        self._previous_kind = call.kind
        return is_wanted

    def _is_wanted(self, point: str) -> bool:
        if self._wanted:
            return point == self._wanted or fnmatchcase(point, self._wanted)
        if point not in self._is_drawn:  # One draw for each point, or frequent calls would always win.
            self._is_drawn[point] = not self._points.tried[point] and self._context.chance(self._chance_of(point))
        return self._is_drawn[point]

    def _chance_of(self, point: str) -> float:
        replaces_old_state = self._fault == "kill" and self._previous_kind in ("remove", "truncate")
        if is_destructive(point) or replaces_old_state:
            return RISKY_CHANCE
        return min(MAX_OTHER_CHANCE, CHANCE_PER_TRIED_POINT * len(self._points.tried))

    def _least_tried(self) -> str:
        seen = sorted(self._points.seen)
        self._context.rng.shuffle(seen)
        return min(seen, key=lambda point: (self._points.tried[point], not is_destructive(point)))


def crash_point_round(sources: str, **weights: int) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return a `fault_round` decorator with one variant per keyword: ``kill=2`` gives the fault "kill" weight 2."""
    return fault_round(
        needs=lambda fault: ["cut", "kill", "file_syscalls", "odd_size", fault],
        each={"fault": list(weights)},
        sources=sources,
        weight=lambda fault: weights[fault],
    )


@crash_point_round("ZOOKEEPER-2332, redisraft#43, PySyncObj's compaction", kill=2, power_loss=1)
def kill_while_serving(cluster: Cluster, context: RoundContext, fault: str) -> None:
    """Stop a node at one of the file syscalls of a compaction, and make the majority depend on it."""
    sides = context.divide()
    context.partition(sides.far)
    cluster.wait_for_writes(10)
    if context.chance(0.3):
        sides = sides.sharing_leader()
    trigger = CrashPointTrigger(cluster, context, sides.shared[0], fault)
    trigger.inject(lambda has_fired: context.load.compact(TWO_COMPACTIONS, until=has_fired))
    context.continue_without(sides.near)


@crash_point_round("VelesDB#898, ZooKeeper's purge", kill=2, power_loss=1, full_disk=1)
def kill_while_starting(cluster: Cluster, context: RoundContext, fault: str) -> None:
    """Restart a node, stop it again at one of the file syscalls of its recovery, and make the majority depend on it."""
    sides = context.divide()
    context.partition(sides.far)
    cluster.wait_for_writes(10)
    context.load.compact(context.rng.choice((0, 0, 1.3, 5)))
    node = sides.shared[0]
    trigger = CrashPointTrigger(cluster, context, node, fault)
    trigger.inject(lambda has_fired: rejoin(cluster, node, has_fired), prepare=lambda: cluster.begin(Kill(node)))
    context.continue_without(sides.near)


@crash_point_round(
    "ZOOKEEPER-2872 (with a power loss), ZOOKEEPER-3104, etcd#7628, RATIS-2507", kill=1, power_loss=3, full_disk=1
)
def kill_while_catching_up(cluster: Cluster, context: RoundContext, fault: str) -> None:
    """Keep a node away until it needs a snapshot, and stop it at a file syscall while it installs that snapshot.

    Sometimes the leader is killed too. The node then restarts, and leads.
    """
    sides = context.divide()
    node = sides.shared[0]

    def catch_up(has_fired: Callable[[], bool]) -> None:
        context.partition(context.divide(node).far)
        rejoin(cluster, node, has_fired)

    trigger = CrashPointTrigger(cluster, context, node, fault)
    lags: list[LaggingNode] = []
    trigger.inject(catch_up, prepare=lambda: lags.append(fall_behind(cluster, context, node)))
    if fault == "power_loss" and context.chance(0.75, "reset"):
        # Otherwise the leader may wait for the snapshot transfer to time out, which delays the test.
        cluster.begin(Reset(sources=(node,)))
    if context.chance(0.25):
        context.hard_stop(sides.leader, restart=True)
    cluster.start(node, wait=False)
    cluster.wait_for_writes()
    context.let_lead(node)
    lags[-1].observe_snapshot()


@fault_round(needs=["cut", "kill", "file_syscalls", "power_loss"], sources="etcd's old database", weight=4)
def power_loss_when_idle(cluster: Cluster, context: RoundContext) -> None:
    """Let a node install a snapshot while no client writes, and then cut its power.

    This finds a rename without a sync of its folder. Under load, the fsync of the next write would hide that mistake.
    """
    node = context.divide().shared[0]
    changes_s: list[float] = []

    def record_change(caller: str, call: FileSyscall) -> bool:
        if caller == node and call.kind != "sync":
            changes_s.append(cluster.now_s)
        return False

    lag = fall_behind(cluster, context, node)
    with context.load.only_reading(), cluster.watch_files(record_change, needs=["power_loss"]):
        cluster.wait(context.load.timeout_s)
        context.partition()
        cluster.wait_until(lambda: changes_s, GETS_SNAPSHOT, 2 + 3 * context.election_s)
        cluster.wait(4 * IDLE_S, until=lambda: cluster.now_s > changes_s[-1] + IDLE_S)
        cluster.begin(PowerLoss((node,)))
    cluster.start(node, wait=False)
    cluster.wait_for_writes()
    context.let_lead(node)
    lag.observe_snapshot()


@fault_round(
    needs=["kill", "cut", "file_syscalls"], sources="redisraft#43, redisraft#654, etcd#17780", weight=2, nodes=1
)
def kill_all_while_compacting(cluster: Cluster, context: RoundContext) -> None:
    """Kill all nodes at a file syscall of the leader's compaction, and again during their start."""
    sides = context.divide()
    context.partition(sides.far)
    cluster.wait_for_writes()
    trigger = CrashPointTrigger(cluster, context, sides.leader, "kill")
    trigger.inject(lambda has_fired: context.load.compact(TWO_COMPACTIONS, until=has_fired))
    cluster.begin(Kill(cluster.nodes))
    up_to_date = [*sides.shared, *sides.near[1:]]  # They could hide what the leader has lost.
    context.partition(up_to_date[: len(sides.far)])
    cluster.start(cluster.nodes, wait=False)
    cluster.wait(context.rng.random() * context.election_s)
    context.hard_stop(cluster.nodes, restart=True)
    cluster.wait_for_writes()


def rejoin(cluster: Cluster, node: str, has_fired: Callable[[], bool]) -> None:
    """Start `node`, and wait until ten new writes are acknowledged or the fault has been injected (`has_fired`)."""
    cluster.start(node, wait=False)
    has_written = cluster.writes_condition(10)
    cluster.wait_until(lambda: has_fired() or has_written(), "a bare majority serves")
