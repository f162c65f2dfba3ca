"""Completion and failure of pending requests."""

from __future__ import annotations

import math

from node.client_requests import Consistency, Read
from node.errors import LeadershipLostError, OverwrittenError
from node.pending import Pending
from node.raft import Entry, EntryKind, LogPosition, ReadReady


def test_read_waits_until_read_index_is_applied() -> None:
    """Thesis 6.4, step 4: the store may lag behind a confirmed read index."""
    pending = Pending()
    pending.await_confirmation(1, Read(("k",), Consistency.CONSISTENT), "by heartbeats")
    pending.confirm([ReadReady(ticket=1, index=5)])
    pending.await_applied(5, Read(("k",), Consistency.LEADER), "by lease")
    for last_applied, answered in ((4, []), (5, ["by heartbeats", "by lease"])):
        pending.serve_reads(LogPosition(last_applied, 1), lambda keys: keys, math.inf, now=0.0)
        assert [response.to for response in pending.take_responses()] == answered


def test_overwritten_write_is_not_acknowledged() -> None:
    """An entry is identified by index and term together (§5.3)."""
    pending = Pending()
    pending.await_commit(LogPosition(5, 1), "me", now=0.0)
    pending.complete_write(Entry(5, 2, EntryKind.COMMAND, b""), "done", now=1.0)
    (response,) = pending.take_responses()
    assert isinstance(response.error, OverwrittenError)
    assert pending.take_latencies() == []


def test_reads_are_confirmed_individually() -> None:
    pending = Pending()
    for ticket in (1, 2):
        pending.await_confirmation(ticket, Read(("k",), Consistency.CONSISTENT), ticket)
    pending.confirm([ReadReady(ticket=1, index=5), ReadReady(ticket=2, index=None)])
    pending.serve_reads(LogPosition(5, 1), lambda keys: keys, math.inf, now=0.0)
    assert {response.to: response.error is None for response in pending.take_responses()} == {1: True, 2: False}


def test_leadership_loss_fails_linearizable_reads() -> None:
    """The term's no-op may never commit. Reads that allow stale data are still served."""
    pending = Pending()
    for consistency in Consistency:
        pending.await_applied(5, Read(("k",), consistency), consistency)
    pending.lose_leadership()
    refused = [response.to for response in pending.take_responses() if isinstance(response.error, LeadershipLostError)]
    assert refused == [Consistency.CONSISTENT, Consistency.LEADER]
    pending.serve_reads(LogPosition(5, 1), lambda keys: keys, -math.inf, now=0.0)
    assert [response.to for response in pending.take_responses()] == [Consistency.DEFAULT]
