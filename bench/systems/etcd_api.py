"""HTTP clients for etcd: the bench's `Api` bypasses the links, and a workload's `EtcdConnection` uses them."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any

import msgspec

from bench.core.operations import Leave, Outcome, Request, Response, Transfer
from bench.systems.etcd_http import (
    HASH,
    MEMBER_LIST,
    MEMBERS,
    STATUS,
    UNREADABLE,
    Member,
    Status,
    build_request,
    parse_error,
    parse_response,
)
from bench.systems.protocol import NodePlan
from bench.systems.sessions import TIMEOUT_S, ThreadLocalSession, decode
from bench.workloads.key_value.requests import Freshness, Get, ReadRequest, WriteRequest
from faults.links import Address
from faults.unpatched import time

SENT_METRIC = re.compile(r'^etcd_network_peer_sent_(?:bytes|failures)_total\{To="(\w+)"\} (\S+)$', re.MULTILINE)
ADMIT_DEADLINE_S = 10.0
"""etcd accepts a new member only after the others have been connected for five seconds."""
RETRY_S = 0.2


class Api:
    """The bench's thread-safe etcd client. Queries return None on errors and timeouts."""

    def __init__(self) -> None:
        self._session = ThreadLocalSession()

    def version(self, peer: Address) -> bytes | None:
        return self._session.query("GET", f"http://{peer}/version")

    def status(self, http: Address, timeout_s: float = TIMEOUT_S) -> Status | None:
        return decode(STATUS, self._session.query("POST", f"http://{http}/v3/maintenance/status", {}, timeout_s))

    def members(self, peer: Address) -> list[Member] | None:
        return decode(MEMBERS, self._session.query("GET", f"http://{peer}/members"))

    def serves_reads(self, http: Address, timeout_s: float) -> bool:
        """Return whether the member serves a linearizable read."""
        read = build_request(Get("any", Freshness.LINEARIZABLE))
        return self._session.query("POST", f"http://{http}{read.path}", read.body, timeout_s) is not None

    def sent_bytes(self, http: Address, timeout_s: float) -> Mapping[int, int] | None:
        """Return the bytes sent to each member ID. A failed send counts as one byte."""
        metrics = self._session.query("GET", f"http://{http}/metrics", None, timeout_s)
        if metrics is None:
            return None
        sent: Counter[int] = Counter()
        for member, number in SENT_METRIC.findall(metrics.decode()):
            sent[int(member, 16)] += int(float(number))
        return sent

    def hash(self, peer: Address, revision: int) -> str | None:
        """Return the hash of the key history up to a revision.

        Return None after a compaction: members compact at different times, so their hashes would differ.
        """
        result = decode(HASH, self._session.query("GET", f"http://{peer}/members/hashkv", {"revision": revision}))
        return None if result is None or result.compact_revision > 0 else f"{result.hash:08x}"

    def admit(self, node: NodePlan, peers: Sequence[NodePlan]) -> Mapping[str, str] | None:
        """Remove and re-add a node that lost its data, as etcd requires.

        Return the members' addresses by name, or None on timeout.
        """
        deadline_s = time.monotonic() + ADMIT_DEADLINE_S
        while time.monotonic() < deadline_s:
            for peer in peers:
                members = self.members(peer.raft) or []
                existing = next((member for member in members if member.address == str(node.raft)), None)
                if existing is not None and not existing.name:
                    return {member.name or node.name: member.address for member in members}
                action, body = (
                    ("remove", {"ID": str(existing.id)}) if existing else ("add", {"peerURLs": [f"http://{node.raft}"]})
                )
                self._session.query("POST", f"http://{peer.http}/v3/cluster/member/{action}", body)
            time.sleep(RETRY_S)
        return None


class EtcdConnection:
    """A `bench.systems.protocol.Connection`. Any member accepts writes and forwards them to the leader.

    Uses `http.client`, because `requests` takes three times as long.
    """

    def __init__(self, node: NodePlan, timeout_s: float) -> None:
        self._node = node
        self._connection = HTTPConnection(node.client.host, node.client.port, timeout=timeout_s)

    def call(self, request: Request) -> Response:
        try:
            if isinstance(request, Transfer | Leave):
                return self._administer(request)
            assert isinstance(request, WriteRequest | ReadRequest), "etcd supports no other request"
            http = build_request(request)
            return parse_response(request, *self._post(http.path, http.body))
        except (OSError, HTTPException) as error:
            # The next request reconnects.
            self._connection.close()
            # Behind a proxy, a dead node looks like one that received the request and never responded.
            return Response(Outcome.UNKNOWN, type(error).__name__)

    def close(self) -> None:
        self._connection.close()

    def _administer(self, request: Transfer | Leave) -> Response:
        to = request.to if isinstance(request, Transfer) else request.node
        status, content = self._post("/v3/cluster/member/list", {})
        try:
            if status != HTTPStatus.OK:
                return parse_error(content)
            names = {member.name: member.id for member in MEMBER_LIST.decode(content).members}
            to = to or next((name for name in names if name != self._node.name), "")
            if to not in names:
                return Response(Outcome.FAILED, f"there is no member {to}")
            if isinstance(request, Leave):
                status, content = self._post("/v3/cluster/member/remove", {"ID": str(names[to])})
                return Response(Outcome.OK) if status == HTTPStatus.OK else parse_error(content)
            status, content = self._post("/v3/maintenance/transfer-leadership", {"targetID": str(names[to])})
            return Response(Outcome.OK, result=to) if status == HTTPStatus.OK else parse_error(content)
        except UNREADABLE as error:
            return Response(Outcome.UNKNOWN, f"malformed body: {error}")

    def _post(self, path: str, body: Mapping[str, Any]) -> tuple[int, bytes]:
        self._connection.request("POST", path, msgspec.json.encode(body))
        response = self._connection.getresponse()
        return response.status, response.read()
