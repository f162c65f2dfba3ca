"""The addresses of the page, for the control API of a running bench.

    GET /                 the page; /static and /report have its scripts and styles. Nothing of a cluster is in them.
    GET /looks            what the page shows, again and again, as Server-Sent Events; 204 if too many follow already
    GET /look             the same once, for pages that get no stream
    GET /picture          the last minute on one axis of time, as SVG

All but the first need the token. What changes the cluster are the control API's own commands.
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
from bench.core.workload import WORKLOADS
from bench.dashboard.cache import Shared

PAGE = "page"
REPORT = Path(report.__file__).with_name("static")
"""What draws one axis of time, in the report and here."""
MOST_STREAMS = 3
"""A browser opens six connections to one server, for all its pages together. Three are left for what else they ask."""
FOR_THE_PAGE = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}
"""It runs our scripts alone, speaks to nobody else, and stands in no frame of another page."""

Status = dict[str, Any]
Happened = Callable[[int], Sequence[tuple[int, float, str, str]]]
"""What happened after the happening of this number: number, when, who, what."""


def page() -> Blueprint:
    """What everybody may have who can reach the bench."""
    found = Blueprint(PAGE, __name__, static_folder="static", template_folder="templates")
    found.after_request(_guarded)

    @found.get("/")
    def show() -> str:
        return render_template("dashboard.html", workloads=WORKLOADS)

    @found.get("/report/<path:name>")
    def of_the_report(name: str) -> Response:
        return send_from_directory(REPORT, name)

    return found


def _guarded(response: Response) -> Response:
    response.headers.update(FOR_THE_PAGE)
    return response


def watching(looks: Shared[Status], picture: Shared[str], happened: Happened) -> Blueprint:
    """What is seen of the cluster."""
    found = Blueprint("watching", __name__)
    streams = threading.Semaphore(MOST_STREAMS)

    def as_json(look: Status, after: int) -> tuple[bytes, int]:
        """With what happened after this number, and the number of the last of it."""
        new = happened(after)
        return msgspec.json.encode({**look, "happened": new}), new[-1][0] if new else after

    @found.get("/looks")
    def follow() -> Response:
        if not streams.acquire(blocking=False):
            return Response(status=HTTPStatus.NO_CONTENT)

        def events() -> Iterator[bytes]:
            last = 0
            for look in looks.followed():
                told, last = as_json(look, last)
                yield b"data: " + told + b"\n\n"
            yield b"event: end\ndata: \n\n"

        response = Response(events(), content_type="text/event-stream")
        response.call_on_close(streams.release)
        return response

    @found.get("/look")
    def once() -> Response:
        told, _ = as_json(looks.newest(), request.args.get("after", 0, int))
        return Response(told, content_type="application/json")

    @found.get("/picture")
    def draw() -> Response:
        return Response(picture.newest(), content_type="image/svg+xml")

    return found
