"""Changes, hand-overs and snapshots that are told as done and are not."""

from __future__ import annotations

from typing import Any

import pytest

from bench.core.operations import Join, Leave, Request, TakeSnapshot
from bench.simulated.invariants import Ledger, operators
from bench.simulated.invariants.ledger import Disk, Step
from bench.simulated.requests import ClientCall
from node.raft import Configuration, EntryKind, TimeoutNow
from tests.unit.bench.simulated.invariants.steps import ABC, assert_violated, disks, entries, entry, step

FIRST = Configuration.first([("a", "a:1"), ("b", "b:1"), ("c", "c:1")])


def asked(question: Request, *, required_index: int = 0) -> ClientCall:
    return ClientCall(1, "a", question, required_index, lambda request, told: None)


def committed(*configurations: Configuration) -> Ledger:
    """One after the other, from entry 1 on."""
    entries = [entry(index, 1, each.encode(), EntryKind.CONFIGURATION) for index, each in enumerate(configurations, 1)]
    return Ledger(
        committed=[0, *(1 for _ in entries)],
        configurations=[(each.index, ABC) for each in entries],
        entries={(each.index, 1): (1, each) for each in entries},
    )


def tells(recipient: str, **changed: Any) -> Step:
    return step("a", messages=[TimeoutNow(sender="a", recipient=recipient, term=1)], **changed)


def test_a_hand_over_to_who_lacks_entries_is_seen() -> None:
    ledger, log = Ledger(disks=disks(b=(1, 1), c=(1,))), entries(1, 1)
    operators.transfer_target_is_up_to_date(ledger, tells("b", log=log))
    operators.transfer_target_is_up_to_date(ledger, tells("c", log=log, voters=("b", "c")))
    match = "a sends TimeoutNow to c, whose log ends at 1; its own ends at 2"
    assert_violated(operators.transfer_target_is_up_to_date, ledger, tells("c", log=log), match=match)
    ledger.wiped.add("c")
    operators.transfer_target_is_up_to_date(ledger, tells("c", log=log))


@pytest.mark.parametrize(("server", "address"), [("d", "d:1"), ("c", "c:2")])
def test_a_join_that_was_never_committed_is_seen(server: str, address: str) -> None:
    ledger = committed(FIRST)
    operators.join_is_committed(ledger, "a", asked(Join("c", "c:1")), None)
    assert_violated(operators.join_is_committed, ledger, "a", asked(Join(server, address)), None, match="never commit")


def test_a_leave_that_was_never_committed_is_seen() -> None:
    left = asked(Leave("c"), required_index=1)
    operators.leave_is_committed(committed(FIRST, FIRST.without_server("c")), "a", left, None)
    assert_violated(operators.leave_is_committed, committed(FIRST), "a", left, None, match="c left; that was never")


def test_who_left_before_it_was_asked_for_and_came_back_is_not_gone() -> None:
    ledger = committed(FIRST.without_server("c"), FIRST)
    left = asked(Leave("c"), required_index=2)
    assert_violated(operators.leave_is_committed, ledger, "a", left, None, match="c left; that was never")


@pytest.mark.parametrize("index", [4, 8])
def test_a_snapshot_that_is_not_on_the_disk_or_lacks_what_was_applied_is_seen(index: int) -> None:
    ledger, request = Ledger(disks={"a": Disk(snapshot_index=7)}), asked(TakeSnapshot())
    request.applied_index = 5
    operators.snapshot_is_durable(ledger, "a", request, 7)
    assert_violated(operators.snapshot_is_durable, ledger, "a", request, index, match=f"a snapshot of {index}")
