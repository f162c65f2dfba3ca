"""How soon all is well again, and whether a small trouble becomes a large one."""

from __future__ import annotations

import itertools
import time
from collections.abc import Generator, Sequence
from typing import NamedTuple

from bench.live.cluster import LiveCluster
from bench.measure.registry import experiment, measurement
from bench.measure.result import Series
from bench.measure.setting import Setting
from bench.measure.strikes import STRIKES
from faults.errors import UserError
from faults.links import Mode, peer_links

PAUSE_S = 0.002
DEADLINE_S = 30.0
NEAR = 5
"""Entries behind the leader; a follower of a cluster under writes is always a few behind."""
CUTS = (0.1, 1.5)
"""How long a link is cut, in heartbeat timeouts: nobody may notice the first, and somebody must suspect the leader in
the second."""


class Healed(NamedTuple):
    seconds: float
    """From before the healing until the follower was near the leader."""


class Flapped(NamedTuple):
    terms: int
    """So many have begun since the link was cut."""


@experiment(trials=10, at_once=5, faults=tuple(Mode))
def healings(setting: Setting) -> Generator[Healed, None, None]:
    with setting.cluster() as cluster:
        leader = cluster.wait_for_leader()
        follower = next(node for node in cluster.nodes if node != leader)
        with cluster.writing(nodes=[leader]):
            while True:
                yield _healed(cluster, follower, setting)


@experiment(trials=200, at_once=20)
def flaps(setting: Setting) -> Generator[Flapped, None, None]:
    with setting.cluster() as cluster:
        cluster.wait_for_leader()
        ways = itertools.product(CUTS, (Mode.BLACKHOLE, Mode.REFUSE), peer_links(cluster.nodes))
        for timeouts, mode, link in itertools.cycle(ways):
            cluster.wait_until_agreed()
            before = _term(cluster)
            with cluster.network.cutting([link], mode):
                time.sleep(timeouts * cluster.plan.settings.heartbeat_timeout_s)
            cluster.wait_until_agreed()
            yield Flapped(_term(cluster) - before)


@measurement(healings)
def heal(healed: Healed) -> Sequence[Series]:
    """A follower that was cut off for --seconds while clients wrote: from before the links are healed until it is
    within 5 entries of the leader."""
    return [Series("", "ms", [1000 * healed.seconds])]


@measurement(flaps)
def false_elections(flapped: Flapped) -> Sequence[Series]:
    """Terms that begin although every node lives and a majority hears the leader: from before one link is cut until it
    is healed and all agree."""
    return [Series("", "terms", [flapped.terms])]


def _healed(cluster: LiveCluster, follower: str, setting: Setting) -> Healed:
    cluster.wait_until(lambda: _is_near(cluster, follower), f"{follower} is near the leader")
    with STRIKES[setting.fault](cluster, follower):
        time.sleep(setting.seconds)
        if _is_near(cluster, follower):
            raise UserError(f"{follower} did not fall behind: no writes went through meanwhile")
        healed_s = time.monotonic()
    while not _is_near(cluster, follower):
        if time.monotonic() > healed_s + DEADLINE_S:
            raise UserError(f"{follower} has not caught up within {DEADLINE_S:g} s")
        time.sleep(PAUSE_S)
    return Healed(time.monotonic() - healed_s)


def _is_near(cluster: LiveCluster, follower: str) -> bool:
    """The follower is asked first, so that what the leader appends in between counts against it."""
    behind = cluster.status(follower)
    leader = cluster.leader()
    return bool(behind and leader and behind.last_index >= leader.last_index - NEAR)


def _term(cluster: LiveCluster) -> int:
    return max(status.term for status in cluster.statuses().values() if status is not None)
