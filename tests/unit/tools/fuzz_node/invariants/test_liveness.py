"""Message storms and dropped requests."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
import pytest

from bench.backends.simulated.requests import ClientCall
from bench.core.errors import ViolationError
from bench.workloads.key_value.requests import Get
from node.client_requests import AddServer, ClientRequest, Consistency, MakeSnapshot, Read, TransferLeadership, Write
from node.raft import Entry, Role, TimeoutNow
from tests.unit.tools.fuzz_node.invariants.steps import NOTHING, assert_violated, entries, server
from tools.fuzz_node.invariants import Invariants, Ledger, liveness


def run_steps(steps: int, *, each_s: float, stored: Sequence[Entry] = ()) -> None:
    """Run steps that each send a message. Every tenth also writes `stored`."""
    ledger = Ledger(servers={"a": server("a")})
    sent = TimeoutNow(sender="a", recipient="b", term=1)
    effects = msgspec.structs.replace(NOTHING, messages=(sent,))
    writes = msgspec.structs.replace(effects, entries=stored)
    for number in range(steps):
        ledger.note_send("a", effects if number % 10 else writes, number * each_s)
        liveness.no_message_storms(ledger, "a")


def test_detects_message_storm_unless_the_server_writes_or_is_slow() -> None:
    run_steps(30_000, each_s=0.0002, stored=entries(1))
    run_steps(30_000, each_s=0.001)
    with pytest.raises(ViolationError, match="a has sent messages 20001 times since"):
        run_steps(30_000, each_s=0.0002)


def test_serving_requests_is_not_a_message_storm() -> None:
    observer = Invariants()
    ledger = observer.ledger = Ledger(servers={"a": server("a")})
    sent = msgspec.structs.replace(NOTHING, messages=(TimeoutNow(sender="a", recipient="b", term=1),))
    for number in range(30_000):
        if number % 1000 == 0:
            observer.request("a", ClientCall(1, "a", Get("k"), 0, lambda *_: None), 1.0)
        ledger.note_send("a", sent, number * 0.0001)
        liveness.no_message_storms(ledger, "a")


WRITE, STALE, FRESH = Write(b""), Read(("k",)), Read(("k",), Consistency.CONSISTENT)


@pytest.mark.parametrize(
    ("role", "client_request"),
    [
        (Role.FOLLOWER, WRITE),
        (Role.FOLLOWER, FRESH),
        (Role.FOLLOWER, AddServer("d", "d:1")),
        (Role.LEADER, STALE),
        (Role.LEADER, MakeSnapshot()),
    ],
)
def test_detects_needless_timeout(role: Role, client_request: ClientRequest) -> None:
    ledger = Ledger(servers={"a": server(role=role)})
    liveness.no_needless_timeouts(ledger, "a", client_request, True)
    assert_violated(liveness.no_needless_timeouts, ledger, "a", client_request, False, match="a, .* has never answered")


@pytest.mark.parametrize(
    ("role", "client_request"), [(Role.LEADER, WRITE), (Role.LEADER, FRESH), (Role.FOLLOWER, TransferLeadership("b"))]
)
def test_timeout_while_waiting_for_peers_is_allowed(role: Role, client_request: ClientRequest) -> None:
    liveness.no_needless_timeouts(Ledger(servers={"a": server(role=role)}), "a", client_request, False)
