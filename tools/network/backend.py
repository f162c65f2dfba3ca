"""Two hosts and the network between them. Host a is the client, and host b the server."""

import contextlib
import json
import socket
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Literal, Self, TextIO, cast

from faults.links import Address, Link
from tools.network import probe
from tools.network.probe import SILENCE_S, Probe

A_TO_B = Link("a", "b")
B_TO_A = Link("b", "a")
BOTH_WAYS = (A_TO_B, B_TO_A)
START_S = 30.0
"""The time limit for a probe's start, and for each step of a connection without faults."""
IDLE_S = 0.3
"""The time for delayed acknowledgements to arrive, after which a connection is idle."""

Action = Literal["drop", "reject with tcp reset", "reject"]
"""The treatment of packets, in the words of nftables. A plain reject responds with ICMP."""


class NetworkBackend(ABC):
    """A network that exists during a `with` block."""

    addresses: Mapping[str, Address]

    def __enter__(self) -> Self:
        self._probes: dict[str, Probe] = {}
        self._end = contextlib.ExitStack()
        with self._end:
            self._folder = Path(self._end.enter_context(tempfile.TemporaryDirectory()))
            self._controls: dict[str, socket.socket] = {}
            for host in A_TO_B:
                control = socket.create_server(str(self._folder / host), family=socket.AF_UNIX)
                control.settimeout(START_S)
                self._controls[host] = self._end.enter_context(control)
            self._open()
            self._end = self._end.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        self._end.close()

    @property
    def a(self) -> Probe:
        return self._probes["a"]

    @property
    def b(self) -> Probe:
        return self._probes["b"]

    def start(self, host: str) -> None:
        """Start the host's probe, and wait until it listens."""
        address = self.addresses[host]
        self.launch(host, self.command(host, address.host, str(address.port)))
        connection, _ = self._controls[host].accept()
        with connection:
            stream = self._end.enter_context(connection.makefile("rw"))
        self._probes[host] = cast(Probe, _RemoteProbe(stream))

    def command(self, host: str, ip: str, port: str) -> list[str]:
        return [sys.executable, "-IS", probe.__file__, str(self._folder / host), ip, port]

    def dial(self, wait_s: float | None = SILENCE_S) -> str:
        """Let a connect to b."""
        return self.a.connect(*self.addresses["b"], wait_s)

    def establish(self) -> None:
        """Open a connection from a to b, use it both ways, and let it become idle."""
        seen = [self.dial(START_S), self.b.accept(START_S)]
        for sender, receiver in ((self.a, self.b), (self.b, self.a)):
            sender.send()
            seen.append(receiver.receive(START_S))
            if not seen[-1].startswith("data"):
                raise ConnectionError(f"a connection failed without a fault: {seen}")
        time.sleep(IDLE_S)

    @abstractmethod
    def _open(self) -> None:
        """Create the network, and register its removal with `_end`."""

    @abstractmethod
    def launch(self, host: str, argv: Sequence[str]) -> None:
        """Power the host on if it is off, and start its program."""

    @abstractmethod
    def kill(self, host: str) -> None: ...

    @abstractmethod
    def power_loss(self, host: str) -> None: ...

    @abstractmethod
    def cut(self, links: Sequence[Link] = BOTH_WAYS, action: Action = "drop") -> None: ...

    @abstractmethod
    def heal(self) -> None: ...

    @abstractmethod
    def delay(self, seconds: float) -> None:
        """Delay both directions."""

    @abstractmethod
    def limit(self, rate_kib_s: int) -> None:
        """Limit the bandwidth from a to b."""

    @abstractmethod
    def speed_up(self) -> None:
        """End all delays and limits."""


class _RemoteProbe:
    """A stub that forwards each method call to a probe's process."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Callable[..., object]:
        def call(*arguments: object, **keywords: object) -> object:
            print(json.dumps([name, arguments, keywords]), file=self._stream, flush=True)
            return json.loads(self._stream.readline())

        return call
