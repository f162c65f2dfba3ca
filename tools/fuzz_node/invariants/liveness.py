"""Invariants against message storms and dropped requests. `bench.checkers.outages.liveness` checks progress."""

from node.client_requests import ClientRequest, Consistency, MakeSnapshot, Read, TransferLeadership
from node.raft import Role
from tools.fuzz_node.invariants.ledger import Ledger
from tools.fuzz_node.invariants.violation import violated

MAX_IDLE_STEPS = 20_000
"""Limit on an idle server's message-sending steps per `STORM_WINDOW_S`. A correct server takes hundreds, or
thousands after a held link heals."""


def no_message_storms(ledger: Ledger, name: str) -> None:
    """An idle server sends a bounded number of messages. A message loop would stall the simulation."""
    server = ledger.servers[name]
    if server.sends_without_progress > MAX_IDLE_STEPS:
        reason = f"{name} has sent messages {server.sends_without_progress} times since {server.window_start_s:.3f}"
        violated(no_message_storms, f"{reason} without new entries or client requests", [name])


def no_needless_timeouts(ledger: Ledger, name: str, request: ClientRequest, busy: bool) -> None:
    """A request times out only if the server is waiting for other nodes.

    A leader may wait for its followers, and a former leader for its successor. Stale reads and snapshots are local. A
    `busy` server may not have read the request yet.
    """
    is_leader = ledger.servers[name].role is Role.LEADER
    is_stale_read = isinstance(request, Read) and request.consistency is Consistency.DEFAULT
    is_local = is_stale_read or isinstance(request, MakeSnapshot)
    may_wait = not is_local and (is_leader or isinstance(request, TransferLeadership))
    if not busy and not may_wait:
        reason = f"{name}, {'the' if is_leader else 'not the'} leader, has never answered {request}"
        violated(no_needless_timeouts, reason, [name], since_s=0.0)


def requests_eventually_complete(name: str, request: ClientRequest) -> None:
    """A running server answers every request once all faults have healed."""
    violated(requests_eventually_complete, f"{name} has not answered {request}", [name], since_s=0.0)
