"""What operators are promised: what "done" means for a change of members, a transfer of leadership and a snapshot."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from bench.core.operations import Join, Leave, TakeSnapshot
from bench.simulated.invariants.ledger import Disk, Ledger, Step
from bench.simulated.invariants.violation import violated
from bench.simulated.requests import ClientCall
from node.raft import Suffrage, TimeoutNow


def joined_is_a_voter(ledger: Ledger, name: str, request: ClientCall, value: Any) -> None:
    """A server that joined is a voter at the address that was asked for, in a committed configuration."""
    join = request.request
    assert isinstance(join, Join)
    for configuration in ledger.configurations_since(request.required_index):
        server = configuration.get(join.node)
        if server is not None and server.address == join.address and server.suffrage is Suffrage.VOTER:
            return
    violated(
        joined_is_a_voter, f"{name} says that {join.node} at {join.address} is in; that was never committed", [name]
    )


def who_left_is_gone(ledger: Ledger, name: str, request: ClientCall, value: Any) -> None:
    """A server that left is missing from a committed configuration that was in force since."""
    leave = request.request
    assert isinstance(leave, Leave)
    since = ledger.configurations_since(request.required_index)
    if all(configuration.get(leave.node) is not None for configuration in since):
        violated(who_left_is_gone, f"{name} says that {leave.node} is gone; that was never committed", [name])


def who_takes_over_has_everything(ledger: Ledger, step: Step) -> None:
    """Thesis 3.10: a leader brings its successor up to date before it tells it to stand; otherwise nobody may elect it.
    One that is no voter any more leaves to whom it can."""
    for message in step.effects.messages:
        if not isinstance(message, TimeoutNow) or step.name not in step.voters or message.recipient in ledger.wiped:
            continue
        disk, log = ledger.disks.get(message.recipient, Disk()), step.log
        if disk.term <= step.term and not disk.holds(log.last_index, log.last_term):
            words = f"{step.name} tells {message.recipient} to stand, which has entries to {disk.last_index}"
            violated(
                who_takes_over_has_everything,
                f"{words}; its own log has {log.last_index}",
                [step.name, message.recipient],
                log.last_index,
            )


def snapshot_is_there(ledger: Ledger, name: str, request: ClientCall, value: Any) -> None:
    """A snapshot that was asked for is durable, and includes all that the server had applied when it was asked."""
    index = ledger.disks[name].snapshot_index
    if not request.applied_index <= value <= index:
        words = f"{name} says that it has a snapshot of {value}, asked at {request.applied_index}; its disk has {index}"
        violated(snapshot_is_there, words, [name], index)


ON_DONE: Mapping[type, Callable[[Ledger, str, ClientCall, Any], None]] = {
    Join: joined_is_a_voter,
    Leave: who_left_is_gone,
    TakeSnapshot: snapshot_is_there,
}
