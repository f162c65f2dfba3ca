"""The clients that run through all rounds of a case.

Each node has a fast writer and reader whose timeout follows the measured latency, so that they notice a change at once.
A slow writer, reader and client of the workload have the full timeout, so that their requests outlast a short fault.

A writer overwrites one key, which keeps the final reads short. It *retires* that key, and takes a new one, wherever a
write is most at risk: at its first failure, and if it was the last to succeed before a fault began or ended.
"""

import contextlib
import itertools
import random
import statistics
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from bench.cluster.cluster import Cluster
from bench.core.backend import Workers
from bench.core.case import LoadSize
from bench.core.operations import Operation, Outcome
from bench.core.timeline import FaultBegan, FaultEnded, Record
from bench.core.workload import FULL_SPEED, OpGenerator, Rate, Workload, until_done
from faults.arguments import converts_method_arguments

WRITES_PER_S = 40
"""About the rate of all fast writers together. Every write lengthens the checks, and the nodes share a few cores."""
READS_PER_S = 160
"""The most for all fast readers together. A stale read is possible only briefly, so they outnumber the writers."""
SLOW_RATE = Rate(0.6, retry_s=2.5)
"""The slow clients need only keep a request open during each fault."""
WORKLOAD_RATE = Rate(0.15, retry_s=1)
"""The workload's own clients replace the fast readers if it cannot read a single key."""
MIN_TIMEOUT_S = 0.25
"""A busy machine alone delays a response by up to this."""
TIMEOUT_LATENCIES = 8
"""The timeout of the fast clients, in median latencies. A healthy node rarely takes that long."""
LATENCY_SAMPLE = 100
"""The number of recent writes that give the median latency: those of the last few seconds."""
LARGE_SHARE = 0.1
"""The share of large values, which is small so that logs and snapshots stay quick to copy."""
REWRITE_SHARE = 0.04
"""The share of deletions and compare-and-sets. Each retires its key, and so adds a final read."""
RECENT_READS = 16
OLDER_READS = 4
"""The keys of this round, and of earlier ones, that `review` samples. The ending reads all."""
GUESSED_INTERVAL = 200
"""The writes between two compactions, if the description does not state them. Too few make a round miss."""
LONG_INTERVAL = 1000
"""Beyond this many writes, a compaction takes too long unless the system can batch those of many clients."""
MAX_COMPACTION_S = 30.0
"""The round then goes on, and observes that the log is not compacted."""


