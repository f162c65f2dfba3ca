"""Tests for the etcd adapter that need no etcd binary."""

from __future__ import annotations

import json
import logging
from pathlib import Path

import pytest

from bench.core.case import Settings
from bench.core.operations import Outcome, Response
from bench.systems import find_system
from bench.systems.etcd import build_options
from bench.systems.etcd_http import build_request, parse_log_line, parse_response
from bench.systems.protocol import NodePlan
from bench.workloads.key_value.requests import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Put,
    ReadRequest,
    SetAll,
    WriteRequest,
)
from faults.errors import UserError
from faults.links import Address

HEADER = {"member_id": "1", "revision": "7", "raft_term": "2"}
V = {"key": "aw==", "mod_revision": "5", "value": "dg=="}
FOUND = {"response_range": {"kvs": [V]}}
PUT: dict[str, object] = {"response_put": {}}


@pytest.mark.parametrize(
    ("request_", "body", "expected"),
    [
        (Put("k", "v"), {}, Response(Outcome.OK, modify_index=7)),
        (Get("k"), {"kvs": [V]}, Response(Outcome.OK, result="v", modify_index=5)),
        (Get("k"), {}, Response(Outcome.OK)),
        (Cas("k", "w", 5), {"succeeded": True, "responses": [PUT]}, Response(Outcome.OK, modify_index=7)),
        (Cas("k", "w", 4), {"responses": [FOUND]}, Response(Outcome.FAILED, "cas mismatch", modify_index=5)),
        (
            Cas("k", "w", 4),
            {"responses": [{"response_range": {}}]},
            Response(Outcome.FAILED, "cas mismatch", modify_index=0),
        ),
        (
            Delete("k"),
            {"succeeded": True, "responses": [{"response_delete_range": {}}]},
            Response(Outcome.FAILED, "key not found"),
        ),
        (
            Delete("k"),
            {"succeeded": True, "responses": [{"response_delete_range": {"deleted": "1"}}]},
            Response(Outcome.OK, modify_index=7),
        ),
        (
            DeleteAll((Item("k"),)),
            {"succeeded": True, "responses": [{"response_delete_range": {}}]},
            Response(Outcome.FAILED, "nothing to delete"),
        ),
        (
            GetAll(("k", "l")),
            {"succeeded": True, "responses": [FOUND, {"response_range": {}}]},
            Response(Outcome.OK, result={"k": "v"}),
        ),
        (
            SetAll((Item("k", "v", 1), Item("l", "w", 2))),
            {"responses": [FOUND, {"response_range": {}}]},
            Response(Outcome.FAILED, "cas mismatch"),
        ),
    ],
)
def test_response_maps_to_outcome(
    request_: WriteRequest | ReadRequest, body: dict[str, object], expected: Response
) -> None:
    assert parse_response(request_, 200, json.dumps({"header": HEADER, **body}).encode()) == expected


@pytest.mark.parametrize(
    ("status", "content", "outcome"),
    [
        (400, b'{"code": 3, "message": "etcdserver: key is not provided"}', Outcome.FAILED),
        (503, b'{"code": 14, "message": "etcdserver: request timed out"}', Outcome.UNKNOWN),
        # etcd can return this for a write that it applied.
        (429, b'{"code": 8, "message": "etcdserver: mvcc: database space exceeded"}', Outcome.UNKNOWN),
        (503, b"<html>", Outcome.UNKNOWN),
        (200, b'{"header": ', Outcome.UNKNOWN),
    ],
)
def test_only_definite_errors_count_as_failed(status: int, content: bytes, outcome: Outcome) -> None:
    assert parse_response(Put("k", "v"), status, content).outcome is outcome


def test_only_stale_reads_are_serializable() -> None:
    serializable = {
        freshness: build_request(Get("k", freshness)).body.get("serializable", False) for freshness in Freshness
    }
    assert serializable == {Freshness.STALE: True, Freshness.LEASE: False, Freshness.LINEARIZABLE: False}


def test_json_log_is_parsed_and_panic_is_an_error() -> None:
    line = parse_log_line('{"level":"warn","ts":"2026-12-18T15:49:03.385Z","caller":"x.go:1","msg":"lost","peer":"n2"}')
    assert (line.text, line.level, line.at_s is not None) == ("lost peer=n2", logging.WARNING, True)
    assert parse_log_line("panic: index out of range").level == logging.ERROR


def test_election_timeout_follows_settings(tmp_path: Path) -> None:
    address = Address("127.0.0.1", 7001)
    node = NodePlan(
        "n1", http=address, client=address, raft=address, folder=tmp_path, trace=tmp_path / "t", zero_s=0, dial={}
    )
    options = build_options(
        node, {"n1": str(address)}, Settings(heartbeat_timeout_s=0.5, leader_lease_timeout_s=0.2), is_new=True
    )
    assert {"--election-timeout=500", "--heartbeat-interval=50", "--initial-cluster=n1=http://127.0.0.1:7001"} <= set(
        options
    )
    assert "--pre-vote=true" in options
    defaults = build_options(node, {"n1": str(address)}, Settings(), is_new=True)
    assert [option for option in defaults if "pre-vote" in option] == [], "default timeouts keep etcd's default"


@pytest.mark.parametrize(
    ("name", "message"), [("etcd@3", "neither an etcd release"), ("etcd@/nowhere/etcd", "there is no program /nowhere")]
)
def test_invalid_release_or_path_is_rejected(name: str, message: str) -> None:
    with pytest.raises(UserError, match=message):
        find_system(name).fetch(lambda _: None)


@pytest.mark.parametrize(
    ("output", "message"),
    [
        ("etcd Version: 3.3.25", "is etcd 3.3.25, and 3.4 or newer is needed; name a release"),
        ("no", "does not print an etcd version"),
    ],
)
def test_old_or_unknown_version_is_rejected(tmp_path: Path, output: str, message: str) -> None:
    old = tmp_path / "etcd"
    old.write_text(f"#!/bin/sh\necho '{output}'\n")
    old.chmod(0o755)
    with pytest.raises(UserError, match=message):
        find_system(f"etcd@{old}").fetch(lambda _: None)
