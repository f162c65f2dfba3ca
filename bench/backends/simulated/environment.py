"""The part of a simulation that its nodes share."""

import hashlib
from collections.abc import Collection, Iterable

import msgspec

from bench.backends.simulated import requests
from bench.backends.simulated.engine import Engine
from bench.backends.simulated.network import BufferLimits, SimulatedNetwork
from bench.backends.simulated.observer import Observer
from bench.backends.simulated.requests import ClientCall
from bench.core.case import Settings
from bench.core.operations import Response
from bench.core.text.events import Event
from node.seeded_bugs import Parts


class Environment:
    """The state that all simulated nodes share: the event queue, network, observer and open client requests."""

    def __init__(self, seed: int, names: Iterable[str], settings: Settings, parts: Parts, observer: Observer) -> None:
        self.engine = Engine(seed)
        self.settings = settings
        self.parts = parts
        """The classes that nodes are built from."""
        self.observer = observer
        self.run_digest = hashlib.blake2b(digest_size=16)
        """A running hash over the events of the run. Two runs with the same digest behaved identically."""
        self._encode = msgspec.msgpack.Encoder().encode
        self.log: list[Event] = []
        self.changed = False
        """Set on state changes, so that waiting callers check their conditions again."""
        self.acknowledged_index = 0
        """The highest log index returned to any client."""
        self.served_at: dict[str, str] = {}
        """The node for each current or former HTTP address."""
        self.addresses: dict[str, frozenset[str]] = {}
        """The Raft addresses that route to each node."""
        bounds = BufferLimits(settings.node.unanswered_bytes, settings.node.waiting_messages)
        self.network = SimulatedNetwork(self.engine, names, self._on_fault, bounds)
        self._outstanding: dict[int, ClientCall] = {}

    def add_to_digest(self, at_s: float, node: str, event: object) -> None:
        """Add an event to the hash that shows whether two runs are identical. Keep out text that may be reworded."""
        self.run_digest.update(self._encode((at_s, node, event)))

    def log_line(self, node: str, line: str) -> None:
        self.log.append(Event(self.engine.now, (node,), line))

    def _on_fault(self, broken: Collection[str]) -> None:
        for node in broken:
            self.reset_connections(node)
        self.changed = True

    def reset_connections(self, node: str) -> None:
        broken = [call for call in self._outstanding.values() if call.node == node]
        for call in broken:
            call.answered = True
            self._complete_call(call, requests.CONNECTION_LOST)

    def _complete_call(self, call: ClientCall, response: Response) -> None:
        if self._outstanding.pop(id(call), None) is not None:
            self.changed = True
            call.done(response)