@converts_method_arguments
class Load:
    """The background clients of a round. Every node has writers, and readers that request the newest write.

    The load runs before the round begins. `Cluster.wait_for_writes` waits for it, and these methods vary it:

        with context.load.flooded(8):
            cluster.wait_for_writes(100)

    Its keys are ``key-0``, ``key-1`` and so on, and those of the workload.
    """

    def __init__(self, cluster: Cluster, clients: "BackgroundClients") -> None:
        self._cluster = cluster
        self._clients = clients
        self._since_s = cluster.now_s
        self.nodes = clients.nodes
        """The nodes to which clients connect."""

    @property
    def timeout_s(self) -> float:
        """The time after which a fast client gives up: several times the measured latency, and at least 0.25 s."""
        return self._clients.timeout_s

    @property
    def all_serve(self) -> bool:
        """Whether followers accepted writes too when the cluster was new."""
        return self._clients.all_serve

    def burst(self, node: str, count: int = 32, value_bytes: int = 0) -> list[str]:
        """Send `count` writes of new keys to the node at once, and return the keys without waiting for responses."""
        writes = [next(self._clients.writer(value_bytes)) for _ in range(count)]
        single_writes = [until_done(write, lambda: False) for write in writes]
        self._clients.start(single_writes, [self._cluster.resolve(node)], FULL_SPEED)
        return [key for write in writes for key in write.objects]

    def overwrite(self, node: str, keys: Iterable[str]) -> None:
        """Read each of the keys of a `burst` on the node, and write it once more. Waits for the responses."""
        self._clients.overwrite(self._cluster.resolve(node), keys)

    def read_on(self, nodes: Collection[str]) -> None:
        """Read the newest write on each of the nodes that is running, and wait for the responses.

        Some of the writes that this round has put at risk follow in the background.
        """
        self._clients.review(self._since_s)
        self._clients.read_newest(map(self._cluster.resolve, nodes))

    def compact(self, times: float = 1.3, until: Callable[[], object] | None = None) -> None:
        """Write at full speed, enough for this many compactions of the log, or `until` a condition is truthy.

        It writes for at most 30 s. Raises `WaitTimeoutError` if the writes stop.
        """
        cluster = self._cluster
        writes = cluster.history.writes
        interval = cluster.backend.disks.compacts_after() or GUESSED_INTERVAL
        goal = len(writes) + times * interval
        deadline_s = cluster.now_s + MAX_COMPACTION_S

        def is_done() -> bool:
            return len(writes) >= goal or bool(until and until()) or cluster.now_s >= deadline_s

        def await_write_after(count: int) -> None:
            cluster.wait_until(lambda: len(writes) > count or (until and until()), "the log is compacted")

        with self.flooded(48 if interval > LONG_INTERVAL else 8):
            while not is_done():
                await_write_after(len(writes))

    @contextlib.contextmanager
    def flooded(self, writers: int, value_bytes: int = 0) -> Iterator[None]:
        """Run more writers at full speed during the block, on the node that has acknowledged the last write."""
        node = self._cluster.history.writes[-1].node
        workers = self._clients.start([self._clients.writer(value_bytes) for _ in range(writers)], [node], FULL_SPEED)
        try:
            yield
        finally:
            workers.stop()

    @contextlib.contextmanager
    def contended(self, clients: int) -> Iterator[Workers]:
        """Run more clients of the workload, which race for the same keys, at full speed during the block."""
        workers = self._clients.start([self._clients.workload_client() for _ in range(clients)], self.nodes, FULL_SPEED)
        try:
            yield workers
        finally:
            workers.stop()

    @contextlib.contextmanager
    def slowed(self) -> Iterator[None]:
        """Leave only the slow clients during the block. Each sends about one request a second."""
        self._clients.stop_fast()
        try:
            yield
        finally:
            self._clients.follow_latency()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Send no new request during the block. Requests in flight still complete."""
        self._clients.stop()
        try:
            yield
        finally:
            self._clients.start_slow()
            self._clients.follow_latency()

    @contextlib.contextmanager
    def only_reading(self) -> Iterator[None]:
        """Make the writers read during the block, if the workload can read a key."""
        self._clients.only_reads = True
        try:
            yield
        finally:
            self._clients.only_reads = False


class BackgroundClients:
    """The clients behind the `Load` of each round, and the keys that they have written."""

    def __init__(self, cluster: Cluster, workload: Workload, size: LoadSize) -> None:
        backend = cluster.backend
        self._backend = backend
        self._workload = workload
        self._size = size
        self._rng = random.Random(f"{backend.plan.seed}/load")
        self._numbers = itertools.count()
        self._reader = next(backend.client_numbers)
        """The client for single requests. Its connections stay open, because a minority may refuse new ones."""
        self._latency_s = 0.0
        self._newest = "key-0"
        """The key of the last acknowledged write."""
        self._newest_by_node: dict[str, str] = {}
        self._retired_s: dict[str, float] = {}
        self._to_review: dict[str, Iterator[str]] = {}
        self._slow: list[Workers] = []
        self._fast: list[Workers] = []
        self.nodes = backend.with_clients(backend.nodes)
        self.timeout_s = backend.plan.settings.client_timeout_s
        self.only_reads = False
        self.all_serve = False
        backend.timeline.listeners.append(self._retire_at_fault)

    @property
    def final_reads_s(self) -> float:
        """An estimate of the time for reading every key on every node, with about four reads in flight."""
        return self._latency_s * len(self._retired_s) * len(self.nodes) / 4

    # Starting and stopping

    def start(self, clients: list[OpGenerator], nodes: Sequence[str], rate: Rate, timeout_s: float = 0) -> Workers:
        """Start clients on these nodes. With `timeout_s` they are fast ones, which begin at different times."""
        workers = self._backend.workers(map(self._reading_on_demand, clients), nodes, rate, timeout_s)
        workers.start(at_once=not timeout_s)
        return workers

    def start_slow(self) -> None:
        for node in self.nodes:
            clients = [self.workload_client(), self.writer(), self._reader_on(node)]
            self._slow.append(self.start(clients, [node], SLOW_RATE))
        if not self._workload.read:  # Only the workload's own clients can then read.
            clients = [self.workload_client() for _ in self.nodes]
            self._slow.append(self.start(clients, self.nodes, WORKLOAD_RATE))

    def follow_latency(self) -> None:
        """Start the fast clients, or replace them if the latency has changed. Short timeouts add to an overload."""
        recent = self._backend.history.writes[-LATENCY_SAMPLE:]
        self._latency_s = statistics.median(write.completed_s - write.invoked_s for write in recent)
        timeout_s = max(MIN_TIMEOUT_S, TIMEOUT_LATENCIES * self._latency_s)
        timeout_s = min(timeout_s, self._backend.plan.settings.client_timeout_s)
        if self._fast and 0.5 < timeout_s / self.timeout_s < 2:
            return
        self.stop_fast()
        self.timeout_s = timeout_s
        self._backend.client_timeouts_s[self._reader] = 2 * timeout_s
        self._start_fast()

    def _start_fast(self) -> None:
        """Start a writer and a reader on each node, and writers that move on to another node when they fail."""
        node_count = len(self.nodes)
        # A workload without a read of one key must read every write at the end, so it writes less.
        writes_per_s = WRITES_PER_S if self._workload.read else WRITES_PER_S / 2
        # The readers pause for longer if the system is slow, but never for longer than the writers.
        read_pause_s = max(node_count / READS_PER_S, min(node_count / WRITES_PER_S, 2 * self._latency_s))
        roaming = [self.writer() for _ in range(self._size.writers - node_count)]
        self._fast.append(self.start(roaming, self.nodes, Rate(2 * len(roaming) / writes_per_s), self.timeout_s))
        for node in self.nodes:
            write_rate = Rate(1.5 * node_count / writes_per_s)
            self._fast.append(self.start([self.writer()], [node], write_rate, self.timeout_s))
            self._fast.append(self.start([self._reader_on(node)], [node], Rate(read_pause_s), self.timeout_s))

    def stop_fast(self) -> None:
        while self._fast:
            self._fast.pop().stop()

    def stop(self) -> None:
        self.stop_fast()
        while self._slow:
            self._slow.pop().stop()

    # Single requests

    def overwrite(self, node: str, keys: Iterable[str]) -> None:
        """Read each key on the node, write it once more, and retire it."""
        read = self._workload.read
        write = self._workload.write
        if read is None or write is None:
            return
        for key in keys:
            self._backend.call(self._reader, node, read(key))
            self._backend.call(self._reader, node, write(key, self._text(0)))
            self._retired_s[key] = self._backend.now_s

    def read_newest(self, nodes: Iterable[str]) -> None:
        """Read the newest write on each of these nodes that is running."""
        for node in self._backend.with_clients(filter(self._backend.processes.is_running, nodes)):
            if self._workload.read:
                self._backend.call(self._reader, node, self._workload.read(self._newest))

    def review(self, since_s: float) -> None:
        """Make the readers of each node also read some keys that were retired since then, and a few older ones."""
        retired_s = self._retired_s.copy()
        recent = [key for key, at_s in retired_s.items() if at_s >= since_s]
        keys = [*self._sample(recent, RECENT_READS), *self._sample(list(retired_s), OLDER_READS)]
        self._to_review = {node: iter(keys) for node in self.nodes}

    def _sample(self, keys: list[str], most: int) -> list[str]:
        return self._rng.sample(keys, min(most, len(keys)))

    def _retire_at_fault(self, record: Record) -> None:
        if isinstance(record, FaultBegan | FaultEnded):
            keys = list(self._newest_by_node.values())  # A copy, because the writers' threads add to it.
            self._retired_s.update(dict.fromkeys(keys, record.at_s))

    # Generators

    def workload_client(self) -> OpGenerator:
        number = next(self._backend.client_numbers)
        return self._workload.generator(number, random.Random(f"{self._backend.plan.seed}/client/{number}"))

    def writer(self, value_bytes: int = 0) -> OpGenerator:
        """Yield writes of one key after the other, or the workload's own requests if it has no single write."""
        write = self._workload.write
        if write is None:
            yield from self.workload_client()
            return
        while True:
            key = self._new_key()
            last = yield write(key, self._text(value_bytes))
            while not last.ok:
                if last.outcome is Outcome.FAILED and not self._backend.supports("one_leader"):
                    key = self._new_key()  # The node may never serve the shard of the refused key.
                last = yield write(key, self._text(value_bytes))
            yield from self._overwrite_until_retired(key, last, value_bytes)
            self._retired_s[key] = self._backend.now_s

    def _overwrite_until_retired(self, key: str, last: Operation, value_bytes: int) -> OpGenerator:
        assert self._workload.write is not None
        while last.ok and key not in self._retired_s:
            self._newest = key
            self._newest_by_node[last.node] = key
            text = self._text(value_bytes)
            rewrites = [
                request for request in self._workload.rewrites(last, text) if self._backend.supports(request.function)
            ]
            if rewrites and self._rng.random() < REWRITE_SHARE:
                yield self._rng.choice(rewrites)
                return
            last = yield self._workload.write(key, text)

    def _reader_on(self, node: str) -> OpGenerator:
        """Yield reads of the newest write, and after each that succeeds one of the keys to review."""
        while read := self._workload.read:
            newest = yield read(self._newest)
            if not newest.ok:
                continue
            if key := next(self._to_review.get(node, iter(())), None):
                yield read(key)

    def _reading_on_demand(self, client: OpGenerator) -> OpGenerator:
        """Yield the client's requests, but reads in their place while `only_reads` is set."""
        try:
            request = next(client)
            while True:
                while self.only_reads and self._workload.read:
                    yield self._workload.read(self._newest)
                operation = yield request
                request = client.send(operation)
        except StopIteration:
            return

    def _new_key(self) -> str:
        return f"key-{next(self._numbers)}"

    def _text(self, value_bytes: int) -> str:
        """Return a unique text. Its padding is random, so that it does not compress."""
        if not value_bytes and self._rng.random() < LARGE_SHARE:
            value_bytes = self._size.value_bytes
        return f"{next(self._numbers)}.{self._rng.randbytes(value_bytes // 2).hex()}"
