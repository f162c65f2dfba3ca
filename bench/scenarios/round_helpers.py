"""Steps that several built-in rounds share, and observations of whether a round has met its precondition.

A fact that the system does not report, such as the term, counts as not observed.
"""

import re
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager
from pathlib import PurePath

from bench.api import (
    Access,
    Cluster,
    Cut,
    FailedFsync,
    FileSyscall,
    FullDisk,
    Kill,
    Mode,
    NodeStatus,
    Operation,
    Outcome,
    PowerLoss,
    RoundContext,
    Trigger,
)
from faults.disk.file_syscalls import DESTRUCTIVE_KINDS

SLOW_WRITE_S = 0.75
"""On a busy machine, a burst of writes can stay open for this long although the node is committing them."""
COMPACTION_DELAY_S = 0.7
"""Many systems check only periodically whether a compaction is due."""
TWO_COMPACTIONS = 2.2
"""Enough writes for two compactions, wherever the last one was. The second removes the files of the first."""
GETS_SNAPSHOT = "the lagging node gets a snapshot"
INDEX_IN_NAME = re.compile(r"(?<![\da-z])0*([1-9a-f][\da-f]{2,4})(?![\da-z])")
"""A decimal or hexadecimal log index, or a high term. A counter of files is shorter, and a timestamp longer."""
FAULTS_AT_CALLS: dict[str, Callable[[str], Kill | PowerLoss | FailedFsync | FullDisk]] = {
    "kill": Kill,
    "power_loss": lambda node: PowerLoss((node,)),
    "failed_fsync": FailedFsync,
    "full_disk": FullDisk,
}


def status_of(cluster: Cluster, node: str) -> NodeStatus:
    """Return the node's status, or an empty one if it does not respond."""
    return cluster.status(node) or NodeStatus(node)


def highest_term(cluster: Cluster, nodes: Collection[str]) -> int:
    """Return the highest term that these nodes report, or 0."""
    if not cluster.supports("terms"):
        return 0
    return max((status_of(cluster, node).term for node in nodes), default=0)


def requests_to(cluster: Cluster, nodes: Collection[str], since_s: float) -> list[Operation]:
    return [op for op in cluster.history if op.invoked_s >= since_s and op.node in nodes]


def reads_on(cluster: Cluster, nodes: Collection[str], since_s: float) -> list[Operation]:
    """Return the reads sent to these nodes since `since_s`. A correct node may have refused them."""
    return [op for op in requests_to(cluster, nodes, since_s) if op.request.access not in (Access.WRITE, Access.ADMIN)]


def open_writes(cluster: Cluster, context: RoundContext, node: str, since_s: float) -> list[Operation]:
    """Return the writes since `since_s` that the node has neither acknowledged nor refused in the usual time."""
    overdue_s = cluster.now_s - context.load.timeout_s
    writes = [op for op in requests_to(cluster, [node], since_s) if op.request.access is Access.WRITE]
    return [op for op in writes if op.outcome is Outcome.UNKNOWN and op.invoked_s < overdue_s]


def unrefused_requests(cluster: Cluster, node: str, since_s: float) -> list[Operation]:
    """Return the admin requests since `since_s` that the node has accepted, or not yet refused."""
    requests = [op for op in requests_to(cluster, [node], since_s) if op.request.access is Access.ADMIN]
    return [op for op in requests if op.outcome is not Outcome.FAILED]


def file_syscalls(context: RoundContext, nodes: Collection[str], since_s: float) -> list[FileSyscall]:
    return [call for at_s, node, call in context.file_syscalls if at_s >= since_s and node in nodes]


def has_uncommitted(cluster: Cluster, context: RoundContext, node: str, since_s: float) -> bool:
    """Return whether a node that has lacked a majority since `since_s` has uncommitted entries.

    Either its status says so, or it has synced a file and has only unanswered writes. May wait up to 0.75 s.
    """
    status = status_of(cluster, node)
    if status.last_index > status.commit_index > 0:
        return True
    cluster.wait(since_s + SLOW_WRITE_S - cluster.now_s)
    has_synced = any(call.kind == "sync" for call in file_syscalls(context, [node], since_s))
    has_acknowledged = any(write.node == node and write.invoked_s >= since_s for write in cluster.history.writes)
    return has_synced and not has_acknowledged and bool(open_writes(cluster, context, node, since_s))


class FaultAtCall:
    """One of the `FAULTS_AT_CALLS` at the first file syscall of `node` for which `selects` returns True.

    A kill and a full disk follow that call. A power loss and a failed fsync precede it, because a sync would leave
    them nothing to lose.
    """

    def __init__(self, cluster: Cluster, node: str, fault: str, selects: Callable[[FileSyscall], bool]) -> None:
        self._cluster = cluster
        self._node = node
        self._fault = fault
        self._selects = selects
        self.has_fired = False

    def armed(self) -> AbstractContextManager[None]:
        """Watch the node's syscalls until the block ends."""
        after = self._fault in ("kill", "full_disk") and self._cluster.supports("after_file_syscalls")
        return self._cluster.watch_files(self._accepts, self._fire, after=after, needs=[self._fault])

    def _accepts(self, node: str, call: FileSyscall) -> bool:
        return node == self._node and self._selects(call)

    def _fire(self, node: str) -> None:
        self._cluster.begin(FAULTS_AT_CALLS[self._fault](node))
        self.has_fired = True


