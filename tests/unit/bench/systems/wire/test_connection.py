"""The decoders find the keys that a connection writes. An undecoded request may write any key."""

import base64
import hashlib
import json
import struct

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st
from kazoo.protocol.serialization import Connect, Create, Delete, GetData, SetData, Transaction
from kazoo.security import OPEN_ACL_UNSAFE
from redis import Connection

from bench.core.operations import Join, Leave, Outcome, Request, TakeSnapshot, Transfer
from bench.core.timeline import value_digest
from bench.systems.bundled.konsul_http import HTTP_API, build_request
from bench.systems.wire.connection import DecodedConnection
from bench.systems.wire.decoder import Complete, Write
from bench.systems.wire.http_api import HttpApi, HttpTemplate
from bench.workloads.key_value import requests as kv

RETURN = hashlib.sha1(b"return").hexdigest()
CONFIGURED_API = HttpApi(HTTP_API.put, leave=HttpTemplate("DELETE", "/cluster/leave/{node:target}"))


class Tap:
    """A connection whose requests arrive in pieces, with its writes and their outcomes."""

    def __init__(self, *requests: bytes, api: HttpApi = CONFIGURED_API) -> None:
        self.writes: list[Write] = []
        self.outcomes: dict[int, Outcome] = {}
        self.connection = DecodedConnection(self._report, api)
        self.connection.on_request(requests[0][:60])
        for byte in b"".join(requests)[min(60, len(requests[0])) :]:
            self.connection.on_request(bytes([byte]))

    def _report(self, write: Write) -> Complete:
        number = len(self.writes)
        self.writes.append(write)
        return lambda outcome: self.outcomes.update({number: outcome})

    @property
    def reach(self) -> str:
        """The written keys and ranges as words. "=" marks a plain write, and "?" one that may write anything."""
        words = []
        for write in self.writes:
            words += [f"{key}{'=' if write.plain_as else ''}" for key in write.keys]
            words += [f"{first}..{end}" for first, end in write.ranges]
            if not write.is_understood:
                words.append("?")
        return " ".join(words)


def resp(*commands: str) -> bytes:
    return b"".join(Connection().pack_commands([command.split() for command in commands]))


def http(request_line: str, **fields: object) -> bytes:
    body = json.dumps(fields).encode()
    return f"{request_line} HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def frame(kind: int, flags: int, call: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack("!BBI", kind, flags, call) + payload


def grpc(*calls: tuple[str, bytes]) -> bytes:
    encoder = hpack.Encoder()
    frames = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", frame(4, 0, 0, b"")]
    for number, (method, message) in enumerate(calls):
        frames.append(frame(1, 4, 2 * number + 1, encoder.encode([(":path", f"/etcdserverpb.{method}")])))
        frames.append(frame(0, 1, 2 * number + 1, struct.pack("!?I", False, len(message)) + message))
    return b"".join(frames)


def field(number: int, content: bytes) -> bytes:
    return bytes([number << 3 | 2, len(content)]) + content


def packet(content: bytes) -> bytes:
    return len(content).to_bytes(4) + content


def zookeeper(*requests: Create | Delete | GetData | SetData | Transaction) -> bytes:
    packets = [bytes(Connect(0, 0, 1000, 0, bytes(16), False).serialize())]
    packets += [struct.pack("!ii", number, each.type) + each.serialize() for number, each in enumerate(requests)]
    return b"".join(map(packet, packets))


