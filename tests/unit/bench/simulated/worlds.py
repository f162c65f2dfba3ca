"""Helpers for tests with a simulated cluster."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import AbstractContextManager

from bench.core.case import Settings
from bench.core.operations import Operation, Request
from bench.simulated.network import SimulatedNetwork
from bench.simulated.observer import Observer
from bench.simulated.world import VirtualWorld
from bench.workloads.key_value.requests import Put
from faults.links import Link, LinkState, Mode
from node.raft import Role

LEADER_S = 3.0
"""Enough time to elect a leader."""


def start_cluster(
    nodes: int = 3, *, seed: int = 1, settings: Settings | None = None, observer: Observer | None = None
) -> VirtualWorld:
    world = VirtualWorld(seed, [f"n{number}" for number in range(1, nodes + 1)], settings=settings, observer=observer)
    first, *others = world.nodes.values()
    for node in others:
        node.start()
    first.start(world.initial_configuration(world.nodes))
    pass_time(world, LEADER_S)
    return world


def pass_time(world: VirtualWorld, seconds: float) -> None:
    world.engine.run(world.engine.now + seconds)


def leader_of(world: VirtualWorld) -> str:
    (name,) = [name for name, node in world.nodes.items() if node.process and node.process.raft.role is Role.LEADER]
    return name


def followers_of(world: VirtualWorld) -> list[str]:
    return [name for name in world.nodes if name != leader_of(world)]


def call(world: VirtualWorld, node: str, request: Request, seconds: float = 10.0) -> Operation:
    """Send a request, run for `seconds`, and return the completed operation."""
    completed: list[Operation] = []
    world.call(0, node, request, completed.append)
    pass_time(world, seconds)
    return completed[0]


def put(world: VirtualWorld, node: str, key: str = "x", value: str = "1", *, seconds: float = 10.0) -> Operation:
    return call(world, node, Put(key, value), seconds)


def cutting(
    network: SimulatedNetwork, links: Collection[Link], mode: Mode = Mode.BLACKHOLE
) -> AbstractContextManager[None]:
    return network.faults.applied(sorted(links), LinkState(cut=mode))
