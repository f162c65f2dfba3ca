"""The same nodes without the bench, to see what the bench costs."""

from __future__ import annotations

import contextlib
import itertools
import os
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from bench.cluster import leader_among
from bench.live.cluster import CLIENT_BASE, RAFT_BASE
from bench.live.ports import Ports
from bench.live.waiting import wait_until
from bench.measure.load import drive
from bench.measure.setting import Setting
from bench.systems import find_system
from bench.systems.protocol import NodePlan, System
from faults.errors import UserError
from faults.links import Address
from faults.processes import launch_program

PAUSE_S = 0.002
DEADLINE_S = 30.0


@contextlib.contextmanager
def by_hand(setting: Setting) -> Iterator[Sequence[NodePlan]]:
    """The nodes of a new cluster that was started by their commands alone: no links, and nobody who watches. None where
    a system does not say by which."""
    system, planned = find_system(setting.system), setting.plan
    with ExitStack() as exits:
        folder = Path(exits.enter_context(tempfile.TemporaryDirectory(prefix="bench-by-hand-")))
        ports = exits.enter_context(closing(Ports()))
        plans = {node: _alone(node, folder, ports) for node in planned.nodes}
        for name, node in plans.items():
            command = system.by_hand(node, planned, plans)
            if command is None:
                yield []
                return
            process = launch_program(command, env=os.environ, output=folder / f"{name}.log", name=name)
            exits.callback(process.kill)
        yield list(plans.values())


def _alone(name: str, folder: Path, ports: Ports) -> NodePlan:
    http, raft = ports.first_free(CLIENT_BASE), ports.first_free(RAFT_BASE)
    return NodePlan(name, http, http, raft, folder / name, trace=folder / f"{name}.jsonl", zero_s=0.0, dial={})


def leader_of(system: System, nodes: Sequence[NodePlan]) -> NodePlan:
    def leader() -> NodePlan | None:
        found = leader_among(map(system.status, nodes))
        return None if found is None else next(node for node in nodes if node.name == found.name)

    return wait_until(leader, "a node that was started by hand leads")


def first_acknowledged(system: System, nodes: Sequence[Address]) -> float:
    """When the first of `nodes`, asked in turn, acknowledged a write."""
    request, deadline_s = system.put_request("first", "x"), time.monotonic() + DEADLINE_S
    for node in itertools.cycle(nodes):
        # A node that is not up yet refuses the connection, or breaks it.
        with contextlib.suppress(OSError):
            for answer in drive(node, [request]):
                if system.is_acknowledged(answer.status):
                    return answer.answered_s
        if time.monotonic() > deadline_s:
            raise UserError(f"no write was acknowledged within {DEADLINE_S:g} s")
        time.sleep(PAUSE_S)
    raise AssertionError("cycle ends only when there is no node")
