"""The reaction to nodes that exit by themselves."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, TypeVar

from bench.core.errors import ViolationError
from bench.live.log import last_lines
from bench.systems.protocol import RunningNode

if TYPE_CHECKING:
    from bench.live.backend import LiveBackend

T = TypeVar("T")


class Exits:
    """The exits of a backend's nodes. Each crash interrupts one wait."""

    def __init__(self, backend: LiveBackend) -> None:
        self._backend = backend
        self.unraised: list[ViolationError] = []
        self.interrupts_waits = True
        """False while a person controls the cluster."""
        self._announced: dict[str, RunningNode] = {}

    def poll(self, condition: Callable[[], T | None]) -> T | None:
        """Return the condition's value. If that is falsy and a node has crashed, raise ViolationError instead."""
        backend = self._backend
        self.restart_late()
        # Look first, so that the condition sees these exits: it may wait for one, or raise DidNotStartError.
        exited = [node for node in self.without_cause() if not backend.may_be_down(node)]
        if (result := condition()) or not self.interrupts_waits:
            return result
        for node in () if backend.has_been_ready else exited:
            backend.responds(node)  # Raises DidNotStartError.
        self.raise_crash(exited)
        return result

    def without_cause(self) -> list[str]:
        """Return the nodes that have exited, are not reaped yet, and have no fault that may end their process."""
        exited = (node for node in self._backend.processes.values() if node.has_exited and not node.has_exited_late)
        return [node.name for node in exited if node.faults.may_start and not node.faults.may_stop_node]

    def raise_crash(self, nodes: Iterable[str]) -> None:
        """Reap the nodes, and raise ViolationError for the first crash since the last call."""
        self.reap(nodes)
        crashes, self.unraised = self.unraised, []
        if crashes and self.interrupts_waits:
            raise crashes[0]

    def reap(self, nodes: Iterable[str]) -> None:
        for node in map(self._backend.processes.__getitem__, nodes):
            with self._backend.node_faults.lock:
                if node.has_exited:
                    node.kill_or_reap()

    def restart_late(self) -> None:
        """Restart nodes that exited because of a disk or memory fault that has just ended."""
        for name, node in self._backend.processes.items():
            if node.has_exited_late:
                self._backend.start(name)

    def announcements(self) -> Iterator[str]:
        """Describe each exit since the last call that the bench did not cause. Reaps nothing."""
        with self._backend.node_faults.lock:  # The bench holds it from its own kill until it has reaped the node.
            exited = {name: node.incarnation for name, node in self._backend.processes.items() if node.has_exited}
        for name, incarnation in exited.items():
            if incarnation is not None and self._announced.get(name) is not incarnation:
                self._announced[name] = incarnation
                status = incarnation.process.exit_code
                yield f"{name} exited with status {status}; last output: {last_lines(incarnation.printed())}"
