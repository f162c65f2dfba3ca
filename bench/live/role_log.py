"""The roles of nodes that report no terms. Only the pages use them, because no check can order such leaders."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING

from bench.core.timeline import RoleSeen
from faults.errors import UserError
from faults.links import CLIENT, UP, Link

if TYPE_CHECKING:
    from bench.live.backend import LiveBackend

POLL_S = 0.5


@contextlib.contextmanager
def recording_roles(backend: LiveBackend) -> Iterator[None]:
    """Poll the nodes in a thread until the block ends, and record each change of role."""
    stopping, last = threading.Event(), dict[str, object]()

    def poll(node: str) -> None:
        key = "" if backend.supports("one_leader") else backend.system.key
        status = backend.system.status(backend.node_plan(node))
        if status and last.get(node) != (seen := (status.role, key, backend.count_starts(node))):
            last[node] = seen
            backend.record(RoleSeen(backend.now_s, node, status.role, key))

    def poll_all() -> None:
        with contextlib.suppress(UserError):  # The run's own queries report a bug in the description.
            while not stopping.wait(POLL_S):
                for node in filter(backend.is_running, backend.nodes if backend.has_been_ready else ()):
                    # A query could hide a client that bypasses the faulty link: `bench.systems.direct_traffic`.
                    if backend.link_faults.states[Link(CLIENT, node)] == UP:
                        poll(node)

    thread = threading.Thread(target=poll_all, name="roles", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
