"""Workloads and their clients, driven by threads on a live cluster and by events in simulation.

An `OpGenerator` yields a client's next request and is sent the completed operation. `retrying` adds retries to one.
`ClientState` pairs a generator with the client's current node, and `Rate` paces it. `bench.workloads` lists the
`Workload` objects that a case can name.
"""

import itertools
import random
from collections.abc import Callable, Collection, Generator, Iterable, Sequence
from dataclasses import dataclass
from typing import Annotated, NamedTuple

import msgspec

from bench.core.checker import AnyCheck, Checker
from bench.core.evidence import Evidence
from bench.core.history import merge_attempts
from bench.core.operations import Access, FailedRequestError, Operation, Outcome, Request
from bench.core.timeline import Record, watched_keys
from bench.core.verdict import Check, CheckResult
from faults.arguments import convert_fields, converts_arguments
from faults.errors import UserError

OpGenerator = Generator[Request, Operation, None]
"""The requests of one client: a generator that yields a request, and is sent its completed `Operation`.

The client has one request in flight at a time, and ends when the generator returns. It can also be stopped after any
request, so other clients must not wait for it. Example::

    def increments() -> OpGenerator:
        while True:
            read = yield Get("counter", Freshness.LINEARIZABLE)
            if read.ok:
                yield Cas("counter", str(int(read.value or 0) + 1), read.modify_index or 0)
"""
ClientGenerator = Generator[Request | Callable[[], Request], Operation, None]
"""An `OpGenerator` that may also yield a function, which chooses the request after the client's pause."""
NextRead = Callable[[Operation], Request | None]
Unread = Callable[[Evidence, Collection[str], float], Sequence[Request]]
"""The type of `Workload.unread`: it returns the final reads that some nodes have not served since a given time."""


class KeyState(NamedTuple):
    """A key as one request observed it. The write that it saw took effect by `until_s`."""

    key: str
    until_s: float


WasWritten = Callable[[KeyState], bool]
"""Whether another client may have left a key in this state."""


@dataclass(frozen=True, kw_only=True)
class Workload:
    """The requests that clients send to a system, and the checks of its responses (docs/guides/workloads.md).

    Clients run `generator` while faults are injected. After the last fault, the recovery phase sends a `write` and the
    reads of `unread`. The checks then examine the evidence. All arguments are keywords; the first five are required.
    Raises UserError for a field of the wrong type.

    Example, for a client with the functions ``add`` and ``read``, and a model `Counter`::

        READ = Invoke("read", access=Access.LINEARIZABLE_READ)

        def generator(client: int, rng: random.Random) -> OpGenerator:
            while True:
                yield rng.choice([Invoke("add", (1,)), READ])

        Workload(
            name="tally",
            generator=generator,
            needs=("add", "read"),
            unread=each_served(lambda history: [READ]),  # From bench.core.workload.
            checkers=(Checker(linearizable_as(Counter), Reads.VALUES, Scope.RUN, Final.ALL),),
        )
    """

    name: str
    """The name by which a case or ``--workload`` selects it."""
    generator: Callable[[int, random.Random], OpGenerator]
    """Returns the requests of one client, given its unique number and its own random generator."""
    needs: tuple[str, ...]
    """The client functions that the requests call."""
    unread: Unread
    """Returns the outstanding final reads, given the evidence, the nodes to read from and a start time in seconds.

    The result is empty once the nodes together have returned every acknowledged object since that time. The recovery
    phase sends these reads until there are none, and the table of recovery checks lists any that remain.
    """
    checkers: tuple[Checker, ...]
    """The records of its checks, in reporting order."""
    next_read: NextRead | None = None
    """Returns the read that continues a served one on the same connection, as in a log, or None at the end."""
    reads_consume: bool = False
    """Whether a read removes what it returns, as from a queue."""
    write: Callable[[str, str], Request] | None = None
    """Returns a write, given an unused name and a text. If None, the background workload of rounds uses `generator`."""
    rewrite: Callable[[str, str | None, Operation | None], Request] | None = None
    """Returns a conditional write, which takes effect only if the name is unchanged since a given write.

    The arguments are the name, the new text (None to delete), and that write (None if the name must be absent).
    """
    read: Callable[[str], Request] | None = None
    """Returns a linearizable read, given the name of a `write`. Its result is the text."""
    read_copy: Callable[[Sequence[str]], Request] | None = None
    """Returns a read of one or several names from the node's own copy, which may be stale."""
    despite_other_clients: Callable[[Check, Evidence, WasWritten], CheckResult | None] = lambda *_: None
    """Repeats a check without the reads that other clients' writes can explain, or returns None if it cannot."""
    request_types: tuple[type[Request], ...] = ()
    """The request classes used to parse a stored history. `Invoke` needs no entry."""

    def __post_init__(self) -> None:
        convert_fields(self)

    @property
    def checks(self) -> tuple[AnyCheck, ...]:
        return tuple(checker.check for checker in self.checkers)


