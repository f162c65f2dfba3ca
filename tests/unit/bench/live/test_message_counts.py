from __future__ import annotations

from collections.abc import Mapping

from bench.live.message_counts import MessageCounts
from faults.links import CLIENT, Address, Link, Route

N1_N2 = Link("n1", "n2")
TO_N2, TO_N3, DIRECT = (Address("127.0.0.1", port) for port in (17000, 17001, 7002))
LISTENS = {N1_N2: TO_N2, Link("n1", "n3"): TO_N3, Link("n3", "n2"): Address("127.0.0.1", 17002)}


class Nodes:
    """Fake message counts per node. A missing node is unresponsive."""

    def __init__(self) -> None:
        self.counts: dict[str, Mapping[Address, int]] = {}
        self.traffic = MessageCounts(self.counts.get, [Route(link, listen, DIRECT) for link, listen in LISTENS.items()])


def test_count_accumulates_across_restarts() -> None:
    nodes = Nodes()
    nodes.counts["n1"] = {TO_N2: 5}
    nodes.traffic.read("n1")
    nodes.traffic.end_incarnation("n1")
    nodes.counts["n1"] = {TO_N2: 2, TO_N3: 9}
    assert nodes.traffic.totals([N1_N2]) == {N1_N2: 7}


def test_unresponsive_node_keeps_its_last_count() -> None:
    nodes = Nodes()
    nodes.counts["n1"] = {TO_N2: 5}
    nodes.traffic.read("n1")
    del nodes.counts["n1"]
    assert nodes.traffic.totals([N1_N2]) == {N1_N2: 5}
    nodes.traffic.end_incarnation("n1")
    assert nodes.traffic.totals([N1_N2]) == {N1_N2: 5}


def test_unused_link_counts_zero_and_client_links_are_omitted() -> None:
    nodes = Nodes()
    nodes.counts["n1"] = {}
    assert nodes.traffic.totals([N1_N2, Link(CLIENT, "n1")]) == {N1_N2: 0}


def test_messages_that_bypass_a_link_are_not_counted() -> None:
    nodes = Nodes()
    nodes.counts["n1"] = {DIRECT: 7, TO_N3: 3}
    nodes.counts["n3"] = {TO_N2: 2}
    assert list(nodes.traffic.totals([N1_N2, Link("n1", "n3"), Link("n3", "n2")]).values()) == [0, 3, 0]
    for node in ("n1", "n3"):
        nodes.traffic.end_incarnation(node)
    nodes.counts.clear()
    assert list(nodes.traffic.totals([N1_N2, Link("n1", "n3"), Link("n3", "n2")]).values()) == [0, 3, 0]
