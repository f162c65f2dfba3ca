"""The workloads, each in a package of its own. A new one is added to `WORKLOADS`, and nowhere else."""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Iterable
from typing import get_args

from bench.core import history
from bench.core.operations import AdminRequest, Operation
from bench.core.workload import OpGenerator, Workload, retrying
from bench.workloads.key_value import KEY_VALUE
from faults.errors import require_known

WORKLOADS: dict[str, Workload] = {workload.name: workload for workload in (*KEY_VALUE,)}
"""The workloads by name, simplest first."""
FUNCTIONS = tuple(dict.fromkeys(need for workload in WORKLOADS.values() for need in workload.needs))
"""The client functions of all workloads. Each is a capability of the same name."""


def parse_history(lines: Iterable[bytes]) -> tuple[Operation, ...]:
    """Return the operations of a stored history, with the request classes of all workloads. Raises UserError."""
    types = dict.fromkeys(kind for workload in WORKLOADS.values() for kind in workload.request_types)
    return history.parse_lines(lines, (*types, *get_args(AdminRequest)))


def default_workload(why_unsupported: Callable[[str], str | None]) -> Workload:
    """Return the first workload that a system supports, or else the first of all."""
    supported = (workload for workload in WORKLOADS.values() if not any(map(why_unsupported, workload.needs)))
    return next(supported, KEY_VALUE[0])


def needs_of(workload: str, *, retries: bool = True) -> tuple[str, ...]:
    """Return the capabilities that a workload requires. Raises UserError for an unknown name."""
    require_known("workload", workload, WORKLOADS)
    return (*WORKLOADS[workload].needs, *(("deduplication",) if retries else ()))


def workloads(without: Collection[str]) -> list[str]:
    """Return the workloads that require none of the capabilities in `without`."""
    return [name for name, workload in WORKLOADS.items() if not {*without}.intersection(workload.needs)]


def make_generator(workload: str, client: int, rng: random.Random, *, retries: bool = True) -> OpGenerator:
    """Return one client's operation generator."""
    generator = WORKLOADS[workload].generator(client, rng)
    return retrying(generator, f"client-{client}") if retries else generator
