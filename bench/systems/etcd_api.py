"""Asks members of etcd over HTTP: as the bench does, past all links, and as a client does."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any, TypeVar

import msgspec
import requests

from bench.core.operations import Freshness, Get, Outcome, ReadRequest, Request, Response, Transfer, WriteRequest
from bench.systems.etcd_http import (
    HASH,
    LISTED,
    MEMBERS,
    STATUS,
    UNREADABLE,
    Member,
    Status,
    parse_response,
    refused,
    request_of,
)
from bench.systems.protocol import NodePlan
from bench.systems.sessions import OwnSession
from faults.links import Address

T = TypeVar("T")

TIMEOUT_S = 1.0
SENT = re.compile(r'^etcd_network_peer_sent_(?:bytes|failures)_total\{To="(\w+)"\} (\S+)$', re.MULTILINE)
ADMIT_DEADLINE_S = 10.0
"""Members agree to another one only when they have been connected for five seconds."""
RETRY_S = 0.2


class Api:
    """What the bench asks a member; None for what is not answered in time. Any thread may ask."""

    def __init__(self) -> None:
        self._session = OwnSession()

    def version(self, peer: Address) -> bytes | None:
        return self._asked("GET", f"http://{peer}/version")

    def status(self, http: Address, timeout_s: float = TIMEOUT_S) -> Status | None:
        return _read(STATUS, self._asked("POST", f"http://{http}/v3/maintenance/status", {}, timeout_s))

    def members(self, peer: Address) -> list[Member] | None:
        return _read(MEMBERS, self._asked("GET", f"http://{peer}/members"))

    def reads(self, http: Address, timeout_s: float) -> bool:
        """Whether it answers a linearizable read."""
        read = request_of(Get("any", Freshness.LINEARIZABLE))
        return self._asked("POST", f"http://{http}{read.path}", read.body, timeout_s) is not None

    def sent_bytes(self, http: Address, timeout_s: float) -> Mapping[int, int] | None:
        """How much it has sent to each member, by its id. What could not be sent at all counts as a byte."""
        metrics = self._asked("GET", f"http://{http}/metrics", None, timeout_s)
        if metrics is None:
            return None
        found: Counter[int] = Counter()
        for member, number in SENT.findall(metrics.decode()):
            found[int(member, 16)] += int(float(number))
        return found

    def hash(self, peer: Address, revision: int) -> str | None:
        """Of all keys with their history up to this revision. A history that was cut is hashed from there on, and each
        member cuts its own at another time, so then it is None."""
        found = _read(HASH, self._asked("GET", f"http://{peer}/members/hashkv", {"revision": revision}))
        return None if found is None or found.compact_revision > 0 else f"{found.hash:08x}"

    def admit(self, node: NodePlan, peers: Sequence[NodePlan]) -> Mapping[str, str] | None:
        """Have the members take on a node without data, in the place of the one that it was before: etcd has no other
        way back for who has lost all. Returns the members' addresses by name; None if they do not agree in time."""
        deadline_s = time.monotonic() + ADMIT_DEADLINE_S
        while time.monotonic() < deadline_s:
            for peer in peers:
                members = self.members(peer.raft) or []
                former = next((member for member in members if member.address == str(node.raft)), None)
                if former is not None and not former.name:
                    return {member.name or node.name: member.address for member in members}
                what, body = (
                    ("remove", {"ID": str(former.id)}) if former else ("add", {"peerURLs": [f"http://{node.raft}"]})
                )
                self._asked("POST", f"http://{peer.http}/v3/cluster/member/{what}", body)
            time.sleep(RETRY_S)
        return None

    def _asked(
        self, method: str, url: str, body: Mapping[str, Any] | None = None, timeout_s: float = TIMEOUT_S
    ) -> bytes | None:
        try:
            answer = self._session.requests.request(method, url, json=body, timeout=timeout_s)
        except requests.RequestException:
            return None
        return answer.content if answer.ok else None


def _read(decoder: msgspec.json.Decoder[T], content: bytes | None) -> T | None:
    try:
        return None if content is None else decoder.decode(content)
    except UNREADABLE:
        return None


class EtcdConnection:
    """A `bench.systems.protocol.Connection`. Any member serves writes, since it hands them on to the leader.

    Not by `requests`, which takes three times as long: clients are to keep etcd busy, and not the machine.
    """

    def __init__(self, node: NodePlan, timeout_s: float) -> None:
        self._node = node
        self._connection = HTTPConnection(node.client.host, node.client.port, timeout=timeout_s)

    def call(self, asked: Request) -> Response:
        try:
            if isinstance(asked, Transfer):
                return self._transfer(asked.to)
            assert isinstance(asked, WriteRequest | ReadRequest), "nothing else can be asked of etcd"
            return parse_response(asked, *self._post(*request_of(asked)))
        except (OSError, HTTPException) as error:
            # The next question has a new connection.
            self._connection.close()
            # Through a proxy a dead node looks like one that took the request and fell silent: nothing is certain.
            return Response(Outcome.UNKNOWN, type(error).__name__)

    def close(self) -> None:
        self._connection.close()

    def _transfer(self, to: str) -> Response:
        """To whoever is asked for, or to any other."""
        status, content = self._post("/v3/cluster/member/list", {})
        try:
            if status != HTTPStatus.OK:
                return refused(content)
            names = {member.name: member.id for member in LISTED.decode(content).members}
            to = to or next((name for name in names if name != self._node.name), "")
            if to not in names:
                return Response(Outcome.FAILED, f"there is no member {to}")
            status, content = self._post("/v3/maintenance/transfer-leadership", {"targetID": str(names[to])})
            return Response(Outcome.OK, result=to) if status == HTTPStatus.OK else refused(content)
        except UNREADABLE as error:
            return Response(Outcome.UNKNOWN, f"a body that cannot be read: {error}")

    def _post(self, path: str, body: Mapping[str, Any]) -> tuple[int, bytes]:
        """The status of the answer, and its body."""
        self._connection.request("POST", path, msgspec.json.encode(body))
        answer = self._connection.getresponse()
        return answer.status, answer.read()
