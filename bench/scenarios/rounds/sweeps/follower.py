"""The node on which a sweep works: how it gets writes, falls behind, restarts, and shows what it has kept."""

from collections.abc import Callable, Sequence

from bench.api import (
    Cas,
    Cluster,
    Delete,
    Freshness,
    Get,
    Kill,
    Mode,
    Operation,
    PowerLoss,
    Put,
    Request,
    Reset,
    RoundContext,
)
from bench.cluster.recovery.convergence import differing_views, has_converged
from bench.cluster.round_engine.context import has_won
from bench.cluster.round_engine.load import GUESSED_INTERVAL
from bench.scenarios.round_helpers import COMPACTION_DELAY_S, GETS_SNAPSHOT, TWO_COMPACTIONS, LaggingNode, status_of
from bench.scenarios.rounds.snapshots import (
    KEY_VALUE,
    await_applied,
    compare_copies,
    new_name,
    send_all,
    take_snapshots,
)
from bench.workloads.key_value.durability import have_same_state
from faults.kinds import Stop

NEEDS = (*KEY_VALUE, "kill", "cut", "one_leader", "identical_nodes")
FILLER_KEYS = 4
"""The keys of the writes that only lengthen the log. The recovery phase reads every key, so there are few."""
WRITES_PER_KEY = 50
"""A key gets no more of those writes than this, because the checks take longer for a long history of one key."""
POLL_S = 0.05
"""The pause between queries of a status. The usual, shorter ones would take a fifth of a step's CPU time."""
SPARE_WRITES = 10
"""A margin over the entries that the system config says a node keeps."""


