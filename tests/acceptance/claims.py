"""Scenarios that run every workload and every fault that a system config claims, several on one cluster."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

import pytest

from bench.api import (
    CLIENT,
    Bandwidth,
    ClockJump,
    Cluster,
    DamagedFile,
    Delay,
    DiskLoss,
    Kill,
    PacketLoss,
    Pause,
    Reset,
    SlowDisk,
    Strand,
    Toxic,
)
from bench.scenarios.test_basics import MANY, RATE
from bench.systems.config.definition import load
from bench.systems.spec import SystemSpec
from bench.workloads import supported_workloads
from faults.kinds import AnyFault
from tests.acceptance import everyday, postgres

WORKLOAD_S = 3
FAULT_S = 1
REJOIN_S = 5
"""How long a node gets to join its peers again. Not every system reports that."""
LISTED_S = 90
"""How long a system may take to add a wiped node again. Only a member can get the next fault."""
HIT_S = 25
"""How long a fault may take to hit. Some systems preallocate their files, or rarely call fsync."""


class Target(NamedTuple):
    node: str
    peers: tuple[str, ...]
    """The other end of its faulty links. Empty for all other nodes."""
    files: str
    """The first kind of its `data_files`, if any."""


FAULTS: dict[str, Callable[[Target], AnyFault]] = {
    "delay": lambda on: Delay(sources=(on.node,), targets=on.peers, latency_ms=50),
    "bandwidth": lambda on: Bandwidth(sources=(on.node,), targets=on.peers, rate_kib_s=64),
    "toxic": lambda on: Toxic(sources=(on.node,), targets=on.peers, type="slicer", attributes={"average_size": 512}),
    "packet_loss": lambda on: PacketLoss(sources=(on.node,), loss=0.5),
    "slow_disk": lambda on: SlowDisk(on.node, latency_ms=50),
    "strand": lambda on: Strand(sources=(on.node,), targets=on.peers),
    "reset": lambda on: Reset(sources=(on.node,), targets=on.peers),
    "pause": lambda on: Pause(on.node),
    "kill_during_fsync": lambda on: Kill(on.node, during_fsync=True),
    "clock_jump": lambda on: ClockJump(on.node, offset_s=3600),
}
"""The faults from which a node must recover, by kind."""
DATA_FAULTS: dict[str, Callable[[Target], AnyFault]] = {
    "older_disk": lambda on: DiskLoss(on.node, older=True),
    "disk_loss": lambda on: DiskLoss(on.node),
    "lost_files": lambda on: DiskLoss(on.node, without=on.files),
    "damaged_file": lambda on: DamagedFile(on.node),
}
"""The faults that destroy synced data, after which a correct node may refuse to start."""
IN_OWN_SCENARIOS = {"kill", "shutdown", "cut", "power_loss", "full_disk", "failed_fsync"}
"""The kinds that `test_systems` and `everyday` run, each on a new cluster."""


@pytest.mark.cluster(needs=["workload"])
def workloads(cluster: Cluster) -> None:
    for workload in supported_workloads(cluster.backend):
        with cluster.run_clients(workload.name):
            cluster.wait_under_load(WORKLOAD_S, MANY)


def faults(cluster: Cluster) -> None:
    target = target_in(cluster)
    with writing(cluster) as wait_for_writes:
        for operation in cluster.operations:
            assert cluster.client(target.node).perform(operation).ok
        for kind in filter(cluster.supports, FAULTS):
            wait_for_writes()
            hold_until_hit(cluster, FAULTS[kind](target))
        wait_for_writes()


def data_faults(cluster: Cluster) -> None:
    """Destroy one node's data in each way, and start the node on what is left."""
    target = target_in(cluster)
    with writing(cluster) as wait_for_writes:
        for kind in filter(cluster.supports, DATA_FAULTS):
            if kind == "older_disk":
                cluster.kill(target.node)
                cluster.copy_disk(target.node)
                cluster.start(target.node)
                cluster.wait_until_converged()
                cluster.wait(FAULT_S)
            wait_for_writes()
            cluster.begin(DATA_FAULTS[kind](target))
            cluster.start(target.node, wait=False)
            cluster.wait(HIT_S, until=lambda: cluster.status(target.node) or not cluster.is_running(target.node))
            cluster.wait(REJOIN_S)
            if cluster.supports("members"):
                cluster.wait(LISTED_S, until=lambda: target.node in listed_members(cluster))


def listed_members(cluster: Cluster) -> tuple[str, ...]:
    """Return the members that the leader lists. Without leaders, ask the first node, which is not the target."""
    if cluster.supports("leader"):
        return cluster.members()
    status = cluster.status(cluster.nodes[0])
    return status.members if status else ()


def hold_until_hit(cluster: Cluster, fault: AnyFault) -> None:
    with cluster.inject(fault) as targets:
        cluster.wait(FAULT_S)
        cluster.wait(HIT_S, until=lambda: fault.IS_INSTANT or cluster.has_hit(targets))


def target_in(cluster: Cluster) -> Target:
    files = next(iter(load(SystemSpec.parse(cluster.plan.system)).config.data_files), "")
    if len(cluster.nodes) == 1:
        return Target("n1", (CLIENT,), files)
    return Target(everyday.followers(cluster)[0] if cluster.supports("leader") else cluster.nodes[-1], (), files)


@contextmanager
def writing(cluster: Cluster) -> Iterator[Callable[[], None]]:
    """Keep writing during the block. Yield a function that waits until further writes are acknowledged."""
    if cluster.supports("workload"):
        with cluster.run_clients(rate=RATE):
            yield lambda: cluster.wait_for_writes(MANY)
    else:
        with postgres.writing(cluster) as wait_for_commit:
            yield wait_for_commit


SCENARIOS = {scenario.__name__: scenario for scenario in (workloads, faults, data_faults)}
