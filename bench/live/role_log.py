"""The roles of third-party nodes over time, for the pages. No check reads them."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING

from bench.core.status import NodeStatus
from bench.core.timeline import RoleSeen
from faults.errors import UserError
from faults.links import CLIENT, UP, Link

if TYPE_CHECKING:
    from bench.live.backend import LiveBackend

POLL_S = 0.5


class RoleLog:
    """Records each change of role that a status shows, unless the nodes write traces."""

    def __init__(self, backend: LiveBackend) -> None:
        self._backend = backend
        self._is_needed = backend.supports("leader") and not backend.supports("traces")
        self._last: dict[str, object] = {}

    def note(self, status: NodeStatus, incarnation: object) -> None:
        """Record the node's role if it has changed, or if the node has restarted."""
        backend = self._backend
        seen = status.role, status.term, "" if backend.supports("one_leader") else backend.system.key
        if self._is_needed and self._last.get(status.name) != (seen, incarnation):
            self._last[status.name] = seen, incarnation
            backend.record(RoleSeen(backend.now_s, status.name, *seen))

    @contextlib.contextmanager
    def polling(self) -> Iterator[None]:
        """Poll the nodes in a thread until the block ends. Nodes that report terms are polled for the checks."""
        stopping = threading.Event()
        thread = threading.Thread(target=self._poll, args=[stopping], name="roles", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopping.set()
            thread.join()

    def _poll(self, stopping: threading.Event) -> None:
        backend = self._backend
        with contextlib.suppress(UserError):  # The run's own queries report a bug in the description.
            while self._is_needed and not backend.supports("terms") and not stopping.wait(POLL_S):
                for node in backend.nodes if backend.has_been_ready else ():
                    # A query could hide a client that bypasses the faulty link: `bench.systems.direct_traffic`.
                    if backend.link_faults.states[Link(CLIENT, node)] == UP:
                        backend.status(node)