def is_destructive(pattern: str) -> bool:
    """Return whether the file syscall with this `FileSyscall.pattern` destroys old state."""
    return pattern.startswith(DESTRUCTIVE_KINDS)


class LaggingNode:
    """A detector of whether `node` catches up by installing a snapshot.

    Create it while the node is still cut off, and has missed at least two compactions since `since_s`.
    """

    def __init__(self, cluster: Cluster, context: RoundContext, node: str, since_s: float) -> None:
        self._cluster = cluster
        self._context = context
        self._node = node
        self._ended_s = cluster.now_s
        self._reported = context.received_snapshots(node)
        of_peers = [self._snapshots(other, since_s) for other in cluster.others(node)]
        # A node that replays the log may repeat a peer's first snapshot.
        self._newest = {snapshots[-1] for snapshots in of_peers if len(set(snapshots)) > 1}

    def got_snapshot(self) -> bool:
        """Return whether the node has installed a snapshot from a peer.

        Either the node reports that, or its first new snapshot file has the index of a peer's newest. A node that
        replays the log takes its own snapshot at another index.
        """
        snapshots = self._snapshots(self._node, self._ended_s)
        has_copy = bool(snapshots) and snapshots[0] in self._newest
        return has_copy or self._context.received_snapshots(self._node) > self._reported

    def observe_snapshot(self) -> None:
        self._context.observe(GETS_SNAPSHOT, self.got_snapshot())

    def _snapshots(self, node: str, since_s: float) -> list[tuple[str, ...]]:
        """Return, for each snapshot file completed since `since_s`, the numbers in its name that may be its index."""
        calls = file_syscalls(self._context, [node], since_s)
        paths = [PurePath(call.paths[-1].lower()) for call in calls if call.kind == "rename"]
        numbers = [INDEX_IN_NAME.findall(path.name) for path in paths if "snap" in str(path)]
        return [tuple(found) for found in numbers if found]


def fall_behind(cluster: Cluster, context: RoundContext, node: str, restart_chance: float = 0.25) -> LaggingNode:
    """Cut `node` off until the others have compacted the entries that it lacks. The cut stays active.

    With the probability `restart_chance`, the others then restart. The result detects whether `node` gets a snapshot.
    """
    others = cluster.others(node)
    context.mode = Mode.REFUSE  # Held appends would make the snapshot needless.
    context.partition(node)
    cluster.wait_for_writes(1, on=others)
    since_s = cluster.now_s
    context.load.compact(TWO_COMPACTIONS, trailing=True)
    cluster.wait(COMPACTION_DELAY_S)
    if context.chance(restart_chance, "kill", "restart"):  # Some systems keep compacted entries in memory.
        cluster.begin(Kill(tuple(others)))
        cluster.start(others, wait=False)
    lag = LaggingNode(cluster, context, node, since_s)
    cluster.wait_for_writes()  # The log must not end at a snapshot, or the node's own could have the same index.
    return lag


def wait_for_winner(cluster: Cluster, context: RoundContext, among: Sequence[str]) -> str:
    """Wait up to four usual failover times until one of `among` claims to lead, even before a commit, and return it."""

    def find_winner() -> str | None:
        return next((node for node in among if status_of(cluster, node).leader == node), None)

    return cluster.wait_until(find_winner, "a node wins", 4 * context.election_s)


def cut_at_vote(cluster: Cluster, candidates: list[str], voters: list[str]) -> None:
    """Cut the links from `candidates` to `voters` once ``voters[0]`` fsyncs its vote, if syscalls can be watched."""
    if cluster.supports("file_syscalls"):
        vote = Trigger("sync", node=voters[0])
        cluster.begin(Cut(sources=tuple(candidates), targets=tuple(voters), both_ways=False, on=vote))


def wait_until_rejoined(cluster: Cluster, context: RoundContext, node: str) -> None:
    """Wait until `node` has caught up and serves writes or follows a leader, and record that the round saw this."""
    all_serve = context.load.all_serve
    has_written = cluster.writes_condition(1, on=node)
    statuses = [status for status in cluster.statuses().values() if status]
    newest_index = max((status.applied_index for status in statuses), default=0)

    def takes_part() -> bool:
        if all_serve and not has_written():
            return False
        status = cluster.status(node)
        if status is None or status.applied_index < newest_index:
            return False
        return bool(status.leader) or all_serve or not cluster.supports("leader")

    cluster.wait_until(takes_part, f"{node} takes part again")
    context.observe("the node takes part again")
