"""Seeded bugs, to see whether what watches would notice: each breaks one promise, and nothing else.

A flaw is a module with a class `Flawed`, which stands where the real bug stood: in the core, in the server around it,
in who waits for what, in the state machine or in its store. It is a subclass of that part (`Parts`) and overrides
exactly one of its methods. The module's first words name a system that had the bug. Every rule of `node.raft.rules` has
a flaw, which a unit test holds true: a rule that nobody has broken may be one that does nothing.

Every world builds its nodes of what `load` returns, so a flaw is the same in virtual time and in a real process.
Nothing imports a flaw. It is asked for by name:

    python -m bench explore --flaw forget_vote
    python -m bench run kill_leader --flaw forget_vote
"""

from __future__ import annotations

import importlib
import pkgutil
from types import ModuleType
from typing import NamedTuple

from node.machine.kv import KeyValueStore
from node.machine.state_machine import StateMachine
from node.pending import Pending
from node.raft import Raft
from node.server import Server


class Parts(NamedTuple):
    """What a node is made of in every world, as it is shipped unless it says otherwise."""

    raft: type[Raft] = Raft
    server: type[Server] = Server
    pending: type[Pending] = Pending
    machine: type[StateMachine] = StateMachine
    store: type[KeyValueStore] = KeyValueStore


def names() -> tuple[str, ...]:
    """Every flaw there is, by name."""
    return tuple(sorted(module.name for module in pkgutil.iter_modules(__path__)))


def about(name: str) -> str:
    """Which systems had it, and what it is, in a line. Raises LookupError for a name that is none."""
    return " ".join((_module(name).__doc__ or "").split())


def _module(name: str) -> ModuleType:
    if name not in names():
        raise LookupError(f"there is no flaw {name!r}; there are {', '.join(names())}")
    return importlib.import_module(f"{__name__}.{name}")


def load(name: str | None) -> Parts:
    """What a node with this flaw is made of; None is no flaw. Raises LookupError for a name that is none."""
    shipped = Parts()
    if name is None:
        return shipped
    flawed = _module(name).Flawed
    return shipped._replace(**{place: flawed for place, part in shipped._asdict().items() if issubclass(flawed, part)})