@pytest.mark.parametrize(
    ("requests", "reach"),
    [
        (b"PING\r\n", ""),
        (resp("HELLO 3", "CLIENT SETINFO LIB-NAME x", "GET a", "GETEX a", "SENTINEL masters", "CONFIG GET dir"), ""),
        (resp("SET a b", "incr b", "SET c d PX 200", "GETEX d PERSIST"), "a= b c d"),
        (resp("MSET a 1 b 2", "DEL c d", "RENAME e f", "BLPOP g 5"), "a= b= c= d= e f g"),
        (b"MSET \"a b\" 1 'c' 2\r\n", "a b= c="),
        (b'SET "\\x61" 1\r\n', "?"),
        (resp("FLUSHALL"), ".."),
        (resp("SELECT 1", "SET a 1", "FLUSHDB"), "1/a= ?"),
        (resp("EVAL redis.call('del',KEYS[1]) 1 a b"), "a ?"),
        (resp("EVAL redis.call(ARGV[1]) 0 FLUSHALL"), "?"),
        (resp("EVAL redis.call('get',KEYS[1]) 1 a", "SCRIPT LOAD return", f"EVALSHA {RETURN} 1 a", "COPY a b"), "b"),
        (resp("CONFIG SET appendonly no", "REPLICAOF NO ONE", "JSON.SET a . 1"), "? ? ?"),
        (http("GET /kv/a"), ""),
        (http("PUT /kv/a%20b") + http("DELETE /kv/c"), "a b= c="),
        (http("PUT /kv/a?ttl=5"), "a ?"),
        (http("DELETE /kv/a?recurse"), "a..a\U0010ffff"),
        (http("POST /kv/flush"), "?"),
        (http("POST /batch/set"), "?"),
        (http("POST /v3/kv/range", key=b64("a")) + http("POST /v3/lease/grant"), ""),
        (http("POST /v3/kv/put", key=b64("a")) + http("POST /v3/kv/put", key=b64("b"), lease="7"), "a= b"),
        (http("POST /v3/kv/deleterange", key=b64("a"), range_end=b64("b")), "a..b"),
        (http("POST /v3/kv/txn", compare=[{"key": b64("a")}], failure=[{"requestPut": {"key": b64("b")}}]), "b"),
        (http("POST /v3/cluster/member/add"), "?"),
        (grpc(("KV/Range", field(1, b"a")), ("Watch/Watch", b"")), ""),
        (grpc(("KV/Put", field(1, b"a") + field(2, b"1")), ("KV/Put", field(1, b"b") + b"\x18\x81\x01")), "a= b"),
        (grpc(("KV/DeleteRange", field(1, b"a") + field(2, b"\0"))), "a.."),
        (grpc(("KV/Txn", field(1, field(3, b"a")) + field(2, field(2, field(1, b"b"))))), "b"),
        (grpc(("Cluster/MemberAdd", b"")), "?"),
        (b"srvr", ""),
        (zookeeper(GetData("/a", None)), ""),
        (zookeeper(SetData("/a", b"1", -1), Delete("/b", 4)), "a= /a= b /b"),
        (zookeeper(Create("/a", b"", [], 2)), "a0..a: /a0../a:"),
        (zookeeper(Transaction([Create("/a", b"1", OPEN_ACL_UNSAFE, 0), SetData("/b", b"", 3)])), "a /a b /b"),
        (b"\x16\x03\x01 the first bytes of TLS", "?"),
        (resp("GET a") + b"*x\r\n", "?"),
    ],
)
def test_the_requests_tell_what_they_write(requests: bytes, reach: str) -> None:
    assert Tap(requests).reach == reach


@pytest.mark.parametrize(
    ("request_", "effect", "values"),
    [
        (resp("SET a ex NX"), "set", [b"ex"]),
        (resp("MSET a 1 b 2"), "set", [b"1", b"2"]),
        (resp("INCR a"), "set", []),
        (resp("SET a 1 px 5"), "set_or_delete", [b"1"]),
        (resp("SETEX a 5 1"), "set_or_delete", [b"1"]),
        (resp("RENAME a b"), "set_or_delete", []),
        (resp("PEXPIRE a 5"), "delete", []),
        (resp("FLUSHALL"), "delete", []),
        (resp("EVAL redis.call('del',KEYS[1]) 1 a"), "unknown", []),
        (resp("SHUTDOWN NOSAVE"), "stop", []),
        (resp("SHUTDOWN abort"), "unknown", []),
        (http("PUT /kv/a", value='"1"'), "set", [b'"1"']),
        (http("PUT /kv/a", value="1", ttl=5), "unknown", []),
        (http("PUT /kv/a?ttl=5", value="1"), "unknown", []),
        (http("DELETE /kv/a"), "delete", []),
        (http("DELETE /cluster/leave/n2"), "remove_member", []),
        (http("POST /v3/kv/put", key=b64("a"), value=b64("1")), "set", [b"1"]),
        (http("POST /v3/kv/put", key=b64("a"), lease="7", ignore_value=True), "set_or_delete", []),
        (http("POST /v3/cluster/member/remove"), "remove_member", []),
        (grpc(("KV/Txn", field(2, field(2, field(1, b"a") + field(2, b"1"))))), "set", [b"1"]),
        (grpc(("KV/DeleteRange", field(1, b"a"))), "delete", []),
        (grpc(("Cluster/MemberRemove", b"")), "remove_member", []),
        (zookeeper(SetData("/a", b"1", -1)), "set", [b"1"]),
        (zookeeper(Create("/ephemeral", b"1", [], 1)), "set_or_delete", [b"1"]),
        (zookeeper(Transaction([SetData("/a", b"1", 3), Delete("/b", -1)])), "set_or_delete", [b"1"]),
    ],
)
def test_a_request_has_its_effect_and_the_digests_of_its_values(
    request_: bytes, effect: str, values: list[bytes]
) -> None:
    (write,) = Tap(request_).writes

    assert write.effect == effect
    assert write.digests == tuple(map(value_digest, values))


