"""Tests for the bundled node's adapter."""

from __future__ import annotations

import json
import random
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest

from bench.core.case import NodeSettings, Plan, Settings
from bench.core.operations import Join, Leave, Operation, Outcome, Request, Response, TakeSnapshot, Transfer
from bench.systems.bundled.konsul import environment
from bench.systems.bundled.konsul_http import build_request, parse_response
from bench.systems.protocol import NodePlan
from bench.systems.spec import DEFAULT_SYSTEM, NAMES, SystemSpec
from bench.workloads import WORKLOADS
from bench.workloads.key_value import KEY_VALUE
from bench.workloads.key_value.requests import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Put,
    SetAll,
    WriteRequest,
)
from faults.errors import UserError
from faults.links import Address
from faults.network.http_client import HttpRequest
from node.config import RaftConfig, TransportLimits, read_config
from node.raft import FlowLimits, Timing
from node.snapshots import SnapshotPolicy
from node.web.bodies import BATCH_GET, BATCHES, PUT
from tests.plans import plan

# Systems


@pytest.mark.parametrize("name", NAMES)
def test_system_name_matches_lookup_name(name: str) -> None:
    assert SystemSpec.parse(name).definition.name == name


def test_unknown_system_error_lists_known_systems() -> None:
    with pytest.raises(UserError, match="no system 'paxos'; use konsul"):
        _ = SystemSpec.parse("paxos").definition


# Examples


def test_examples_follow_redirects(tmp_path: Path) -> None:
    put, *reads = DEFAULT_SYSTEM.create_adapter().examples(node_plan(tmp_path))
    assert put.startswith("curl -L -X PUT http://127.0.0.1:7201/kv/"), "without -X a redirected PUT is sent as a POST"
    assert [line for line in reads if not line.startswith("curl -L http://127.0.0.1:7201/")] == []


# Environment


def node_plan(folder: Path, name: str = "n1", port: int = 7001) -> NodePlan:
    return NodePlan(
        name,
        listen=Address("127.0.0.1", port + 100),
        proxy=Address("127.0.0.1", port + 200),
        external=Address("127.0.0.1", port + 200),
        peer=Address("127.0.0.1", port),
        folder=folder,
        trace=folder / "trace",
        zero_s=1234.5,
        dial={Address("127.0.0.1", 7999): Address("127.0.0.1", 17999)},
    )


def config_of(cluster: Plan, folder: Path) -> RaftConfig:
    """Return the configuration that the node parses from its environment."""
    config = read_config(environment(node_plan(folder), cluster, ()))
    assert config.raft is not None
    return config.raft


SIMULATION_ONLY = {"clock_spread", "start_s"}
"""Settings that apply only to simulation."""


@pytest.mark.parametrize("field", sorted({*NodeSettings.__struct_fields__} - SIMULATION_ONLY))
def test_every_node_setting_affects_config(field: str, tmp_path: Path) -> None:
    defaults = NodeSettings(election_timeout_s=3, leader_lease_timeout_s=0.5)
    value = getattr(defaults, field)
    halved = msgspec.structs.replace(defaults, **{field: type(value)(value / 2)})
    both = [Settings(node=node, outage_after_s=20) for node in (defaults, halved)]
    plans = [Plan(nodes=("n1",), members=("n1",), settings=settings) for settings in both]
    assert config_of(plans[0], tmp_path) != config_of(plans[1], tmp_path)


def test_settings_map_to_matching_config_fields(tmp_path: Path) -> None:
    settings = Settings(
        node=NodeSettings(
            heartbeat_timeout_s=0.4,
            election_timeout_s=61.5,
            leader_lease_timeout_s=0.3,
            commit_timeout_s=0.000125,
            entries_per_message=11,
            bytes_per_message=12,
            entries_in_flight=13,
            bytes_in_flight=14,
            entries_applied_at_once=15,
            snapshot_chunk_bytes=16,
            snapshot_bytes_in_flight=17,
            unanswered_bytes=18,
            waiting_messages=19,
            snapshot_interval_s=86_400,
            snapshot_threshold=21,
            trailing_logs=0,
        ),
        outage_after_s=400,
    )
    config = config_of(Plan(nodes=("n1",), members=("n1",), settings=settings), tmp_path)
    assert config.timing == Timing(0.4, 61.5, 0.3, 0.000125)
    assert config.flow == FlowLimits(11, 12, 13, 14, 15, 16, 17)
    assert config.transport == TransportLimits(18, 19)
    assert config.snapshots == SnapshotPolicy(86_400, 21, 2, 0)


