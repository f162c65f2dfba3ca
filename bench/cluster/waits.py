"""The engine behind the waits of a `Cluster`: polling, limits, and the writes that prompt an idle cluster."""

import inspect
import math
from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar

from bench.cluster.backend.injector import Injector
from bench.cluster.backend.protocol import Backend
from bench.cluster.client import PendingRequest
from bench.cluster.limits import WaitTimer
from bench.cluster.recovery.probes import Probes, lacks_leader
from bench.core.errors import WaitTimeoutError
from bench.core.operations import FailedRequestError
from bench.workloads import default_workload
from faults.errors import UserError

T = TypeVar("T")

DEFAULT_TIMEOUT_S = 20.0
"""Many times longer than an election of any shipped system, so that a busy machine fails no test."""
POLL_S = 0.015
"""The minimum poll interval of `wait`. It is short so that rounds can act in the middle of an election."""
MAX_POLL_S = 10 * POLL_S


class Waits:
    """The waits of one cluster. `Cluster.wait` and `Cluster.wait_until` state their rules."""

    def __init__(self, backend: Backend, injector: Injector, default_timeout_s: float | None = None) -> None:
        self.backend = backend
        self._injector = injector
        ten_elections_s = 10 * backend.plan.settings.node.election_timeout_s
        self.default_timeout_s: Final = default_timeout_s or max(DEFAULT_TIMEOUT_S, ten_elections_s)
        self.stated_timeout_scale: float | None = None
        """In a test, the only factor on a limit that it states. None if those get the allowances of the default."""

    def wait(self, seconds: float, until: Callable[[], T | None] | None = None) -> T | None:
        self._injector.keep_on_failure.run_deferred()
        backend = self.backend
        deadline_s = backend.clock.awake_s + seconds
        if until is None:
            while backend.clock.awake_s < deadline_s:  # In steps, because each notices the nodes that have exited.
                backend.pass_time(min(backend.now_s + MAX_POLL_S, deadline_s + backend.clock.frozen_s))
            return None
        last_failure: FailedRequestError | None = None
        timer = WaitTimer(backend)  # This wait may be part of the condition of one with a limit.
        while True:
            polled_s = backend.clock.awake_s
            try:
                if results := timer.poll(lambda: _poll(until)):
                    return results[0]
            except FailedRequestError as failure:
                last_failure = failure
            if polled_s >= deadline_s:
                if last_failure:
                    raise last_failure
                return None
            # Pause for longer after a slow poll, so that polling does not starve the nodes of CPU.
            pause_s = min(POLL_S + 2 * (backend.clock.awake_s - polled_s), MAX_POLL_S)
            backend.pass_time(min(backend.now_s + pause_s, deadline_s + backend.clock.frozen_s))

    def until(
        self,
        condition: Callable[[], T | None],
        what: str,
        timeout_s: float | None = None,
        key: str = "",
        spent_s: float = 0.0,
    ) -> T:
        """Wait for `condition`, `spent_s` into the limit. With shards, a timeout lists the roles for `key`."""
        self._injector.keep_on_failure.run_deferred()
        exact_s = self.exact_limit_s(timeout_s)
        timer = WaitTimer(self.backend, exact_s, spent_s)
        last_failure: FailedRequestError | None = None

        def poll() -> list[T]:
            nonlocal last_failure
            try:
                return _poll(condition)
            except FailedRequestError as failure:
                last_failure = failure
                return []

        try:
            timed_poll = partial(timer.poll, poll)
            if exact_s is not None:
                (result,) = self.backend.wait_until(timed_poll, what, exact_s, is_exact=True, key=key, spent_s=spent_s)
                timer.raise_if_late(what)
                return result
            limit_s = self.default_timeout_s if timeout_s is None else timeout_s
            return self.with_allowances(timed_poll, what, limit_s, key, spent_s)[0]
        except WaitTimeoutError as error:
            if last_failure:
                error.args = (f"{error}\n  the condition could not always be evaluated: {last_failure}",)
            if exact_s is not None and timer.stalled_s:
                stall = f"a call held the GIL for {timer.stalled_s:.1f} s, in which no other thread could run"
                error.args = (f"{error}\n  {stall}",)
            raise

    def exact_limit_s(self, timeout_s: float | None) -> float | None:
        """Return the limit that a test has stated, or None for a wait that gets the backend's allowances."""
        if timeout_s is None or self.stated_timeout_scale is None:
            return None
        return timeout_s * self.stated_timeout_scale

    def with_allowances(
        self, condition: Callable[[], T | None], what: str, timeout_s: float, key: str = "", spent_s: float = 0.0
    ) -> T:
        """Wait for `condition`, with the timeout scale and the allowances of the backend added to `timeout_s`."""
        return self.backend.wait_until(condition, what, timeout_s, key=key, spent_s=spent_s)

    def late_probes(self, timeout_s: float | None, spent_s: float = 0.0) -> Probes:
        """Return a sender of writes that prompt an idle cluster to progress, first due at half of the time left."""
        backend = self.backend
        probes = Probes(backend, default_workload(backend) if backend.supports("single_writes") else None)
        scaled_s = (self.default_timeout_s if timeout_s is None else timeout_s) * backend.plan.settings.wait_factor
        probes.postpone(((self.exact_limit_s(timeout_s) or scaled_s) - spent_s) / 2)
        return probes

    def _is_majority_running(self) -> bool:
        members = self.backend.membership().with_damaged
        return 2 * sum(map(self.backend.processes.is_running, members)) > len(members)

    def for_election(
        self, condition: Callable[[], T | None], what: str, timeout_s: float | None, key: str, spent_s: float = 0.0
    ) -> T:
        """Wait for `condition`. If clients are idle for half of the timeout, write to prompt an on-demand election."""
        since_s = self.backend.now_s
        probes = self.late_probes(timeout_s, spent_s)
        is_probing = False

        def poll() -> T | None:
            nonlocal is_probing
            result = condition()
            if not result and probes.are_due and not probes.has_written:
                probes.postpone()
                is_idle = is_probing or not self.backend.history.completed_since(math.nextafter(since_s, math.inf))
                is_probing = is_idle and self._is_majority_running() and lacks_leader(self.backend, key)
                if is_probing:
                    probes.send(filter(self.backend.processes.is_running, self.backend.nodes))
            return result

        return self.until(poll, what, timeout_s, key, spent_s)


def _poll(condition: Callable[[], T | None]) -> list[T]:
    """Return the condition's value in a list if it holds, or else []. Raise UserError if the value is always true."""
    value = condition()
    if value is None or not (isinstance(condition, PendingRequest) or value):
        return []
    if inspect.iscoroutine(value):
        value.close()
        advice = "run it with asyncio.run"
    elif inspect.isgenerator(value):
        advice = "pass it to all or any"
    elif inspect.isroutine(value):
        advice = "call it"
    else:
        return [value]
    raise UserError(f"cannot wait: the condition returns a {type(value).__name__}, which is always true; {advice}")
