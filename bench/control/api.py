"""The HTTP control API of a running cluster. It requires a token from a 0600 file, and by default listens on loopback.

POST /<command> takes the command's arguments as JSON and returns 200 with JSON, or 4xx/500 with `error`. Commands are
in `bench.control.commands`. Without the token, only the static page of `bench.control.dashboard` is served. Requests
with another website's Host or Origin are rejected even with the token.
"""

import contextlib
import hmac
import os
import secrets
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

import msgspec
import waitress.server
from flask import Blueprint, Flask, Response, request
from waitress import wasyncore
from werkzeug.exceptions import Forbidden, HTTPException, NotFound, RequestEntityTooLarge, Unauthorized

from bench import PROGRAM
from bench.backends.live.backend import LiveCluster
from bench.control import registry
from bench.control.command_log import recording_commands
from bench.control.commands import CommandHandler, Commands
from bench.control.dashboard.open_pages import OpenPages
from bench.control.dashboard.pages import PAGE, cluster_blueprint, page_blueprint
from bench.control.dashboard.recent import WINDOW_S
from bench.control.lifecycle import StopRequests
from bench.core.timeline import DumpReason
from faults import freezes, locks
from faults.errors import describe_os_error
from faults.python_debuggers import hide_from_debugger

TOKEN_PATH = "/token"
"""Exchanges a single-use key for the token."""
THREADS = 8
WORKER_PREFIX = "waitress-"
"""The start of the names that waitress gives its threads."""
MAX_BODY = 64 * 1024
HOSTS = ["127.0.0.1", "localhost"]
"""Accepted values of the Host header."""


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
    server = server_of(cluster, commands, token, listener)
    threading.Thread(target=backend.stacks.dump, args=(DumpReason.HEALTH,), name="stacks", daemon=True).start()
    try:
        folder = str(backend.recording.folder)
        with backend.processes.unsupervised():
            registry.register(name, registry.RegistryEntry(server.url, token, os.getpid(), folder))
            yield commands
    finally:
        registry.unregister(name)
        server.stop()


def server_of(cluster: LiveCluster, commands: Commands, token: str, listener: socket.socket | None) -> "ControlServer":
    """Start the server of a cluster's `commands` and live page."""
    pages = OpenPages()
    app = control_app(token, commands.table, cluster_blueprint(cluster, commands, pages))
    return ControlServer(app, listener, before_stop=pages.announce_end)


class ControlServer:
    """A running server for `app`, on `listener` or else a free loopback port. `stop` waits for pending responses."""

    def __init__(
        self, app: Flask, listener: socket.socket | None = None, before_stop: Callable[[], None] = lambda: None
    ) -> None:
        self._before_stop = before_stop
        listener = listener or socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self._sockets: dict[int, Any] = {}
        """The sockets of the server's event loop, which exits when this is empty."""
        self._server: Any = waitress.server.create_server(
            app, map=self._sockets, sockets=[listener], threads=THREADS, ident=None, asyncore_use_poll=True
        )
        self._thread = threading.Thread(target=self._server.run, name="control", daemon=True)
        self._waking = locks.Lock()
        """Held while `stop` writes to the loop's pipe. A loop that is already awake would close the pipe too early."""
        for thread in (self._thread, *threading.enumerate()):
            if thread is self._thread or thread.name.startswith(WORKER_PREFIX):
                hide_from_debugger(thread)
        self._thread.start()

    def stop(self) -> None:
        self._before_stop()
        # Stop the worker threads first: they wake the loop through a pipe that closes with it.
        self._server.task_dispatcher.shutdown()
        # Only the loop's own thread may close its sockets.
        with self._waking:
            self._server.trigger.pull_trigger(self._close)
        self._thread.join()

    def _close(self) -> None:
        for connection in list(self._sockets.values()):
            if connection.writable():
                connection.handle_write()
        with self._waking:
            wasyncore.close_all(self._sockets, ignore_all=True)


def control_app(token: str, commands: Mapping[str, CommandHandler], *blueprints: Blueprint) -> Flask:
    """Build the app that serves `commands` and `blueprints` to callers with the token. Errors are JSON."""
    app = Flask("control", static_folder=None)
    app.wsgi_app = freezes.user_request()(app.wsgi_app)  # type: ignore[method-assign]
    app.config |= {"MAX_CONTENT_LENGTH": MAX_BODY, "TRUSTED_HOSTS": HOSTS}
    for blueprint in (page_blueprint(), *blueprints):
        app.register_blueprint(blueprint)
    # Build these up front: msgspec prepares a type on first use, and crashes if two threads do that at once.
    decoders = {name: msgspec.json.Decoder(kind) for name, (kind, _) in commands.items()}
    keys: set[str] = set()

    @app.before_request
    def authorize() -> None:
        """Raise 401 without the token, and 403 for another origin. A single-use key may only fetch the token."""
        if request.blueprint == PAGE:
            return
        offered = request.headers.get("Authorization", "").removeprefix("Bearer ")
        if offered in keys and request.path == TOKEN_PATH:
            keys.remove(offered)
        elif not hmac.compare_digest(offered.encode(), token.encode()):
            raise Unauthorized("the token is wrong")
        origin = request.headers.get("Origin")
        if origin not in (None, f"http://{request.host}"):
            raise Forbidden(f"requests from origin {origin} are not allowed; see: {PROGRAM} status --open")

    @app.post("/key")
    def new_key() -> Response:
        """Return a single-use key for the browser's URL. A token in the URL would be visible to others in `ps`."""
        key = secrets.token_urlsafe(32)
        keys.add(key)
        return _json_response({"key": key})

    @app.post(TOKEN_PATH)
    def exchange_key() -> Response:
        return _json_response({"token": token})

    @app.post("/<name>")
    def command(name: str) -> Response:
        if name not in commands:
            raise NotFound(f"there is no command {name}")
        _, perform = commands[name]
        return _command_response(decoders[name], perform)

    app.register_error_handler(HTTPException, _error_response)
    return app


def _command_response(decoder: msgspec.json.Decoder[Any], perform: Callable[[Any], object]) -> Response:
    try:
        arguments = decoder.decode(request.get_data() or b"{}")
        return _json_response(perform(arguments))
    except (ValueError, msgspec.MsgspecError, ProcessLookupError) as error:
        return _json_response({"error": str(error)}, 400)
    except OSError as error:
        reason = describe_os_error(error)
        if reason is None:
            raise
        return _json_response({"error": f"the bench process failed: {reason}"}, 500)


def _error_response(error: HTTPException) -> Response:
    if isinstance(error, RequestEntityTooLarge):
        advice = "shorten it, or write a large value from a test"
        return _json_response({"error": f"the request exceeds the limit of {MAX_BODY // 1024} KiB; {advice}"}, 413)
    return _json_response({"error": error.description}, error.code or 500)


def _json_response(value: object, status: int = 200) -> Response:
    return Response(msgspec.json.encode(value), status, content_type="application/json")
