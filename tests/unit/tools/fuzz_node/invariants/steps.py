"""Builders of steps and ledger state for invariant tests."""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Sequence
from typing import Any

import msgspec
import pytest

from bench.backends.simulated.clock import DriftingClock
from bench.backends.simulated.disk import DiskWrite
from bench.core.errors import ViolationError
from node.machine.state_machine import StateMachine
from node.raft import Effects, Entry, EntryKind, FlowLimits, HardState, Log, Raft, Timing
from node.raft.transitions import Committed, MembershipChanged, Role, RoleChanged, Transition
from node.server import Server
from node.snapshots import SnapshotPolicy
from tools.fuzz_node.invariants import Ledger
from tools.fuzz_node.invariants.ledger import Disk, ServerState, ServerStep

ABC = ("a", "b", "c")
NOTHING = Effects(hard_state=None, snapshot=None, entries=(), messages=(), committed=(), reads=(), transitions=())


CLOCK = DriftingClock(initial_s=0.0)


def raft(name: str, log: Log | None = None, hard_state: HardState | None = None) -> Raft:
    return Raft(
        name,
        log=log or Log(),
        hard_state=hard_state or HardState(),
        timing=Timing(),
        limits=FlowLimits(),
        rng=random.Random(1),
        now=0.0,
    )


INITIAL_STATUS = Server(raft("a"), StateMachine(), policy=SnapshotPolicy(), process=1, now=0.0).status


def entry(index: int, term: int, data: bytes = b"", kind: EntryKind = EntryKind.COMMAND) -> Entry:
    return Entry(index, term, kind, data)


def entries(*terms: int) -> tuple[Entry, ...]:
    return tuple(entry(index, term) for index, term in enumerate(terms, 1))


def step(
    name: str = "a", *, before: ServerState | None = None, log: Sequence[Entry] = (), **changed: Any
) -> ServerStep:
    """Build a step with the given fields. `stored`, `messages` and `transitions` become its effects."""
    before = before or server(name)
    effects = msgspec.structs.replace(
        NOTHING,
        entries=tuple(changed.pop("stored", ())),
        transitions=tuple(changed.pop("transitions", ())),
        messages=tuple(changed.pop("messages", ())),
    )
    values: dict[str, Any] = {
        "before": before,
        "name": before.name,
        "now_s": 1.0,
        "role": Role.FOLLOWER,
        "term": 1,
        "voted_for": None,
        "commit_index": 0,
        "log": Log(log),
        "matches": {},
        "voters": ABC,
        "configuration_index": 0,
        "effects": effects,
    }
    return ServerStep(**{**values, **changed})


def server(name: str = "a", **known: Any) -> ServerState:
    return ServerState(name, raft(name), CLOCK, **{"voters": ABC, **known})


def disks(**terms: Sequence[int]) -> dict[str, Disk]:
    by_name = {}
    for name, log_terms in terms.items():
        by_name[name] = Disk()
        by_name[name].save(DiskWrite(None, entries(*log_terms), None))
    return by_name


def elected(term: int) -> Transition:
    return RoleChanged(at_s=1.0, term=term, role=Role.LEADER)


def commit(index: int, *, entry_term: int, term: int) -> Transition:
    return Committed(at_s=1.0, term=term, commit_index=index, entry_term=entry_term)


def members(index: int, voters: Collection[str]) -> Transition:
    return MembershipChanged(at_s=1.0, term=1, index=index, voters=tuple(voters), others=())


def check_and_record(invariant: Callable[..., None], note: Callable[..., None], ledger: Ledger, *event: Any) -> None:
    """Check an event that must pass, and record it in the ledger."""
    invariant(ledger, *event)
    note(ledger, *event)


def assert_violated(invariant: Callable[..., None], *arguments: Any, match: str) -> None:
    with pytest.raises(ViolationError, match=match) as caught:
        invariant(*arguments)
    assert caught.value.result.check == invariant.__name__
