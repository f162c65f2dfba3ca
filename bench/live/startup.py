"""The waits at the first start of a live cluster."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from bench.core.backend import UP_DEADLINE_S
from bench.core.errors import DidNotStartError, WaitTimeoutError
from faults.nodes import HEALTHY

if TYPE_CHECKING:
    from bench.live.backend import LiveBackend


def form_cluster(backend: LiveBackend) -> None:
    """Initialise a new cluster, and wait until it is ready for faults. Raises WaitTimeoutError."""
    why, reasons = "its nodes were slow to start", backend.system.form_cluster()

    def is_formed() -> bool:
        nonlocal why
        responding = [backend.responds(node) for node in backend.nodes]
        return all(responding) and not (why := next(reasons, ""))

    try:
        backend.wait_until(is_formed, "the cluster is ready", UP_DEADLINE_S)
    except DidNotStartError:
        raise
    except WaitTimeoutError:
        if silent := next((node for node in backend.nodes if not backend.responds(node)), None):
            why = f"{silent} has not started: {backend.system.why_not_ready(backend.node_plan(silent))}"
        problem = f"the cluster was not ready after {UP_DEADLINE_S * backend.plan.settings.patience:g} s: {why}"
        raise WaitTimeoutError(f"{problem}; see {backend.recording.log}, or raise --patience") from None


def await_healthy_nodes(backend: LiveBackend) -> None:
    """Wait until all fault-free nodes respond. Raises WaitTimeoutError.

    Some systems take half a minute to start. Without this wait, short faults would end during startup and clients
    would use only the fastest node. Does not wait if links are cut, because an isolated node may not respond.
    """
    if backend.blockers().cut:
        return

    def healthy() -> Iterator[str]:  # A trigger can hit a node at any moment of its start.
        return (node for node in backend.nodes if backend.node_faults.states[node] == HEALTHY)

    backend.wait_until(lambda: all(map(backend.responds, healthy())), "every node responds", UP_DEADLINE_S)
    # An open port is not enough: a node that never reports a status has not started or has a faulty adapter.
    if {*healthy()} == {*backend.nodes} and not backend.membership.waiting:
        backend.wait_until(lambda: all(map(backend.status, healthy())), "every node reports its status", UP_DEADLINE_S)