@pytest.mark.parametrize(
    ("request_", "effect", "member"),
    [
        (b"POST /quit HTTP/1.1\r\n\r\n", "stop", ""),
        (b"GET /quit HTTP/1.1\r\n\r\n", "unknown", ""),
        (http("POST /members", action="remove", name="n2"), "remove_member", "n2"),
        (http("POST /members", action="add", name="n2"), "unknown", ""),
    ],
)
def test_only_the_whole_template_of_an_action_is_that_action(request_: bytes, effect: str, member: str) -> None:
    leave = HttpTemplate("POST", "/members", {"action": "remove", "name": "{node:target}"})

    (write,) = Tap(request_, api=HttpApi(leave=leave, stop=HttpTemplate("POST", "/quit"))).writes

    assert write.effect == effect
    assert write.member == member


@pytest.mark.parametrize(
    ("command", "ttl_s"),
    [("SET a 1 NX ex 5", 5), ("PSETEX a 500 1", 0.5), ("EXPIRE a 5", 5), ("EXPIREAT a 5", 0), ("DEL a ex 5", 0)],
)
def test_a_command_has_its_time_to_live(command: str, ttl_s: float) -> None:
    (write,) = Tap(resp(command)).writes

    assert write.ttl_s == ttl_s


@pytest.mark.parametrize(("body", "fields"), [(b"v=1", {"value": "1"}), (b"v=1&ttl=5", None), (b"v=a+b", None)])
def test_a_form_matches_only_without_further_fields_and_escapes(body: bytes, fields: dict[str, str] | None) -> None:
    assert HttpTemplate("PUT", "/{key}", "v={value}").match_body(body) == fields


def test_a_get_may_write_unless_the_system_writes_with_another_method() -> None:
    assert Tap(http("GET /set?key=a"), api=HttpApi()).reach == "?"


CAS = http("POST /v3/kv/txn", success=[{"requestPut": {"key": b64("a")}}])
GRPC_CAS = grpc(("KV/Txn", field(2, field(2, field(1, b"a")))))


