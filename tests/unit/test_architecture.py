"""Rules about the source code that neither ruff nor import-linter can express."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import grimp
import networkx
import pytest

ROOT = Path(__file__).parents[2]
UNIT_TESTS = Path(__file__).parent
PACKAGES = ("bench", "faults", "node")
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
        "bench/systems/bundled/konsul_http.py",
    ],
)
def test_threaded_code_creates_its_decoders_in_advance(file: str) -> None:
    """`msgspec.json.decode(..., type=T)` prepares T on first use, and crashes if two threads do that at once."""
    assert "msgspec.json.decode" not in map(ast.unparse, attributes(file))


def test_the_raft_core_uses_no_global_randomness() -> None:
    assert {node.attr for node in attributes("node/raft/*.py") if ast.unparse(node.value) == "random"} <= {"Random"}


def test_only_the_raft_core_assigns_its_state() -> None:
    assigned = (
        node
        for node in attributes("node/**/*.py", "bench/backends/simulated/**/*.py")
        if isinstance(node.ctx, ast.Store)
    )
    owners = {ast.unparse(node.value) for node in assigned if node.attr in RAFT_STATE}
    assert [owner for owner in owners if owner.endswith(("raft", "core"))] == []


def test_imports_have_no_cycle_even_for_type_checking() -> None:
    imports = grimp.build_graph(*PACKAGES, exclude_type_checking_imports=False, cache_dir=None)
    graph = networkx.DiGraph({module: imports.find_modules_directly_imported_by(module) for module in imports.modules})
    cycles = [sorted(group) for group in networkx.strongly_connected_components(graph) if len(group) > 1]
    assert cycles == []


def folders_with_tests() -> set[Path]:
    return {file.parent.relative_to(UNIT_TESTS) for file in UNIT_TESTS.glob("*/**/test_*.py")}


def test_each_folder_of_unit_tests_is_named_after_a_package() -> None:
    assert {folder for folder in folders_with_tests() if not (ROOT / folder / "__init__.py").exists()} == set()


def test_each_top_level_package_has_a_folder_of_unit_tests() -> None:
    packages = {file.parent.relative_to(ROOT) for name in PACKAGES for file in (ROOT / name).glob("*/__init__.py")}
    tested = {parent for folder in folders_with_tests() for parent in (folder, *folder.parents)}
    assert packages - tested == set()
