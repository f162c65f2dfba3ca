"""Helpers that expose a cluster to other terminals and wait for a shutdown request."""

from __future__ import annotations

import contextlib
import os
import queue
from collections.abc import Iterator

from bench.control import registry
from bench.control.api import Control
from bench.live.cluster import LiveCluster

ShutdownQueue = queue.SimpleQueue[str]
"""A queue of shutdown reasons; the first one stops the cluster.

Not an Event: set() in a signal handler can deadlock with the wait() that it interrupted. Readers need a timeout,
because a signal that arrives just before the main thread blocks on a lock does not wake it.
"""


@contextlib.contextmanager
def serving_control_api(cluster: LiveCluster, shutdowns: ShutdownQueue) -> Iterator[Control]:
    """Serve the control API during the block. Shutdown requests go to `shutdowns`."""
    control = Control(cluster, lambda by: shutdowns.put(f"taken down by: {by}"))
    control.start()
    try:
        yield control
    finally:
        control.stop()


@contextlib.contextmanager
def registered(name: str, cluster: LiveCluster, control: Control) -> Iterator[registry.RegistryEntry]:
    """List the cluster in the registry during the block. Call this inside `registry.reserved`."""
    entry = registry.RegistryEntry(control.url, control.token, os.getpid(), str(cluster.recording.folder))
    registry.register(name, entry)
    try:
        yield entry
    finally:
        registry.unregister(name)


def wait_for_shutdown(shutdowns: ShutdownQueue) -> str:
    """Block until shutdown is requested, and return the reason."""
    while True:
        with contextlib.suppress(queue.Empty):
            return shutdowns.get(timeout=0.1)
