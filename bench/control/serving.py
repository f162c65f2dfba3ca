"""The start and end of a cluster's control API and of its entry in the registry."""

import contextlib
import os
import secrets
import socket
import threading
from collections.abc import Iterator
from functools import partial

from bench.backends.live.backend import LiveCluster
from bench.control import registry
from bench.control.api import ControlServer, control_app
from bench.control.command_log import recording_commands
from bench.control.commands import Commands
from bench.control.dashboard.pages import cluster_blueprint
from bench.control.dashboard.recent import WINDOW_S
from bench.control.lifecycle import StopRequests
from bench.core.timeline import DumpReason


@contextlib.contextmanager
def serving(
    name: str, cluster: LiveCluster, stop_requests: StopRequests, listener: socket.socket | None = None
) -> Iterator[Commands]:
    """Serve the control API and list the cluster in the registry during the block. Call this in `registry.reserved`."""
    backend = cluster.backend
    # The cluster may stay up all day, so limit its memory.
    backend.state.retention_s = WINDOW_S
    for node in cluster.nodes:
        backend.processes[node].synced.copy_to_disk(backend.recording.folder)
    backend.links.api.recording = partial(recording_commands, cluster)
    token = secrets.token_urlsafe(32)
    commands = Commands(cluster, lambda by: stop_requests.put(f"taken down by: {by}"))
    server = ControlServer(control_app(token, commands.table, cluster_blueprint(cluster, commands)), listener)
    threading.Thread(target=backend.stacks.dump, args=(DumpReason.HEALTH,), name="stacks", daemon=True).start()
    try:
        folder = str(backend.recording.folder)
        with backend.processes.unsupervised():
            registry.register(name, registry.RegistryEntry(server.url, token, os.getpid(), folder))
            yield commands
    finally:
        registry.unregister(name)
        server.stop()
