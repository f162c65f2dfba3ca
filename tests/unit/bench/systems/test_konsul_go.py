"""Tests for the original Konsul's adapter that need no binary."""

from __future__ import annotations

import json
import logging
from pathlib import Path

import pytest

from bench.core.operations import Outcome, Request, Response
from bench.systems import find_system
from bench.systems.konsul_go import KonsulGoSystem, parse_log_line, parse_response
from bench.workloads.key_value.requests import Cas, Delete, Get, Put
from faults.errors import UserError
from tests.unit.bench.systems.test_konsul import node_plan

CONFLICT = "CAS conflict for key 'k': expected ModifyIndex 4, but current is 5"
NO_KEY = {"error": "Not Found", "message": "Key not found", "path": "/kv/k"}


@pytest.mark.parametrize(
    ("request_", "status", "body", "expected"),
    [
        (Put("k", "v"), 200, {"message": "key set", "modify_index": 7}, Response(Outcome.OK, modify_index=7)),
        (Get("k"), 200, {"value": "v", "modify_index": 5}, Response(Outcome.OK, result="v", modify_index=5)),
        (Get("k"), 404, NO_KEY, Response(Outcome.OK)),
        (Delete("k", 5), 200, {"message": "key deleted", "key": "k"}, Response(Outcome.OK)),
        (
            Cas("k", "w", 4),
            409,
            {"error": "CAS conflict", "message": CONFLICT},
            Response(Outcome.FAILED, "cas mismatch", message=CONFLICT),
        ),
        (
            Cas("k", "w", 4),
            404,
            NO_KEY,
            Response(Outcome.FAILED, "cas mismatch", modify_index=0, message="Key not found"),
        ),
    ],
)
def test_response_maps_to_same_outcome_as_built_in_node(
    request_: Request, status: int, body: dict[str, object], expected: Response
) -> None:
    assert parse_response(request_, status, json.dumps(body).encode()) == expected


@pytest.mark.parametrize(
    ("request_", "status", "body"),
    [
        (Put("k", "v"), 500, {"error": "replication failed", "message": "not the leader"}),
        (Cas("k", "v", 1), 503, {"error": "not leader", "leader": "127.0.0.1:7001"}),
    ],
)
def test_not_leader_error_on_write_is_unknown(request_: Request, status: int, body: dict[str, object]) -> None:
    """Konsul also returns this error if it loses leadership after replicating the write."""
    assert parse_response(request_, status, json.dumps(body).encode()).outcome is Outcome.UNKNOWN


def test_snapshots_are_sorted_numerically(tmp_path: Path) -> None:
    node = node_plan(tmp_path)
    names = ["2-900-1766079000000", "2-1000-1766079100000", "10-1200-1766079200000"]
    for name in reversed(names):
        (node.data / "snapshots" / name).mkdir(parents=True)
        (node.data / "snapshots" / name / "state.bin").touch()
    assert [path.parent.name for path in KonsulGoSystem().snapshot_files(node)] == names


def test_log_level_is_parsed() -> None:
    lines = ["t [WARN]  raft: no leader", "t [ERROR] raft: failed", "Listening"]
    assert [parse_log_line(line).level for line in lines] == [logging.WARNING, logging.ERROR, logging.INFO]


def test_release_number_is_rejected() -> None:
    with pytest.raises(UserError, match="name the binary as in konsul-go@"):
        find_system("konsul-go@1.0")
