"""Invariants of joins, leaves, leadership transfers and snapshots."""

from __future__ import annotations

from typing import Any

import pytest

from bench.backends.simulated.requests import ClientCall
from bench.core.operations import Join, Leave, Request, TakeSnapshot
from node.raft import Configuration, EntryKind, TimeoutNow
from tests.unit.tools.fuzz_node.invariants.steps import ABC, assert_violated, disks, entries, entry, step
from tools.fuzz_node.invariants import Ledger, admin_requests
from tools.fuzz_node.invariants.ledger import Disk, ServerStep

FIRST = Configuration.first([("a", "a:1"), ("b", "b:1"), ("c", "c:1")])


def client_call(request: Request, *, required_index: int = 0) -> ClientCall:
    return ClientCall(1, "a", request, required_index, lambda response: None)


def committed(*configurations: Configuration) -> Ledger:
    """Return a ledger with these configurations committed from index 1 on."""
    entries = [entry(index, 1, each.encode(), EntryKind.CONFIGURATION) for index, each in enumerate(configurations, 1)]
    return Ledger(
        committed=[0, *(1 for _ in entries)],
        configurations=[(each.index, ABC) for each in entries],
        entries={(each.index, 1): (1, each) for each in entries},
    )


def transfer_to(recipient: str, **changed: Any) -> ServerStep:
    return step("a", messages=[TimeoutNow(sender="a", recipient=recipient, term=1)], **changed)


def test_detects_transfer_to_a_lagging_server() -> None:
    ledger, log = Ledger(disks=disks(b=(1, 1), c=(1,))), entries(1, 1)
    admin_requests.transfer_target_is_up_to_date(ledger, transfer_to("b", log=log))
    admin_requests.transfer_target_is_up_to_date(ledger, transfer_to("c", log=log, voters=("b", "c")))
    match = "a sends TimeoutNow to c, whose log ends at 1; its own ends at 2"
    assert_violated(admin_requests.transfer_target_is_up_to_date, ledger, transfer_to("c", log=log), match=match)
    ledger.wiped.add("c")
    admin_requests.transfer_target_is_up_to_date(ledger, transfer_to("c", log=log))


@pytest.mark.parametrize(("server", "address"), [("d", "d:1"), ("c", "c:2")])
def test_detects_uncommitted_join(server: str, address: str) -> None:
    ledger = committed(FIRST)
    admin_requests.join_is_committed(ledger, "a", client_call(Join("c", "c:1")), None)
    assert_violated(
        admin_requests.join_is_committed, ledger, "a", client_call(Join(server, address)), None, match="never commit"
    )


def test_detects_uncommitted_leave() -> None:
    left = client_call(Leave("c"), required_index=1)
    admin_requests.leave_is_committed(committed(FIRST, FIRST.without_server("c")), "a", left, None)
    assert_violated(
        admin_requests.leave_is_committed, committed(FIRST), "a", left, None, match="c left, but the change"
    )


def test_earlier_removal_does_not_satisfy_a_leave() -> None:
    ledger = committed(FIRST.without_server("c"), FIRST)
    left = client_call(Leave("c"), required_index=2)
    assert_violated(admin_requests.leave_is_committed, ledger, "a", left, None, match="c left, but the change")


@pytest.mark.parametrize("index", [4, 8])
def test_detects_unpersisted_or_outdated_snapshot(index: int) -> None:
    ledger, request = Ledger(disks={"a": Disk(snapshot_index=7)}), client_call(TakeSnapshot())
    request.applied_index = 5
    admin_requests.snapshot_is_durable(ledger, "a", request, 7)
    assert_violated(
        admin_requests.snapshot_is_durable, ledger, "a", request, index, match=f"a snapshot at index {index}"
    )
