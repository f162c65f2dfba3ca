"""The interface of the decoders that find writes in a client's traffic, and the byte stream that they read."""

from collections.abc import Callable, Generator
from typing import Literal, NamedTuple, NoReturn, Protocol, TypeVar

from bench.core.operations import Outcome, Request
from bench.core.timeline import RequestEffect

T = TypeVar("T")
Parser = Generator[None, None, T]
"""A generator that yields whenever it needs more bytes, and returns what it has parsed."""


class Write(NamedTuple):
    """A decoded request of an external client, and the keys that it may change. ``Write()`` may change any key."""

    command: str = ""
    """Its name in the protocol, such as INCR."""
    keys: tuple[str, ...] = ()
    ranges: tuple[tuple[str, str], ...] = ()
    """Half-open key ranges, as (start, end). An empty end means unbounded."""
    is_understood: bool = False
    """Whether it changes no data but `keys` and `ranges`."""
    plain_as: Literal["put", "delete", ""] = ""
    """The equivalent client function, if the write has no condition and no TTL."""
    is_conditional: bool = False
    """Whether its response can say that it has changed nothing."""
    effect: RequestEffect = RequestEffect.UNKNOWN
    digests: tuple[int, ...] = ()
    """The `value_digest` of each value that it sets, if it has them all."""
    member: str = ""
    """The node that it removes, if it has that node's name."""
    ttl_s: float = 0.0
    """The TTL that it sets, or 0 if there is none or it is unknown."""
    request: Request | None = None
    """The equivalent request of the bench's own clients, if it is fully decoded."""


Complete = Callable[[Outcome], None]
"""A callback for a write's outcome, OK or FAILED. Until it is called, the write may still take effect."""
Report = Callable[[Write], Complete]
"""A callback for each write, called before the node receives its last byte."""


def ignore(outcome: Outcome) -> None:
    """Do nothing. This is the completion callback of a request that is not tracked, such as a read."""


class Incoming:
    """A buffer for the bytes of one direction of a connection, which runs a parser on them as they arrive."""

    def __init__(self, parse: Callable[["Incoming"], Parser[NoReturn]]) -> None:
        self._buffer = bytearray()
        self._parser = parse(self)

    def feed(self, chunk: bytes) -> None:
        """Append `chunk`, and run the parser until it needs more bytes. Raises the parser's error."""
        self._buffer += chunk
        next(self._parser)

    def take(self, size: int) -> Parser[bytes]:
        while len(self._buffer) < size:
            yield
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken

    def take_some(self) -> Parser[bytes]:
        """Take all bytes that have arrived, and at least one."""
        while not self._buffer:
            yield
        return (yield from self.take(len(self._buffer)))

    def take_line(self) -> Parser[bytes]:
        """Consume a line, and return it without the line ending."""
        while (end := self._buffer.find(b"\n")) < 0:
            yield
        line = yield from self.take(end + 1)
        return line.rstrip(b"\r\n")


class Decoder(Protocol):
    """A parser that finds the writes and their outcomes on one client connection. It raises on malformed bytes."""

    def parse_requests(self, stream: Incoming) -> Parser[NoReturn]: ...

    def parse_responses(self, stream: Incoming) -> Parser[NoReturn]: ...


def as_key(name: bytes) -> str:
    return name.decode(errors="replace")


def combined_effect(effects: set[RequestEffect]) -> RequestEffect:
    """Return the effect that all steps of a transaction share, or SET_OR_DELETE if they differ or there are none."""
    return next(iter(effects)) if len(effects) == 1 else RequestEffect.SET_OR_DELETE
