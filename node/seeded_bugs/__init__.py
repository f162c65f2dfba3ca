"""Seeded bugs that test whether the bench detects violations.

A seeded bug is a module whose class `Buggy` subclasses one of a node's `Parts` and overrides exactly one method. Its
docstring starts with the real systems that had the bug, if any. A unit test checks that every rule in `node.raft.rules`
has a seeded bug.

Simulated and live nodes are both built from the result of `load`. Select a seeded bug by name:

    python -m tools.fuzz_node --seeded-bug forget_vote
    python -m bench explore --seeded-bug forget_vote
"""

from __future__ import annotations

import importlib
import pkgutil
from types import ModuleType
from typing import NamedTuple

from node.machine.kv import KeyValueStore
from node.pending import Pending
from node.raft import Raft
from node.server import Server


class Parts(NamedTuple):
    """The classes of a node that a seeded bug can replace. The defaults are the correct implementations."""

    raft: type[Raft] = Raft
    server: type[Server] = Server
    pending: type[Pending] = Pending
    store: type[KeyValueStore] = KeyValueStore


def names() -> tuple[str, ...]:
    return tuple(sorted(module.name for module in pkgutil.iter_modules(__path__)))


def about(name: str) -> str:
    """Return a seeded bug's one-line description. Raises LookupError for an unknown name."""
    return " ".join((_module(name).__doc__ or "").split())


def _module(name: str) -> ModuleType:
    if name not in names():
        raise LookupError(f"there is no seeded bug {name!r}; there are {', '.join(names())}")
    return importlib.import_module(f"{__name__}.{name}")


def load(name: str | None) -> Parts:
    """Return the classes from which to build a node with the seeded bug `name`, or a correct node for None.

    Raises LookupError for an unknown name.
    """
    correct = Parts()
    if name is None:
        return correct
    buggy = _module(name).Buggy
    return correct._replace(**{field: buggy for field, part in correct._asdict().items() if issubclass(buggy, part)})
