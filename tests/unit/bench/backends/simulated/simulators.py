"""Helpers for tests with a simulated cluster."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import AbstractContextManager

from bench.backends.simulated.network import SimulatedNetwork
from bench.backends.simulated.observer import Observer
from bench.backends.simulated.simulator import Simulator
from bench.core.case import Settings
from bench.core.operations import Operation, Request
from bench.workloads.key_value.requests import Put
from faults.links import Link, LinkState, Mode
from node.raft import Role

LEADER_S = 3.0
"""Enough time to elect a leader."""


def start_cluster(
    nodes: int = 3, *, seed: int = 1, settings: Settings | None = None, observer: Observer | None = None
) -> Simulator:
    simulator = Simulator(seed, [f"n{number}" for number in range(1, nodes + 1)], settings=settings, observer=observer)
    first, *others = simulator.nodes.values()
    for node in others:
        node.start()
    first.start(simulator.initial_configuration(simulator.nodes))
    pass_time(simulator, LEADER_S)
    return simulator


def pass_time(simulator: Simulator, seconds: float) -> None:
    simulator.engine.run(simulator.engine.now + seconds)


def leader_of(simulator: Simulator) -> str:
    (name,) = [name for name, node in simulator.nodes.items() if node.process and node.process.raft.role is Role.LEADER]
    return name


def followers_of(simulator: Simulator) -> list[str]:
    return [name for name in simulator.nodes if name != leader_of(simulator)]


def call(simulator: Simulator, node: str, request: Request, seconds: float = 10.0) -> Operation:
    """Send a request, run for `seconds`, and return the completed operation."""
    completed: list[Operation] = []
    simulator.call(0, node, request, completed.append)
    pass_time(simulator, seconds)
    return completed[0]


def put(simulator: Simulator, node: str, key: str = "x", value: str = "1", *, seconds: float = 10.0) -> Operation:
    return call(simulator, node, Put(key, value), seconds)


def cutting(
    network: SimulatedNetwork, links: Collection[Link], mode: Mode = Mode.BLACKHOLE
) -> AbstractContextManager[None]:
    return network.faults.applied(sorted(links), LinkState(cut=mode))
