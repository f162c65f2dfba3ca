"""The signs of a round's state in statuses, file calls and responses, for `Steering.observe`.

A sign that the system cannot give, such as a term that its status lacks, counts as not seen.
"""

from collections.abc import Collection

from bench.core.operations import Access, Operation, Outcome
from bench.core.status import NodeStatus
from bench.rounds.steering import Steering
from faults.disk.file_calls import VARYING

SLOW_WRITE_S = 0.75
"""On a busy machine, a burst of writes can stay open for this long although the node is committing them."""
COMPACTION_DELAY_S = 0.7
"""Many systems check only periodically whether a compaction is due."""


def status_of(steer: Steering, node: str) -> NodeStatus:
    """Return the node's status, or an empty one if it does not respond."""
    return steer.cluster.status(node) or NodeStatus(node)


def highest_term(steer: Steering, nodes: Collection[str]) -> int:
    """Return the highest term that these nodes report, or 0."""
    if not steer.supports("terms"):
        return 0
    return max((status_of(steer, node).term for node in nodes), default=0)


def requests_to(steer: Steering, nodes: Collection[str], since_s: float) -> list[Operation]:
    """Return the operations that clients and operators have sent to these nodes since then."""
    return [op for op in steer.cluster.history if op.invoked_s >= since_s and op.node in nodes]


def reads_on(steer: Steering, nodes: Collection[str], since_s: float) -> list[Operation]:
    """Return the reads that clients have sent to these nodes since then. A correct node may have refused them."""
    return [op for op in requests_to(steer, nodes, since_s) if op.request.access not in (Access.WRITE, Access.ADMIN)]


def open_writes(steer: Steering, nodes: Collection[str], since_s: float) -> list[Operation]:
    """Return the writes since then that these nodes have neither acknowledged nor refused in the usual time."""
    overdue_s = steer.cluster.now_s - steer.load.timeout_s
    writes = [op for op in requests_to(steer, nodes, since_s) if op.request.access is Access.WRITE]
    return [op for op in writes if op.outcome is Outcome.UNKNOWN and op.invoked_s < overdue_s]


def unrefused_requests(steer: Steering, node: str) -> list[Operation]:
    """Return the operators' requests of this round that the node has accepted, or not yet refused."""
    requests = [op for op in requests_to(steer, [node], steer.since_s) if op.request.access is Access.ADMIN]
    return [op for op in requests if op.outcome is not Outcome.FAILED]


def has_tail(steer: Steering, node: str, since_s: float) -> bool:
    """Return whether a node that has lacked a majority since then has uncommitted entries.

    Either its status says so, or it has synced a file and left writes open, and acknowledged none.
    """
    status = status_of(steer, node)
    if status.last_index > status.commit_index > 0:
        return True
    steer.wait_at_most(since_s + SLOW_WRITE_S - steer.cluster.now_s)
    has_synced = any(call.kind == "sync" for call in steer.file_calls([node], since_s))
    has_acknowledged = any(op.node == node and op.invoked_s >= since_s for op in steer.load.writes)
    return has_synced and not has_acknowledged and bool(open_writes(steer, [node], since_s))


class Compaction:
    """A compaction that one of `nodes` is about to make.

    Its sign is a higher snapshot index, or else a file that is created, renamed or truncated.
    """

    def __init__(self, steer: Steering, nodes: Collection[str]) -> None:
        self._steer = steer
        self._nodes = nodes
        self._since_s = steer.cluster.now_s
        self._old_index = self._snapshot_index(nodes)
        self._files: set[str] = set()

    def observe(self) -> None:
        """Observe that the compaction has happened, or does within `COMPACTION_DELAY_S`."""

        def is_compacted() -> bool:
            self._files = self._new_files(self._nodes)
            return bool(self._files) or self._snapshot_index(self._nodes) > self._old_index

        self._steer.observe("the log is compacted", bool(self._steer.wait_at_most(COMPACTION_DELAY_S, is_compacted)))
        self._since_s = self._steer.cluster.now_s

    def observe_on(self, node: str) -> None:
        """Observe that another node has got such a snapshot since `observe`: its index, or a file of the same kind."""
        has_snapshot = self._snapshot_index([node]) > self._old_index
        self._steer.observe(
            "the lagging node gets a snapshot", bool(has_snapshot or self._files & self._new_files([node]))
        )

    def _snapshot_index(self, nodes: Collection[str]) -> int:
        if not self._steer.supports("snapshot_index"):
            return 0
        return max(status_of(self._steer, node).snapshot_index for node in nodes)

    def _new_files(self, nodes: Collection[str]) -> set[str]:
        if self._steer.supports("snapshot_index"):
            return set()
        calls = self._steer.file_calls(nodes, self._since_s)
        return {VARYING.sub("*", call.paths[-1]) for call in calls if call.kind in ("create", "rename", "truncate")}
