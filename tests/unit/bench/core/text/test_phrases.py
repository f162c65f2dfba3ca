"""Descriptions of operations, and error messages for a missing leader and for unsuccessful requests."""

from __future__ import annotations

import re
from typing import ClassVar

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.core.errors import NoSuchNodeError, WaitTimeoutError
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.text.phrases import ElectionBlockers, cited_operation, describe_blockers, no_node_has_role
from bench.core.values import quoted
from bench.workloads.key_value.requests import Delete, Freshness, Get, GetAll, Put, not_served
from faults.cuts import between, isolate, split
from faults.links import Link
from tests.plans import plan

NODES = ("n1", "n2", "n3", "n4", "n5")


@pytest.mark.parametrize(
    ("blockers", "expected"),
    [
        (ElectionBlockers(), ""),
        (ElectionBlockers(paused=["n1"], down=["n2"]), "n1 is paused, n2 is down"),
        (ElectionBlockers(cut=sorted(isolate("n2", NODES[:3]))), "n2 is cut off from n1 and n3"),
        (
            ElectionBlockers(cut=sorted(split(NODES[:2], NODES[2:]))),
            "n1 and n2 are cut off from n3, n4 and n5",
        ),
        (ElectionBlockers(cut=[Link("n1", "n2")]), "n1 is cut off from n2"),
        (ElectionBlockers(down=["n1"], cut=sorted(isolate("n1", NODES[:2]))), "n1 is down and cut off from n2"),
        (
            ElectionBlockers(["n1"], ["n2"], sorted(between("n3", "n4") | between("n3", "n5"))),
            "n1 is paused, n2 is down, n3 is cut off from n4 and n5",
        ),
    ],
)
def test_blockers_are_grouped_and_each_pair_appears_once(blockers: ElectionBlockers, expected: str) -> None:
    assert describe_blockers(blockers) == expected


@pytest.mark.parametrize(
    ("blockers", "expected"),
    [
        (ElectionBlockers(), "there is no follower right now; try again, or name one of n1, n2"),
        (
            ElectionBlockers(paused=["n1"]),
            "there is no follower right now: n1 is paused; use `resume`, or name one of n1, n2",
        ),
        (
            ElectionBlockers(["n1"], ["n2"], [Link("n1", "n2")]),
            "there is no follower right now: n1 is paused and cut off from n2, n2 is down; "
            "use `resume`, `restart` or `heal`, or name one of n1, n2",
        ),
    ],
)
def test_missing_role_error_suggests_healing_commands(blockers: ElectionBlockers, expected: str) -> None:
    assert no_node_has_role("follower", NODES[:2], blockers) == expected


def test_missing_leader_error_lists_active_faults() -> None:
    with SimulatedCluster(plan(5, seed=1)) as cluster:
        leader = cluster.wait_for_leader()
        first, second, third, fourth = (node for node in cluster.nodes if node != leader)
        cluster.network.cut(between(third, fourth))
        cluster.kill(leader)
        cluster.pause(first)
        cluster.kill(second)
        with pytest.raises(WaitTimeoutError, match=f"{third} is cut off from {fourth}$"):
            cluster.wait_for_leader(timeout_s=5)
        with pytest.raises(NoSuchNodeError) as raised:
            cluster.resolve("leader")
        message = str(raised.value)
        dead = " and ".join(sorted([leader, second]))
        assert all(part in message for part in (f"{dead} are down", f"{first} is paused")), message
        assert f"{third} is cut off from {fourth}; use `resume`, `restart` or `heal`, or name one of n1, n2" in message


@pytest.mark.parametrize(
    ("sent", "response", "expected"),
    [
        (Delete("k"), Response(Outcome.FAILED, "key not found"), "there is no key k"),
        (
            Put("k", "v"),
            Response(Outcome.FAILED, "no leader", message="Nobody leads."),
            "n1 refused: Nobody leads (n2 is down); nothing was changed, so retry after `heal`, or with another --node",
        ),
        (
            Get("k", Freshness.LINEARIZABLE),
            Response(Outcome.FAILED, "no leader"),
            "n1 refused the read: no leader (n2 is down); try another node with --node, "
            "or read n1's own copy with --consistency default",
        ),
        (
            Get("k"),
            Response(Outcome.UNKNOWN, "ResponseError: BUSY"),
            "n1 did not serve the read: ResponseError: BUSY (n2 is down); try another node with --node",
        ),
        (
            Put("k", "v"),
            Response(Outcome.UNKNOWN, "ReadTimeout"),
            "n1 did not confirm: ReadTimeout (n2 is down); put k = v may or may not have happened, "
            "check with: python -m bench get k --consistency consistent",
        ),
    ],
)
def test_request_error_states_whether_it_took_effect(sent: Request, response: Response, expected: str) -> None:
    assert not_served(Operation(0, "n1", sent, response, 0, 1), "n2 is down") == expected


@pytest.mark.parametrize(("found", "shown"), [({"z": "old"}, "z = old"), ({}, "z has no value")])
def test_a_wrong_read_of_many_keys_begins_with_the_wrong_one(found: dict[str, str], shown: str) -> None:
    response = Response(Outcome.OK, result=dict.fromkeys("abcde", "1") | found)
    read = Operation(0, "n1", GetAll(tuple("abcdez")), response, 0, 0)
    expected = f"to n1: get z, a, b, c and 2 more: ok, {shown}"
    assert cited_operation(read, [read], ["z"]) == expected


def padded(middle: str) -> str:
    return 40 * "x" + middle + 40 * "x"


def test_each_long_key_and_value_of_one_operation_shows_its_own_middle() -> None:
    result = {padded("key-a"): padded("17104"), padded("key-b"): padded("27250")}
    read = Operation(0, "n1", GetAll(tuple(result)), Response(Outcome.OK, result=result), 0, 0)
    _, request, response = cited_operation(read, [read]).split(": ")
    assert re.findall(r"y-[ab]", request) == ["y-a", "y-b"]
    assert re.findall(r"y-[ab]|\d{5}", response) == ["y-a", "17104", "y-b", "27250"]


def test_long_values_that_differ_in_two_places_look_different() -> None:
    values = [padded(first + 30 * "x" + second) for first, second in ("11", "21", "12")]
    assert len({quoted(value, *values) for value in values}) == len(values)


class Payment(Request, frozen=True):
    function: ClassVar[str] = "pay"
    accounts: tuple[str, ...]

    @property
    def objects(self) -> tuple[str, ...]:
        return self.accounts


@pytest.mark.parametrize("accounts", ["ab", "abcde"])
def test_a_result_with_other_names_than_its_objects_is_shown_as_it_is(accounts: str) -> None:
    payment = Operation(0, "n1", Payment(tuple(accounts)), Response(Outcome.OK, result={"fee": 5}), 0, 0)
    assert cited_operation(payment, [payment], payment.request.objects).endswith(": ok, fee = 5")
