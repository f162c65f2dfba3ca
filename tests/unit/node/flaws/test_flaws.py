from __future__ import annotations

import inspect
import re
from pathlib import Path

import pytest

from node import flaws
from node.raft.rules import Rules


def own_methods(kind: type) -> set[str]:
    """Return the names of the methods that the class itself defines."""
    return {name for name, value in vars(kind).items() if inspect.isfunction(value)}


def flawed_class(name: str) -> type:
    """Return the one class that the flaw replaces."""
    (part,) = set(flaws.load(name)) - set(flaws.Parts())
    return part


@pytest.mark.parametrize("name", flaws.names())
def test_a_flaw_breaks_exactly_one_method_of_one_part(name: str) -> None:
    part = flawed_class(name)
    (shipped,) = part.__bases__
    assert shipped in flaws.Parts()
    (broken,) = own_methods(part)
    assert hasattr(shipped, broken)


def test_every_rule_has_a_flaw() -> None:
    assert own_methods(Rules) <= set().union(*(own_methods(flawed_class(name)) for name in flaws.names()))


def test_no_flaw_loads_default_parts() -> None:
    assert flaws.load(None) == flaws.Parts()


def test_nothing_imports_a_flaw() -> None:
    root = Path(__file__).parents[4]
    flaw = re.compile(rf"node\.flaws\.({'|'.join(flaws.names())})")
    files = [file for package in ("node", "faults", "bench") for file in (root / package).rglob("*.py")]
    assert [file for file in files if flaw.search(file.read_text())] == []


def test_unknown_flaw_error_lists_names() -> None:
    with pytest.raises(LookupError, match="no flaw 'os'; there are ack_before_fsync"):
        flaws.load("os")
