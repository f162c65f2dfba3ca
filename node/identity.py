"""The identity check that precedes a join.

Without it, a wrong address could add an unreachable voter or send the log to an unrelated node.
"""

from __future__ import annotations

import http.client
from collections.abc import Mapping

import msgspec

from node import wire
from node.config import Address
from node.dialling import NoRouteError, resolve_host, target_of
from node.raft.messages import Name

TIMEOUT_S = 1.0


class Identity(msgspec.Struct, frozen=True):
    """The response to GET /raft/identity."""

    node_id: Name
    cluster_id: str
    """Empty as long as the node belongs to no cluster."""


_DECODER = msgspec.json.Decoder(Identity)


class UnidentifiedError(Exception):
    """The address is unreachable or does not belong to a node."""


def fetch_identity(address: str, dial: Mapping[str, Address]) -> Identity:
    """Fetch the identity of the node at `address`, through the `dial` map. Raises UnidentifiedError."""
    try:
        target = target_of(address, dial, resolve_host)
    except NoRouteError as error:
        raise UnidentifiedError(str(error)) from error
    connection = http.client.HTTPConnection(target.host, target.port, timeout=TIMEOUT_S)
    try:
        connection.request("GET", wire.IDENTITY_PATH, headers={"Host": address})
        response = connection.getresponse()
        body = response.read()
        if response.status != http.HTTPStatus.OK:
            text = body.decode(errors="replace").strip()
            raise UnidentifiedError(f"the server at {address} did not identify itself: {text}")
        return _DECODER.decode(body)
    except (OSError, http.client.HTTPException) as error:
        raise UnidentifiedError(f"no response from {address} ({error or type(error).__name__})") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise UnidentifiedError(f"the server at {address} is not a node: {error}") from error
    finally:
        connection.close()
