"""Client requests that are waiting for a response. No I/O.

Responses are held until the server publishes its status, because a "not leader" response redirects the client to the
leader named in that status.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from node.client_requests import ClientResponse, Consistency, Read
from node.errors import LeadershipLostError, OverwrittenError
from node.raft import Entry, LogPosition, ReadReady


class _Proposal(NamedTuple):
    position: LogPosition
    proposed_at_s: float
    to: Any


class Pending:
    """The client writes and reads that await a response. In all methods, `to` is an opaque handle for the client."""

    def __init__(self) -> None:
        self._proposals: dict[int, _Proposal] = {}
        self._confirmations: dict[int, tuple[Read, Any]] = {}
        self.reads: list[tuple[int, Read, Any]] = []
        """Reads as (index, read, client). Each waits until its index is applied."""
        self.responses: list[ClientResponse] = []
        self.waited_s: list[float] = []
        """Latencies of the writes committed since the last `take_latencies`."""

    def answer(self, to: Any, value: Any, position: LogPosition | None = None, until_s: float = math.inf) -> None:
        self.responses.append(ClientResponse(to, value, None, until_s, position))

    def refuse(self, to: Any, error: Exception) -> None:
        self.responses.append(ClientResponse(to, None, error))

    def take_responses(self) -> list[ClientResponse]:
        responses, self.responses = self.responses, []
        return responses

    def take_latencies(self) -> list[float]:
        waited_s, self.waited_s = self.waited_s, []
        return waited_s

    def await_commit(self, position: LogPosition, to: Any, now: float) -> None:
        self._proposals[position.index] = _Proposal(position, now, to)

    def complete_write(self, entry: Entry, result: Any, now: float) -> None:
        """Respond to the client that waits for the applied `entry`.

        If the terms differ, the client's write was overwritten.
        """
        proposal = self._proposals.pop(entry.index, None)
        if proposal is None:
            return
        if proposal.position.term != entry.term:
            self.refuse(proposal.to, OverwrittenError(f"another leader's entry was committed at index {entry.index}"))
            return
        self.answer(proposal.to, result, proposal.position)
        self.waited_s.append(now - proposal.proposed_at_s)

    def await_confirmation(self, ticket: int, read: Read, to: Any) -> None:
        self._confirmations[ticket] = read, to

    def await_applied(self, index: int, read: Read, to: Any) -> None:
        self.reads.append((index, read, to))

    def confirm(self, reads: Iterable[ReadReady]) -> None:
        """Queue ReadIndex reads until their index is applied, or fail them if leadership could not be confirmed."""
        for ready in reads:
            read, to = self._confirmations.pop(ready.ticket)
            if ready.index is None:
                self.refuse(to, LeadershipLostError("leadership was lost before the read was confirmed"))
            else:
                self.await_applied(ready.index, read, to)

    def serve_reads(
        self, applied: LogPosition, values: Callable[[tuple[str, ...]], Any], lease_until_s: float, now: float
    ) -> None:
        """Serve each read whose index is applied (thesis 6.4, step 4).

        Lease reads check the lease again, because it may have expired during an fsync or a pause.
        """
        waiting, self.reads = self.reads, []
        for index, read, to in waiting:
            by_lease = read.consistency is Consistency.LEADER
            if index > applied.index:
                self.reads.append((index, read, to))
            elif by_lease and now >= lease_until_s:
                self.refuse(to, LeadershipLostError("the lease expired before the read could be answered"))
            else:
                self.answer(to, values(read.keys), applied, lease_until_s if by_lease else math.inf)

    def lose_leadership(self) -> None:
        """Fail waiting lease reads, linearizable reads and writes. The outcome of those writes is unknown.

        The reads could otherwise wait forever for this leader's no-op entry to commit.
        """
        error = LeadershipLostError("leadership was lost before the request completed; it may or may not take effect")
        reads = [(read, to) for _, read, to in self.reads if read.consistency is not Consistency.DEFAULT]
        for to in [*(proposal.to for proposal in self._proposals.values()), *(to for _, to in reads)]:
            self.refuse(to, error)
        self._proposals.clear()
        self.reads = [waiting for waiting in self.reads if waiting[1].consistency is Consistency.DEFAULT]

    def interrupt(self, to: Any) -> None:
        """Respond to the client `to` that the node is going down, and that its request may or may not take effect."""
        error = LeadershipLostError("the node went down before the request completed; it may or may not take effect")
        self.refuse(to, error)

    def fail_all(self) -> None:
        """Fail all pending requests at shutdown."""
        proposed = [proposal.to for proposal in self._proposals.values()]
        for to in [*proposed, *(to for _, to in self._confirmations.values()), *(to for _, _, to in self.reads)]:
            self.interrupt(to)
