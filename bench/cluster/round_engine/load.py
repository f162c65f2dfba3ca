"""The background workload, which runs through all rounds of a case.

Each node has a fast writer and fast readers. Their timeout follows the latency, so that they notice a change at once.
A slow writer, reader and client of the workload have the full timeout, so that their requests outlast a short fault.
`bench.cluster.round_engine.keys` says what the writers write.
"""

import contextlib
import random
import statistics
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Any, NamedTuple, TypeVar

from bench.cluster.backend.protocol import ClientGroup, running
from bench.cluster.cluster import Cluster
from bench.cluster.round_engine.keys import Keys
from bench.core.case import LoadSize
from bench.core.operations import Operation, Request, TakeSnapshot
from bench.core.workload import FULL_SPEED, ClientGenerator, OpGenerator, Rate, Workload, until_done
from faults.arguments import converts_method_arguments

T = TypeVar("T")

WRITES_PER_S = 40
"""The approximate total rate of the fast writers. Every write slows the checks, and the nodes share a few cores."""
READS_PER_S = 160
"""The maximum total rate of the fast readers. It is high because the window for a stale read is short."""
READERS = 2
"""The fast readers of each node. Their reads overlap when it is slow, and many systems merge overlapping reads."""
SLOW_RATE = Rate(0.6, retry_s=2.5)
"""The slow clients need only keep a request open during each fault."""
WORKLOAD_RATE = Rate(0.15, retry_s=1)
"""The workload's own clients replace the fast readers if it cannot read a single key."""
FLOOD_RATE = Rate(retry_s=0.1)
"""Full speed, except that a writer does not spin on a node that is down."""
MIN_TIMEOUT_S = 0.25
"""A busy machine alone delays a response by up to this."""
TIMEOUT_LATENCIES = 8
"""The timeout of the fast clients, in median latencies. A healthy node rarely takes that long."""
LATENCY_SAMPLE = 100
"""The number of recent writes that give the median latency: those of the last few seconds."""
COMPARED_IN_BATCH = 40
COMPARED_ONE_BY_ONE = 8
"""The number of keys compared between replicas after a round, with and without multi-key reads."""
RECENT_READS = 16
OLDER_READS = 4
"""The number of keys spot-checked from this round and from earlier ones. The recovery phase reads all."""
GUESSED_INTERVAL = 200
"""The assumed number of writes per compaction, if the system config states none. Too low a guess triggers none."""
LONG_INTERVAL = 1000
"""Beyond this many writes, a compaction takes too long unless the system can batch those of many clients."""
MAX_COMPACTION_S = 30.0
"""The time limit of `Load.compact`. The round then continues, and records how many writes were missing."""


