"""Raft's safety properties, for the tests with random schedules."""

from __future__ import annotations

from node.raft import Entry, FlowLimits, Raft
from tests.unit.node.raft.harness import Network

TINY = FlowLimits(entries_per_message=3, entries_in_flight=8, snapshot_chunk_bytes=1, snapshot_bytes_in_flight=2)
"""Small enough that every limit is reached."""


def leaders(network: Network) -> list[Raft]:
    return [node for node in network.nodes.values() if network.now < node.lease_until_s]


def check(network: Network) -> None:
    assert all(len(names) == 1 for names in network.leaders_of_term.values())
    assert len(leaders(network)) <= 1
    seen: dict[tuple[int, int], Entry] = {}
    for node in network.nodes.values():
        for entry in node.log.between(node.log.first_index, node.log.last_index):
            assert seen.setdefault((entry.index, entry.term), entry) == entry
    for entries in network.applied.values():
        assert entries == network.applied_anywhere[: len(entries)]
