"""The control API of a test's cluster, whose server starts at the first connection.

Few tests are ever inspected, and importing and starting the server takes longer than a short test.
"""

import contextlib
import os
import secrets
import select
import socket
import threading
from collections.abc import Callable, Iterator
from functools import cache

import msgspec

from bench.backends.live.backend import LiveCluster
from bench.control import registry
from bench.core.history import HistoryRecord
from bench.core.timeline import AnyRecord
from bench.runs.manifest import Manifest
from faults.errors import UserError
from faults.links import LOCALHOST
from faults.python_debuggers import hide_from_debugger


@contextlib.contextmanager
def serving_on_demand(cluster: LiveCluster, current_test: Callable[[], str]) -> Iterator[str | None]:
    """List a test's cluster in the registry during the block, and yield its name there.

    Yields None if the cluster cannot be registered, as without a writable state folder. Unlike `api.serving`, this
    changes nothing in how the cluster runs.
    """
    name = None
    token = secrets.token_urlsafe(32)
    with contextlib.ExitStack() as exits:
        with contextlib.suppress(OSError, UserError):
            url = exits.enter_context(_listening(cluster, token, current_test))
            folder = str(cluster.backend.recording.folder)
            entry = registry.RegistryEntry(url, token, os.getpid(), folder, current_test())
            name = exits.enter_context(registry.registered_for_test(entry))
        yield name


@contextlib.contextmanager
def _listening(cluster: LiveCluster, token: str, current_test: Callable[[], str]) -> Iterator[str]:
    """Listen on a free loopback port during the block, and yield its URL."""

    def serve() -> None:
        sockets = select.poll()
        sockets.register(listener, select.POLLIN)
        sockets.register(woken, select.POLLIN)
        sockets.poll()
        if stopping.is_set():
            return
        try:
            from bench.control.api import server_of
            from bench.control.commands_of_test import CommandsOfTest

            server = server_of(cluster, CommandsOfTest(cluster, current_test), token, listener)
        except Exception as error:  # noqa: BLE001  Pytest may fail the test for an exception in any thread.
            cluster.backend.state.log.add_warning(f"cannot start the control API: {error!r}")
            listener.close()
            return
        stopping.wait()
        server.stop()

    _prepare_types()
    stopping = threading.Event()
    waking, woken = socket.socketpair()
    with waking, woken, socket.create_server((LOCALHOST, 0)) as listener:
        url = f"http://{LOCALHOST}:{listener.getsockname()[1]}"
        thread = threading.Thread(target=serve, name="control-on-demand", daemon=True)
        hide_from_debugger(thread)
        thread.start()
        try:
            yield url
        finally:
            stopping.set()
            waking.send(b".")
            cluster.injector.outside_changes.refuse()
            thread.join()


@cache
def _prepare_types() -> None:
    """Prepare the types that both the test and the server decode. msgspec crashes if two threads do that at once."""
    for kind in (AnyRecord, HistoryRecord, Manifest):
        msgspec.json.Decoder(kind)
