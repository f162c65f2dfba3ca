"""A model of a node's HTTP handler threads.

    receive -> parse -> reject, read the store, or submit to the server -> (delay) -> reply

The real `node.web.endpoints` and `node.web.replies` make every decision, using the clock and status at that moment.
Pausing the process also pauses its handlers.

Unlike in `node.web`, threads never run out, a joining node's identity is not verified, and store reads take no time.
"""

import math
from collections.abc import Callable
from typing import Any

from bench.backends.simulated.process import SimulatedProcess
from bench.backends.simulated.requests import ClientCall, parse_request
from bench.systems.bundled.konsul_http import parse_response
from bench.workloads.key_value.requests import Freshness, Get, GetAll
from node.client_requests import REQUEST_TIMEOUTS_S, ClientResponse, Read
from node.raft import LogPosition
from node.rounds import IncomingRequest
from node.web.endpoints import is_local_read, reply_to
from node.web.replies import Reply, early_reply

MAX_WAKEUP_S = 0.5
"""Maximum delay before a waiting handler wakes up. The median is microseconds, but one delay in ten exceeds 0.1 s, so
that a lease sometimes expires in between."""
SQUARINGS = 4
"""The number of times a uniform random number is squared to make long delays rare."""


class SimulatedHttpServer:
    """The simulated HTTP handlers of one node process, from its start to its exit."""

    __slots__ = ("_deferred", "_draw_random", "_name", "_process", "_simulator", "_unsent", "_waiting")

    def __init__(self, process: SimulatedProcess, draw_random: Callable[[], float]) -> None:
        self._process = process
        self._name = process.name
        self._simulator = process.simulator
        self._draw_random = draw_random
        self._waiting: dict[int, ClientCall] = {}
        """Requests that the server has not answered."""
        self._unsent: dict[int, ClientResponse] = {}
        """Responses whose handlers have not woken up yet."""
        self._deferred: list[tuple[Callable[[Any], None], Any]] = []
        """Callbacks to run when the process resumes."""

    @property
    def first_unanswered(self) -> ClientCall | None:
        return next((request for request in self._waiting.values() if not request.answered), None)

    def receive(self, request: ClientCall) -> None:
        """Accept a request. It can take effect even if its client has already timed out."""
        simulator = self._simulator
        self._waiting[id(request)] = request
        request.applied_index = min(request.applied_index, self._process.raft.last_applied)
        simulator.observer.request(self._name, request, simulator.engine.now)
        self._unless_paused(self._handle, request)

    def resume(self) -> None:
        """Resume the handlers. Call this before `SimulatedProcess.resume`, so that they read the pre-pause status."""
        deferred, self._deferred = self._deferred, []
        for callback, argument in deferred:
            callback(argument)

    def answer(self, answer: ClientResponse) -> None:
        """Pass the Raft server's result to the HTTP handler that is waiting to reply to the client.

        A reply that depends on a read lease gets a random delay, during which the lease may expire.
        """
        request: ClientCall = answer.to
        waiting = self._waiting.pop(id(request), None)
        if waiting is None or request.answered:
            return
        simulator = self._simulator
        if answer.error is None:
            simulator.observer.answered(self._name, request, answer, simulator.engine.now)
        is_stale_read = isinstance(request.request, Get | GetAll) and request.freshness is Freshness.STALE
        if answer.position is not None and not is_stale_read:
            simulator.acknowledged_index = max(simulator.acknowledged_index, answer.position.index)
        if answer.until_s == math.inf:
            self._respond(answer)
            return
        self._unsent[id(request)] = answer
        fraction = self._draw_random()
        for _ in range(SQUARINGS):
            fraction *= fraction
        simulator.engine.after(MAX_WAKEUP_S * fraction, self._on_woken, answer)

    def finish(self) -> None:
        """Send the pending responses before a graceful shutdown."""
        for answer in list(self._unsent.values()):
            self._respond(answer)

    # Handlers

    def _unless_paused(self, callback: Callable[[Any], None], argument: Any) -> None:
        if self._process.paused:
            self._deferred.append((callback, argument))
        else:
            callback(argument)

    def _handle(self, request: ClientCall) -> None:
        process = self._process
        engine = self._simulator.engine
        _, http_request, server_request = parse_request(request.request)
        if isinstance(server_request, Reply):
            self._reject(request, server_request)
            return
        rejection = early_reply(http_request, server_request, process.status, process.clock.at(engine.now))
        if rejection is not None:
            self._reject(request, rejection)
            return
        engine.after(REQUEST_TIMEOUTS_S[type(server_request)], self._on_timeout, request)
        if is_local_read(server_request):
            self.answer(self._read_store(request, server_request))
        else:
            process.deliver(IncomingRequest(server_request, request))

    def _reject(self, request: ClientCall, reply: Reply) -> None:
        self._waiting.pop(id(request), None)
        self._reply(request, reply)

    def _read_store(self, request: ClientCall, read: Read) -> ClientResponse:
        status = self._process.status
        values = self._process.server.machine.store.get_all(read.keys)
        return ClientResponse(request, values, position=LogPosition(status.applied_index, status.term))

    def _on_woken(self, answer: ClientResponse) -> None:
        if not self._process.dead:
            self._unless_paused(self._respond, answer)

    def _on_timeout(self, request: ClientCall) -> None:
        simulator = self._simulator
        process = self._process
        if process.dead or request.answered or id(request) not in self._waiting:
            return
        if not process.paused:
            simulator.observer.timed_out(self._name, request, process.busy, simulator.engine.now)
        self._unless_paused(self._time_out, request)

    def _time_out(self, request: ClientCall) -> None:
        if self._waiting.pop(id(request), None) is not None:
            self._respond(ClientResponse(request, error=TimeoutError()))

    def _respond(self, answer: ClientResponse) -> None:
        request: ClientCall = answer.to
        self._unsent.pop(id(request), None)
        endpoint, http_request, _ = parse_request(request.request)
        now = self._process.clock.at(self._simulator.engine.now)
        self._reply(request, reply_to(endpoint, http_request, answer, self._process.status, now))

    def _reply(self, request: ClientCall, reply: Reply) -> None:
        if request.answered:
            return
        request.answered = True
        simulator = self._simulator
        response = parse_response(request.request, reply.status, reply.body, reply.location or "", simulator.served_at)
        simulator.observer.replied(self._name, request, response, simulator.engine.now)
        simulator.network.responses[self._name].send((request, response))