def test_case_defaults_match_node_defaults(tmp_path: Path) -> None:
    config = config_of(plan(1), tmp_path)
    defaults = Timing(), FlowLimits(), TransportLimits(), SnapshotPolicy()
    assert (config.timing, config.flow, config.transport, config.snapshots) == defaults


def test_seeded_bug_is_passed_to_node(tmp_path: Path) -> None:
    assert config_of(plan(1, seeded_bug="forget_vote"), tmp_path).seeded_bug == "forget_vote"
    assert config_of(plan(1), tmp_path).seeded_bug is None


def test_addresses_and_paths_follow_plan(tmp_path: Path) -> None:
    node = node_plan(tmp_path)
    config = read_config(environment(node, plan(1), ()))
    assert config.raft is not None
    assert f"{config.host}:{config.http_port}" == str(node.listen)
    assert str(config.http_advertise) == str(node.external)
    assert {str(config.raft.bind), str(config.raft.advertise)} == {str(node.peer)}
    assert config.raft.data_dir == node.data
    assert config.raft.trace_file == node.trace
    assert config.raft.trace_zero_s == node.zero_s
    assert {peer: str(listener) for peer, listener in config.raft.dial.items()} == {"127.0.0.1:7999": "127.0.0.1:17999"}


def test_only_founder_bootstraps_with_initial_members(tmp_path: Path) -> None:
    founder, other = node_plan(tmp_path), node_plan(tmp_path, "n2", 7002)
    config = read_config(environment(founder, plan(2), (founder, other))).raft
    assert config is not None
    assert config.bootstrap
    assert config.peers == (("n1", "127.0.0.1:7001"), ("n2", "127.0.0.1:7002"))
    assert not config_of(plan(2), tmp_path).bootstrap


# Requests

REQUESTS: list[tuple[Request, HttpRequest]] = [
    (Put("k", "v"), HttpRequest("PUT", "/kv/k", {"value": "v"})),
    (Cas("k", "v", 0), HttpRequest("PUT", "/kv/k", {"value": "v", "cas": 0})),
    (Delete("k"), HttpRequest("DELETE", "/kv/k")),
    (Delete("k", 3), HttpRequest("DELETE", "/kv/k?cas=3")),
    (SetAll((Item("a", "1"), Item("b", "2"))), HttpRequest("POST", "/batch/kv/set", {"items": {"a": "1", "b": "2"}})),
    (
        SetAll((Item("a", "1", 7), Item("b", "2", 0))),
        HttpRequest("POST", "/batch/kv/set-cas", {"items": {"a": "1", "b": "2"}, "expected_indices": {"a": 7, "b": 0}}),
    ),
    (DeleteAll((Item("a"), Item("b"))), HttpRequest("POST", "/batch/kv/delete", {"keys": ["a", "b"]})),
    (
        DeleteAll((Item("a", None, 7),)),
        HttpRequest("POST", "/batch/kv/delete-cas", {"keys": ["a"], "expected_indices": {"a": 7}}),
    ),
    (Get("k"), HttpRequest("GET", "/kv/k?metadata=true")),
    (Get("k", Freshness.LEASE), HttpRequest("GET", "/kv/k?consistency=leader&metadata=true")),
    (Get("k", Freshness.LINEARIZABLE), HttpRequest("GET", "/kv/k?consistent=true&metadata=true")),
    (Get("a/b?c"), HttpRequest("GET", "/kv/a%2Fb%3Fc?metadata=true")),
    (GetAll(("a", "b")), HttpRequest("POST", "/batch/kv/get", {"keys": ("a", "b")})),
    (Join("n2"), HttpRequest("POST", "/cluster/join", {"node_id": "n2", "address": "127.0.0.1:7002"})),
    (Join("n2", "h:1"), HttpRequest("POST", "/cluster/join", {"node_id": "n2", "address": "h:1"})),
    (Leave("n2"), HttpRequest("DELETE", "/cluster/leave/n2")),
    (Transfer(), HttpRequest("POST", "/cluster/transfer-leadership")),
    (Transfer("n2"), HttpRequest("POST", "/cluster/transfer-leadership", {"to": "n2"})),
    (TakeSnapshot(), HttpRequest("POST", "/cluster/snapshot")),
]
ADDRESSES = {"n2": Address("127.0.0.1", 7002)}


