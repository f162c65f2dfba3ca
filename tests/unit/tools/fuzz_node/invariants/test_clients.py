"""Invariants of state machines, sessions and responses."""

from __future__ import annotations

import math

import pytest

from bench.core.errors import ViolationError
from bench.workloads.key_value.requests import Freshness
from node.client_requests import ClientResponse
from node.machine.kv import Command, Decision, DeleteKey, KeyValueStore, Result, SetKey
from tests.unit.tools.fuzz_node.invariants.steps import assert_violated, entry, server
from tools.fuzz_node.invariants import Invariants, Ledger, clients


class CheckedStore:
    """A store that reports its commands to the invariants. Tests tamper with `store` to cause violations."""

    def __init__(self) -> None:
        self.watcher = Invariants()
        self.store = KeyValueStore()

    def perform(self, index: int, command: Command, *, name: str = "a", result: Result | None = None) -> None:
        actual = self.store.apply(index, command)
        self.watcher.performed(name, entry(index, 1, command.encode()), result or actual, self.store, 1.0)


def write(sequence: int, operation: SetKey | DeleteKey | None = None) -> Command:
    return Command(operation or SetKey("k", "v"), "me", sequence)


def test_detects_write_applied_twice() -> None:
    servers = CheckedStore()
    servers.perform(1, write(1))
    servers.perform(2, write(1))
    servers.perform(3, Command(SetKey("k", "w")))
    servers.store = KeyValueStore()
    with pytest.raises(ViolationError, match="a applied write 1 of me at 1: done, 1; again at 4: done, 4"):
        servers.perform(4, write(1))


def test_detects_write_silently_applied_twice() -> None:
    servers = CheckedStore()
    servers.perform(1, write(1))
    servers.store.apply(2, Command(SetKey("k", "v")))
    with pytest.raises(ViolationError, match="a applied write 1 of me again at 2"):
        servers.perform(2, write(1))


def test_detects_delete_silently_applied_twice() -> None:
    servers = CheckedStore()
    servers.perform(1, Command(SetKey("k", "v")))
    servers.perform(2, write(1, DeleteKey("k")))
    servers.perform(3, Command(SetKey("k", "v")))
    servers.perform(4, write(1, DeleteKey("k")))
    servers.store.apply(5, Command(DeleteKey("k")))
    with pytest.raises(ViolationError, match="a applied write 1 of me again at 5"):
        servers.perform(5, write(1, DeleteKey("k")))


def test_retry_after_a_later_write_must_be_superseded() -> None:
    servers = CheckedStore()
    servers.perform(1, write(1))
    servers.perform(2, write(2))
    servers.perform(3, write(1))
    with pytest.raises(ViolationError, match="writes_take_effect_once"):
        servers.perform(4, write(1), result=Result(Decision.DONE, 1))


def test_detects_new_write_rejected_as_superseded() -> None:
    servers = CheckedStore()
    with pytest.raises(ViolationError, match="a rejected write 1 of me as superseded"):
        servers.perform(1, write(1), result=Result(Decision.SUPERSEDED, 0))


def test_detects_different_results_for_one_command() -> None:
    servers = CheckedStore()
    servers.perform(1, write(1))
    servers.perform(2, write(1))
    servers.store = KeyValueStore()
    servers.perform(1, write(1), name="b")
    restored = servers.store = KeyValueStore(servers.store.items())
    assert not restored.sessions()
    with pytest.raises(ViolationError, match="b applied entry 2: done, 2; others: done, 1"):
        servers.perform(2, write(1), name="b")


def test_detects_acknowledged_uncommitted_write() -> None:
    ledger = Ledger(committed=[0, 1, 2])
    clients.acknowledged_is_committed(ledger, "a", 2, 2, 1)
    assert_violated(clients.acknowledged_is_committed, ledger, "a", 3, 2, 1, match="entry 3 of term 2, not committed")
    assert_violated(clients.acknowledged_is_committed, ledger, "a", 2, 1, 1, match="entry 2 of term 1, not committed")


def test_detects_write_ordered_before_an_earlier_response() -> None:
    ledger = Ledger(committed=[0, 1, 2])
    assert_violated(
        clients.acknowledged_is_committed, ledger, "a", 2, 2, 2, match="at 2, but clients had already seen index 2"
    )


@pytest.mark.parametrize("freshness", [Freshness.LEASE, Freshness.LINEARIZABLE])
def test_detects_stale_read(freshness: Freshness) -> None:
    clients.reads_are_not_stale(Ledger(), "a", freshness, 3, 3)
    clients.reads_are_not_stale(Ledger(), "a", Freshness.STALE, 2, 3)
    assert_violated(
        clients.reads_are_not_stale, Ledger(), "a", freshness, 2, 3, match="from index 2; clients had seen 3"
    )


@pytest.mark.parametrize(("until_s", "at_s"), [(math.inf, 1.0), (5.1, 1.0), (5.0, 5.0)])
def test_detects_read_that_outlives_its_lease(until_s: float, at_s: float) -> None:
    ledger = Ledger(servers={"a": server(lease_until_s=5.0)})
    clients.lease_reads_end_with_the_lease(ledger, "a", ClientResponse("me", until_s=5.0), 4.9)
    answer = ClientResponse("me", until_s=until_s)
    assert_violated(clients.lease_reads_end_with_the_lease, ledger, "a", answer, at_s, match="its lease ends at 5.0")


def test_detects_linearizable_read_served_from_a_lease() -> None:
    invariant = clients.linearizable_reads_use_no_lease
    invariant(Ledger(), "a", ClientResponse("me"))
    assert_violated(
        invariant,
        Ledger(),
        "a",
        ClientResponse("me", until_s=5.0),
        match="a served a linearizable read from a lease ending at 5.0",
    )


def test_detects_different_content_at_one_index() -> None:
    ledger = Ledger(checksums={3: b"x"})
    clients.state_machines_agree(ledger, "b", 3, b"x")
    clients.state_machines_agree(ledger, "b", 4, b"y")
    assert_violated(clients.state_machines_agree, ledger, "b", 3, b"y", match="b has a different state at index 3")
