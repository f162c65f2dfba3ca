"""Shard discovery. A system config reports only the leader of a given key, so the bench samples keys.

The shards that one node leads look alike, although each fails over by itself. So the bench *watches* one key for each
first leader, which is cheap enough for every poll and probe. It tries the whole sample only to confirm a convergence or
a recovery. A key that fails then is watched from there on, because its shard has proved to be a different one.
"""

import contextlib
import math
from collections.abc import Iterable, Iterator

from bench.cluster.backend.protocol import Backend
from bench.core.analysis.periods import disturbances
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Access
from bench.core.status import leader_among
from bench.core.timeline import Remark, ShardsFound, Status, select, watched_keys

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


def watch_shard(backend: Backend, key: str) -> None:
    """Watch the shard of `key` from now on: it must have a leader, gets probes, and must serve in a recovery phase."""
    if key not in watched_keys(backend.timeline):
        backend.timeline.record(ShardsFound(backend.now_s, (key,)))


def shard_leaders(backend: Backend) -> dict[str, str | None]:
    """Map one key of each watched shard to the shard's present leader, or to None."""
    return {key: _leader_of(backend, key) for key in watched_keys(backend.timeline)}


def leaderless_shards(backend: Backend) -> list[str]:
    """Return one key of each watched shard that no running node claims to lead."""
    return [key for key, claimant in claimants(backend, watched_keys(backend.timeline)) if claimant is None]


def find_leaderless_shard(backend: Backend, seconds: float = math.inf) -> bool:
    """Look in the whole sample for a shard without a leader, and watch it. Return whether there is one.

    This gives up after `seconds`, which the timeline then records.
    """
    watched = watched_keys(backend.timeline)
    if not watched:
        return False
    since_s = backend.now_s
    until_s = backend.clock.awake_s + seconds
    keys = [key for key in SAMPLE if key not in watched]
    for count, (key, claimant) in enumerate(claimants(backend, keys), start=1):
        if claimant is None:
            watch_shard(backend, key)
            return True
        if count < len(keys) and backend.clock.awake_s >= until_s:
            message = f"the limit of the wait left time to find the leaders of only {count} of {len(keys)} further keys"
            backend.timeline.record(Remark(backend.now_s, message))
            return False
    if not _has_changed_since(backend, since_s):  # `may_have_lost_a_leader` looks for this record without keys.
        backend.timeline.record(ShardsFound(backend.now_s, ()))
    return False


def claimants(backend: Backend, keys: Iterable[str]) -> Iterator[tuple[str, str | None]]:
    """Yield each key with a running node that claims to lead it, or with None.

    A key usually takes one or two statuses: that of the previous key's leader, and that of the node which it names.
    """
    nodes = backend.state.with_clients(backend.nodes)
    previous = None
    for key in keys:
        unasked = list(nodes)
        likeliest = previous
        claimant = None
        while unasked and claimant is None:
            node = likeliest if likeliest and likeliest in unasked else unasked[0]
            unasked.remove(node)
            if status := backend.read_status(node, key):
                likeliest = status.leader
                claimant = node if status.role == "Leader" else None
        previous = claimant or previous
        yield key, claimant


def may_have_lost_a_leader(backend: Backend) -> bool:
    """Return whether a shard may have lost its leader since the last time that all keys of the sample had one."""
    searches = list(select(backend.timeline, ShardsFound))
    if not searches:
        return False
    has_ended_early = len(searches) > 1 and bool(searches[-1].keys)  # At its first leaderless key.
    return has_ended_early or _has_changed_since(backend, searches[-1].at_s)


def _has_changed_since(backend: Backend, since_s: float) -> bool:
    """Return whether there was a fault, a node that was down, an operator's request or a new status since that time."""
    evidence = backend.evidence()
    ends_s = [period.until_s for period in disturbances(evidence)]
    ends_s += [op.completed_s for op in evidence.history if op.request.access is Access.ADMIN]
    ends_s += [status.at_s for status in evidence.records(Status)]
    return max(ends_s, default=-math.inf) >= since_s


def _leader_of(backend: Backend, key: str) -> str | None:
    leader = leader_among(backend.read_status(node, key) for node in backend.nodes)
    return leader.name if leader else None
