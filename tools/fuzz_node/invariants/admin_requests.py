"""Invariants of admin requests: joins, leaves, leadership transfers and snapshots."""

from collections.abc import Callable, Mapping
from typing import Any

from bench.backends.simulated.requests import ClientCall
from bench.core.operations import Join, Leave, TakeSnapshot
from node.raft import Suffrage, TimeoutNow
from tools.fuzz_node.invariants.ledger import Disk, Ledger, ServerStep
from tools.fuzz_node.invariants.violation import violated


def join_is_committed(ledger: Ledger, name: str, request: ClientCall, value: Any) -> None:
    """A committed configuration has the joined server as a voter at the requested address."""
    join = request.request
    assert isinstance(join, Join)
    for configuration in ledger.configurations_since(request.required_index):
        server = configuration.get(join.node)
        if server is not None and server.address == join.address and server.suffrage is Suffrage.VOTER:
            return
    reason = f"{name} acknowledged that {join.node} joined at {join.address}, but the change was never committed"
    violated(join_is_committed, reason, [name])


def leave_is_committed(ledger: Ledger, name: str, request: ClientCall, value: Any) -> None:
    """A committed configuration without the server was active at some point during the request."""
    leave = request.request
    assert isinstance(leave, Leave)
    since = ledger.configurations_since(request.required_index)
    if all(configuration.get(leave.node) is not None for configuration in since):
        reason = f"{name} acknowledged that {leave.node} left, but the change was never committed"
        violated(leave_is_committed, reason, [name])


def transfer_target_is_up_to_date(ledger: Ledger, step: ServerStep) -> None:
    """A leader sends TimeoutNow only to an up-to-date server (thesis 3.10). Removed leaders are exempt."""
    for message in step.effects.messages:
        if not isinstance(message, TimeoutNow) or step.name not in step.voters or message.recipient in ledger.wiped:
            continue
        disk = ledger.disks.get(message.recipient, Disk())
        log = step.log
        if disk.term <= step.term and not disk.holds(log.last_index, log.last_term):
            reason = f"{step.name} sends TimeoutNow to {message.recipient}, whose log ends at {disk.last_index}"
            violated(
                transfer_target_is_up_to_date,
                f"{reason}; its own ends at {log.last_index}",
                [step.name, message.recipient],
                log.last_index,
            )


def snapshot_is_durable(ledger: Ledger, name: str, request: ClientCall, value: Any) -> None:
    """A requested snapshot is durable and covers all entries applied before the request."""
    index = ledger.disks[name].snapshot_index
    if not request.applied_index <= value <= index:
        reason = f"{name} reports a snapshot at index {value}, requested at index {request.applied_index}"
        violated(snapshot_is_durable, f"{reason}; the snapshot on its disk ends at {index}", [name], index)


BY_REQUEST_TYPE: Mapping[type, Callable[[Ledger, str, ClientCall, Any], None]] = {
    Join: join_is_committed,
    Leave: leave_is_committed,
    TakeSnapshot: snapshot_is_durable,
}
