"""Invariants of state machines, client sessions and responses.

The values that clients receive are checked after the run, by the workload's checks.
"""

import math

from bench.workloads.key_value.requests import Freshness
from node.client_requests import ClientResponse
from node.machine.kv import Decision, KeyValueStore, Result
from tools.fuzz_node.invariants.ledger import AppliedCommand, Ledger
from tools.fuzz_node.invariants.violation import violated

# State machines


def state_machines_agree(ledger: Ledger, name: str, index: int, content: bytes) -> None:
    """State Machine Safety: all servers hold the same data at a given log index.

    A snapshot carries the hash chain of the entries, so a server that restored the chain but lost every value would
    still pass the trace rule `state_machine_safety`.
    """
    if ledger.checksums.get(index, content) != content:
        violated(state_machines_agree, f"{name} has a different state at index {index} than other nodes", [name], index)


def commands_are_deterministic(ledger: Ledger, name: str, index: int, result: Result, store: KeyValueStore) -> None:
    """A command yields the same result and values on every server and in every incarnation."""
    first = ledger.applied[index]
    values = tuple([store.get(key) for key in first.keys])
    if result != first.result or values != first.values:
        reason = f"{name} applied entry {index}: {_outcome(result)}; others: {_outcome(first.result)}"
        violated(commands_are_deterministic, reason, [name], index)


# Sessions


def writes_take_effect_once(ledger: Ledger, name: str, applied: AppliedCommand) -> None:
    """A duplicate write changes nothing (thesis 6.3).

    It returns the original result, or SUPERSEDED if its client has written since. Called once per index, in order, for
    the first server that applies it.
    """
    if ledger.is_retry(applied):
        _must_change_nothing(ledger, name, applied)
    elif applied.result.status is Decision.SUPERSEDED:
        latest = ledger.sequences.get(applied.client_id, 0)
        reason = (
            f"{name} rejected write {applied.sequence} of {applied.client_id} as superseded, but the latest is {latest}"
        )
        violated(writes_take_effect_once, reason, [name])


def _must_change_nothing(ledger: Ledger, name: str, again: AppliedCommand) -> None:
    write = f"write {again.sequence} of {again.client_id}"
    first = ledger.writes.get((again.client_id, again.sequence), again)
    superseded = again.sequence < ledger.sequences[again.client_id]
    expected = Result(Decision.SUPERSEDED, 0) if superseded else first.result
    if again.result != expected:
        reason = f"{name} applied {write} at {first.log_index}: {_outcome(first.result)}; again at {again.log_index}"
        violated(
            writes_take_effect_once, f"{reason}: {_outcome(again.result)}", [name], first.log_index, again.log_index
        )
    if again.values != tuple(ledger.values.get(key) for key in again.keys):
        violated(writes_take_effect_once, f"{name} applied {write} again at {again.log_index}", [name], again.log_index)


# Responses


def acknowledged_is_committed(ledger: Ledger, name: str, index: int, term: int, required_index: int) -> None:
    """An acknowledged write is committed, and ordered after every index that clients saw before it began."""
    if index > ledger.commit_index or ledger.committed[index] != term:
        reason = f"{name} acknowledged entry {index} of term {term}, not committed"
        violated(acknowledged_is_committed, reason, [name], index)
    if index <= required_index:
        reason = f"{name} ordered a write at {index}, but clients had already seen index {required_index}"
        violated(acknowledged_is_committed, reason, [name], required_index)


def lease_reads_end_with_the_lease(ledger: Ledger, name: str, response: ClientResponse, at_s: float) -> None:
    """A lease read is served during the lease and expires with it (thesis 6.4.1)."""
    server = ledger.servers[name]
    if not server.clock.at(at_s) < response.until_s <= server.lease_until_s:
        reason = f"{name} served a lease read valid until {response.until_s}; its lease ends at {server.lease_until_s}"
        violated(lease_reads_end_with_the_lease, reason, [name])


def linearizable_reads_use_no_lease(ledger: Ledger, name: str, response: ClientResponse) -> None:
    """A linearizable read does not rely on a lease, which clock drift can break (thesis 6.4)."""
    if response.until_s != math.inf:
        reason = f"{name} served a linearizable read from a lease ending at {response.until_s}"
        violated(linearizable_reads_use_no_lease, reason, [name])


def reads_are_not_stale(
    ledger: Ledger, name: str, freshness: Freshness, served_index: int, required_index: int
) -> None:
    """A lease or linearizable read covers every index returned before it began (thesis 6.4)."""
    if freshness is not Freshness.STALE and served_index < required_index:
        reason = f"{name} answered a {freshness} read from index {served_index}; clients had seen {required_index}"
        violated(reads_are_not_stale, reason, [name], required_index)


def _outcome(result: Result) -> str:
    return f"{result.status.value}, {result.modify_index}"
