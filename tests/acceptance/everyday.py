"""Everyday operations without any fault. Each is skipped if the system config lacks a capability in its marker."""

import itertools

import pytest

from bench.api import Cluster
from bench.scenarios.test_basics import MANY, leader_or_first

REQUESTS = 150
"""More than the 100 connections that PostgreSQL and Nomad allow."""

_numbers = itertools.count()


@pytest.mark.cluster(needs=["workload", "shutdown", "restart"])
def rolling_restart(cluster: Cluster) -> None:
    with cluster.run_clients():
        for node in cluster.nodes:
            cluster.wait_for_writes(MANY)
            cluster.shutdown(node)
            cluster.start(node)
            cluster.wait_until_converged()
        cluster.wait_for_writes(MANY)


@pytest.mark.cluster(needs=["workload", "shutdown", "full_restart"])
def full_restart(cluster: Cluster) -> None:
    write(cluster)
    cluster.shutdown(cluster.nodes)
    cluster.start(cluster.nodes)
    cluster.wait_until_converged()
    write(cluster)


@pytest.mark.cluster(spare=1, needs=["workload", "join", "leave"])
def replace_member(cluster: Cluster) -> None:
    write(cluster)
    old = followers(cluster)[0]
    spare = cluster.nodes[-1]
    cluster.add_member(spare)
    write(cluster)
    cluster.remove_member(old)
    write(cluster)
    assert spare in cluster.members()


@pytest.mark.cluster(needs=["workload", "leave"])
def remove_member(cluster: Cluster) -> None:
    write(cluster)
    old = followers(cluster)[0]
    cluster.remove_member(old)
    cluster.wait_until_converged()
    write(cluster)
    assert old not in cluster.members()


@pytest.mark.cluster(needs=["workload", "transfer"])
def transfer(cluster: Cluster) -> None:
    write(cluster)
    for node in followers(cluster):
        cluster.transfer_leadership(node)
        cluster.wait_until_converged()
        write(cluster)


@pytest.mark.cluster(needs=["workload"])
def many_requests(cluster: Cluster) -> None:
    """Send each request with a new client, as the guides do. A log or a queue is read in the recovery phase."""
    keys = [write(cluster) for _ in range(REQUESTS)]
    if cluster.supports("get"):
        for key in keys:
            read = cluster.client(leader_or_first(cluster, key)).get(key)
            assert read.ok, read.reason


def followers(cluster: Cluster) -> list[str]:
    """Return the followers that could lead, unlike a Sentinel. With shards, these are the ones of the key x."""
    members = cluster.followers(cluster.wait_for_leader(), key="x")
    return [node for node in members if node not in cluster.backend.without_clients]


def write(cluster: Cluster) -> str:
    """Write a new key with its name as the value, or a new entry of a log or a queue, and return that name."""

    def attempt() -> str | None:
        name = f"key-{next(_numbers)}"  # A failed attempt may still take effect.
        if cluster.supports("put"):
            cluster.put(name, name)
            return name
        operation = cluster.client(leader_or_first(cluster)).call(cluster.new_write(name, name))
        return name if operation.ok else None

    return cluster.wait_until(attempt, "a write is acknowledged")


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (rolling_restart, full_restart, replace_member, remove_member, transfer, many_requests)
}