@pytest.mark.parametrize(("request_", "expected"), REQUESTS)
def test_request_maps_to_http(request_: Request, expected: HttpRequest) -> None:
    assert build_request(request_, ADDRESSES) == expected


@pytest.mark.parametrize("request_", [request_ for request_, _ in REQUESTS if isinstance(request_, WriteRequest)])
def test_retryable_write_carries_request_id(request_: WriteRequest) -> None:
    plain = build_request(request_, ADDRESSES)
    with_id = build_request(msgspec.structs.replace(request_, client_id="a & b", sequence=4), ADDRESSES)
    if isinstance(request_, Delete):
        assert with_id.path == f"{plain.path}{'&' if '?' in plain.path else '?'}client_id=a+%26+b&sequence=4"
    else:
        assert with_id.body == {**(plain.body or {}), "client_id": "a & b", "sequence": 4}


BODIES: dict[str, msgspec.json.Decoder[Any]] = {
    "/batch/kv/get": BATCH_GET,
    **{f"/batch/kv/{name}": decoder for name, decoder in BATCHES.items()},
}


@pytest.mark.parametrize("name", [workload.name for workload in KEY_VALUE])
def test_node_accepts_all_workload_requests(name: str) -> None:
    """Clients retry until they get a definite outcome, so a malformed request would loop forever."""
    workload = WORKLOADS[name].generator(1, random.Random(1))
    request = next(workload)
    for number in range(500):
        http = build_request(request, ADDRESSES)
        if http.body is not None:
            BODIES.get(http.path, PUT).decode(msgspec.json.encode(http.body))
        request = workload.send(Operation(1, "n1", request, Response(Outcome.OK, modify_index=number), 0.0, 0.0))


# Responses


