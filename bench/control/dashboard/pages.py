"""The dashboard's routes in the control API.

    GET /          the page, without cluster data; its scripts and styles are in /static and /report
    GET /poll      the status, with the events after the number `after`; or `ended`, while the cluster stops
    GET /picture   the timeline of the last minute, as SVG
    GET /violation the first violation or ERROR so far, or null

All but the page require the control API's token.
"""

import math
from collections.abc import Callable, Hashable
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec
from flask import Blueprint, Response, render_template, request, send_from_directory

from bench import report
from bench.backends.live.backend import LiveCluster
from bench.control.commands import Commands
from bench.control.dashboard.open_pages import OpenPages
from bench.control.dashboard.recent import RecentActivity
from bench.control.dashboard.violations import RunningChecks
from faults import locks
from faults.unpatched import time

T = TypeVar("T")
PAGE = "page"
CPU_BUDGET = 0.01
"""The share of a core that the refreshes of one value may use."""
CHECK_CPU_BUDGET = 0.1
"""The share of a core for checks while a page is open. Each reads the whole run, so they become rarer as it grows."""
STATUS_TTL_S = 0.4
PICTURE_TTL_S = 1.0
CHECK_TTL_S = 1.0
REPORT_STATIC = Path(report.__file__).with_name("static")
"""The scripts and styles of the timeline and of the drawing of nodes, shared with the report."""
SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}
"""The page may load and contact only its own origin, and may not be framed."""


def with_cache(
    compute: Callable[[], T],
    ttl_s: float,
    version: Callable[[], Hashable] | None = None,
    cpu_budget: float = CPU_BUDGET,
    clock: Callable[[], float] = time.thread_time,
) -> Callable[[], T]:
    """Wrap `compute` in a cache that lasts until `version()` changes, or for `ttl_s`, or longer if it is expensive.

    An expensive value is kept long enough that computing takes only the fraction `cpu_budget` of the time, by `clock`.
    That extension never exceeds the time since `version()` changed, because the effects of a change can appear late.
    """
    lock = locks.Lock()
    cached: dict[Hashable, T] = {}  # The latest value only, by its version.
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

    @blueprint.after_request
    def add_security_headers(response: Response) -> Response:
        response.headers.update(SECURITY_HEADERS)
        return response

    @blueprint.get("/")
    def show() -> str:
        return render_template("dashboard.html")

    @blueprint.get("/report/<path:name>")
    def report_asset(name: str) -> Response:
        return send_from_directory(REPORT_STATIC, name)

    return blueprint


def cluster_blueprint(cluster: LiveCluster, commands: Commands, pages: OpenPages) -> Blueprint:
    """Return the dashboard's routes for status, timeline and violations. All open pages share their cached results."""

    def active_faults() -> int:
        return len(cluster.injector.active())

    quick_status = partial(commands.status, scan_bypasses=False)
    status = with_cache(quick_status, STATUS_TTL_S, lambda: (active_faults(), commands.last_change))
    traces = {node: cluster.backend.processes[node].plan.trace for node in cluster.nodes}
    picture = with_cache(RecentActivity(cluster, traces, commands.observations.timeline).picture, PICTURE_TTL_S)
    checks = RunningChecks(cluster.backend.recording.folder, cluster.plan.system)
    violation = with_cache(checks.violation, CHECK_TTL_S, active_faults, CHECK_CPU_BUDGET, clock=time.monotonic)
    blueprint = Blueprint("cluster", __name__)

    @blueprint.get("/poll")
    def poll() -> Response:
        page = request.args.get("page", "")
        current = dict(status()) if pages.admit(page) else {}
        if pages.admit(page):  # Again, because the status can take seconds.
            body = {**current, "events": commands.feed.after(request.args.get("after", 0, int))}
        else:
            body = {"ended": True}
        return Response(msgspec.json.encode(body), content_type="application/json")

    @blueprint.get("/violation")
    def check() -> Response:
        return Response(msgspec.json.encode(violation()), content_type="application/json")

    @blueprint.get("/picture")
    def draw() -> Response:
        return Response(picture(), content_type="image/svg+xml")

    return blueprint
