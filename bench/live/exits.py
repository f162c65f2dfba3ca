"""The reaction to nodes that exit by themselves."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Literal, TypeVar

from bench.checkers.crashes import is_crash
from bench.core.errors import NodeCrashedError
from bench.core.timeline import Exited
from bench.live.log import last_lines
from bench.systems.protocol import RunningNode

if TYPE_CHECKING:
    from bench.live.backend import LiveBackend

T = TypeVar("T")

MAX_RESTARTS = 2
"""A node that keeps exiting stays down after this many restarts, until a fault or the recovery starts it."""


class Exits:
    """The supervisor of a backend's nodes. It restarts a node after an expected exit, and else follows `on_crash`."""

    def __init__(self, backend: LiveBackend) -> None:
        self._backend = backend
        self.on_crash: Literal["raise", "restart", "ignore"] = "raise"
        """Each crash ends one wait, unless the run is `supervised` or a person controls the cluster."""
        self._unraised: list[Exited] = []
        self._announced: dict[str, RunningNode] = {}

    @contextlib.contextmanager
    def supervised(self) -> Iterator[None]:
        previous, self.on_crash, self._unraised = self.on_crash, "restart", []
        try:
            yield
        finally:
            self.on_crash = previous

    def poll(self, condition: Callable[[], T | None], what: str) -> T | None:
        """Return the condition's value. If that is falsy and a node has crashed, raise NodeCrashedError instead."""
        backend = self._backend
        # Look first, so that the condition sees these exits: it may wait for one, or raise DidNotStartError.
        exited = self.pending()
        if (result := condition()) or self.on_crash == "ignore":
            return result
        for node in () if backend.has_been_ready else exited:
            backend.responds(node)  # Raises DidNotStartError.
        self.reap(exited)
        crashes, self._unraised = self._unraised, []
        for crash in crashes:
            raise NodeCrashedError(
                f"{crash.node} {crash.phrase} while waiting until: {what}; last output: {crash.printed}"
            )
        return result

    def pending(self) -> list[str]:
        """Return the nodes that have exited and are not reaped yet, unless the end of a fault will restart them."""
        exited = (node for node in self._backend.processes.values() if node.has_exited)
        return [node.name for node in exited if node.faults.may_start and not node.faults.may_stop_node]

    def reap(self, nodes: Iterable[str]) -> None:
        """Record the exits of these nodes, and restart those that should run."""
        backend = self._backend
        for node in map(backend.processes.__getitem__, nodes):
            with backend.node_faults.lock:
                if not node.has_exited or not (exited := node.kill_or_reap()) or backend.may_be_down(node.name):
                    continue
                if self.on_crash != "restart" and is_crash(exited, backend.evidence()):
                    self._unraised.append(exited)
                elif (restarts := node.restarts) < MAX_RESTARTS:
                    backend.start(node.name)
                    node.restarts = restarts + 1

    def announcements(self) -> Iterator[str]:
        """Describe each exit since the last call that the bench did not cause. Reaps nothing."""
        with self._backend.node_faults.lock:  # The bench holds it from its own kill until it has reaped the node.
            exited = {name: node.incarnation for name, node in self._backend.processes.items() if node.has_exited}
        for name, incarnation in exited.items():
            if incarnation is not None and self._announced.get(name) is not incarnation:
                self._announced[name] = incarnation
                status = incarnation.process.exit_code
                yield f"{name} exited with status {status}; last output: {last_lines(incarnation.printed())}"