@pytest.mark.parametrize(
    ("requests", "responses", "outcomes"),
    [
        (resp("MGET a b", "SET a 1"), b"*2\r\n$3\r\n+OK\r\n$-1\r\n", {}),
        (resp("MGET a b", "SET a 1"), b"*2\r\n$3\r\n+OK\r\n$-1\r\n+OK\r\n", {0: Outcome.OK}),
        (resp("SET a 1", "SET b 1"), b"-READONLY a replica\r\n-TIMEOUT not yet\r\n", {0: Outcome.FAILED}),
        (resp("SET a 1"), b">2\r\n+message\r\n+1\r\n", {}),
        (resp("MULTI", "INCR a", "EXEC"), b"+OK\r\n+QUEUED\r\n", {}),
        (resp("MULTI", "INCR a", "EXEC"), b"+OK\r\n+QUEUED\r\n*1\r\n:1\r\n", {0: Outcome.OK}),
        (resp("SET a 1 NX", "SET a 1 GET"), b"$-1\r\n$-1\r\n", {0: Outcome.FAILED, 1: Outcome.OK}),
        (resp("DEL a", "DECR a"), b":0\r\n:0\r\n", {0: Outcome.FAILED, 1: Outcome.OK}),
        (resp("MULTI", "INCR a", "EXEC"), b"+OK\r\n+QUEUED\r\n*-1\r\n", {0: Outcome.FAILED}),
        (resp("MULTI", "INCR a", "DISCARD"), b"+OK\r\n+QUEUED\r\n+OK\r\n", {0: Outcome.FAILED}),
        (resp("SUBSCRIBE a", "INCR a"), b">1\r\n+subscribe\r\n-ERR value is not an integer\r\n", {0: Outcome.FAILED}),
        (CAS, b'HTTP/1.1 200 OK\r\n\r\n{"succeeded":true}', {0: Outcome.OK}),
        (CAS, b'HTTP/1.1 200 OK\r\n\r\n{"header":{}}', {0: Outcome.FAILED}),
        (GRPC_CAS, frame(0, 0, 1, b"\0" + packet(b"\x0a\0\x10\x01")), {0: Outcome.OK}),
        (GRPC_CAS, frame(0, 0, 1, b"\0" + packet(b"\x0a\0")), {0: Outcome.FAILED}),
        (http("PUT /kv/a"), b"HTTP/1.1 200 OK\r\n\r\n", {0: Outcome.OK}),
        (http("PUT /kv/a"), b"HTTP/1.1 307 Temporary Redirect\r\n\r\n", {0: Outcome.FAILED}),
        (http("PUT /kv/a"), b"HTTP/1.1 503 Service Unavailable\r\n\r\n", {}),
        (grpc(("KV/Put", field(1, b"a")), ("KV/Put", field(1, b"b"))), frame(0, 0, 3, bytes(5)), {1: Outcome.OK}),
        (zookeeper(Delete("/a", -1)), packet(b"") + packet(struct.pack("!iqi", 0, 9, -101)), {0: Outcome.FAILED}),
        (zookeeper(Create("/a", b"", [], 0)), packet(b"") + packet(bytes(16)), {0: Outcome.OK}),
        (zookeeper(Create("/ephemeral", b"", [], 1)), packet(b"") + packet(bytes(16)), {}),
    ],
)
def test_only_a_final_response_completes_a_write(
    requests: bytes, responses: bytes, outcomes: dict[int, Outcome]
) -> None:
    tap = Tap(requests)
    tap.connection.on_response(responses)
    assert tap.outcomes == outcomes


@given(st.sampled_from([resp("GET a"), http("GET /"), grpc(), zookeeper()]), st.binary(), st.binary())
def test_no_bytes_break_the_connection(beginning: bytes, request: bytes, response: bytes) -> None:
    tap = Tap(beginning, request)
    tap.connection.on_response(response)
    tap.connection.on_request(request)


@pytest.mark.parametrize(("pipelined", "reach"), [((), "b="), (("SET a 1",), "99/a= ? ?")])
def test_a_refused_select_keeps_the_database(pipelined: tuple[str, ...], reach: str) -> None:
    tap = Tap(resp("SELECT 99", *pipelined))
    tap.connection.on_response(b"-ERR DB index is out of range\r\n")
    tap.connection.on_request(resp("SET b 1"))
    assert tap.reach == reach


@pytest.mark.parametrize(
    ("sent", "reach", "effect"),
    [
        *((kv.Get("a", freshness), "", "none") for freshness in kv.Freshness),
        (kv.GetAll(("a", "b")), "", "none"),
        (kv.Put("a/b", "1"), "a/b=", "set"),
        (kv.Cas("a", "1", 0), "a=", "set"),
        (kv.Delete("a", 7), "a=", "delete"),
        *((kv.SetAll((kv.Item("a", "1", index),)), "a=", "set") for index in (None, 7)),
        *((kv.DeleteAll((kv.Item("a", None, index),)), "a=", "delete") for index in (None, 7)),
        (Join("n2", "h:1"), "", "none"),
        (Leave("n2"), "", "remove_member"),
        (Transfer(), "", "none"),
        (Transfer("n2"), "", "none"),
        (TakeSnapshot(), "", "none"),
    ],
)
def test_each_request_of_the_bundled_node_is_decoded_in_full(sent: Request, reach: str, effect: str) -> None:
    built = build_request(sent, {})
    tap = Tap(http(f"{built.method} {built.path}", **(built.body or {})), api=HTTP_API)
    (write,) = tap.writes
    assert write.request == sent
    assert write.effect == effect
    assert tap.reach == reach
