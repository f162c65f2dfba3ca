"""The waits at the first start of a live cluster."""

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path

from bench import option_name
from bench.checkers.outages.liveness import recovery_deadline_s
from bench.cluster.backend.protocol import Backend, DeferredStart
from bench.cluster.backend.state import Lifecycle
from bench.cluster.recovery.convergence import differing_views
from bench.core.case import UP_DEADLINE_S
from bench.core.errors import DidNotStartError, WaitTimeoutError
from bench.core.status import elected_leader
from bench.core.timeline import HalfClosed, Remark, select
from bench.systems.protocol import NodePlan, System
from faults.nodes import HEALTHY

REMARK_EVERY_S = 5.0
"""The interval between progress messages during a slow start. A search shows them in its progress line."""
QUIET_S = 2.5
"""A pause in polling between progress messages.

In some systems, requests reset the election timer and prevent an election.
"""


def await_formed(
    backend: Backend, system: System, reasons: Iterator[str], plans: Mapping[str, NodePlan], log: Path
) -> None:
    """Wait until all nodes respond and the cluster has formed.

    `reasons` comes from `System.form_cluster`, and ends once the cluster has formed.
    Raises DidNotStartError if a node exits, or WaitTimeoutError with the last reason and the path `log`.
    """
    why = "its nodes were slow to start"
    remark_s = backend.now_s + REMARK_EVERY_S

    def is_formed() -> bool:
        nonlocal why, remark_s
        responding = [backend.processes.responds(node) for node in backend.nodes]
        if backend.now_s > remark_s:
            backend.timeline.record(Remark(backend.now_s, f"the cluster has not started yet: {why}"))
            if all(responding):
                backend.pass_time(backend.now_s + QUIET_S)
            remark_s = backend.now_s + REMARK_EVERY_S
        if not all(responding):
            return False
        why = next(reasons, "")
        return not why

    try:
        backend.wait_until(is_formed, "the cluster is ready", UP_DEADLINE_S)
    except DidNotStartError:
        raise
    except WaitTimeoutError:
        silent = next((node for node in backend.nodes if not backend.processes.responds(node)), None)
        if silent:
            why = f"{silent} has not started: {system.why_not_ready(plans[silent]) or 'it does not respond'}"
        problem = f"the cluster was not ready after {UP_DEADLINE_S * backend.plan.settings.wait_factor:g} s: {why}"
        if mistake := system.why_misconfigured(has_timed_out=True):
            raise WaitTimeoutError(f"{problem}; {mistake}") from None
        if half_closed := next(select(backend.timeline, HalfClosed), None):
            problem += f"; {half_closed.effect}"
        advice = f"see {log} for the nodes' errors, or raise {option_name('timeout-scale')} if they are only slow"
        raise WaitTimeoutError(f"{problem}; {advice}") from None


class LiveDeferredStart(DeferredStart):
    """A cluster's first start, run in the background so that a test can inject faults during it.

    `on_begin` must start calling `advance` periodically. `on_formed` is called once the cluster has formed.
    """

    def __init__(
        self, backend: Backend, system: System, on_begin: Callable[[], None], on_formed: Callable[[], None]
    ) -> None:
        super().__init__(backend)
        self._system = system
        self._on_begin = on_begin
        self._on_formed = on_formed
        self._why_not_set_up = "a node does not respond, or an action has not returned"
        self._has_responded = False
        """Whether any node has responded, which proves that the system config can start one."""

    def begin(self) -> None:
        super().begin()
        self._steps = self._system.initialise()
        self._on_begin()

    def advance(self) -> None:
        """Run the next cluster setup step if all members respond.

        Call this repeatedly from a thread, because a step may block until a fault ends.
        """
        backend = self._backend
        if not (self._why_not_set_up and backend.state.lifecycle.is_open):
            return
        silent = [node for node in backend.plan.members if not self._responds(node)]
        self._has_responded |= len(silent) < len(backend.plan.members)
        if not silent:
            self._why_not_set_up = next(self._steps, "")

    def _responds(self, node: str) -> bool:
        try:
            return self._backend.processes.responds(node)
        except DidNotStartError:  # The test's own thread reports the exit.
            return False

    def poll(self) -> None:
        """Call `on_formed` if the starting cluster has now formed. Call this whenever the test waits."""
        backend = self._backend
        if backend.state.is_forming and backend.state.lifecycle.is_open and self._has_responded:
            # From now on, an exit is a crash and not a mistake in the system config.
            backend.state.lifecycle = Lifecycle.READY
            if self._has_formed():
                self._on_formed()

    def _has_formed(self) -> bool:
        """Return whether the setup is done, and all members have the configuration and agree on a leader, if any."""
        backend = self._backend
        if self._why_not_set_up or backend.blockers().cut:
            return False
        statuses = [backend.status(node) for node in backend.plan.members]
        has_leader = not backend.supports("leader") or elected_leader(statuses) is not None
        return all(statuses) and has_leader and not differing_views(backend)

    def _wait(self) -> None:
        backend = self._backend
        settings = backend.plan.settings
        try:
            backend.wait_until(lambda: not self._why_not_set_up, "the new cluster is set up", UP_DEADLINE_S)
        except DidNotStartError:
            raise
        except WaitTimeoutError as error:
            raise WaitTimeoutError(f"{error.problem} ({self._why_not_set_up}); check `init` and `ready`") from None
        with contextlib.suppress(WaitTimeoutError):  # The recovery phase shows whether this is an outage.
            timeout_s = recovery_deadline_s(settings) / settings.wait_factor
            backend.wait_until(self._has_formed, "the cluster has formed", timeout_s)
        self._on_formed()


def await_healthy_nodes(backend: Backend, held_back: Collection[str]) -> None:
    """Wait until all fault-free nodes respond, except those `held_back` until a join. Raises WaitTimeoutError.

    Some systems take half a minute to start. Without this wait, short faults would end during startup and clients
    would use only the fastest node. Does not wait if links are cut, because an isolated node may not respond.
    """
    if backend.blockers().cut:
        return

    def healthy() -> Iterator[str]:  # A trigger can hit a node at any moment of its start.
        return (node for node in backend.nodes if backend.processes.faults.states[node] == HEALTHY)

    backend.wait_until(lambda: all(map(backend.processes.responds, healthy())), "every node responds", UP_DEADLINE_S)
    # An open port is not enough: a node that never reports a status has not started or has a faulty adapter.
    if set(healthy()) == set(backend.nodes) and not held_back:
        backend.wait_until(lambda: all(map(backend.status, healthy())), "every node reports its status", UP_DEADLINE_S)
