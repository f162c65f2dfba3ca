"""A sweep over what a snapshot holds: its last entry, and what happened before or while it was written.

Each function is one step. It makes some nodes take such a snapshot, and yields while the follower is restored. Without
snapshots on request, the follower is restored from whatever the system has stored by then.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from bench.api import Cluster, FailedFsync, FileSyscall, Join, Leave, Put, RoundContext, TakeSnapshot
from bench.cluster.round_engine.fault_round import ROUNDS_ATTRIBUTE
from bench.cluster.round_engine.sweep import OCCURS, Sweep
from bench.scenarios.round_helpers import LaggingNode
from bench.scenarios.rounds.members import request_until_done
from bench.scenarios.rounds.snapshots import await_applied, contend_and_release, end_with, send_all, take_snapshots
from bench.scenarios.rounds.sweeps.engine import REACTION_S
from bench.scenarios.rounds.sweeps.follower import NEEDS, Follower

BACKGROUND_S = 1.5
"""The longest wait for entries that the system appends by itself, as when it purges a deleted key."""
LOCKS = 6
WEIGHT = 24
"""The sweep has few steps, and each tests another kind of bug."""
MEMBER_CHANGES = ("snapshot", "join", "leave", "missed_removal", "removed_and_back")
"""Three capabilities, and the rounds that a system config rules out if a removed node cannot simply return."""

TakeSnapshots = Callable[[Follower, Sequence[str]], Iterator[None]]


class Content(NamedTuple):
    take: TakeSnapshots
    needs: tuple[str, ...]
    needs_all_nodes: bool
    """Whether the majority would be lost without the follower. The snapshot that it installs is then a later one."""


CONTENTS: dict[str, Content] = {}
"""The steps by name, the most promising first."""


def content(*needs: str, needs_all_nodes: bool = False) -> Callable[[TakeSnapshots], TakeSnapshots]:
    """Register a function as a step. Its docstring is the failure's description."""

    def declare(take: TakeSnapshots) -> TakeSnapshots:
        CONTENTS[take.__name__] = Content(take, needs, needs_all_nodes)
        return take

    return declare