def shard_keys(timeline: Iterable[Record], workload: Workload) -> list[str]:
    """Return one key of each watched shard, or [] if the workload cannot write a chosen key."""
    return [key for key in watched_keys(timeline) if workload.write and key in workload.write(key, "").objects]


def each_served(reads: Callable[[Sequence[Operation]], Sequence[Request]]) -> Unread:
    """Build a `Workload.unread` function, which returns the final reads that have not succeeded yet.

    `reads` takes the history before the final reads, and returns all the reads that are required.
    """

    def unread(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Request]:
        served = {op.request for op in evidence.history if op.ok and op.node in nodes and op.invoked_s >= since_s}
        earlier = [op for op in evidence.history if op.invoked_s < since_s]
        return [read for read in reads(earlier) if read not in served]

    return unread


@converts_arguments
def retrying(generator: OpGenerator, client_id: str) -> OpGenerator:
    """Wrap a generator so that each request is retried until it succeeds or the state machine rejects it.

    Writes get sequence numbers, which make retries idempotent (thesis 6.3). The generator receives all attempts of a
    write as one operation, and only the last attempt of a read. `client_id` must be unique in the cluster.
    """
    sequence = 0
    request = next(generator, None)
    while request is not None:
        is_write = request.access is Access.WRITE
        if is_write:
            sequence += 1
            request = msgspec.structs.replace(request, client_id=client_id, sequence=sequence)
        operation = yield request
        while not operation.is_final:
            retry = yield request
            operation = merge_attempts(operation, retry) if is_write else retry
        try:
            request = generator.send(operation)
        except StopIteration:
            return


def until_done(request: Request, may_retry: Callable[[], bool]) -> OpGenerator:
    """Yield the request once, and then again after each failure or timeout while `may_retry` returns true."""
    operation = yield request
    while operation.outcome is not Outcome.OK and may_retry():
        operation = yield request


class Rate(NamedTuple):
    """The pace of each background client. A client has at most one request in flight, and pauses after the response.

    Pauses are random, between zero and twice their mean. ``Rate(0.2)`` pauses for 0.2 s on average, and ``Rate(0)`` not
    at all. ``Rate(rate_per_s=10)`` sends about ten requests a second.
    """

    pause_s: Annotated[float, msgspec.Meta(ge=0)] = 0.005
    """Mean pause after a response, in seconds."""
    rate_per_s: Annotated[float, msgspec.Meta(gt=0)] | None = None
    """Mean requests per second, if responses are fast enough. Overrides `pause_s`."""
    retry_s: float = 0.0
    """A live client's minimum pause after a failure, in seconds. A failure often costs a new connection."""

    def wait_s(self, latency_s: float, chance: float) -> float:
        """Return a client's pause in seconds after a response that took `latency_s`, given a random `chance` in 0-1."""
        if self.rate_per_s is None:
            return 2 * self.pause_s * chance
        return max(0.0, 2 * chance / self.rate_per_s - latency_s)


FULL_SPEED = Rate()
"""About 200 requests a second, if responses are immediate."""


class ClientState:
    """A client's number, generator and current node. The client moves to the next node after a retryable error."""

    def __init__(self, number: int, generator: ClientGenerator, nodes: Sequence[str], first: int = 0) -> None:
        self.number = number
        self._generator = generator
        offset = first % len(nodes)
        self._nodes = itertools.cycle([*nodes[offset:], *nodes[:offset]])
        self.node = next(self._nodes)
        self._next = next(generator, None)
        self.acknowledged = 0
        """Number of acknowledged writes and admin requests."""
        self.accesses = frozenset[Access]()
        """The kinds of request that it has completed."""

    @property
    def next_request(self) -> Request | None:
        """The request to send now, or None once the generator has ended."""
        return self._next() if callable(self._next) else self._next

    @property
    def has_ended(self) -> bool:
        return self._next is None

    def on_response(self, operation: Operation) -> None:
        self.accesses |= {operation.request.access}
        if operation.outcome is Outcome.OK:
            if operation.request.access in (Access.WRITE, Access.ADMIN):
                self.acknowledged += 1
        elif not operation.is_final:
            self.switch_node()
        try:
            self._next = self._generator.send(operation)
        except StopIteration:
            self._next = None
        except FailedRequestError as error:  # A wait would poll again after this class, but the client has ended.
            raise UserError(str(error)).with_traceback(error.__traceback__) from None

    def switch_node(self) -> None:
        self.node = next(self._nodes)
