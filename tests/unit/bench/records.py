"""Builders of timeline records, for hand-made evidence."""

from __future__ import annotations

import itertools
import math
from typing import cast

from bench.core.timeline import FaultBegan, FaultEnded, Record
from faults.kinds import AnyFault, Fault, Stop, Target
from faults.kinds.links import OnLinks
from faults.kinds.mechanisms import Hits
from faults.kinds.nodes import DiskFault
from faults.links import Link, LinkState

NODES = ("n1", "n2", "n3")
_numbers = itertools.count()


class Congestion(OnLinks, frozen=True, kw_only=True):
    """A fault with the row of `Delay` in `KINDS`, but a class that no checker names."""

    latency_ms: int
    jitter_ms: int = 0

    BEGAN = "had congested links"
    kind = "delay"
    state = "congested"

    @property
    def effect(self) -> LinkState:
        return LinkState(latency_ms=self.latency_ms, jitter_ms=self.jitter_ms)

    @property
    def delay_s(self) -> float:
        return (self.latency_ms + self.jitter_ms) / 1000


class BusyDisk(DiskFault, frozen=True):
    """The same for `SlowDisk`."""

    latency_ms: int

    kind = "slow_disk"
    state = "busy"

    @property
    def delay_s(self) -> float:
        return self.latency_ms / 1000


class Reimage(Stop, frozen=True):
    """The same for `DiskLoss`."""

    node: str

    kind = "disk_loss"
    state = "reimaged"


def active(
    fault: Fault, since_s: float, until_s: float = math.inf, hits: Hits | None = None, **roles: str
) -> list[Record]:
    """Return the records of a fault in a cluster of `NODES`. `roles` say which nodes "leader" and "follower" meant."""
    number = next(_numbers)
    targets: tuple[Target, ...] = tuple(fault.find_targets(NODES, lambda name: roles.get(name, name)))
    began = FaultBegan(since_s, number, cast("AnyFault", fault), targets, roles)
    return [began, FaultEnded(until_s, number, targets, hits)] if math.isfinite(until_s) else [began]


def in_order(*records: Record) -> tuple[Record, ...]:
    return tuple(sorted(records, key=lambda record: record.at_s))


def links(*names: str) -> tuple[Link, ...]:
    """Return the links with names such as "n1->n2"."""
    return tuple(Link(*name.split("->")) for name in names)