@converts_method_arguments
class Load:
    """The background clients of a round. Every node has writers, and readers that request the newest write.

    The load runs before the round begins. `Cluster.wait_for_writes` waits for it, and these methods vary it:

        with context.load.flooded(8):
            cluster.wait_for_writes(100)

    Its keys are ``key-0``, ``key-1`` and so on, and those of the workload. A cluster without data has no load.

    Attributes:
        nodes: The nodes to which clients connect.
        timeout_s: The request timeout of the fast clients: several times the measured latency, at least 0.25 s.
        all_serve: Whether followers accepted writes too when the cluster was new.
        max_value_bytes: The size of the largest value that the system accepts, if its config states one.
    """

    def __init__(self, cluster: Cluster, clients: "BackgroundClients") -> None:
        self._cluster = cluster
        self._clients = clients
        self._since_s = cluster.now_s
        self.nodes = clients.nodes
        self.timeout_s = clients.timeout_s  # It changes only between rounds.
        self.all_serve = clients.all_serve
        self.max_value_bytes = cluster.backend.max_value_bytes

    def burst(self, node: str, count: int = 32, value_bytes: int = 0) -> list[str]:
        """Send `count` writes of new keys to the node at once, and return the keys without waiting for responses."""
        writes = [next(self._clients.writer(value_bytes)) for _ in range(count)]
        single_writes = [until_done(write, lambda: False) for write in writes]
        self._clients.start(single_writes, [self._cluster.resolve(node)], FULL_SPEED)
        return [key for write in writes for key in write.objects]

    def overwrite(self, node: str, keys: Iterable[str]) -> None:
        """Read and then overwrite each of `keys`, such as those of a `burst`, on `node`, and wait for the responses.

        The background writers stop using these keys. Does nothing if the workload cannot read a single key.
        """
        node = self._cluster.resolve(node)
        if read := self._clients.workload.read:
            for key in keys:
                self._clients.call(node, read(key))
                self._clients.call(node, self._clients.keys.overwrite(key))

    def read_on(self, nodes: Collection[str]) -> None:
        """Read the newest write on each of the nodes that is running, and wait for the responses.

        The background readers also read a sample of the writes that this round has put at risk.
        """
        self._clients.queue_spot_checks(self._since_s)
        read = self._clients.workload.read
        running_nodes = filter(self._cluster.is_running, map(self._cluster.resolve, nodes))
        for node in self._cluster.backend.state.with_clients(running_nodes):
            if read and self._cluster.supports("workload"):
                self._clients.call(node, read(self._clients.keys.newest))

    def compare_replicas(self) -> None:
        """Record each running node's digest and its own copies of this round's writes, for the checks to compare.

        This follows every round. Call it earlier if a snapshot could repair a node before the round ends.
        """
        self._clients.compare_replicas(self._since_s)

    def compact(self, times: float = 1.3, until: Callable[[], object] | None = None, *, trailing: bool = False) -> None:
        """Write at full speed, enough for `times` log compactions, or `until` a condition is truthy.

        With `trailing`, also write as many entries as a node keeps behind its snapshot.
        A system that compacts on request gets that request on each running node whenever a compaction is due.
        It writes for at most 30 s. Raises `WaitTimeoutError` if the writes stop.
        """
        cluster = self._cluster
        writes = cluster.history.writes
        interval = cluster.backend.disks.compacts_after() or GUESSED_INTERVAL
        extra_writes = cluster.backend.kept_entries if trailing else 0
        goal = len(writes) + times * interval + extra_writes
        deadline_s = cluster.backend.clock.awake_s + MAX_COMPACTION_S

        def is_done() -> bool:
            return len(writes) >= goal or bool(until and until()) or cluster.backend.clock.awake_s >= deadline_s

        def await_write_after(count: int) -> None:
            cluster.wait_until(lambda: len(writes) > count or (until and until()), "the log is compacted")

        with self.flooded(48 if interval + extra_writes > LONG_INTERVAL else 8):
            due = len(writes) + interval
            while not is_done():
                await_write_after(len(writes))
                if len(writes) >= due and cluster.supports("snapshot"):
                    due += interval
                    for node in filter(cluster.is_running, self.nodes):
                        cluster.send(node, TakeSnapshot())
        if len(writes) < goal and cluster.backend.clock.awake_s >= deadline_s:
            cluster.annotate(f"the log may not be compacted: {goal - len(writes):.0f} more writes would take too long")

    def flooded(
        self, writers: int, value_bytes: int = 0, on: Collection[str] = ()
    ) -> AbstractContextManager[ClientGroup]:
        """Add full-speed writers during the block, `on` these nodes (default: the one that served the last write)."""
        last_served = [write.node for write in self._cluster.history.writes[-1:]]
        nodes = list(map(self._cluster.resolve, on)) or last_served or self.nodes
        generators = [self._clients.writer(value_bytes) for _ in range(writers)]
        return self._block("flooded", self._running(generators, nodes, FLOOD_RATE))

    def contended(self, clients: int) -> AbstractContextManager[ClientGroup]:
        """Run more clients of the workload, which race for the same keys, at full speed during the block."""
        generators = [self._clients.workload_client() for _ in range(clients)]
        return self._block("contended", self._running(generators, self.nodes, FULL_SPEED))

    def slowed(self) -> AbstractContextManager[None]:
        """Stop the fast clients during the block. The few slow clients, which have the full timeout, keep running."""
        return self._block("slowed", self._clients.mixed(fast=False))

    def paused(self) -> AbstractContextManager[None]:
        """Send no new request during the block. Requests in flight still complete."""
        return self._block("paused", self._clients.mixed(fast=False, slow=False))

    def only_reading(self, nodes: Collection[str] = ()) -> AbstractContextManager[None]:
        """Send no new write to these nodes (default: all) during the block, if the workload can read a key.

        A write that cannot commit blocks the reads of some nodes, and so hides their stale results.
        """
        read_only = frozenset(map(self._cluster.resolve, nodes or self.nodes))
        return self._block("only_reading", self._clients.mixed(read_only=read_only))

    @contextlib.contextmanager
    def _running(
        self, generators: Iterable[ClientGenerator], nodes: Sequence[str], rate: Rate
    ) -> Iterator[ClientGroup]:
        with running(self._cluster.backend.client_group(generators, nodes, rate)) as group:
            yield group

    def _block(self, method: str, manager: AbstractContextManager[T]) -> AbstractContextManager[T]:
        return self._cluster.injector.must_enter(manager, f"load.{method} did not change the load")