@pytest.mark.parametrize(
    ("request_", "status", "body", "response"),
    [
        (Put("k", "v"), 200, {"message": "key set", "modify_index": 7}, Response(Outcome.OK, modify_index=7)),
        (Delete("k"), 200, {"modify_index": 7}, Response(Outcome.OK, modify_index=7)),
        (SetAll((Item("a", "1"),)), 200, {"keys": ["a"], "modify_index": 7}, Response(Outcome.OK, modify_index=7)),
        (Get("k"), 200, {"key": "k", "value": "v"}, Response(Outcome.OK, result="v")),
        (
            Get("k"),
            200,
            {"key": "k", "value": "v", "modify_index": 5},
            Response(Outcome.OK, result="v", modify_index=5),
        ),
        (Get("k"), 404, {"error": "key not found"}, Response(Outcome.OK)),
        (GetAll(("a", "b")), 200, {"found": {"a": "1"}}, Response(Outcome.OK, result={"a": "1"})),
        (Transfer(), 200, {"status": "ok", "leader_id": "n2"}, Response(Outcome.OK, result="n2")),
        (Join("n2"), 200, {"status": "ok"}, Response(Outcome.OK)),
        (TakeSnapshot(), 200, {"status": "ok", "index": 7}, Response(Outcome.OK)),
        (Delete("k"), 404, {"error": "key not found"}, Response(Outcome.FAILED, "key not found")),
        (Put("k", "v"), 307, {"error": "not leader"}, Response(Outcome.FAILED, "not leader")),
        (Put("k", "v"), 503, {"error": "no leader"}, Response(Outcome.FAILED, "no leader")),
        (Put("k", "v"), 503, {"error": "overwritten"}, Response(Outcome.FAILED, "overwritten")),
        (
            Cas("k", "v", 3),
            409,
            {"error": "cas mismatch", "modify_index": 5},
            Response(Outcome.FAILED, "cas mismatch", modify_index=5),
        ),
        (Put("k", "v"), 409, {"error": "superseded"}, Response(Outcome.UNKNOWN, "superseded")),
        (Put("k", "v"), 503, {"error": "leadership lost"}, Response(Outcome.UNKNOWN, "leadership lost")),
        (Put("k", "v"), 504, {"error": "timeout"}, Response(Outcome.UNKNOWN, "timeout")),
        (Put("k", "v"), 500, {"error": "internal error"}, Response(Outcome.UNKNOWN, "internal error")),
        (Get("k"), 404, {"error": "not found"}, Response(Outcome.FAILED, "not found")),
    ],
)
def test_only_definite_errors_count_as_failed(
    request_: Request, status: int, body: dict[str, Any], response: Response
) -> None:
    assert parse_response(request_, status, json.dumps(body).encode()) == response


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"Bad Request",
        b"\xff\xfe",
        b"[]",
        b"{}",
        b'{"modify_index": "7", "value": 7, "found": [], "leader_id": null, "status": "no", "error": {}}',
        b'{"value": "\xff", "error": "\xff", "modify_index": 1e99}',
        b'{"modify_index": %s, "error": 1}' % (b"9" * 5000),
        b'{"any": ' + b"[" * 100_000,
    ],
    ids=["nothing", "text", "bytes", "a list", "no fields", "other types", "no text", "a number", "depth"],
)
def test_unparsable_response_is_unknown(body: bytes) -> None:
    for request in Put("k", "v"), Get("k"), GetAll(("k",)), Transfer(), Join("n2"):
        for status in 200, 307, 404, 503:
            response = parse_response(request, status, body)
            assert response.outcome == Outcome.UNKNOWN, (request, status)
            assert "malformed body" in response.reason


@pytest.fixture
def stub_server() -> Iterator[tuple[Address, list[bytes]]]:
    """Yield a server's address and its queue of raw responses, one per connection."""
    replies: list[bytes] = []
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            with connection:
                connection.recv(65536)
                connection.sendall(replies.pop(0))

    threading.Thread(target=serve, daemon=True).start()
    yield Address(*listener.getsockname()[:2]), replies
    # It may be waiting in accept.
    listener.shutdown(socket.SHUT_RDWR)
    listener.close()


@pytest.mark.parametrize(
    "reply",
    [b"", b"SSH-2.0-OpenSSH\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{", b"HTTP/1.1 200 OK\r\n\r\nhello"],
)
def test_broken_response_is_unknown_and_client_recovers(
    stub_server: tuple[Address, list[bytes]], tmp_path: Path, reply: bytes
) -> None:
    address, replies = stub_server
    body = b'{"modify_index": 7}'
    replies += [reply, b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)]
    node = replace(node_plan(tmp_path), proxy=address)
    with closing(DEFAULT_SYSTEM.create_adapter().connect(node, {}, 5.0)) as connection:
        assert connection.call(Put("k", "v")).outcome is Outcome.UNKNOWN
        assert connection.call(Put("k", "v")) == Response(Outcome.OK, modify_index=7)


def test_missing_or_invalid_status_is_none(stub_server: tuple[Address, list[bytes]], tmp_path: Path) -> None:
    address, replies = stub_server
    node = replace(node_plan(tmp_path), listen=address)
    for reply in (b"", b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"):
        replies.append(reply)
        assert DEFAULT_SYSTEM.create_adapter().status(node) is None
