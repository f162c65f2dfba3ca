"""Rules about the source code that neither ruff nor import-linter can express."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
RAFT_STATE = {"current_term", "voted_for", "log", "role", "leader", "commit_index", "last_applied", "snapshot"}


def attributes(*patterns: str) -> Iterator[ast.Attribute]:
    """Yield every `x.y` in the files that match the patterns."""
    files = [file for pattern in patterns for file in ROOT.glob(pattern)]
    assert files
    for file in files:
        yield from (node for node in ast.walk(ast.parse(file.read_text())) if isinstance(node, ast.Attribute))


@pytest.mark.parametrize(
    "file",
    [
        "node/wire.py",
        "node/web/http.py",
        "node/web/bodies.py",
        "node/identity.py",
        "bench/control/api.py",
        "bench/control/dashboard/recent.py",
        "bench/systems/konsul_http.py",
    ],
)
def test_threaded_code_creates_its_decoders_in_advance(file: str) -> None:
    """`msgspec.json.decode(..., type=T)` prepares T on first use, and crashes if two threads do that at once."""
    assert "msgspec.json.decode" not in map(ast.unparse, attributes(file))


def test_the_raft_core_uses_no_global_randomness() -> None:
    assert {node.attr for node in attributes("node/raft/*.py") if ast.unparse(node.value) == "random"} <= {"Random"}


def test_only_the_raft_core_assigns_its_state() -> None:
    assigned = (
        node for node in attributes("node/**/*.py", "bench/simulated/**/*.py") if isinstance(node.ctx, ast.Store)
    )
    owners = {ast.unparse(node.value) for node in assigned if node.attr in RAFT_STATE}
    assert [owner for owner in owners if owner.endswith(("raft", "core"))] == []
