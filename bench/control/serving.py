"""A cluster that other terminals control, until a command or a signal ends it."""

from __future__ import annotations

import contextlib
import os
import queue
import signal
from collections.abc import Callable, Iterator

from bench.control import registry
from bench.control.api import Control
from bench.live.backend import LiveCluster

SIGNALS = {signal.SIGINT: "Ctrl-C", signal.SIGTERM: "SIGTERM", signal.SIGHUP: "SIGHUP"}
"""The signals that stop the cluster gracefully."""


class Shutdown(queue.SimpleQueue[str]):
    """The reasons to stop a cluster; the first one counts.

    Not an Event: set() in a signal handler can deadlock with the wait() that it interrupted.
    """

    signal_number: int | None = None
    """The last signal that was handled."""

    def on_signal(self, number: int, _: object) -> None:
        self.signal_number = number
        self.put(f"ended by {SIGNALS[signal.Signals(number)]}")

    def wait(self, meanwhile: Callable[[], None] = lambda: None) -> str:
        """Block until shutdown is requested, and return the reason. Calls `meanwhile` ten times a second."""
        while True:
            meanwhile()
            # A signal that arrives just before the main thread blocks on a lock does not wake it.
            with contextlib.suppress(queue.Empty):
                return self.get(timeout=0.1)


@contextlib.contextmanager
def serving(name: str, cluster: LiveCluster, shutdown: Shutdown) -> Iterator[Control]:
    """Serve the control API and list the cluster in the registry during the block. Call this in `registry.reserved`."""
    control = Control(cluster, lambda by: shutdown.put(f"taken down by: {by}"))
    cluster.backend.processes.on_crash = "ignore"
    control.start()
    try:
        folder = str(cluster.backend.recording.folder)
        registry.register(name, registry.RegistryEntry(control.url, control.token, os.getpid(), folder))
        yield control
    finally:
        registry.unregister(name)
        control.stop()
