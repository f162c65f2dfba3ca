"""The clients that run through all rounds of a cluster's life.

Each node has a writer and a reader whose timeout follows the measured latency, so that they notice a change at once.
A slow writer, reader and client of the workload have the full timeout, so that their requests outlast a short fault.

A writer overwrites one key, which keeps the final reads short. It *retires* that key, and takes a new one, wherever a
write is most at risk: at its first failure, and if it was the last to succeed before a fault began or ended.
"""

import contextlib
import itertools
import random
import statistics
from collections.abc import Iterable, Iterator, Sequence

from bench.core.backend import Backend, Workers
from bench.core.case import LoadSize
from bench.core.operations import Access, Operation, Outcome
from bench.core.timeline import FaultBegan, FaultEnded, Record
from bench.core.workload import FULL_SPEED, OpGenerator, Rate, Workload, until_done

WRITES_PER_S, READS_PER_S = 40, 160
"""About the rates of all fast writers, and of all fast readers. These pause for longer if the system is slow."""
SLOW_RATE, WORKLOAD_RATE = Rate(0.6, retry_s=2.5), Rate(0.15, retry_s=1)
MIN_TIMEOUT_S, TIMEOUT_LATENCIES = 0.25, 8
LARGE_SHARE, REWRITE_SHARE = 0.1, 0.04
RECENT_READS, OLDER_READS = 16, 4


