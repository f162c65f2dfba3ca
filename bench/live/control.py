"""The running bench's own API: loopback, a port of its own, a token from a 0600 file.

POST /<command> with a JSON body of that command's arguments; 200 with JSON, or 4xx with `error` for a wrong request.
`bench.live.control_commands` has the table. A caller without the token is told nothing, not even which commands there
are; all that it gets is the live page, which is the same for every cluster and empty without a token
(`bench.dashboard`). A caller with it is refused all the same if Host or Origin shows that a website asks through a
browser.
"""

from __future__ import annotations

import hmac
import secrets
import socket
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec
import waitress.server
from flask import Blueprint, Flask, Response, request
from waitress import wasyncore
from werkzeug.exceptions import Forbidden, HTTPException, NotFound, RequestEntityTooLarge, Unauthorized

from bench.dashboard.cache import Shared
from bench.dashboard.pages import MOST_STREAMS, PAGE, page, watching
from bench.dashboard.recent import Recent
from bench.live.cluster import LiveCluster
from bench.live.control_commands import Command, Commands
from faults.errors import describe_os_error

LOOK_S, PICTURE_S = 0.4, 1.0
"""How long what a page shows lasts, unless somebody changes the cluster."""
ENTRANCE = "/token"
"""Where a key is changed for the token, once."""
THREADS = 8 + MOST_STREAMS
MAX_BODY = 64 * 1024
HOSTS = ["127.0.0.1", "localhost"]
"""The names by which it may be asked for. A page that asks must be its own."""


class Control:
    """Serves `cluster` from `start` to `stop`; `on_down` is told who asks the cluster to end."""

    def __init__(self, cluster: LiveCluster, on_down: Callable[[str], None]) -> None:
        self.token = secrets.token_urlsafe(32)
        self.commands = Commands(cluster, on_down, lambda: self._looks.outdated())
        self._looks = Shared(partial(self.commands.status, looks_past=False), LOOK_S)
        recent = Recent(cluster, {node: cluster.node_plan(node).trace for node in cluster.nodes})
        watched = watching(self._looks, Shared(recent.picture, PICTURE_S), self.commands.happenings.after)
        self._served = Served(control_app(self.token, self.commands.table, watched))
        self.url = self._served.url

    def start(self) -> None:
        self._served.start()

    def stop(self) -> None:
        self._looks.close()
        self._served.stop()


class Served:
    """An app on a loopback port of its own, from `start` to `stop`, which waits for answers under way. Streams must
    have been ended before."""

    def __init__(self, app: Flask) -> None:
        listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self._open: dict[int, Any] = {}
        """All that the server's loop waits for. The loop ends once that is empty."""
        self._server: Any = waitress.server.create_server(
            app, map=self._open, sockets=[listener], threads=THREADS, ident=None
        )
        self._thread = threading.Thread(target=self._server.run, name="control", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        # A thread that is still answering wakes the server's loop afterwards, through a pipe that is closed with it.
        self._server.task_dispatcher.shutdown()
        # By the loop itself: nobody else may close what it is waiting for.
        self._server.trigger.pull_trigger(self._close)
        self._thread.join()

    def _close(self) -> None:
        """The last words may still be waiting to be sent, and a page that does not hear of the end goes on asking."""
        for connection in list(self._open.values()):
            if connection.writable():
                connection.handle_write()
        wasyncore.close_all(self._open, ignore_all=True)


def control_app(token: str, commands: Mapping[str, Command], *watched: Blueprint) -> Flask:
    """Performs `commands` for callers that have the token, and shows them what is `watched`. Whatever goes wrong is
    told in JSON."""
    app = Flask("control", static_folder=None)
    app.config |= {"MAX_CONTENT_LENGTH": MAX_BODY, "TRUSTED_HOSTS": HOSTS}
    for blueprint in (page(), *watched):
        app.register_blueprint(blueprint)
    # Made before any thread: msgspec prepares a type at its first use, and crashes if two threads do that at once.
    decoders = {name: msgspec.json.Decoder(kind) for name, (kind, _) in commands.items()}
    keys: set[str] = set()

    @app.before_request
    def let_in() -> None:
        if request.blueprint == PAGE:
            return
        offered = request.headers.get("Authorization", "").removeprefix("Bearer ")
        if offered in keys and request.path == ENTRANCE:
            keys.remove(offered)
        elif not hmac.compare_digest(offered.encode(), token.encode()):
            raise Unauthorized("the token is wrong")
        origin = request.headers.get("Origin")
        if origin not in (None, f"http://{request.host}"):
            raise Forbidden(f"a page of {origin} may ask nothing here; see: python -m bench status --open")

    @app.post("/key")
    def new_key() -> Response:
        """One that may be seen by others once it is used."""
        keys.add(key := secrets.token_urlsafe(32))
        return _answer({"key": key})

    @app.post(ENTRANCE)
    def enter() -> Response:
        return _answer({"token": token})

    @app.post("/<name>")
    def command(name: str) -> Response:
        if name not in commands:
            raise NotFound(f"there is no command {name}")
        _, perform = commands[name]
        try:
            return _answer(perform(decoders[name].decode(request.get_data() or b"{}")))
        except (ValueError, msgspec.MsgspecError, ProcessLookupError) as error:
            return _answer({"error": str(error)}, 400)
        except OSError as error:
            words = describe_os_error(error)
            if words is None:
                raise
            return _answer({"error": f"the bench of this cluster failed: {words}"}, 500)

    app.register_error_handler(HTTPException, _refused)
    return app


def _refused(error: HTTPException) -> Response:
    if isinstance(error, RequestEntityTooLarge):
        return _answer({"error": f"this exceeds the {MAX_BODY // 1024} KiB that the bench is told at once"}, 413)
    return _answer({"error": error.description}, error.code or 500)


def _answer(value: object, status: int = 200) -> Response:
    return Response(msgspec.json.encode(value), status, content_type="application/json")
