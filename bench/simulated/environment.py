"""The part of a simulation that its nodes share."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import Any

from bench.core.evidence import Record
from bench.core.operations import Response
from bench.simulated import requests
from bench.simulated.digest import RunDigest
from bench.simulated.engine import Engine
from bench.simulated.network import SimulatedNetwork, format_links
from bench.simulated.observer import Observer
from bench.simulated.requests import ClientCall
from bench.simulated.settings import WorldSettings
from faults.links import Link

OnEvent = Callable[[str, dict[str, Any]], None]


class Environment:
    """The engine, network, observer and client connections. `VirtualWorld` adds the nodes."""

    def __init__(
        self, seed: int, names: Iterable[str], settings: WorldSettings, observer: Observer, on_event: OnEvent | None
    ) -> None:
        self.engine = Engine(seed)
        self.settings = settings
        self.observer = observer
        self.run_digest = RunDigest()
        self.log: list[Record] = []
        self.changed = False
        """Set on state changes, so that waiting callers check their conditions again."""
        self.acknowledged_index = 0
        """The highest log index returned to any client."""
        self.served_at: dict[str, str] = {}
        """The node for each current or former HTTP address."""
        self.addresses: dict[str, frozenset[str]] = {}
        """The Raft addresses that route to each node."""
        self.network = SimulatedNetwork(self.engine, names, self._on_fault, self.settings.bounds)
        self._on_event = on_event or (lambda event, fields: None)
        self._outstanding: dict[int, ClientCall] = {}

    def log_line(self, node: str, line: str) -> None:
        self.log.append({"at_s": self.engine.now, "event": "remark", "node": node, "words": line})

    def _on_fault(
        self, action: str, links: tuple[Link, ...], detail: str, attempted: int | None, broken: Collection[str]
    ) -> None:
        for node in broken:
            self.reset_connections(node)
        counted = {} if attempted is None else {"attempted": attempted}
        self._on_event(action, {"links": format_links(links), "detail": detail, **counted})
        self.changed = True

    def reset_connections(self, node: str) -> None:
        for call in [call for call in self._outstanding.values() if call.node == node]:
            call.answered = True
            self._settle(call, requests.CONNECTION_LOST)

    def _settle(self, call: ClientCall, response: Response) -> None:
        if not call.settled:
            call.settled = True
            del self._outstanding[id(call)]
            self.changed = True
            call.done(call, response)
