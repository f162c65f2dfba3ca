"""The waits at the first start of a live cluster."""

from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from bench.backend.protocol import UP_DEADLINE_S, Backend
from bench.core.errors import DidNotStartError, WaitTimeoutError
from bench.core.timeline import Remark
from faults.nodes import HEALTHY

REMARK_EVERY_S = 5.0
"""The interval between remarks on a slow start, which a search shows in its progress line."""
QUIET_S = 2.5
"""A pause between those remarks. A node whose requests reset its election timer elects a leader only without them."""


def form_cluster(
    backend: Backend,
    reasons: Iterator[str],
    why_not_ready: Callable[[str], str],
    log: Path,
    likely_mistake: Callable[[], str] | None = None,
) -> None:
    """Wait until all nodes respond, and `System.form_cluster` yields no more `reasons`. Raises WaitTimeoutError.

    After a timeout, `likely_mistake` may return a cause that more time would not remove.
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
            why = f"{silent} has not started: {why_not_ready(silent)}"
        problem = f"the cluster was not ready after {UP_DEADLINE_S * backend.plan.settings.wait_factor:g} s: {why}"
        if likely_mistake and (mistake := likely_mistake()):
            raise WaitTimeoutError(f"{problem}; {mistake}") from None
        if hint := backend.links.startup_hint():
            problem += f"; {hint}"
        raise WaitTimeoutError(f"{problem}; see {log}, or raise --patience") from None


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
