"""The leaders of a sharded system, whose statuses each speak of one key only."""

from collections.abc import Callable, Mapping

from bench.core.status import DEFAULT_KEY, NodeStatus, leader_among

SAMPLE = (DEFAULT_KEY, *(f"k{number}" for number in range(1, 64)))
"""Enough keys that each of nine equal shards has one, except once in two hundred."""

ReadStatus = Callable[[str, str], NodeStatus | None]
"""Returns a node's status for a key, without a record in the timeline."""


class Shards:
    """One key of each shard, found by sampling. Without `read`, the system has no shards."""

    def __init__(self, read: ReadStatus | None) -> None:
        self._read = read
        self._keys: list[str] = []

    def leaders(self, statuses: Mapping[str, NodeStatus | None]) -> dict[str, str | None]:
        """Return the leader of one key of each shard. Only the nodes that have a status are queried."""
        read = self._read
        nodes = [node for node, status in statuses.items() if status]
        if read is None:
            return {}

        def leader_of(key: str) -> str | None:
            leader = leader_among(read(node, key) for node in nodes)
            return leader.name if leader else None

        if not self._keys and len(nodes) == len(statuses):
            first_keys: dict[str | None, str] = {}
            for key in SAMPLE:
                status = read(nodes[0], key)
                first_keys.setdefault(status.leader if status and status.leader else leader_of(key), key)
            if None not in first_keys:
                self._keys = list(first_keys.values())
        return {key: leader_of(key) for key in self._keys or [DEFAULT_KEY]}
