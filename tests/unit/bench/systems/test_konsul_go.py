"""What the answers of Konsul itself mean to a client, where they are not those of our node; without a Konsul."""

from __future__ import annotations

import json
import logging
from pathlib import Path

import pytest

from bench.core.operations import Cas, Delete, Get, Outcome, Put, Request, Response
from bench.systems import find_system
from bench.systems.konsul_go import KonsulGoSystem, line_of, parse_response
from faults.errors import UserError
from tests.unit.bench.systems.test_konsul import node_plan

CONFLICT = "CAS conflict for key 'k': expected ModifyIndex 4, but current is 5"
NO_KEY = {"error": "Not Found", "message": "Key not found", "path": "/kv/k"}


@pytest.mark.parametrize(
    ("asked", "status", "body", "means"),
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
def test_an_answer_means_the_same_as_our_nodes(
    asked: Request, status: int, body: dict[str, object], means: Response
) -> None:
    assert parse_response(asked, status, json.dumps(body).encode()) == means


@pytest.mark.parametrize(
    ("asked", "status", "body"),
    [
        (Put("k", "v"), 500, {"error": "replication failed", "message": "not the leader"}),
        (Cas("k", "v", 1), 503, {"error": "not leader", "leader": "127.0.0.1:7001"}),
    ],
)
def test_a_write_may_be_done_though_konsul_says_that_it_does_not_lead(
    asked: Request, status: int, body: dict[str, object]
) -> None:
    """It says so too when it ceased to lead after it had sent the write to others."""
    assert parse_response(asked, status, json.dumps(body).encode()).outcome is Outcome.UNKNOWN


def test_snapshots_are_told_by_their_age_and_not_by_their_names(tmp_path: Path) -> None:
    node = node_plan(tmp_path)
    names = ["2-900-1766079000000", "2-1000-1766079100000", "10-1200-1766079200000"]
    for name in reversed(names):
        (node.data / "snapshots" / name).mkdir(parents=True)
        (node.data / "snapshots" / name / "state.bin").touch()
    assert [path.parent.name for path in KonsulGoSystem().snapshot_files(node)] == names


def test_a_warning_in_its_log_is_a_warning() -> None:
    lines = ["t [WARN]  raft: no leader", "t [ERROR] raft: failed", "Listening"]
    assert [line_of(line).level for line in lines] == [logging.WARNING, logging.ERROR, logging.INFO]


def test_a_release_is_refused_since_a_binary_is_to_be_named() -> None:
    with pytest.raises(UserError, match="name the binary as in konsul-go@"):
        find_system("konsul-go@1.0")