class _Mix(NamedTuple):
    slow: bool = True
    fast: bool = True
    fast_readers: bool = True
    read_only: frozenset[str] = frozenset()
    """The nodes that get no writes."""


class _Group(NamedTuple):
    """Background clients that start and stop together. A roaming client switches to the next node after a failure."""

    is_fast: bool
    writes: bool
    nodes: tuple[str, ...]
    is_roaming: bool = False


class BackgroundClients:
    """The clients that keep writing and reading through all rounds on one cluster. `restart` starts them."""

    def __init__(self, cluster: Cluster, workload: Workload, size: LoadSize) -> None:
        backend = cluster.backend
        self._backend = backend
        self.workload = workload
        self._size = size
        self._rng = random.Random(f"{backend.plan.seed}/load")
        self.keys = Keys(backend, workload, self._rng, size.value_bytes)
        self._reader = next(backend.client_numbers)
        """The client for single requests. Its connections stay open, because a minority may refuse new ones."""
        self._latency_s = 0.0
        self._is_measured = False
        """Whether the latency is known, which the fast clients need."""
        self._spot_checks: dict[str, Iterator[str]] = {}
        self._running: dict[_Group, ClientGroup] = {}
        self._mix = _Mix()
        self.nodes = backend.state.with_clients(backend.nodes)
        self.timeout_s = backend.plan.settings.client_timeout_s
        self.all_serve = False
        self.is_resting = False

    # Starting and stopping

    def start(
        self, clients: Sequence[ClientGenerator], nodes: Sequence[str], rate: Rate, timeout_s: float = 0
    ) -> ClientGroup:
        """Start `clients` on `nodes`. A nonzero `timeout_s` sets their request timeout, and staggers their start."""
        group = self._backend.client_group(clients, nodes, rate, timeout_s)
        group.start(at_once=not timeout_s)
        return group

    def restart(self) -> None:
        """Stop any background clients and start new ones: at the start of a case, or after a recovery phase."""
        self._apply_mix(restarts=lambda _: True)

    @contextlib.contextmanager
    def mixed(self, **changes: Any) -> Iterator[None]:
        """Change which background clients run during the block. ``mixed(fast=False)`` stops the high-rate ones."""
        previous = self._mix
        self._mix = previous._replace(**changes)
        self._apply_mix()
        try:
            yield
        finally:
            self._mix = previous
            self._apply_mix()

    def set_resting(self, is_resting: bool) -> None:
        """Stop all background clients, or start them again. Unlike `mixed`, this can span several rounds."""
        self.is_resting = is_resting
        self._apply_mix()

    def adapt_timeout(self) -> None:
        """Derive the high-rate clients' request timeout from the recent write latency, and start them with it.

        Later calls restart them only if the timeout has halved or doubled. Too short a timeout adds to an overload.
        """
        recent = self._backend.history.writes[-LATENCY_SAMPLE:]
        if not recent:
            return
        self._latency_s = statistics.median(write.completed_s - write.invoked_s for write in recent)
        timeout_s = max(MIN_TIMEOUT_S, TIMEOUT_LATENCIES * self._latency_s)
        timeout_s = min(timeout_s, self._backend.plan.settings.client_timeout_s)
        if self._is_measured and 0.5 < timeout_s / self.timeout_s < 2:
            return
        self._is_measured = True
        self.timeout_s = timeout_s
        self._backend.client_timeouts_s[self._reader] = 2 * timeout_s
        self._apply_mix(restarts=lambda group: group.is_fast)

    def _apply_mix(self, restarts: Callable[[_Group], bool] = lambda _: False) -> None:
        wanted = list(self._groups())
        for group in list(self._running):
            if restarts(group) or group not in wanted:
                self._running.pop(group).stop()
        for group in wanted:
            if group not in self._running:
                self._running[group] = self._start_fast(group) if group.is_fast else self._start_slow(group)

    def _groups(self) -> Iterator[_Group]:
        """Yield the client groups that should run now: each node's writers and readers, and those that switch nodes."""
        if self.is_resting or not self._backend.supports("workload"):
            return
        can_read = self.workload.read is not None
        writable = tuple(node for node in self.nodes if node not in self._mix.read_only or not can_read)
        has_fast = self._mix.fast and self._is_measured
        for is_fast, runs in ((False, self._mix.slow), (True, has_fast)):
            if not runs:
                continue
            yield from (_Group(is_fast, writes=True, nodes=(node,)) for node in writable)
            if can_read and (self._mix.fast_readers or not is_fast):
                yield from (_Group(is_fast, writes=False, nodes=(node,)) for node in self.nodes)
            if writable and (is_fast or not can_read):
                yield _Group(is_fast, writes=True, nodes=writable, is_roaming=True)

    def _start_slow(self, group: _Group) -> ClientGroup:
        if group.is_roaming:  # Only the workload's own clients can read.
            return self.start([self.workload_client() for _ in group.nodes], group.nodes, WORKLOAD_RATE)
        clients = [self.workload_client(), self.writer()] if group.writes else [self._reader_on(*group.nodes)]
        return self.start(clients, group.nodes, SLOW_RATE)

    def _start_fast(self, group: _Group) -> ClientGroup:
        node_count = len(self.nodes)
        # A workload without a read of one key must read every write at the end, so it writes less.
        writes_per_s = WRITES_PER_S if self.workload.read else WRITES_PER_S / 2
        clients: list[ClientGenerator]
        if group.is_roaming:
            clients = [self.writer() for _ in range(self._size.writers - node_count)]
            pause_s = 2 * len(clients) / writes_per_s
        elif group.writes:
            clients = [self.writer()]
            pause_s = 1.5 * node_count / writes_per_s
        else:
            clients = [self._reader_on(*group.nodes) for _ in range(READERS)]
            # The readers pause for longer if the system is slow, but never for longer than the writers.
            pause_s = READERS * max(node_count / READS_PER_S, min(node_count / WRITES_PER_S, 2 * self._latency_s))
        return self.start(clients, group.nodes, Rate(pause_s), self.timeout_s)

    # Single requests

    def call(self, node: str, request: Request) -> Operation:
        return self._backend.call(self._reader, node, request)

    def compare_replicas(self, since_s: float) -> None:
        """Record each node's digest, and read keys written since `since_s` from its local replica.

        The newest key comes first: a node that has it but lacks an older write has lost that write, and is not just
        lagging. This is a sample, and the recovery phase compares all keys.
        """
        backend = self._backend
        backend.poll_statuses(at_once=True)
        read_copy = self.workload.read_copy
        if read_copy is None or not backend.supports("workload"):
            return
        with self.keys.frozen(since_s) as keys:
            has_batches = len(keys) > 1 and backend.supports(read_copy(keys).function)
            size = COMPARED_IN_BATCH if has_batches else 1
            chosen = self._sample(keys[1:], COMPARED_IN_BATCH if has_batches else COMPARED_ONE_BY_ONE)
            groups = [chosen[start : start + size] for start in range(0, len(chosen), size)]
            reads = [read_copy(keys[:1])] if keys else []
            reads += [read_copy([keys[0], *group] if has_batches else group) for group in groups]
            for node in filter(backend.processes.is_running, self.nodes):
                for read in reads:
                    if not self.call(node, read).ok:
                        break

    def queue_spot_checks(self, since_s: float) -> None:
        """Make each node's background readers read a sample of keys that are no longer written, to find lost writes.

        The sample favours keys that the writers have stopped using since `since_s`.
        """
        retired_s = self.keys.retired_s.copy()
        recent = [key for key, at_s in retired_s.items() if at_s >= since_s]
        keys = [*self._sample(recent, RECENT_READS), *self._sample(list(retired_s), OLDER_READS)]
        self._spot_checks = {node: iter(keys) for node in self.nodes}

    def _sample(self, keys: list[str], most: int) -> list[str]:
        return self._rng.sample(keys, min(most, len(keys)))

    # Generators

    def workload_client(self) -> OpGenerator:
        number = next(self._backend.client_numbers)
        return self.workload.generator(number, random.Random(f"{self._backend.plan.seed}/client/{number}"))

    def writer(self, value_bytes: int = 0) -> OpGenerator:
        """Return a generator of background writes, or of the workload's usual requests if it cannot write one key."""
        return self.keys.writer(value_bytes) if self.workload.write else self.workload_client()

    def _reader_on(self, node: str) -> ClientGenerator:
        """Yield reads of the newest write. After each success, also read one older key that is queued for `node`."""
        read = self.workload.read
        while read:
            # Choose the key at send time. One chosen before the pause would be too old to expose a slight lag.
            newest = yield lambda: read(self.keys.newest)
            if not newest.ok:
                continue
            if key := next(self._spot_checks.get(node, iter(())), None):
                yield read(key)