class Follower:
    """A follower of an idle cluster, and the keys that one step of a sweep writes to test it."""

    def __init__(self, cluster: Cluster, context: RoundContext) -> None:
        self.cluster = cluster
        self.context = context
        context.mode = Mode.REFUSE  # Held appends would repair the node, or make a snapshot needless.
        chain = context.chain
        self.sides = context.divide(chain.node)
        self.node = self.sides.shared[0]
        self.others = cluster.others(self.node)
        self.keys = list(chain.keys)
        self._inherited_keys = len(chain.keys)
        chain.node = ""
        chain.keys = ()
        self.is_interrupted: Callable[[], bool] = lambda: False
        """Whether the fault of the step has ended the node's activity."""
        self.after_start: Callable[[], None] | None = None
        """The rest of an interrupted activity, for the next `start`."""
        self.lag: LaggingNode | None = None
        """The detector of the snapshot that the node should get after `miss_compaction`."""
        self.is_repeating = False
        """Whether the node does its activity for the second time, without a fault."""
        self._to_replace = ""
        self._to_delete = ""

    def leave_to_next_step(self) -> bool:
        """Let the next step work on this node, and read its keys again. Return False if there is none, or it leads."""
        chain = self.context.chain
        if not chain.continues or self.context.choose_leader() == self.node:
            return False
        chain.node = self.node
        chain.keys = tuple(self.keys[self._inherited_keys :])
        return True

    # Waits

    def wait_until(self, condition: Callable[[], object], what: str) -> None:
        """Wait until the condition holds, or the node `is_interrupted`."""
        self.cluster.wait_until(lambda: self.is_interrupted() or condition(), what)

    def _poll_until(self, condition: Callable[[], object], what: str) -> None:
        """Wait like `wait_until`, but check the condition only every `POLL_S`."""

        def poll() -> object:
            return condition() or self.cluster.wait(POLL_S, until=self.is_interrupted)

        self.wait_until(poll, what)

    def wait_until_caught_up(self) -> None:
        """Wait until the node follows a leader, and has applied what that had committed at the first poll."""
        cluster = self.cluster
        goals: list[int] = []

        def has_caught_up() -> bool:
            status = cluster.status(self.node)
            if status is None or not cluster.supports("leader"):
                return status is not None
            if status.leader in cluster.nodes and not goals and has_won(cluster, status.leader):
                goals.append(status_of(cluster, status.leader).commit_index)
            return bool(goals) and (not status.has_log or status.applied_index >= goals[0])

        self._poll_until(has_caught_up, f"{self.node} has caught up")

    def settle(self) -> None:
        """Give the node time to apply the last entry. Some systems send a commit only with the next entry."""
        self.cluster.wait(POLL_S)
        await_applied(self.cluster, self.context, [self.node])

    def request(self, node: str, request: Request) -> Operation | None:
        """Send the request to `node`, and wait for the operation. Return None once the follower `is_interrupted`."""
        if self.is_interrupted():
            return None
        response = self.cluster.send(node, request)
        self.wait_until(lambda: response() is not None, f"{node} responds")
        operation = response()
        if operation is not None and not operation.ok:  # A kill closes the connection before it is complete.
            self.cluster.wait(self.context.election_s, until=self.is_interrupted)
        return None if self.is_interrupted() else operation

    # Writes

    def new_key(self) -> str:
        """Return an unused key, which `read_keys` will read."""
        self.keys.append(f"{new_name(self.cluster, 'sweep')}-{len(self.keys)}")
        return self.keys[-1]

    def write(self, among: Sequence[str] | None = None) -> str:
        """Write a new key, and return the leader that has acknowledged it. No later write changes that key."""
        cluster = self.cluster
        nodes = among or cluster.nodes

        def has_leader() -> bool:
            return any(status_of(cluster, node).leader in nodes for node in nodes)

        if cluster.supports("leader"):
            self._poll_until(has_leader, "a node leads")
        return cluster.put(self.new_key(), "kept", among)

    def change_keys(self, among: Sequence[str] | None = None) -> str:
        """Create keys, overwrite and delete those of the last call, and return the leader among these nodes.

        A node that misses a part of this lacks a key, has an old value, or has a deleted key. Without `among`, the node
        itself forwards the requests if it can, because it may keep state for them, such as request IDs.
        """
        cluster = self.cluster
        leader = self.write(among)
        requests: list[Request] = []
        if self._to_replace:
            requests.append(Put(self._to_replace, "replaced"))
            requests += [Cas(self._to_replace, "refused", 0), Delete(self._to_delete)]
        self._to_replace = self.new_key()
        self._to_delete = self.new_key()
        requests[:0] = [Put(self._to_replace, "to replace"), Put(self._to_delete, "to delete")]
        client = cluster.client(self.node if among is None and self.context.load.all_serve else leader)
        for request in requests:
            if cluster.supports(request.function) and not client.call(request).is_final:
                break
        return leader

    def lengthen_log(self, leader: str, written: int = 0) -> None:
        """Write until a snapshot of the leader would drop the entries from before the last `written` writes.

        Without snapshots on request, also let the nodes take that snapshot by themselves. With them, begin with few
        writes, because they are half of a step's cost. `observe_snapshot` corrects that if they were too few.
        """
        cluster = self.cluster
        interval = cluster.backend.disks.compacts_after() or GUESSED_INTERVAL
        kept = cluster.backend.kept_entries
        on_request = cluster.supports("snapshot")
        needed = round(TWO_COMPACTIONS * interval) + kept
        if on_request and not self.context.chain.needs_long_log:
            needed = (kept or interval // 2) + SPARE_WRITES
        if needed <= written:
            return
        prefix = new_name(cluster, "filler")
        keys = max(FILLER_KEYS, needed // WRITES_PER_KEY)
        send_all(cluster, leader, (Put(f"{prefix}-{number % keys}", str(number)) for number in range(needed - written)))
        if not on_request:
            self.await_compaction()

    def observe_snapshot(self, is_seen: bool) -> None:
        """Record whether the node has got a snapshot. If not, the later steps on this cluster write more."""
        self.context.observe(GETS_SNAPSHOT, is_seen)
        self.context.chain.needs_long_log |= not is_seen

    def await_compaction(self) -> None:
        self.cluster.wait(COMPACTION_DELAY_S, until=self.is_interrupted)

    def miss_compaction(self, *, is_empty: bool = False) -> None:
        """Let the other nodes change keys, and drop entries that the absent node needs. An empty one needs all."""
        since_s = self.cluster.now_s
        leader = self.change_keys(self.others)
        self.lengthen_log(leader, len(self.cluster.history.writes) if is_empty else 0)
        take_snapshots(self.cluster, self.context, self.others)
        self.lag = LaggingNode(self.cluster, self.context, self.node, since_s)

    # Leaders

    def transfer(self, to: str) -> bool:
        """Request a transfer of the leadership if the system has that request, and return whether `to` then leads."""
        cluster = self.cluster
        if not cluster.supports("transfer", "leader"):
            return False
        leader = self.context.choose_leader()
        if leader != to and not cluster.client(leader).transfer(to).ok:
            return False
        return bool(cluster.wait(self.context.election_s, until=lambda: cluster.leads(to)))

    def change_leader(self) -> None:
        """Let the other nodes hold an election while the node is down."""
        cluster = self.cluster
        if not cluster.supports("leader"):
            return
        leader = self.context.choose_leader(self.others)
        if not self.transfer(next(other for other in self.others if other != leader)):
            self.context.partition(leader)
            cluster.wait(2 * self.context.election_s, until=lambda: not cluster.leads(leader))
            self.context.partition()

    def lead(self) -> None:
        """Make the node the leader: by a transfer, or else by an election in which it has the longest log."""
        if self.transfer(self.node):
            return
        sides = self.context.divide(self.node)
        if sides.leader != self.node:
            self.context.partition(sides.far)
            self.write(self.cluster.others(*sides.far))
            self._continue_without(sides.near)

    def follow(self) -> None:
        """Make another node the leader if the node leads, and the system can transfer its leadership."""
        if self.cluster.supports("transfer", "leader") and self.context.choose_leader() == self.node:
            self.transfer(self.others[0])

    def _continue_without(self, nodes: Sequence[str]) -> None:
        """Let a bare majority with the node, but without `nodes`, elect a leader and acknowledge a write."""
        self.context.partition(nodes)
        self.cluster.start(self.node, wait=False)
        self.write(self.cluster.others(*nodes))
        self.context.partition()

    # Restarts and reads

    def kill(self) -> None:
        """Keep the node down until it is started. It may have been stopped, or have exited."""
        if not self._has_fault(Stop):
            self.cluster.injector.begin(Kill(self.node), must_hit=False)

    def _has_fault(self, kind: type[Stop]) -> bool:
        return any(isinstance(injection.fault, kind) for injection in self.cluster.injector.active(self.node))

    def reset_connections(self) -> None:
        """If the node has lost power, close its peers' connections, so that they need not wait for their timeouts."""
        if self._has_fault(PowerLoss) and self.cluster.supports("reset"):
            self.cluster.begin(Reset(sources=(self.node,)))

    def restart(self) -> None:
        """Restart the node under a new leader, and read its keys. The old leader could send it a snapshot again."""
        self.kill()
        self.change_leader()
        self.start()

    def start(self) -> None:
        """Start the node, write, and `read_keys`."""
        self.cluster.start(self.node, wait=False)
        if self.after_start:
            self.after_start()
            self.after_start = None
        self.write()
        self.read_keys()

    def restart_in_bare_majority(self) -> None:
        """Restart the node in a majority that needs its log, after writes without ``sides.far``, and read.

        With the old leader in the majority, a node that has lost an acknowledged entry would simply get it again.
        """
        self.reset_connections()
        self.kill()
        self._continue_without(self.sides.near)
        self.read_keys(self.sides.far[0])  # That one has caught up from the node's log or snapshot.

    def read_keys(self, *also: str) -> None:
        """Read the keys from the node's own copy, and `also` from those of other nodes. The checks judge the reads.

        If the checks cannot tell when a copy must be up to date, the node becomes the leader and serves the reads.
        """
        cluster = self.cluster
        self.wait_until_caught_up()
        if cluster.supports("applied_index", "local_reads"):
            self._read_copies([self.node, *also])
            return
        self.lead()
        reads = send_all(cluster, self.node, [Get(key, Freshness.LINEARIZABLE) for key in self.keys])
        if not all(read.ok for read in reads):  # Another node has won, and only the leader serves.
            for key in self.keys:
                cluster.read_newest(key)

    def _read_copies(self, nodes: Sequence[str]) -> None:
        """Read the keys on the converged `nodes` and on one more.

        To judge a version, or a write of unknown outcome, the checks also need linearizable reads. Those can cost as
        much as writes, so only the keys on which the nodes differ get them.
        """
        cluster = self.cluster
        # A node with a wrong list of members never converges fully, and its keys say more about the cause.
        if not cluster.wait(self.context.election_s, until=lambda: has_converged(cluster.backend)):
            cluster.wait_until_converged()
        members = cluster.backend.membership().members
        reference = [node for node in cluster.others(*nodes) if node in members][:1]
        clients = [cluster.client(node) for node in (*nodes, *reference)]
        differing = []
        for key in self.keys:
            reads = [client.call(Get(key)) for client in clients]
            if not (all(read.ok for read in reads) and have_same_state(reads)):
                differing.append(key)
        if differing:
            compare_copies(cluster, self.context, nodes, differing)
        cluster.wait_until(lambda: not differing_views(cluster.backend), "the nodes' views agree")
