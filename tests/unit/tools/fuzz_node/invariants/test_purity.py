"""A static check that invariants never mutate their arguments."""

from __future__ import annotations

import ast
from pathlib import Path
from types import MappingProxyType

import pytest

from tools.fuzz_node import invariants

PACKAGE = Path(invariants.__file__).parent
SUPPORT_MODULES = {"__init__", "ledger", "violation", "watch"}
"""The package's modules that contain no invariants."""
INVARIANT_FILES = sorted(file for file in PACKAGE.glob("*.py") if file.stem not in SUPPORT_MODULES)
LEDGER_MODULES = ("ledger",)
BUILT_IN = {"setattr", "delattr"} | {
    name
    for mutable, frozen in ((dict, MappingProxyType), (set, frozenset), (list, tuple))
    for name in set(dir(mutable)) - set(dir(frozen))
}
"""Built-in mutators, such as setdefault, update, add, pop, append and clear."""


def name_of(node: ast.AST) -> str:
    return node.attr if isinstance(node, ast.Attribute) else node.id if isinstance(node, ast.Name) else ""


def is_stored(node: ast.AST) -> bool:
    return isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load)


def ledger_mutators() -> set[str]:
    """Return the names of the mutating functions and methods in the ledger module."""
    files = [ast.parse((PACKAGE / f"{stem}.py").read_text()) for stem in LEDGER_MODULES]
    functions = [node for file in files for node in ast.walk(file) if isinstance(node, ast.FunctionDef)]
    return {
        function.name
        for function in functions
        if function.name.startswith("note_")
        or any(is_stored(node) or name_of(node) in BUILT_IN for node in ast.walk(function))
    }


WRITERS = BUILT_IN | ledger_mutators()


def writes(source: str) -> list[str]:
    """Return every expression or statement that could mutate an object, even a local one."""
    return [
        ast.unparse(node)
        for node in ast.walk(ast.parse(source))
        if is_stored(node)
        or name_of(node) in WRITERS
        or isinstance(node, ast.AugAssign | ast.Delete | ast.Global | ast.Nonlocal)
    ]


@pytest.mark.parametrize("file", INVARIANT_FILES, ids=lambda file: str(file.stem))
def test_invariants_mutate_nothing(file: Path) -> None:
    assert writes(file.read_text()) == []


def test_all_invariant_modules_are_checked() -> None:
    subjects = {"elections", "logs", "commits", "membership", "clients", "admin_requests", "status", "liveness"}
    assert {file.stem for file in INVARIANT_FILES} == subjects


@pytest.mark.parametrize(
    "line",
    [
        "ledger.leaders[term] = step.name",
        "ledger.leaders.setdefault(term, step.name)",
        "step.before.contact_s = step.now_s",
        "step.at_s += 1",
        "del ledger.leases[step.name]",
        "votes = ledger.votes; votes.update({})",
        "ledger.transfer_targets.add(('c', 3))",
        "ledger.committed.append(1)",
        "ledger.disks['a'].save(None, (), None)",
        "ledger.note_votes(step)",
        "forget = ledger.wiped.clear; forget()",
        "setattr(server, 'term', 1)",
        "for ledger.touch in (): pass",
    ],
)
def test_detects_mutation(line: str) -> None:
    assert writes(f"def invariant(ledger, step, server):\n    {line}\n")


def test_reads_and_local_assignments_are_allowed() -> None:
    reads = (
        "contact_s = step.before.contact_s\n    known = [i for i in ledger.votes.items() if i in ledger.disks.get('a')]"
    )
    assert not writes(f"def invariant(ledger, step):\n    {reads}\n")
