"""Shard discovery. A system config reports only the leader of a given key, so the bench samples keys."""

import contextlib
from collections.abc import Iterable

from bench.cluster.backend.protocol import Backend
from bench.core.errors import WaitTimeoutError
from bench.core.status import leader_among
from bench.core.timeline import Record, ShardsFound, select
from bench.core.workload import Workload

SAMPLE = tuple(f"probe-{number}" for number in range(64))
"""Enough keys to cover nine equal shards with a probability of 99.5%."""


def find_shards(backend: Backend) -> None:
    """Record one sample key per shard, telling shards apart by their leaders. Call this before faults move leaders."""
    if backend.supports("one_leader") or not backend.supports("leader"):
        return
    first_node, *_ = backend.state.with_clients(backend.nodes)
    first_keys: dict[str | None, str] = {}

    def have_leaders() -> bool:
        first_keys.clear()
        for key in SAMPLE:
            status = backend.read_status(first_node, key)
            leader = status.leader if status and "leader" not in status.inferred else None
            first_keys.setdefault(leader or _leader_of(backend, key), key)
        return None not in first_keys

    with contextlib.suppress(WaitTimeoutError):  # A key without a leader is recorded too, and must be served.
        backend.wait_until(have_leaders, "every shard has a leader")
    backend.timeline.record(ShardsFound(backend.now_s, tuple(first_keys.values())))


def shard_leaders(backend: Backend) -> dict[str, str | None]:
    """Map one key of each shard to the shard's present leader, or to None. The result is empty without shards."""
    return {key: _leader_of(backend, key) for found in select(backend.timeline, ShardsFound) for key in found.keys}


def leaderless_shards(backend: Backend) -> list[str]:
    """Return one key of each shard that no running node claims to lead. The result is empty without shards."""
    return [key for key, leader in shard_leaders(backend).items() if leader is None]


def shard_keys(timeline: Iterable[Record], workload: Workload) -> list[str]:
    """Return one key of each shard that `find_shards` recorded, or [] if the workload cannot write a chosen key."""
    keys = (key for found in select(timeline, ShardsFound) for key in found.keys)
    return [key for key in keys if workload.write and key in workload.write(key, "").objects]


def _leader_of(backend: Backend, key: str) -> str | None:
    leader = leader_among(backend.read_status(node, key) for node in backend.nodes)
    return leader.name if leader else None
