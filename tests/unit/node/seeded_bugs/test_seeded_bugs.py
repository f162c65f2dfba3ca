from __future__ import annotations

import inspect
import re
from pathlib import Path

import pytest

from node import seeded_bugs
from node.raft.rules import Rules


def own_methods(kind: type) -> set[str]:
    """Return the names of the methods that the class itself defines."""
    return {name for name, value in vars(kind).items() if inspect.isfunction(value)}


def buggy_class(name: str) -> type:
    """Return the one class that the seeded bug replaces."""
    (part,) = set(seeded_bugs.load(name)) - set(seeded_bugs.Parts())
    return part


@pytest.mark.parametrize("name", seeded_bugs.names())
def test_a_seeded_bug_breaks_exactly_one_method_of_one_part(name: str) -> None:
    part = buggy_class(name)
    (shipped,) = part.__bases__
    assert shipped in seeded_bugs.Parts()
    (broken,) = own_methods(part)
    assert hasattr(shipped, broken)


def test_every_rule_has_a_seeded_bug() -> None:
    assert own_methods(Rules) <= set().union(*(own_methods(buggy_class(name)) for name in seeded_bugs.names()))


def test_no_seeded_bug_loads_default_parts() -> None:
    assert seeded_bugs.load(None) == seeded_bugs.Parts()


def test_nothing_imports_a_seeded_bug() -> None:
    root = Path(__file__).parents[4]
    seeded_bug = re.compile(rf"node\.seeded_bugs\.({'|'.join(seeded_bugs.names())})")
    files = [file for package in ("node", "faults", "bench") for file in (root / package).rglob("*.py")]
    assert [file for file in files if seeded_bug.search(file.read_text())] == []


def test_unknown_seeded_bug_error_lists_names() -> None:
    with pytest.raises(LookupError, match="no seeded bug 'os'; there are ack_before_fsync"):
        seeded_bugs.load("os")