class Load:
    """The background clients of `workload`."""

    def __init__(self, backend: Backend, workload: Workload, size: LoadSize) -> None:
        self._backend, self._workload, self._size = backend, workload, size
        self._rng, self._numbers = random.Random(f"{backend.plan.seed}/load"), itertools.count()
        self._reader = next(backend.client_numbers)
        self._newest, self._latency_s = "key-0", 0.0
        self._newest_by_node: dict[str, str] = {}
        self._retired: dict[str, float] = {}
        self._to_review: dict[str, Iterator[str]] = {}
        self._slow: list[Workers] = []
        self._fast: list[Workers] = []
        self.nodes = backend.with_clients(backend.nodes)
        self.writes: list[Operation] = []
        """The acknowledged writes, in order."""
        self._only_reads = False
        self.timeout_s = backend.plan.settings.client_timeout_s
        backend.timeline.listeners.append(self._on_record)

    @property
    def final_reads_s(self) -> float:
        """An estimate of the time for reading every key on every node."""
        return self._latency_s * len(self._retired) * len(self.nodes) / 4

    def start_slow_clients(self) -> None:
        for node in self.nodes:
            clients = [self._workload_client(), self._writes(), self._reads(node)]
            self._slow.append(self._start(clients, [node], SLOW_RATE))
        if not self._workload.read:  # Only the workload's own clients can then read.
            clients = [self._workload_client() for _ in self.nodes]
            self._slow.append(self._start(clients, self.nodes, WORKLOAD_RATE))

    def follow_latency(self) -> None:
        """Start the fast clients, or replace them if the latency has changed. Short timeouts add to an overload."""
        self._latency_s = latency_s = statistics.median(op.completed_s - op.invoked_s for op in self.writes[-100:])
        timeout_s = min(self._backend.plan.settings.client_timeout_s, max(MIN_TIMEOUT_S, TIMEOUT_LATENCIES * latency_s))
        if self._fast and 0.5 < timeout_s / self.timeout_s < 2:
            return
        self.stop_fast_clients()
        self.timeout_s = timeout_s
        self._backend.client_timeouts_s[self._reader] = 2 * timeout_s
        # A workload without a read of one key must read every write at the end.
        total_per_s, count = WRITES_PER_S / (1 if self._workload.read else 2), len(self.nodes)
        reading = Rate(max(count / READS_PER_S, min(count / WRITES_PER_S, 2 * latency_s)))
        roaming = [self._writes() for _ in range(self._size.writers - count)]
        self._fast = [self._start(roaming, self.nodes, Rate(2 * len(roaming) / total_per_s), timeout_s)]
        for node in self.nodes:
            self._fast.append(self._start([self._writes()], [node], Rate(1.5 * count / total_per_s), timeout_s))
            self._fast.append(self._start([self._reads(node)], [node], reading, timeout_s))

    def stop_fast_clients(self) -> None:
        """Leave only the slow clients until the next `follow_latency`, at the latest when the round ends."""
        while self._fast:
            self._fast.pop().stop()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Send no new request during the block."""
        self.stop_fast_clients()
        while self._slow:
            self._slow.pop().stop()
        try:
            yield
        finally:
            self.start_slow_clients()
            self.follow_latency()

    @contextlib.contextmanager
    def only_reading(self) -> Iterator[None]:
        """Make the writers read during the block, if the workload can read a key."""
        self._only_reads = True
        try:
            yield
        finally:
            self._only_reads = False

    def burst(self, node: str, count: int = 32, value_bytes: int = 0) -> list[str]:
        """Send `count` writes to the node at once, and return their keys without waiting for the responses."""
        writes = [next(self._writes(value_bytes)) for _ in range(count)]
        self._start([until_done(write, lambda: False) for write in writes], [node], FULL_SPEED)
        return [key for write in writes for key in write.objects]

    def overwrite(self, node: str, keys: Iterable[str]) -> None:
        """Read each key on the node, write it once more, and retire it."""
        for key in keys:
            if (read := self._workload.read) and (write := self._workload.write):
                self._backend.call(self._reader, node, read(key))
                self._backend.call(self._reader, node, write(key, self._text(0)))
                self._retired[key] = self._backend.now_s

    def flood(self, nodes: Sequence[str], writers: int = 6, value_bytes: int = 0) -> Workers:
        """Start more writers, which run at full speed until they are stopped."""
        return self._start([self._writes(value_bytes) for _ in range(writers)], nodes, FULL_SPEED)

    def contend(self, clients: int) -> Workers:
        """Start more clients of the workload, which share their keys, at full speed until they are stopped."""
        return self._start([self._workload_client() for _ in range(clients)], self.nodes, FULL_SPEED)

    def read_newest(self, nodes: Iterable[str]) -> None:
        """Read the newest write on each of these nodes, over a connection that stays open."""
        for node in self._backend.with_clients(filter(self._backend.processes.is_running, nodes)):
            if self._workload.read:
                self._backend.call(self._reader, node, self._workload.read(self._newest))

    def review(self, since_s: float) -> None:
        """Make the readers of each node also read some keys that were retired since then, and a few older ones."""
        retired = self._retired.copy()
        recent = [key for key, at_s in retired.items() if at_s >= since_s]
        keys = [*self._sample(recent, RECENT_READS), *self._sample(list(retired), OLDER_READS)]
        self._to_review = {node: iter(keys) for node in self.nodes}

    def _sample(self, keys: list[str], most: int) -> list[str]:
        return self._rng.sample(keys, min(most, len(keys)))

    def _start(self, clients: list[OpGenerator], nodes: Sequence[str], rate: Rate, timeout_s: float = 0) -> Workers:
        workers = self._backend.workers(map(self._observed, clients), nodes, rate, timeout_s)
        workers.start(at_once=not timeout_s)
        return workers

    def _on_record(self, record: Record) -> None:
        if isinstance(record, FaultBegan | FaultEnded):
            self._retired.update(dict.fromkeys(list(self._newest_by_node.values()), record.at_s))

    def _observed(self, client: OpGenerator) -> OpGenerator:
        try:
            request = next(client)
            while True:
                while self._only_reads and self._workload.read:
                    yield self._workload.read(self._newest)
                if (operation := (yield request)).ok and request.access is Access.WRITE:
                    self.writes.append(operation)
                request = client.send(operation)
        except StopIteration:
            return

    def _workload_client(self) -> OpGenerator:
        number = next(self._backend.client_numbers)
        return self._workload.generator(number, random.Random(f"{self._backend.plan.seed}/client/{number}"))

    def _reads(self, node: str) -> OpGenerator:
        while read := self._workload.read:
            if (yield read(self._newest)).ok and (key := next(self._to_review.get(node, iter(())), None)):
                yield read(key)

    def _writes(self, value_bytes: int = 0) -> OpGenerator:
        while self._workload.write:
            key = f"key-{next(self._numbers)}"
            while not (last := (yield self._workload.write(key, self._text(value_bytes)))).ok:
                if last.outcome is Outcome.FAILED and not self._backend.supports("one_leader"):
                    key = f"key-{next(self._numbers)}"  # The node may never serve the shard of the refused key.
            while last.ok and key not in self._retired:
                self._newest = self._newest_by_node[last.node] = key
                text = self._text(value_bytes)
                others = [it for it in self._workload.rewrites(last, text) if self._backend.supports(it.function)]
                if others and self._rng.random() < REWRITE_SHARE:
                    yield self._rng.choice(others)
                    break
                last = yield self._workload.write(key, text)
            self._retired[key] = self._backend.now_s
        yield from self._workload_client()

    def _text(self, value_bytes: int) -> str:
        """Return a unique text. Its padding is random, so that it does not compress."""
        value_bytes = value_bytes or self._size.value_bytes * (self._rng.random() < LARGE_SHARE)
        return f"{next(self._numbers)}.{self._rng.randbytes(value_bytes // 2).hex()}"
