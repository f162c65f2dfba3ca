"""The dashboard's routes in the control API.

    GET /          the page, without cluster data; its scripts and styles are in /static and /report
    GET /poll      the status, with the events after the number `after`
    GET /picture   the timeline of the last minute, as SVG
    GET /violation the first violation or ERROR so far, or null

All but the page require the control API's token.
"""

import math
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from flask import Blueprint, Response, render_template, request, send_from_directory

from bench import report
from bench.core.verdict import CheckResult
from bench.workloads import WORKLOADS

T = TypeVar("T")
PAGE = "page"
CPU_BUDGET = 0.01
"""The share of a core that the refreshes of one value may use."""
REPORT_STATIC = Path(report.__file__).with_name("static")
"""The timeline script and styles, shared with the report."""
SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}
"""The page may load and contact only its own origin, and may not be framed."""

StatusJson = dict[str, Any]
EventsAfter = Callable[[int], Sequence[tuple[int, float, str, str]]]
"""A function that returns the events after a given number, as (number, time, source, message)."""


def shared(
    compute: Callable[[], T],
    ttl_s: float,
    version: Callable[[], int] | None = None,
    cpu_budget: float = CPU_BUDGET,
    clock: Callable[[], float] = time.thread_time,
) -> Callable[[], T]:
    """Cache `compute` for all open pages: until `version` changes, or for `ttl_s`, or longer if it is expensive.

    `clock` measures that cost. The default misses the work of other processes. The effects of a new version can come
    late, so an expensive value is never cached for longer than the time since that change.
    """
    lock = threading.Lock()
    cached: dict[int, T] = {}  # The latest value only, by its version.
    due_s = 0.0
    changed_s = -math.inf

    def get() -> T:
        nonlocal cached, due_s, changed_s
        with lock:
            current = version() if version else 0
            now_s = time.monotonic()
            if cached and current not in cached:
                changed_s = now_s
            if current not in cached or now_s >= due_s:
                began_s = clock()
                cached = {current: compute()}
                cpu_s = clock() - began_s
                due_s = time.monotonic() + max(ttl_s, min(cpu_s / cpu_budget, now_s - changed_s))
            return cached[current]

    return get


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


def cluster_blueprint(
    status: Callable[[], StatusJson],
    picture: Callable[[], str],
    events_after: EventsAfter,
    violation: Callable[[], CheckResult | None],
) -> Blueprint:
    """Return the routes that serve a cluster's data."""
    blueprint = Blueprint("cluster", __name__)

    @blueprint.get("/poll")
    def poll() -> Response:
        body = {**status(), "events": events_after(request.args.get("after", 0, int))}
        return Response(msgspec.json.encode(body), content_type="application/json")

    @blueprint.get("/violation")
    def check() -> Response:
        return Response(msgspec.json.encode(violation()), content_type="application/json")

    @blueprint.get("/picture")
    def draw() -> Response:
        return Response(picture(), content_type="image/svg+xml")

    return blueprint
