"""The HTTP API on the Raft port.

POST /raft/messages queues an `Envelope` for the driver and returns 202. Raft responses travel as separate messages on
the reverse link. GET /raft/identity identifies this node to a leader that is about to add it.

A peer's messages reach the driver in order: the peer uses one connection, and waitress serves a connection's requests
one at a time. After a reconnect, new messages can overtake old ones, which Raft tolerates.
"""

from __future__ import annotations

from flask import Flask, Response

from node import wire
from node.driver import Driver
from node.identity import Identity
from node.status import admits
from node.web.http import decode_body, json_response, new_app
from node.web.replies import ApiError

PEER_THREADS = 2
"""The threads that `peer_app` needs. Its requests never wait, so a few are enough for any number of peers."""


def peer_app(driver: Driver, *, hosts: frozenset[str] = frozenset()) -> Flask:
    app = new_app("raft", hosts=hosts)

    @app.get(wire.IDENTITY_PATH)
    def identity() -> Response:
        status = driver.status
        return json_response(Identity(status.node_id, status.cluster_id))

    @app.post(wire.PATH)
    def messages() -> Response:
        envelope = decode_body(wire.decode, at_most=wire.MAX_BYTES)
        _check_membership(driver, envelope)
        driver.deliver(envelope)
        return Response(b"", status=202)

    return app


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
