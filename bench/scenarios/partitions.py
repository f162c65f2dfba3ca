"""Scenarios with network partitions."""

from bench.api import Cluster, Mode, cuts, scenario
from bench.scenarios.steps import WRITES, single_write, write

SIZES = {"leader_alone": 3, "leader_with_minority": 5, "two_halves": 4}
MAX_NAMES = 100
"""Enough names that one of them belongs to any of a few shards."""


def split_brain_needs(shape: str, **_: object) -> list[str]:
    needs = [*WRITES, "strong_consistency"]
    if SIZES[shape] > 3:  # A system with roles has a fixed size.
        needs.append("identical_nodes")
    return needs


@scenario(
    nodes=lambda shape, **_: SIZES[shape],
    needs=split_brain_needs,
    each={"shape": list(SIZES), "direction": ["both_ways", "nothing_out", "nothing_in"], "mode": list(Mode)},
)
def split_brain(cluster: Cluster, shape: str, direction: str, mode: Mode) -> None:
    """Only a majority acknowledges writes during a partition, and all nodes converge after it heals."""
    old = write(cluster, "before")
    leader_side = [old] if shape == "leader_alone" else [old, cluster.others(old)[0]]
    other_side = cluster.others(*leader_side)
    others_have_majority = 2 * len(other_side) > len(cluster.nodes)
    without_majority = leader_side if others_have_majority else leader_side + other_side
    outgoing = cuts.one_way(leader_side, other_side)
    incoming = cuts.one_way(other_side, leader_side)
    links = {"both_ways": outgoing | incoming, "nothing_out": outgoing, "nothing_in": incoming}[direction]
    early = single_write(cluster, name_led_by(cluster, old, "early"), "lost")

    with cluster.network.cutting(links, mode=mode):
        responses = [cluster.send(old, early)]
        if others_have_majority or cluster.supports("lease"):
            cluster.wait_until_deposed(old)
        if others_have_majority:
            write(cluster, "meanwhile", among=other_side)
        for node in without_majority:
            responses.append(cluster.send(node, single_write(cluster, f"late-{node}", "lost")))
        # A leader that has just stepped down sends nothing, so the cut may see no traffic until an election.
        cluster.wait_until_faults_hit()
        for response in responses:
            operation = cluster.wait_until(response, "all background requests complete")
            assert not operation.ok, "a write was acknowledged without a majority"

    cluster.wait_until_converged()
    write(cluster, "after")


def name_led_by(cluster: Cluster, leader: str, prefix: str) -> str:
    """Return a name for `single_write` that `leader` serves even in a sharded system, and aim at it."""
    if cluster.supports("one_leader"):
        return prefix
    for number in range(MAX_NAMES):
        name = f"{prefix}-{number}"
        cluster.backend.aim_at(name)
        if cluster.leads(leader):
            return name
    return prefix
