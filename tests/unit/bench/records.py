"""Builders of timeline records, for hand-made evidence."""

from __future__ import annotations

import itertools
import math

from bench.core.timeline import FaultBegan, FaultEnded, Record
from faults.kinds import AnyFault, Target
from faults.kinds.mechanisms import Hits
from faults.links import Link

NODES = ("n1", "n2", "n3")
_numbers = itertools.count()


def active(
    fault: AnyFault, since_s: float, until_s: float = math.inf, hits: Hits | None = None, **roles: str
) -> list[Record]:
    """Return the records of a fault in a cluster of `NODES`. `roles` say which nodes "leader" and "follower" meant."""
    number = next(_numbers)
    targets: tuple[Target, ...] = tuple(fault.find_targets(NODES, lambda name: roles.get(name, name)))
    began = FaultBegan(since_s, number, fault, targets, roles)
    return [began, FaultEnded(until_s, number, targets, hits)] if math.isfinite(until_s) else [began]


def in_order(*records: Record) -> tuple[Record, ...]:
    return tuple(sorted(records, key=lambda record: record.at_s))


def links(*names: str) -> tuple[Link, ...]:
    """Return the links with names such as "n1->n2"."""
    return tuple(Link(*name.split("->")) for name in names)
