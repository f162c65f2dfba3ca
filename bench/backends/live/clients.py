"""Background clients that send generated requests and switch to another node after a failure."""

import math
import random
import threading
from collections.abc import Callable, Sequence
from contextvars import copy_context
from functools import partial

from bench.cluster.backend.protocol import ClientGroup
from bench.core.errors import ClusterStoppedError, NoSuchNodeError
from bench.core.operations import Operation, Request
from bench.core.workload import ClientState, Rate
from faults import freezes

SendRequest = Callable[[int, str, Request], Operation]

SHUTDOWN_S = 5.0
"""The longest wait for all clients when the cluster stops. Their threads are daemons, so a stuck one blocks nothing."""
BACKOFF_SHARE = 0.05
"""The minimum backoff, as a fraction of the outage so far. Fast retries starve restarting nodes."""
MAX_BACKOFF_S = 0.5
MAX_REFUSAL_S = 0.2
"""The longest failure that counts as a refusal and not a timeout. Its duration is mostly CPU time."""
REFUSAL_FACTOR = 10
"""The minimum backoff after a refusal, as a multiple of its latency."""


class LiveClientGroup(ClientGroup):
    """A group of background clients, each sending requests from its own thread.

    `call` sends a request. It raises NoSuchNodeError for a vacant role ("leader"), and ClusterStoppedError after
    shutdown. Any other exception ends its client, is reported to `on_failure`, and is re-raised by `idle` and
    `acknowledged`.
    """

    def __init__(
        self,
        clients: Sequence[ClientState],
        call: SendRequest,
        *,
        rate: Rate,
        rng: random.Random,
        on_end: Callable[[int], None] = lambda client: None,
        on_failure: Callable[[str], None] = lambda warning: None,
    ) -> None:
        super().__init__(clients, rate)
        self._call = call
        self._on_end = on_end
        self._on_failure = on_failure
        self._random = rng.random
        self._threads: list[threading.Thread] = []

    @property
    def idle(self) -> bool:
        is_idle = not any(thread.is_alive() for thread in self._threads)  # First: a client may be failing right now.
        self._raise_failure()
        return is_idle

    def start(self, *, at_once: bool = False) -> None:
        for client in self._clients:
            # With the context, the clients of a `freezes.user_request` do not wait for a debugger.
            run = partial(copy_context().run, self._run, client, at_once)
            thread = threading.Thread(target=run, name=f"client-{client.number}", daemon=True)
            self._threads.append(thread)
            thread.start()

    def join(self, timeout_s: float) -> None:
        deadline_s = freezes.awake_s() + timeout_s
        for thread in self._threads:
            thread.join(max(0.0, deadline_s - freezes.awake_s()))

    def _run(self, client: ClientState, at_once: bool) -> None:
        try:
            self._work(client, at_once)
            self._on_end(client.number)
        except ClusterStoppedError:
            return
        except BaseException as error:  # noqa: BLE001
            # Re-raised in the thread that waits for these clients; on stderr it would go unnoticed.
            self.failure = error
            self._on_failure(f"client {client.number} has died: {self.describe_failure()}")

    def _work(self, client: ClientState, at_once: bool) -> None:
        if not at_once:
            self._stopping.wait(self._rate.wait_s(0.0, self._random()))
        outage_since_s = math.inf
        # `at_once` guarantees one request, because admin clients are often stopped right after they start.
        while client.next_request is not None and (at_once or not self._stopping.is_set()):
            if freezes.is_held() and not at_once:
                self._stopping.wait(freezes.TICK_S)
                continue
            at_once = False
            sent_s = freezes.awake_s()
            is_served = self._send(client, client.next_request)
            now_s = freezes.awake_s()
            latency_s = now_s - sent_s
            pause_s = self._rate.wait_s(latency_s, self._random())
            if is_served:
                outage_since_s = math.inf
            else:
                outage_since_s = min(outage_since_s, now_s)
                pause_s = max(pause_s, self._rate.retry_s, _backoff_s(now_s - outage_since_s, latency_s))
            if not client.has_ended:  # Otherwise the pause would only delay `idle`.
                self._stopping.wait(pause_s)

    def _send(self, client: ClientState, request: Request) -> bool:
        """Send the request, and return whether a node served it. If no node has the wanted role, switch nodes."""
        self.on_request(client.number, request)
        try:
            operation = self._call(client.number, client.node, request)
        except NoSuchNodeError:
            client.switch_node()
            return False
        client.on_response(operation)
        return operation.is_final


def _backoff_s(outage_s: float, latency_s: float) -> float:
    refusal_s = latency_s if latency_s <= MAX_REFUSAL_S else 0.0
    return min(max(BACKOFF_SHARE * outage_s, REFUSAL_FACTOR * refusal_s), MAX_BACKOFF_S)


def stop_all(client_groups: Sequence[ClientGroup]) -> None:
    """Stop the clients that a scenario left running. The nodes are down by now, so pending requests fail quickly."""
    for group in client_groups:
        group.stop()
    until_s = freezes.awake_s() + SHUTDOWN_S
    for group in client_groups:
        assert isinstance(group, LiveClientGroup)
        group.join(until_s - freezes.awake_s())
