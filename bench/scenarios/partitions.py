"""Scenarios with network partitions."""

from bench.cluster import Cluster
from bench.core.operations import Outcome
from bench.scenarios.registry import WRITES, scenario
from bench.scenarios.steps import background_requests, name_led_by, single_write, wait_until_deposed, write
from faults import cuts
from faults.links import Mode

SIZES = {"leader_alone": 3, "leader_with_minority": 5, "two_halves": 4}


@scenario(
    nodes=lambda shape, **_: SIZES[shape],
    needs=lambda shape, **_: [*WRITES, "strong_consistency", *["identical_nodes"] * (SIZES[shape] > 3)],
    each={"shape": list(SIZES), "direction": ["both_ways", "nothing_out", "nothing_in"], "mode": list(Mode)},
)
def split_brain(cluster: Cluster, shape: str, direction: str, mode: Mode) -> None:
    """Only a majority acknowledges writes during a partition, and all nodes converge after it heals."""
    old = write(cluster, "before")
    others = [node for node in cluster.nodes if node != old]
    leader_side, other_side = ([old], others) if shape == "leader_alone" else ([old, others[0]], others[1:])
    outgoing, incoming = cuts.one_way(leader_side, other_side), cuts.one_way(other_side, leader_side)
    links = {"both_ways": outgoing | incoming, "nothing_out": outgoing, "nothing_in": incoming}[direction]
    early = single_write(cluster, name_led_by(cluster, old, "early"), "lost")
    with cluster.network.cutting(links, mode=mode):
        with background_requests(cluster, {old: early}) as early_writes:
            others_have_majority = len(other_side) * 2 > len(cluster.nodes)
            if others_have_majority or cluster.why_unsupported("lease") is None:
                wait_until_deposed(cluster, old)
            if others_have_majority:
                write(cluster, "meanwhile", among=other_side)
            minority = [it for side in (leader_side, other_side) for it in side if len(side) * 2 <= len(cluster.nodes)]
            late = {node: single_write(cluster, f"late-{node}", "lost") for node in minority}
            with background_requests(cluster, late) as late_writes:
                # A leader that has just stepped down sends nothing, so the cut may see no traffic until an election.
                cluster.wait_until_faults_hit()
        acknowledged = [put for put in (*early_writes, *late_writes) if put.outcome is Outcome.OK]
        assert not acknowledged, "a write was acknowledged without a majority"
    cluster.wait_until_converged()
    write(cluster, "after")