def _snapshot(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    take_snapshots(follower.cluster, follower.context, nodes)
    yield


def _end_with(follower: Follower, function: str, nodes: Sequence[str]) -> None:
    follower.keys.append(end_with(follower.cluster, function, nodes))


def _remove_other(follower: Follower) -> str:
    leader = follower.context.choose_leader()
    other = next(other for other in follower.others if other != leader)
    request_until_done(follower.cluster, follower.context, Leave(other), other)
    return other


@content()
def background_entry(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a state that ends with the system's own background work after a deletion."""
    cluster = follower.cluster
    _end_with(follower, "delete" if cluster.supports("delete") else "put", nodes)
    leader = follower.context.choose_leader(nodes)

    def last_index() -> int:
        status = cluster.status(leader)
        return status.last_index if status else 0

    before = last_index()
    cluster.wait(BACKGROUND_S, until=lambda: last_index() > before)
    yield from _snapshot(follower, nodes)


@content(*MEMBER_CHANGES, needs_all_nodes=True)
def join(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a snapshot that ends with the addition of a member."""
    other = _remove_other(follower)
    request_until_done(follower.cluster, follower.context, Join(other), other)
    yield from _snapshot(follower, nodes)


@content("snapshot", "file_syscalls")
def overlapping_writes(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a snapshot during which its node applied more entries."""
    cluster = follower.cluster
    leader = follower.context.choose_leader(nodes)
    source = follower.node if follower.node in nodes else leader
    locks = send_all(cluster, leader, [Put(follower.new_key(), "alice") for _ in range(LOCKS)])
    await_applied(cluster, follower.context, [source])
    held: list[bool] = []

    def holds(node: str, call: FileSyscall) -> bool:
        # The breakpoint holds the snapshot's first call, while the node's other threads run on.
        if node == source and call.kind != "sync":
            held.append(True)
        return bool(held)

    with cluster.watch_files(holds):
        response = cluster.send(source, TakeSnapshot())
        cluster.wait_until(lambda: held or response() is not None, f"{source} begins a snapshot")
        for lock in locks:
            if lock.ok:
                contend_and_release(cluster, lock)
        cluster.wait_until(response, f"{source} responds")
    yield


@content("snapshot", "failed_fsync", needs_all_nodes=True)
def after_failed_snapshot(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a snapshot that follows one with a failed fsync."""
    cluster = follower.cluster
    follower.write()  # After a deletion, background work could get the error in place of the snapshot.
    for node in dict.fromkeys([follower.node, follower.context.choose_leader()]):
        await_applied(cluster, follower.context, [node])
        cluster.begin(FailedFsync(node))
        cluster.client(node).snapshot()
        cluster.wait(REACTION_S * cluster.plan.settings.wait_factor, until=partial(_is_down, cluster, node))
        cluster.heal([node], only=FailedFsync)
    follower.change_keys(nodes)
    yield from _snapshot(follower, nodes)


def _is_down(cluster: Cluster, node: str) -> bool:
    return not cluster.is_running(node)


@content("delete")
def delete(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a state that ends with a deletion."""
    _end_with(follower, "delete", nodes)
    yield from _snapshot(follower, nodes)


@content(*MEMBER_CHANGES, needs_all_nodes=True)
def leave(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a snapshot that ends with the removal of a member."""
    other = _remove_other(follower)
    yield from _snapshot(follower, [node for node in nodes if node != other])
    request_until_done(follower.cluster, follower.context, Join(other), other)


@content("transfer", "leader")
def election(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a state that ends with the first entry of a new leader."""
    leader = follower.context.choose_leader(nodes)
    follower.transfer(next(other for other in follower.others if other != leader))
    yield from _snapshot(follower, nodes)


@content("cas")
def refused_cas(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a state that ends with a refused compare-and-set."""
    _end_with(follower, "cas", nodes)
    yield from _snapshot(follower, nodes)


@content()
def put(follower: Follower, nodes: Sequence[str]) -> Iterator[None]:
    """Restored from a state that ends with a write."""
    _end_with(follower, "put", nodes)
    yield from _snapshot(follower, nodes)


def sweep_snapshot_contents(cluster: Cluster, context: RoundContext) -> None:
    """Restore a follower from each kind of snapshot: from its own at a restart, and from the leader's.

    This finds a snapshot that is wrong only after one kind of entry, after a failed one, or during writes.
    """
    possible = [name for name, found in CONTENTS.items() if all(map(cluster.backend.supports, found.needs))]
    context.listed_steps = tuple(possible)
    context.observe(OCCURS, context.planned.point in possible)
    chosen = CONTENTS[context.planned.point if context.planned.point in possible else "put"]
    take = contextlib.contextmanager(chosen.take)
    follower = Follower(cluster, context)
    follower.change_keys()
    take_snapshots(cluster, context, cluster.nodes)  # A system may store only the changes since the last one.
    follower.change_keys()
    with take(follower, cluster.nodes):
        follower.kill()
        follower.start()
    follower.follow()
    context.partition(follower.node)
    since_s = cluster.now_s
    follower.lengthen_log(follower.change_keys(follower.others))
    with (contextlib.contextmanager(_snapshot) if chosen.needs_all_nodes else take)(follower, follower.others):
        lag = LaggingNode(cluster, context, follower.node, since_s)
        context.partition()
        follower.wait_until_caught_up()
        follower.start()
    follower.observe_snapshot(lag.got_snapshot())
    follower.restart()


class ContentSweep(Sweep):
    first_step = next(iter(CONTENTS))

    def is_step(self, point: str) -> bool:
        return point in CONTENTS

    def describe(self, point: str) -> str:
        if point not in CONTENTS:
            return self.description
        summary = CONTENTS[point].take.__doc__ or ""
        return summary[0].lower() + summary[1:].removesuffix(".")


vars(sweep_snapshot_contents)[ROUNDS_ATTRIBUTE] = (
    ContentSweep(sweep_snapshot_contents, {}, NEEDS, WEIGHT, similar=["idle_restart"]),
)
