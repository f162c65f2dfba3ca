"""The phrases of requests and of the actions of a schedule."""

from __future__ import annotations

import pytest

from bench.core.operations import Join, Leave, Request, TakeSnapshot, Transfer
from bench.core.schedule import Admin, AnyAction, Clients
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from faults.kinds import (
    Bandwidth,
    ClockDrift,
    Crash,
    Cut,
    Delay,
    FullDisk,
    JoinAtWrongAddress,
    MessageFaults,
    Move,
    Pause,
    SlowDisk,
)
from faults.links import Mode


@pytest.mark.parametrize(
    ("client_request", "phrase"),
    [
        (Put("k3", "7"), "put k3 = 7"),
        (Put("k3", "7", client_id="client-2", sequence=4), "put k3 = 7 (write 4)"),
        (Get("k3", Freshness.LINEARIZABLE), "linearizable get k3"),
        (Cas("k3", "7", 4), "put k3 = 7 if its index is 4"),
        (Delete("k3", 4), "delete k3 if its index is 4"),
        (SetAll((Item("a", "1"), Item("b", "2", 0))), "put a = 1; put b = 2 if its index is 0"),
        (DeleteAll((Item("a"), Item("b", None, 3))), "delete a, b if its index is 3"),
        (GetAll(("a", "b")), "get a, b"),
        (Join("n4"), "join n4"),
        (Join("n4", "n4:7"), "join n4 at n4:7"),
        (Transfer(), "transfer"),
        (TakeSnapshot(), "snapshot"),
        (Put("k3", "7" * 300), f"put k3 = {'7' * 20}... (300 characters)"),
    ],
)
def test_a_request_has_a_phrase(client_request: Request, phrase: str) -> None:
    assert client_request.describe_with_sequence() == phrase


@pytest.mark.parametrize(
    ("fault", "phrase"),
    [
        (Pause(at_s=6.6, for_s=0.8, node="n2"), "n2 is paused for 0.8 s"),
        (Crash(at_s=1, for_s=2, node="leader"), "the leader is killed for 2 s"),
        (
            Crash(at_s=1, for_s=2, node="n1", during_fsync=True),
            "n1 is killed during its next fsync for 2 s",
        ),
        (FullDisk(at_s=1, for_s=2, node="n1"), "n1 is out of disk space for 2 s"),
        (
            JoinAtWrongAddress(at_s=1, for_s=2, node="n1"),
            "n1 is joined at a wrong address for 2 s",
        ),
        (Admin(at_s=1, for_s=2, node="leader", request=Leave("n1")), "the leader gets the request: leave n1 for 2 s"),
        (SlowDisk(at_s=1, for_s=2, node="n1", latency_ms=30), "n1 is slowed by 30 ms per fsync for 2 s"),
        (ClockDrift(at_s=1, for_s=2, node="n1", rate=0.9), "n1 is on a clock that runs at 0.9x speed for 2 s"),
        (
            MessageFaults(at_s=1, for_s=2, loss=0.5),
            "all links are noisy (50% lost, 0% duplicated, 0% reordered) for 2 s",
        ),
        (Move(at_s=1, for_s=2, node="n1"), "n1 is moved to another address for 2 s"),
        (
            Bandwidth(at_s=0, for_s=1, targets=("leader",), both_ways=False, rate_kib_s=4),
            "links from all other nodes to the leader are limited to 4 KiB/s for 1 s",
        ),
        (Clients(at_s=0, for_s=9, number=1), "1 client writes and reads for 9 s"),
        (
            Cut(at_s=0, for_s=1, sources=("n1", "n2"), mode=Mode.HOLD),
            "links between n1, n2 and all other nodes are cut (hold) for 1 s",
        ),
        (
            Delay(at_s=0, for_s=1, sources=("n1",), targets=("follower",), both_ways=False, latency_ms=30, jitter_ms=5),
            "links from n1 to a follower are delayed by 30 ms with 5 ms jitter for 1 s",
        ),
    ],
)
def test_a_fault_has_a_phrase(fault: AnyAction, phrase: str) -> None:
    assert str(fault) == f"at {fault.at_s:g} s {phrase}"
