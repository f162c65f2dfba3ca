"""A complete simulation: nodes, network, clients and observer."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import Any

from bench.core.evidence import Record
from bench.core.history import History
from bench.core.operations import Join, Operation, Request, Response, with_changes
from bench.simulated import requests
from bench.simulated.digest import RunDigest
from bench.simulated.engine import Engine
from bench.simulated.network import SimulatedNetwork, first_address, named
from bench.simulated.node import SimulatedNode
from bench.simulated.observer import Observer
from bench.simulated.requests import ClientCall
from bench.simulated.settings import WorldSettings
from faults.links import CLIENT, Link
from node.raft import Configuration
from node.server import RESPONSE_TIMEOUT_S

OnEvent = Callable[[str, dict[str, Any]], None]
POLL_S = 0.05
"""Interval between checks for unanswered requests."""


class VirtualWorld:
    """A simulation of a fixed set of nodes, each of which is down until `SimulatedNode.start`."""

    def __init__(
        self,
        seed: int,
        names: Iterable[str],
        *,
        settings: WorldSettings | None = None,
        observer: Observer | None = None,
        on_event: OnEvent | None = None,
        history: History | None = None,
    ) -> None:
        names = tuple(names)
        self.engine = Engine(seed)
        self.settings = settings or WorldSettings()
        self.observer = observer or Observer()
        self.run_digest = RunDigest()
        self.log: list[Record] = []
        self.changed = False
        """Set on state changes, so that waiting callers check their conditions again."""
        self.told_index = 0
        """The highest log index returned to any client."""
        self.served_at: dict[str, str] = {}
        """The node for each current or former HTTP address."""
        self.network = SimulatedNetwork(self.engine, names, self._on_fault, self.settings.bounds)
        self._on_event = on_event or (lambda event, fields: None)
        self.history = history or History()
        self._outstanding: dict[int, ClientCall] = {}
        self.nodes = {name: SimulatedNode(name, self) for name in names}
        receivers = {name: node.receive for name, node in self.nodes.items()}
        self.network.deliver_to({CLIENT: self._receive_answer} | receivers)
        self.network.tell_of_ends(receivers)

    def found(self, members: Iterable[str]) -> Configuration:
        """Return the configuration that bootstraps a cluster of these nodes."""
        return Configuration.first((name, first_address(name)) for name in members)

    def say(self, node: str, words: str) -> None:
        """Add a line to the run's log."""
        self.log.append({"at_s": self.engine.now, "event": "remark", "node": node, "words": words})

    def _on_fault(
        self, action: str, links: tuple[Link, ...], detail: str, attempted: int | None, broken: Collection[str]
    ) -> None:
        for node in broken:
            self.break_off(node)
        counted = {} if attempted is None else {"attempted": attempted}
        self._on_event(action, {"links": named(links), "detail": detail, **counted})
        self.changed = True

    def drain_requests(self) -> None:
        """Wait for the open requests, and report to the observer those that get no answer."""
        engine = self.engine
        deadline_s = engine.now + RESPONSE_TIMEOUT_S
        while engine.now < deadline_s and any(node.unanswered for node in self.nodes.values()):
            engine.run(engine.now + POLL_S)
        for name, node in self.nodes.items():
            if node.unanswered is not None:
                self.observer.never_answered(name, node.unanswered)

    # Clients

    def call(self, client: int, node: str, asked: Request, done: Callable[[Operation], None]) -> None:
        """Send a client request to a node. Call `done` with the operation when it completes or times out."""
        number = self.history.invoked(client, node, asked, self.engine.now)

        def settled(request: ClientCall, told: Response) -> None:
            done(self._record(number, request, told))

        if isinstance(asked, Join) and not asked.address:
            asked = with_changes(asked, address=self.nodes[asked.node].address)
        request = ClientCall(client, node, asked, self.told_index, settled)
        self._outstanding[id(request)] = request
        self.network.from_node[CLIENT][node].send(request)
        self.engine.after(self.settings.client_timeout_s, self._give_up, request)

    def break_off(self, node: str) -> None:
        """Close the connections of a node's clients."""
        for request in [request for request in self._outstanding.values() if request.node == node]:
            request.answered = True
            self._settle(request, requests.CONNECTION_LOST)

    def _receive_answer(self, item: tuple[ClientCall, Response]) -> None:
        self._settle(*item)

    def _give_up(self, request: ClientCall) -> None:
        self._settle(request, requests.NO_RESPONSE)

    def _settle(self, request: ClientCall, told: Response) -> None:
        if not request.settled:
            request.settled = True
            del self._outstanding[id(request)]
            self.changed = True
            request.done(request, told)

    def _record(self, number: int, request: ClientCall, told: Response) -> Operation:
        now_s = self.engine.now
        self.run_digest.note((now_s, "client", (request.client, told.outcome, told.result, told.modify_index)))
        return self.history.completed(number, told, now_s)
