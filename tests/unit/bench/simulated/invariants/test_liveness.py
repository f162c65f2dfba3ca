"""Message storms and dropped requests."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
import pytest

from bench.core.cluster import ViolationError
from bench.core.operations import Get
from bench.simulated.invariants import Invariants, Ledger, liveness
from bench.simulated.invariants.ledger import note_send
from bench.simulated.requests import ClientCall
from node.raft import Entry, Role, TimeoutNow
from node.server import AddServer, ClientRequest, Consistency, MakeSnapshot, Read, TransferLeadership, Write
from tests.unit.bench.simulated.invariants.steps import (
    NOTHING,
    assert_violated,
    entries,
    server,
)


def talks(rounds: int, *, each_s: float, stored: Sequence[Entry] = ()) -> None:
    """A server takes so many rounds. It may write something in each tenth of them."""
    ledger = Ledger(servers={"a": server("a")})
    said = TimeoutNow(sender="a", recipient="b", term=1)
    effects = msgspec.structs.replace(NOTHING, messages=(said,))
    writes = msgspec.structs.replace(effects, entries=stored)
    for number in range(rounds):
        note_send(ledger, "a", effects if number % 10 else writes, number * each_s)
        liveness.no_message_storms(ledger, "a")


def test_a_server_that_talks_for_nothing_is_seen_and_one_that_writes_or_rests_is_not() -> None:
    talks(30_000, each_s=0.0002, stored=entries(1))
    talks(30_000, each_s=0.001)
    with pytest.raises(ViolationError, match="a has sent messages 20001 times since"):
        talks(30_000, each_s=0.0002)


def test_a_server_that_is_asked_again_and_again_does_not_talk_for_nothing() -> None:
    watcher = Invariants()
    ledger = watcher.ledger = Ledger(servers={"a": server("a")})
    said = msgspec.structs.replace(NOTHING, messages=(TimeoutNow(sender="a", recipient="b", term=1),))
    for number in range(30_000):
        if number % 1000 == 0:
            watcher.request("a", ClientCall(1, "a", Get("k"), 0, lambda *_: None), 1.0)
        note_send(ledger, "a", said, number * 0.0001)
        liveness.no_message_storms(ledger, "a")


WRITE, OLD, FRESH = Write(b""), Read(("k",)), Read(("k",), Consistency.CONSISTENT)


@pytest.mark.parametrize(
    ("role", "question"),
    [
        (Role.FOLLOWER, WRITE),
        (Role.FOLLOWER, FRESH),
        (Role.FOLLOWER, AddServer("d", "d:1")),
        (Role.LEADER, OLD),
        (Role.LEADER, MakeSnapshot()),
    ],
)
def test_whoever_waits_for_what_cannot_come_is_seen(role: Role, question: ClientRequest) -> None:
    ledger = Ledger(servers={"a": server(role=role)})
    liveness.no_needless_timeouts(ledger, "a", question, True)
    assert_violated(liveness.no_needless_timeouts, ledger, "a", question, False, match="a, .* has never answered")


@pytest.mark.parametrize(
    ("role", "question"), [(Role.LEADER, WRITE), (Role.LEADER, FRESH), (Role.FOLLOWER, TransferLeadership("b"))]
)
def test_whoever_waits_for_others_may_have_to(role: Role, question: ClientRequest) -> None:
    liveness.no_needless_timeouts(Ledger(servers={"a": server(role=role)}), "a", question, False)
