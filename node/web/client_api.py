"""Flask applications for Konsul's /cluster/*, /kv/*, /batch/kv/*, /health and /metrics.

This module only does I/O. The logic is in `endpoints`, `replies` and `descriptions`.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial

from flask import Flask, Response, request

from node.client_requests import BUSY, ERROR_CODES, REQUEST_TIMEOUTS_S, AddServer, ClientRequest, ClientResponse
from node.driver import Driver
from node.identity import Identity, UnidentifiedError
from node.machine.kv import KeyValueStore
from node.metrics import Metrics
from node.standalone import Standalone
from node.status import Status
from node.web import descriptions
from node.web.endpoints import ENDPOINTS, Endpoint, is_local_read, reply_to
from node.web.http import decode_body, new_app, response_of
from node.web.replies import NOT_CLUSTERED, ApiError, HttpRequest, Reply, check_identity, early_reply, must_identify

MAX_BODY = 1024 * 1024
MAX_PENDING = 64
"""The number of requests that may wait for the cluster at once. Each holds a thread."""
STALL_S = 0.5
"""Further requests are rejected once none has been admitted for this long."""
CLIENT_THREADS = MAX_PENDING + 4
"""The threads that `client_app` needs. The extra ones serve status requests and local reads during a stall."""

Identify = Callable[[str], Identity]
"""Fetches the identity of the node at a Raft address. Raises UnidentifiedError."""

Description = Callable[[Status | None, float], Reply]
"""Builds a reply from the node's status and the current time."""

DESCRIPTIONS = {"/cluster/leader": descriptions.leader, "/cluster/peers": descriptions.peers}
HEALTH = {"/health": descriptions.alive, "/health/live": descriptions.alive, "/health/ready": descriptions.ready}


def client_app(
    backend: Driver | Standalone,
    store: KeyValueStore,
    identify: Identify | None = None,
    *,
    hosts: frozenset[str] = frozenset(),
) -> Flask:
    """Create the Flask app for clients. `identify` fetches a joining node's IDs. Standalone, /cluster/* returns 503."""
    app = new_app("konsul", hosts=hosts)
    driver = backend if isinstance(backend, Driver) else None
    serve = partial(_serve, backend, driver, store, identify, _AdmissionControl())
    for endpoint in ENDPOINTS:
        view = partial(serve, endpoint)
        app.add_url_rule(endpoint.path, f"{endpoint.method} {endpoint.path}", view, methods=[endpoint.method])
    _add_descriptions(app, driver, DESCRIPTIONS | HEALTH)
    _add_status(app, driver)
    _add_metrics(app, driver)
    return app


def metrics_app(driver: Driver, *, hosts: frozenset[str] = frozenset()) -> Flask:
    """Create the application for KONSUL_METRICS_PORT, with only /metrics and /health."""
    app = new_app("metrics", hosts=hosts)
    _add_descriptions(app, driver, HEALTH)
    _add_metrics(app, driver)
    return app


# Requests to the server


class _AdmissionControl:
    """A limit on pending requests, so that a stalled cluster cannot occupy all threads and block status requests."""

    def __init__(self) -> None:
        self._slots = threading.Semaphore(MAX_PENDING)
        self._last_admitted_s = time.monotonic()

    @contextmanager
    def slot(self) -> Iterator[None]:
        """Count a request as pending in the block. At the limit, wait, and raise ApiError if none completes soon."""
        while not self._slots.acquire(timeout=self._until_stalled_s()):
            if self._until_stalled_s() == 0:
                raise ApiError(BUSY.status, BUSY.name, f"{MAX_PENDING} requests are already pending; try again later")
        self._last_admitted_s = time.monotonic()
        try:
            yield
        finally:
            self._slots.release()

    def _until_stalled_s(self) -> float:
        return max(0.0, self._last_admitted_s + STALL_S - time.monotonic())


def _serve(
    backend: Driver | Standalone,
    driver: Driver | None,
    store: KeyValueStore,
    identify: Identify | None,
    admission: _AdmissionControl,
    endpoint: Endpoint,
    name: str = "",
) -> Response:
    """Validate the request, this node's role and a joining node's identity, in that order; then serve it."""
    http_request = _parse_request(endpoint, name)
    client_request = endpoint.parse_request(http_request)
    rejection = early_reply(http_request, client_request, _status(driver), time.monotonic())
    if rejection is not None:
        return response_of(rejection)
    if is_local_read(client_request):
        response = ClientResponse(None, store.get_all(client_request.keys))
    else:
        with admission.slot():
            if isinstance(client_request, AddServer) and identify is not None and driver is not None:
                _verify_joining_node(client_request, driver.status, identify)
            response = _submit(backend, client_request)
    # Read status and clock only now: the lease may have expired during the wait.
    status, now = _status(driver), time.monotonic()
    return response_of(reply_to(endpoint, http_request, response, status, now))


def _parse_request(endpoint: Endpoint, name: str) -> HttpRequest:
    """Parse the current request. Raises ApiError for an invalid body."""
    body = None
    if endpoint.body is not None and (endpoint.needs_body or request.content_length):
        body = decode_body(endpoint.body.decode, at_most=MAX_BODY)
    return HttpRequest(request.path, request.args, request.query_string.decode(), name, body)


def _submit(backend: Driver | Standalone, client_request: ClientRequest) -> ClientResponse:
    try:
        return backend.submit(client_request).result(REQUEST_TIMEOUTS_S[type(client_request)])
    except tuple(ERROR_CODES) as error:
        return ClientResponse(None, error=error)


def _verify_joining_node(join: AddServer, status: Status, identify: Identify) -> None:
    """Raise ApiError unless the expected node responds at the join address."""
    if not must_identify(join, status):
        return
    try:
        identity = identify(join.address)
    except UnidentifiedError as error:
        raise ApiError(400, "unreachable", f"{error}; start {join.server_id} there, then join it") from error
    check_identity(join, status, identity.node_id, identity.cluster_id)


def _status(driver: Driver | None) -> Status | None:
    return None if driver is None else driver.status


# Status endpoints


def _add_descriptions(app: Flask, driver: Driver | None, routes: Mapping[str, Description]) -> None:
    for path, describe in routes.items():
        app.add_url_rule(path, path, partial(_serve_description, driver, describe))


def _serve_description(driver: Driver | None, describe: Description) -> Response:
    return response_of(describe(_status(driver), time.monotonic()))


def _add_status(app: Flask, driver: Driver | None) -> None:
    @app.get("/cluster/status")
    def status() -> Response:
        if driver is None:
            return response_of(NOT_CLUSTERED)
        body = descriptions.status_body(driver.status, driver.messages_sent(), time.monotonic())
        return response_of(Reply(200, body))


def _add_metrics(app: Flask, driver: Driver | None) -> None:
    if driver is None:
        return
    metrics = Metrics(lambda: driver.status, driver.outcomes, driver.meters)

    @app.get("/metrics")
    def scrape() -> Response:
        return Response(metrics.render(), content_type="text/plain; version=0.0.4; charset=utf-8")
