"""The dashboard's routes in the control API.

    GET /          the page, without cluster data; its scripts and styles are in /static and /report
    GET /stream    status updates as Server-Sent Events; 204 if too many streams are open
    GET /poll      one status, for pages without a stream
    GET /picture   the timeline of the last minute, as SVG

/stream, /poll and /picture require the control API's token.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any

import msgspec
from flask import Blueprint, Response, render_template, request, send_from_directory

from bench import report
from bench.control.dashboard.cache import Cache
from bench.workloads import WORKLOADS

PAGE = "page"
REPORT_STATIC = Path(report.__file__).with_name("static")
"""The timeline script and styles, shared with the report."""
MAX_STREAMS = 3
"""A browser opens at most six connections per server across all tabs. This leaves three for other requests."""
SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}
"""The page may load and contact only its own origin, and may not be framed."""

Status = dict[str, Any]
EventsAfter = Callable[[int], Sequence[tuple[int, float, str, str]]]
"""A function that returns the events after a given number, as (number, time, source, message)."""


def page_blueprint() -> Blueprint:
    """Return the static routes, which need no token."""
    blueprint = Blueprint(PAGE, __name__, static_folder="static", template_folder="templates")
    blueprint.after_request(_add_security_headers)

    @blueprint.get("/")
    def show() -> str:
        return render_template("dashboard.html", workloads=WORKLOADS)

    @blueprint.get("/report/<path:name>")
    def report_asset(name: str) -> Response:
        return send_from_directory(REPORT_STATIC, name)

    return blueprint


def _add_security_headers(response: Response) -> Response:
    response.headers.update(SECURITY_HEADERS)
    return response


def cluster_blueprint(statuses: Cache[Status], picture: Cache[str], events_after: EventsAfter) -> Blueprint:
    blueprint = Blueprint("cluster", __name__)
    streams = threading.Semaphore(MAX_STREAMS)

    def as_json(status: Status, after: int) -> tuple[bytes, int]:
        """Encode the status with the events since `after`. Also returns the last event's number."""
        new = events_after(after)
        return msgspec.json.encode({**status, "events": new}), new[-1][0] if new else after

    @blueprint.get("/stream")
    def stream() -> Response:
        if not streams.acquire(blocking=False):
            return Response(status=HTTPStatus.NO_CONTENT)

        def events() -> Iterator[bytes]:
            last = 0
            for status in statuses.subscribe():
                body, last = as_json(status, last)
                yield b"data: " + body + b"\n\n"
            yield b"event: end\ndata: \n\n"

        response = Response(events(), content_type="text/event-stream")
        response.call_on_close(streams.release)
        return response

    @blueprint.get("/poll")
    def poll() -> Response:
        body, _ = as_json(statuses.get(), request.args.get("after", 0, int))
        return Response(body, content_type="application/json")

    @blueprint.get("/picture")
    def draw() -> Response:
        return Response(picture.get(), content_type="image/svg+xml")

    return blueprint
