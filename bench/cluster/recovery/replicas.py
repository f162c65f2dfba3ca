"""The final reads of each node's own copy, on a cluster that is back in service.

    read every copy -> while one differs: write new keys, and read it again

A copy that differs may only be late, and a write without a response may still take effect. So a node counts as
`Converged` only once it has shown a newer write, and has had time to settle. The check `acknowledged_writes_survive`
then gives the verdict, as it does for a node that reports its applied index.

A copy is *stuck* if it stays behind without any change, or keeps refusing a key that another copy serves. That holds
for asynchronous replicas too: they may be late, but not for good. The deadline begins after TCP's backoff.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence

from bench.checkers.outages.liveness import settling_s
from bench.cluster.backend.protocol import Backend
from bench.core.operations import Access, Operation, Request
from bench.core.text import phrases
from bench.core.timeline import Converged, ReplicasCompared
from bench.core.verdict import Verdict
from bench.verdicts.checklist import ALREADY_INVALID, RecoveryChecklist
from bench.workloads.key_value.durability import acknowledged_writes_survive, batch_reads, have_same_state
from bench.workloads.key_value.requests import Freshness, Get, GetAll, split_by_key
from bench.workloads.key_value.unrecorded import without_shared_keys, without_uncheckable_reads
from faults.phrases import counted, listed

POLL_S = 0.05
WRITES_WHILE_SETTLING = 20
"""A node that stores only some of the keys is very unlikely to have this many new ones."""
WATCHED_KEYS = 8
"""The differing keys that are read at every poll. The others are read again once these agree."""
MAX_VERSIONS = 500
"""The limit for keys that are read singly beside a batch read, which returns no versions."""
REFUSAL_SHARE = 0.3
"""The share of the settling time for which a refused read is repeated. A node may refuse while it catches up."""
IF_LEADERLESS = 'if the system has no leader, add unsupported = ["leader"], and otherwise [leader]'

FIX_LOCAL_READ = (
    'correct the local read in {system}, such as `local_path` in [get], or add unsupported = ["local_reads"]'
)


class ReplicaComparison:
    """One comparison of the members' own copies with the cluster's data.

    `read` sends each node its requests, and returns those that were served. `write` sends each node a write of a new
    key. A copy that is behind must make progress every `timeout_s` seconds.
    """

    def __init__(
        self,
        backend: Backend,
        checklist: RecoveryChecklist,
        read: Callable[[Mapping[str, Sequence[Request]]], Sequence[Operation]],
        write: Callable[[Sequence[str]], object],
        timeout_s: float,
    ) -> None:
        self._backend = backend
        self._checklist = checklist
        self._send_reads = read
        self._write = write
        self._timeout_s = timeout_s
        self._settling_s = settling_s(backend.plan.settings)
        self._of_cluster: dict[str, Operation] = {}
        """The last linearizable read of each key."""
        self._of_copy: dict[tuple[str, str], dict[str, Operation]] = defaultdict(dict)
        """The last local reads by node and key: one for each client function."""
        self._keys: dict[str, None] = {}
        self._new_keys: list[str] = []
        self._skipped: dict[str, str] = {}
        self._refusing: set[str] = set()
        """The nodes that have kept refusing a local read. Their further refusals are not waited out."""
        self._note_reads(checklist.reads)

    def run(self) -> dict[str, str]:
        """Compare the copies, and record that. Return the node whose copy is stuck, if any, with a description."""
        backend = self._backend
        since_s = backend.now_s
        excluded = self._checklist.membership.excluded_replicas
        nodes = [node for node in self._checklist.replicas if node not in excluded]
        stuck = {}
        mistake = ""
        if backend.supports("local_reads"):
            stuck = self._compare(nodes)
            mistake = self._config_mistake(nodes)
        else:
            self._skipped = dict.fromkeys(nodes, backend.why_unsupported("local_reads") or "the case leaves that out")
        if mistake:
            stuck = {}
            self._skipped = dict.fromkeys(nodes, "showed none of the keys")
        compared = tuple(node for node in nodes if node not in self._skipped and node not in stuck)
        skipped = tuple(self._skipped.items())
        backend.timeline.record(ReplicasCompared(backend.now_s, since_s, compared, skipped, mistake))
        return stuck

    def _compare(self, nodes: Sequence[str]) -> dict[str, str]:
        keys = list(self._keys)
        self._read_copies(nodes, keys)
        for node in nodes:
            if problem := self._await_refused_keys(node, nodes, keys):
                return self._end_at(node, nodes, problem)
        self._read_versions(nodes, keys)
        # Nodes that report their applied index had only local final reads. These suffice where they agree.
        self._read_cluster([key for key in keys if key not in self._of_cluster and self._is_disputed(key, nodes)])
        for node in nodes:
            if problem := self._settle(node, keys):
                return self._end_at(node, nodes[nodes.index(node) :], problem)
        return {}

    def _end_at(self, stuck: str, unfinished: Sequence[str], problem: str) -> dict[str, str]:
        self._skipped |= {node: f"the comparison ended at {stuck}" for node in unfinished if node != stuck}
        return {stuck: f"{stuck} {problem}"}

    def _config_mistake(self, nodes: Sequence[str]) -> str:
        """Describe a kind of local read that has never returned a value on any node, or return "".

        A node may lose its copy, but the cluster cannot serve keys that no node has. Such a read asks the wrong thing.
        """
        history = self._backend.history
        stored = [key for key, read in self._of_cluster.items() if read.value][-WATCHED_KEYS:]

        def last_of_useless_kind() -> Operation | None:
            reads = [op for op in history if op.request.access is Access.STALE_READ]
            working = {op.request.function for op in reads if op.ok and op.value}
            useless = [op for op in reads if op.request.function not in working]
            return next((op for op in reversed(useless) if set(stored).intersection(op.request.objects)), None)

        if last_of_useless_kind() is None:
            return ""
        self._read(dict.fromkeys(nodes, self._local_reads(stored)))  # The first reads may have been too early.
        last = last_of_useless_kind()
        if last is None:
            return ""
        problem = f"the copies of {listed(nodes)} were not compared: none shows any key that the cluster serves"
        advice = FIX_LOCAL_READ.format(system=self._backend.plan.system)
        return f"{problem} (last local read {phrases.operation(last)}); {advice}"

    def _read_copies(self, nodes: Sequence[str], keys: Sequence[str]) -> None:
        """Read on each node those of `keys` that it has not served yet."""
        has_batches = self._backend.supports("get_all")
        for order in (keys, keys[::-1]):  # Refused keys must not hide the others.
            unread = {node: self._unread(node, order) for node in nodes}
            if has_batches:
                self._read_locally({node: batch_reads(unread[node]) for node in nodes})
            else:
                self._read_locally({node: list(map(Get, unread[node])) for node in nodes})

    def _read_versions(self, nodes: Sequence[str], keys: Sequence[str]) -> None:
        if self._backend.supports("get_all") and self._backend.supports("cas"):
            sample = keys[:: 1 + len(keys) // (MAX_VERSIONS + 1)]
            self._read(dict.fromkeys(nodes, tuple(map(Get, sample))))

    def _await_refused_keys(self, node: str, nodes: Sequence[str], keys: Sequence[str]) -> str | None:
        """Wait until the node serves the keys that other copies serve. Return a description if it is stuck instead.

        One correct follower refuses a key until the next write shows that the last one is committed. Another refuses
        all keys while writes keep it behind. So new keys are written only in the first half of the deadline.
        """
        backend = self._backend
        served = [key for key in keys if any(self._of_copy[other, key] for other in nodes)]
        is_leaderless = self._checklist.may_be_leaderless()  # A node of such a store may refuse the keys of others.
        deadline_s = backend.deadline_s(self._timeout_s)
        while not is_leaderless and (refused := self._unread(node, served)):
            if backend.clock.awake_s >= deadline_s:
                return self._describe_refusal(node, refused)
            if backend.clock.awake_s < deadline_s - self._timeout_s / 2:
                self._write_new_keys()
            backend.pass_time(backend.now_s + self._settling_s / WRITES_WHILE_SETTLING)
            self._read_copies([node], refused)
            if self._unread(node, refused) != refused:
                deadline_s = backend.deadline_s(self._timeout_s)
        if refused := self._unread(node, keys):
            problem = f"refused the local reads of {len(refused)} of {counted(len(keys), 'key')}"
            advice = f"; {IF_LEADERLESS}" if is_leaderless else ""
            self._skipped[node] = f"{problem} ({self._last_refusal(node)}){advice}"
        else:
            self._refusing.discard(node)
        return None

    def _describe_refusal(self, node: str, refused: Sequence[str]) -> str:
        error = self._last_refusal(node)
        if self._backend.supports("get_all"):  # One key spoils its whole batch.
            served = {read.request.objects[0] for read in self._send_reads({node: list(map(Get, refused))})}
            refused = [key for key in refused if key not in served] or refused
        problem = f"refused the local read of {refused[0]} for {self._timeout_s:.0f} s ({error})"
        return f"{problem}, although other nodes serve that key"

    def _last_refusal(self, node: str) -> str:
        reads = (op for op in self._backend.history if op.node == node and op.request.access is Access.STALE_READ)
        *_, last = (op for op in reads if not op.ok)
        return phrases.error(last.response)

    def _settle(self, node: str, keys: Sequence[str]) -> str | None:
        """Wait until the node's copy agrees, or is known to be wrong. Return a description if it is stuck instead."""
        while differing := self._differing(node, keys):
            watched = differing[:WATCHED_KEYS]
            if self._wait(node, watched, self._settling_s / WRITES_WHILE_SETTLING):  # Most copies are that quick.
                self._read_again(node, differing[WATCHED_KEYS:])
                continue
            if self._is_invalid():
                self._skipped[node] = ALREADY_INVALID
                return None
            since_s = self._backend.now_s
            self._new_keys.clear()
            if not self._await_new_key(node, watched, keys):
                return self._describe_lag(node, watched)
            # The node may apply writes in parallel, or have one log for each range of keys.
            if not self._wait(node, watched, self._settling_s) and self._confirm(node, watched, since_s):
                return None
            self._read_again(node, differing[WATCHED_KEYS:])
        return None

    def _is_invalid(self) -> bool:
        checkable = without_shared_keys(without_uncheckable_reads(self._backend.evidence()))
        return acknowledged_writes_survive(checkable).verdict is Verdict.INVALID

    def _await_new_key(self, node: str, watched: Sequence[str], keys: Sequence[str]) -> bool:
        """Return whether the node agrees on the `watched` keys, or shows a new write.

        A node that works through a backlog may reach those keys last, so a new state of any of `keys` is progress.
        """
        backend = self._backend
        seen = []
        while (state := self._read_state(node, keys)) not in seen:
            seen.append(state)
            seconds = backend.deadline_s(self._timeout_s) - backend.clock.awake_s
            if self._wait(node, watched, seconds, until=lambda: self._shown_new_keys(node)):
                return True
        return False

    def _read_state(self, node: str, keys: Sequence[str]) -> set[tuple[str, object, int | None]]:
        """Read those of `keys` again that differ, and return the values and versions that the node's copy has."""
        self._read_locally({node: self._local_reads(self._differing(node, keys))})
        reads = ((key, read) for key in keys for read in self._of_copy[node, key].values())
        return {(key, read.value, read.modify_index or None) for key, read in reads if read.value is not None}

    def _describe_lag(self, node: str, watched: Sequence[str]) -> str:
        key, *_ = self._differing(node, watched) or watched
        problem = f"showed no new write in its own copy for {self._timeout_s:.0f} s"
        if self._send_reads({node: self._local_reads([key])}):
            return f"{problem}, and still differs at the key {key}"
        return f"{problem}: it was behind at the key {key}, and then refused local reads ({self._last_refusal(node)})"

    def _confirm(self, node: str, watched: Sequence[str], since_s: float) -> bool:
        """Make the last reads of a copy that should have all writes before `since_s`. Return whether it differs."""
        backend = self._backend
        if self._checklist.may_be_leaderless():  # Such a store may send each write to only some nodes.
            due = set(self._new_keys)
            if not self._wait(node, watched, self._settling_s, until=lambda: due <= self._shown_new_keys(node)):
                self._skipped[node] = f"stores only some of the new keys; {IF_LEADERLESS}"
                return True
        backend.timeline.record(Converged(backend.now_s, since_s, (node,)))
        self._read_again(node, watched)
        if not self._differing(node, watched):
            return False
        if not self._is_invalid():
            self._skipped[node] = "differed, but the last reads failed or met a late write"
        return True

    def _wait(self, node: str, keys: Sequence[str], seconds: float, until: Callable[[], object] | None = None) -> bool:
        """Return whether the node's copy of `keys` agrees, or `until` holds, within `seconds`. Write meanwhile."""
        backend = self._backend
        interval_s = self._settling_s / WRITES_WHILE_SETTLING
        deadline_s = backend.clock.awake_s + seconds
        pause_s = min(POLL_S, interval_s)
        while True:
            self._read_again(node, keys)
            if not self._differing(node, keys) or (until and until()):
                return True
            if backend.clock.awake_s >= deadline_s:
                return False
            if pause_s == interval_s:  # Some followers learn of a commit only with the next write.
                self._write_new_keys()
            backend.pass_time(backend.now_s + pause_s)
            pause_s = min(2 * pause_s, interval_s)

    # Requests

    def _write_new_keys(self) -> None:
        writes = self._backend.history.writes
        first = len(writes)
        since_s = self._backend.now_s
        self._write(self._checklist.servers)
        self._new_keys += [write.request.objects[0] for write in writes[first:] if write.invoked_s >= since_s]

    def _shown_new_keys(self, node: str) -> set[str]:
        """Read the keys that were written during the wait, and return those that the node's copy has."""

        def is_shown(key: str) -> bool:
            reads = self._of_copy[node, key].values()
            return bool(reads) and all(read.value for read in reads)

        self._read_locally({node: self._local_reads([key for key in self._new_keys if not is_shown(key)])})
        return set(filter(is_shown, self._new_keys))

    def _read_again(self, node: str, keys: Sequence[str]) -> None:
        self._read_locally({node: self._local_reads(keys)})
        self._read_cluster(self._differing(node, keys))

    def _local_reads(self, keys: Sequence[str]) -> list[Request]:
        batches = batch_reads(keys) if self._backend.supports("get_all") else []
        return [*batches, *map(Get, keys)]

    def _read_cluster(self, keys: Sequence[str]) -> None:
        reads = [Get(key, Freshness.LINEARIZABLE) for key in keys]
        self._read(dict.fromkeys(self._checklist.servers, reads))

    def _read_locally(self, reads: Mapping[str, Sequence[Request]]) -> None:
        """Send the reads, and repeat the refused ones for a moment. No write keeps a node behind meanwhile."""
        backend = self._backend
        deadline_s = backend.clock.awake_s + REFUSAL_SHARE * self._settling_s
        pause_s = POLL_S
        while True:
            served = {(op.node, op.request) for op in self._read(reads)}
            refused = {node: [read for read in reads[node] if (node, read) not in served] for node in reads}
            reads = {node: unread for node, unread in refused.items() if unread and node not in self._refusing}
            if not reads or backend.clock.awake_s >= deadline_s:
                self._refusing.update(reads)
                return
            backend.pass_time(backend.now_s + pause_s)
            pause_s = min(2 * pause_s, self._settling_s / WRITES_WHILE_SETTLING)

    def _read(self, reads: Mapping[str, Sequence[Request]]) -> Sequence[Operation]:
        served = self._send_reads(reads)
        self._note_reads(served)
        return served

    # Responses

    def _note_reads(self, operations: Sequence[Operation]) -> None:
        for op in operations:
            if not (op.ok and isinstance(op.request, Get | GetAll)):
                continue
            for read in split_by_key(op):
                (key,) = read.request.objects
                self._keys[key] = None
                if read.request.access is Access.LINEARIZABLE_READ:
                    self._of_cluster[key] = read
                else:
                    self._of_copy[op.node, key][op.request.function] = read

    def _unread(self, node: str, keys: Sequence[str]) -> list[str]:
        return [key for key in keys if not self._of_copy[node, key]]

    def _is_disputed(self, key: str, nodes: Collection[str]) -> bool:
        return not have_same_state([read for node in nodes for read in self._of_copy[node, key].values()])

    def _differing(self, node: str, keys: Sequence[str]) -> list[str]:
        """Return the keys whose last local read on the node differs from their last linearizable read."""
        known = (key for key in keys if key in self._of_cluster)
        return [
            key for key in known if not have_same_state([self._of_cluster[key], *self._of_copy[node, key].values()])
        ]
