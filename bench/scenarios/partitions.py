"""Scenarios with network partitions and degraded links."""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from functools import partial

from bench.cluster import Cluster
from bench.core.faults import MessageFaults
from bench.core.operations import Outcome
from bench.scenarios.registry import scenario
from bench.scenarios.steps import (
    DEFAULT_WRITES,
    background_requests,
    followers,
    name_led_by,
    restart_and_catch_up,
    single_write,
    verified_writes,
    wait_until_deposed,
    write,
    write_more,
)
from faults import cuts
from faults.links import Link, Mode, peer_links

Side = Collection[str]


def leader_alone(leader: str, others: list[str]) -> tuple[Side, Side]:
    return [leader], others


def leader_with_minority(leader: str, others: list[str]) -> tuple[Side, Side]:
    return [leader, others[0]], others[1:]


def two_halves(leader: str, others: list[str]) -> tuple[Side, Side]:
    return [leader, others[0]], others[1:]


def both_ways(leader_side: Side, other_side: Side) -> frozenset[Link]:
    return cuts.split(leader_side, other_side)


def nothing_out(leader_side: Side, other_side: Side) -> frozenset[Link]:
    return cuts.one_way(leader_side, other_side)


def nothing_in(leader_side: Side, other_side: Side) -> frozenset[Link]:
    return cuts.one_way(other_side, leader_side)


SIZES = {leader_alone: 3, leader_with_minority: 5, two_halves: 4}


@scenario(
    nodes=lambda shape, **_: SIZES[shape],
    needs=["strong_consistency"],
    each={"shape": list(SIZES), "direction": [both_ways, nothing_out, nothing_in], "mode": list(Mode)},
)
def split_brain(
    cluster: Cluster,
    shape: Callable[[str, list[str]], tuple[Side, Side]],
    direction: Callable[[Side, Side], frozenset[Link]],
    mode: Mode,
) -> None:
    """Only a majority acknowledges writes during a partition, and all nodes converge after it heals."""
    old = write(cluster, "before")
    leader_side, other_side = shape(old, [node for node in cluster.nodes if node != old])
    early = single_write(cluster, name_led_by(cluster, old, "early"), "lost")
    with cluster.network.cutting(direction(leader_side, other_side), mode=mode):
        with background_requests(cluster, {old: early}) as early_writes:
            others_have_majority = len(other_side) * 2 > len(cluster.nodes)
            if others_have_majority or cluster.why_unsupported("lease") is None:
                wait_until_deposed(cluster, old)
            if others_have_majority:
                write(cluster, "meanwhile", among=list(other_side))
            minority = [it for side in (leader_side, other_side) for it in side if len(side) * 2 <= len(cluster.nodes)]
            late = {node: single_write(cluster, f"late-{node}", "lost") for node in minority}
            with background_requests(cluster, late) as late_writes:
                # A leader that has just stepped down sends nothing, so the cut may see no traffic until an election.
                cluster.wait_until_faults_hit()
        acknowledged = [put for put in (*early_writes, *late_writes) if put.outcome is Outcome.OK]
        assert not acknowledged, "a write was acknowledged without a majority"
    cluster.wait_until_converged()
    write(cluster, "after")


@scenario(nodes=5)
def majorities_ring(cluster: Cluster) -> None:
    """When every node reaches a different majority, a leader is elected, writes continue and none is lost."""
    write(cluster, "before")
    with cluster.network.cutting(cuts.majorities_ring(cluster.nodes)), cluster.run_clients() as load:
        write_more(cluster, load)
        old = cluster.kill(cluster.wait_for_leader())
        cluster.restart(old)
        write_more(cluster, load)


@scenario(nodes=3)
def flapping_network(cluster: Cluster) -> None:
    """Writes continue and none is lost while each node in turn is isolated and reconnected."""
    with verified_writes(cluster) as load:
        for node in [*cluster.nodes, *cluster.nodes]:
            with cluster.network.isolated(node):
                write_more(cluster, load, 10)
                cluster.wait_until_faults_hit()
            write_more(cluster, load, 10)


@scenario(nodes=5, needs=["message_faults"])
def noisy_network(cluster: Cluster) -> None:
    """Acknowledged writes survive a leader crash with 10% message loss, duplication and reordering."""
    with verified_writes(cluster) as load, cluster.inject(MessageFaults(loss=0.1, duplication=0.1, reordering=0.1)):
        write_more(cluster, load)
        old = cluster.kill(cluster.wait_for_leader())
        cluster.wait_for_leader(other_than=old)
        write_more(cluster, load)
        restart_and_catch_up(cluster, old)
        write_more(cluster, load)


def delayed(cluster: Cluster, links: Collection[Link]) -> AbstractContextManager[object]:
    return cluster.network.delayed(links, latency_ms=100, jitter_ms=50)


def throttled(cluster: Cluster, links: Collection[Link]) -> AbstractContextManager[object]:
    """Limit the links to about a tenth of their normal traffic."""
    return cluster.network.limited(links, rate_kib_s=16)


def held(cluster: Cluster, links: Collection[Link]) -> AbstractContextManager[object]:
    return cluster.network.cutting(links, Mode.HOLD)


def blackholed(cluster: Cluster, links: Collection[Link]) -> AbstractContextManager[object]:
    return cluster.network.cutting(links, Mode.BLACKHOLE)


@scenario(nodes=3, each={"degrade": [delayed, throttled, held, blackholed]})
def lagging_follower(
    cluster: Cluster, degrade: Callable[[Cluster, Collection[Link]], AbstractContextManager[object]]
) -> None:
    """A follower behind slow or cut links does not block writes, and catches up after they heal."""
    leader = write(cluster, "before")
    follower = followers(cluster, leader)[0]
    links = [link for link in peer_links(cluster.nodes) if follower in (link.source, link.target)]
    with verified_writes(cluster) as load:
        with degrade(cluster, links):
            write_more(cluster, load, 5 * DEFAULT_WRITES)
            cluster.wait_until_faults_hit()
        cluster.wait_until(partial(cluster.caught_up, follower), f"{follower} has caught up")


TAIL_CLIENTS = 8
"""Clients that each leave one uncommitted entry, enough to make the old leader's log the longest."""


@scenario(nodes=3)
def conflicting_tails(cluster: Cluster) -> None:
    """A partitioned leader's uncommitted entries are overwritten, even if its log is the longest.

    Raft §5.3 and §5.4.1: the surviving node with the acknowledged write must be elected despite its shorter log.
    """
    old = write(cluster, "before")
    others = followers(cluster, old)
    with cluster.network.partitioned([old], others):
        with cluster.run_clients(clients=TAIL_CLIENTS, nodes=[old]):
            wait_until_deposed(cluster, old)
        new = write(cluster, "meanwhile", among=others)
        cluster.kill(new)
    cluster.wait_for_leader(other_than=new)
    cluster.restart(new)
