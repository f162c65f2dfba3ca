"""The signs of a round's state in statuses, file calls and responses, for `RoundContext.observe`.

A sign that the system cannot give, such as a term that its status lacks, counts as not seen.
"""

from collections.abc import Collection

from bench.api import Access, Cluster, FileCall, NodeStatus, Operation, Outcome, RoundContext

SLOW_WRITE_S = 0.75
"""On a busy machine, a burst of writes can stay open for this long although the node is committing them."""
COMPACTION_DELAY_S = 0.7
"""Many systems check only periodically whether a compaction is due."""


def status_of(cluster: Cluster, node: str) -> NodeStatus:
    """Return the node's status, or an empty one if it does not respond."""
    return cluster.status(node) or NodeStatus(node)


def highest_term(cluster: Cluster, nodes: Collection[str]) -> int:
    """Return the highest term that these nodes report, or 0."""
    if not cluster.supports("terms"):
        return 0
    return max((status_of(cluster, node).term for node in nodes), default=0)


def requests_to(cluster: Cluster, nodes: Collection[str], since_s: float) -> list[Operation]:
    """Return the operations that clients and operators have sent to these nodes since then."""
    return [op for op in cluster.history if op.invoked_s >= since_s and op.node in nodes]


def reads_on(cluster: Cluster, nodes: Collection[str], since_s: float) -> list[Operation]:
    """Return the reads that clients have sent to these nodes since then. A correct node may have refused them."""
    return [op for op in requests_to(cluster, nodes, since_s) if op.request.access not in (Access.WRITE, Access.ADMIN)]


def open_writes(cluster: Cluster, context: RoundContext, node: str, since_s: float) -> list[Operation]:
    """Return the writes since then that the node has neither acknowledged nor refused in the usual time."""
    overdue_s = cluster.now_s - context.load.timeout_s
    writes = [op for op in requests_to(cluster, [node], since_s) if op.request.access is Access.WRITE]
    return [op for op in writes if op.outcome is Outcome.UNKNOWN and op.invoked_s < overdue_s]


def unrefused_requests(cluster: Cluster, node: str, since_s: float) -> list[Operation]:
    """Return the operators' requests since then that the node has accepted, or not yet refused."""
    requests = [op for op in requests_to(cluster, [node], since_s) if op.request.access is Access.ADMIN]
    return [op for op in requests if op.outcome is not Outcome.FAILED]


def file_calls(context: RoundContext, nodes: Collection[str], since_s: float) -> list[FileCall]:
    """Return the calls by which these nodes have changed their files since then."""
    return [call for at_s, node, call in context.file_calls if at_s >= since_s and node in nodes]


def has_tail(cluster: Cluster, context: RoundContext, node: str, since_s: float) -> bool:
    """Return whether a node that has lacked a majority since then has uncommitted entries.

    Either its status says so, or it has synced a file and left writes open, and acknowledged none.
    """
    status = status_of(cluster, node)
    if status.last_index > status.commit_index > 0:
        return True
    cluster.wait(since_s + SLOW_WRITE_S - cluster.now_s)
    has_synced = any(call.kind == "sync" for call in file_calls(context, [node], since_s))
    has_acknowledged = any(write.node == node and write.invoked_s >= since_s for write in cluster.history.writes)
    return has_synced and not has_acknowledged and bool(open_writes(cluster, context, node, since_s))


class Compaction:
    """A compaction that one of `nodes` is about to make.

    Its sign is a higher snapshot index, or else a file that is created, renamed or truncated.
    """

    def __init__(self, cluster: Cluster, context: RoundContext, nodes: Collection[str]) -> None:
        self._cluster = cluster
        self._context = context
        self._nodes = nodes
        self._since_s = cluster.now_s
        self._old_index = self._snapshot_index(nodes)
        self._files: set[str] = set()

    def observe(self) -> None:
        """Observe that the compaction has happened, or does within `COMPACTION_DELAY_S`."""

        def is_compacted() -> bool:
            self._files = self._new_files(self._nodes)
            return bool(self._files) or self._snapshot_index(self._nodes) > self._old_index

        is_seen = self._cluster.wait(COMPACTION_DELAY_S, until=is_compacted)
        self._context.observe("the log is compacted", bool(is_seen))
        self._since_s = self._cluster.now_s

    def observe_on(self, node: str) -> None:
        """Observe that another node has got such a snapshot since `observe`: its index, or a file of the same kind."""
        has_index = self._snapshot_index([node]) > self._old_index
        has_file = bool(self._files & self._new_files([node]))
        self._context.observe("the lagging node gets a snapshot", has_index or has_file)

    def _snapshot_index(self, nodes: Collection[str]) -> int:
        if not self._cluster.supports("snapshot_index"):
            return 0
        return max(status_of(self._cluster, node).snapshot_index for node in nodes)

    def _new_files(self, nodes: Collection[str]) -> set[str]:
        if self._cluster.supports("snapshot_index"):
            return set()
        calls = file_calls(self._context, nodes, self._since_s)
        return {call.path_patterns[-1] for call in calls if call.kind in ("create", "rename", "truncate")}
