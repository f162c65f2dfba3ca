"""A complete simulation: nodes, network, clients, and an `Observer` whose hooks are called on every event."""

from collections.abc import Callable, Iterable

import msgspec

from bench.backends.simulated import requests
from bench.backends.simulated.environment import Environment
from bench.backends.simulated.network import initial_address
from bench.backends.simulated.node import SimulatedNode
from bench.backends.simulated.observer import Observer
from bench.backends.simulated.requests import ClientCall
from bench.core.case import Settings
from bench.core.history import History
from bench.core.operations import Join, Operation, Request, Response
from faults.links import CLIENT
from node.client_requests import RESPONSE_TIMEOUT_S
from node.raft import Configuration
from node.seeded_bugs import Parts

POLL_S = 0.05


class Simulator(Environment):
    """A simulation of a fixed set of nodes, each of which is down until `SimulatedNode.start`."""

    def __init__(
        self,
        seed: int,
        names: Iterable[str],
        *,
        settings: Settings | None = None,
        parts: Parts | None = None,
        observer: Observer | None = None,
        history: History | None = None,
    ) -> None:
        names = tuple(names)
        super().__init__(seed, names, settings or Settings(), parts or Parts(), observer or Observer())
        self.history = history or History()
        self.nodes = {name: SimulatedNode(name, self) for name in names}
        receivers = {name: node.receive for name, node in self.nodes.items()}
        self.network.deliver_to({CLIENT: self._on_response, **receivers})

    def initial_configuration(self, members: Iterable[str]) -> Configuration:
        return Configuration.first((name, initial_address(name)) for name in members)

    def drain_requests(self) -> None:
        """Run until all client requests have a response. On timeout, report stuck nodes to the invariant checks."""
        engine = self.engine
        deadline_s = engine.now + RESPONSE_TIMEOUT_S
        while engine.now < deadline_s and any(node.first_unanswered for node in self.nodes.values()):
            engine.run(engine.now + POLL_S)
        for name, node in self.nodes.items():
            if node.first_unanswered is not None:
                self.observer.never_answered(name, node.first_unanswered)

    # Clients

    def call(self, client: int, node: str, request: Request, done: Callable[[Operation], None]) -> None:
        """Send a client request to a node. Call `done` with the operation when it completes or times out."""
        number = self.history.invoked(client, node, request, self.engine.now)

        def on_response(response: Response) -> None:
            now_s = self.engine.now
            self.add_to_digest(now_s, "client", (client, response.outcome, response.result, response.modify_index))
            done(self.history.completed(number, response, now_s))

        if isinstance(request, Join) and not request.address:
            request = msgspec.structs.replace(request, address=self.nodes[request.node].address)
        call = ClientCall(client, node, request, self.acknowledged_index, on_response)
        self._outstanding[id(call)] = call
        self.network.from_node[CLIENT][node].send(call)
        self.engine.after(self.settings.client_timeout_s, self._time_out, call)

    def _on_response(self, delivery: tuple[ClientCall, Response]) -> None:
        call, response = delivery
        self._complete_call(call, response)

    def _time_out(self, call: ClientCall) -> None:
        self._complete_call(call, requests.NO_RESPONSE)
