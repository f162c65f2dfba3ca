"""State machines, sessions, and the log positions behind responses.

The values that clients receive are checked after the run, by `bench.checkers.CLIENTS`.
"""

from __future__ import annotations

import math

from bench.core.operations import (
    Freshness,
)
from bench.simulated.invariants.ledger import Ledger, Performed
from bench.simulated.invariants.violation import violated
from node.machine.kv import Decision, KeyValueStore, Result
from node.server import ClientResponse

# State machines


def contents_agree(ledger: Ledger, name: str, index: int, content: bytes) -> None:
    """State Machine Safety for the content, not only for the entries applied. A snapshot carries the hash chain of the
    entries, so a server that restored the chain and lost every value would still pass the trace rule
    `state_machine_safety`. `content` is the checksum of what the server holds."""
    if ledger.contents.get(index, content) != content:
        violated(contents_agree, f"{name} holds something else after index {index} than others did", [name], index)


def commands_have_one_result(ledger: Ledger, name: str, index: int, result: Result, store: KeyValueStore) -> None:
    """State Machine Safety for results and for the values of keys: the same on every server and in all its lives,
    whether it had the earlier entries from its log or from a snapshot."""
    first = ledger.performed[index]
    if (result, tuple([store.get(key) for key in first.keys])) != (first.result, first.values):
        words = f"{name} made of entry {index}: {_outcome(result)}; others: {_outcome(first.result)}"
        violated(commands_have_one_result, words, [name], index)


# Sessions


def writes_take_effect_once(ledger: Ledger, name: str, done: Performed) -> None:
    """Thesis 6.3: a write of the same client and sequence that stands in the log again changes nothing, and its result
    is that of the first time, or SUPERSEDED once its client has written something later.

    Called once for each index, in order, for the server that performs it first.
    """
    if ledger.repeats(done):
        _must_change_nothing(ledger, name, done)
    elif done.result.status is Decision.SUPERSEDED:
        latest = ledger.sequences.get(done.client_id, 0)
        words = f"{name} took write {done.sequence} of {done.client_id} for one from before its write {latest}"
        violated(writes_take_effect_once, words, [name])


def _must_change_nothing(ledger: Ledger, name: str, again: Performed) -> None:
    write = f"write {again.sequence} of {again.client_id}"
    first = ledger.writes.get((again.client_id, again.sequence), again)
    superseded = again.sequence < ledger.sequences[again.client_id]
    if again.result != (Result(Decision.SUPERSEDED, 0) if superseded else first.result):
        words = f"{name} made of {write} at {first.log_index}: {_outcome(first.result)}; again at {again.log_index}"
        violated(
            writes_take_effect_once, f"{words}: {_outcome(again.result)}", [name], first.log_index, again.log_index
        )
    if again.values != tuple(ledger.values.get(key) for key in again.keys):
        violated(writes_take_effect_once, f"{name} did {write} again at {again.log_index}", [name], again.log_index)


# Responses


def acknowledged_is_committed(ledger: Ledger, name: str, index: int, term: int, required_index: int) -> None:
    """What is acknowledged is committed (durability), and stands after all that was known when it was asked for
    (linearizability of writes)."""
    if index > ledger.commit_index or ledger.committed[index] != term:
        violated(
            acknowledged_is_committed, f"{name} acknowledged entry {index} of term {term}, not committed", [name], index
        )
    if index <= required_index:
        violated(
            acknowledged_is_committed,
            f"{name} put a write at {index} that was asked for after {required_index}",
            [name],
            required_index,
        )


def lease_reads_end_with_the_lease(ledger: Ledger, name: str, answer: ClientResponse, at_s: float) -> None:
    """Thesis 6.4.1: a lease read is answered while the lease holds, and expires with it."""
    server = ledger.servers[name]
    if not server.clock.at(at_s) < answer.until_s <= server.lease_until_s:
        words = f"{name} answered a read by its lease until {answer.until_s}; it has one to {server.lease_until_s}"
        violated(lease_reads_end_with_the_lease, words, [name])


def linearizable_reads_rest_on_no_clock(ledger: Ledger, name: str, answer: ClientResponse) -> None:
    """Thesis 6.4: who asks for a round of heartbeats is not answered by a lease, which clocks could make too long."""
    if answer.until_s != math.inf:
        violated(linearizable_reads_rest_on_no_clock, f"{name} answered by a lease, until {answer.until_s}", [name])


def reads_are_not_stale(
    ledger: Ledger, name: str, freshness: Freshness, served_index: int, required_index: int
) -> None:
    """Linearizability of reads, by log index: a read that its client wants to be fresh sees whatever any client had
    been told before (thesis 6.4)."""
    if freshness is not Freshness.STALE and served_index < required_index:
        words = f"{name} answered a {freshness} read from index {served_index}; {required_index} was known before it"
        violated(reads_are_not_stale, words, [name], required_index)


def _outcome(result: Result) -> str:
    return f"{result.status.value}, {result.modify_index}"
