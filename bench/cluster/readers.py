"""The readers that accompany a test's background clients.

Those clients follow the leader, or wait for a write that hangs, so they hardly ever read on a deposed leader.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

from bench.cluster.backend.injector import Injector
from bench.cluster.backend.protocol import Backend
from bench.core.operations import Operation, Request
from bench.core.workload import ClientGenerator, Rate, until_done
from bench.workloads.key_value.requests import WriteRequest

MIN_PAUSE_S = 0.02
REFUSAL_PAUSE_S = 0.1
"""In many systems, followers refuse every read, and each refusal costs a new connection."""
FAILOVER_GAP_S = 0.2
"""The first write after a gap of this length may be that of a new leader."""


class Readers:
    """One client on each of `nodes`, which keeps sending a `read` of the key that was written last."""

    def __init__(
        self, backend: Backend, injector: Injector, nodes: Sequence[str], read: Callable[[str], Request]
    ) -> None:
        self._backend = backend
        self._injector = injector
        self._nodes = backend.state.with_clients(nodes)
        self._read = read
        self._newest = "probe"
        self._written_s = -math.inf

    @contextmanager
    def running(self, rate: Rate) -> Iterator[None]:
        """Read at `rate`, or slower, until the block ends. Its end does not wait for the responses."""
        backend = self._backend
        mean_pause_s = rate.wait_s(latency_s=0.0, chance=0.5)
        rate = Rate(max(mean_pause_s, MIN_PAUSE_S), retry_s=max(rate.retry_s, REFUSAL_PAUSE_S))
        with ExitStack() as stops:
            backend.history.write_listeners.append(self._on_write)
            stops.callback(backend.history.write_listeners.remove, self._on_write)
            for node in self._nodes:
                group = backend.client_group([self._reader()], [node], rate)
                stops.callback(group.stop)
                group.start()
            yield

    def _reader(self) -> ClientGenerator:
        while True:
            yield lambda: self._read(self._newest)

    def _on_write(self, write: Operation) -> None:
        if not isinstance(write.request, WriteRequest) or not write.request.objects:
            return
        self._newest = write.request.objects[0]
        gap_s = write.completed_s - self._written_s
        self._written_s = write.completed_s
        # The reader of a paused leader still waits for a read from before this write, which may return the old value.
        if gap_s >= FAILOVER_GAP_S and self._injector.active():
            reads = [until_done(self._read(self._newest), lambda: False) for _ in self._nodes]
            self._backend.client_group(reads, self._nodes).start(at_once=True)
