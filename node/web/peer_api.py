"""The HTTP API on the Raft port.

POST /raft/messages queues an `Envelope` for the driver and returns 202. Raft responses travel as separate messages on
the reverse link. GET /raft/identity identifies this node to a leader that is about to add it.

Messages bypass Flask, which takes longer per message than the core does and holds the GIL meanwhile. The delay would
add up: a write takes two consecutive messages, and an election six.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from flask import Flask, Response

from node import wire
from node.driver import Driver
from node.identity import Identity
from node.status import admits
from node.web.http import check_host, decode_body, json_response, new_app, response_of
from node.web.replies import ApiError

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication, WSGIEnvironment

NO_BODY_HEADERS = [("Content-Length", "0")]


def peer_app(driver: Driver, *, hosts: frozenset[str] = frozenset()) -> Flask:
    app = new_app("raft", hosts=hosts)

    @app.get(wire.IDENTITY_PATH)
    def identity() -> Response:
        status = driver.status
        return json_response(Identity(status.node_id, status.cluster_id))

    app.wsgi_app = _message_middleware(driver, hosts, app.wsgi_app)  # type: ignore[assignment, method-assign]
    return app


def _message_middleware(driver: Driver, hosts: frozenset[str], fallback: WSGIApplication) -> WSGIApplication:

    def application(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        if environ["PATH_INFO"] != wire.PATH:
            return fallback(environ, start_response)
        try:
            check_host(environ, hosts)
            if environ["REQUEST_METHOD"] != "POST":
                raise ApiError(405, "method not allowed", f"{wire.PATH} takes messages by POST")
            envelope = decode_body(environ, wire.decode, at_most=wire.MAX_BYTES)
            _check_membership(driver, envelope)
        except ApiError as error:
            return response_of(error.reply)(environ, start_response)
        driver.deliver(envelope)
        start_response("202 Accepted", NO_BODY_HEADERS)
        return []

    return application


def _check_membership(driver: Driver, envelope: wire.Envelope) -> None:
    """Raise ApiError if the messages come from outside the cluster (403), or were sent to the wrong node (421)."""
    status = driver.status
    if not admits(status.configuration, status.cluster_id, envelope.sender, envelope.cluster_id):
        raise ApiError(
            403,
            "not a member",
            f"{envelope.sender} does not belong to the cluster of {status.node_id}; join it through the leader",
        )
    other_recipients = {message.recipient for message in envelope.messages} - {status.node_id}
    if other_recipients or envelope.sender == status.node_id:
        raise ApiError(421, "misdirected", f"{status.node_id} is not the recipient of this message")
