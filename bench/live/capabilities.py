"""What can be done to real processes, and what cannot: in principle, on this machine, and to nodes of one system."""

from __future__ import annotations

from bench.core.cluster import NEEDS, NEEDS_INTERCEPTOR
from bench.live import rlimits
from bench.monitoring.prometheus import find_prometheus
from bench.systems import find_system
from faults import syscalls
from faults.errors import UserError

CANNOT = {
    "clocks": "all processes of a machine have one clock",
    "noise": "Toxiproxy passes on bytes, and knows of no messages",
    "moves": "the ports of all nodes are given out before the first of them starts",
}
"""What cannot be done to real processes, and why."""
if not rlimits.AVAILABLE:
    CANNOT |= dict.fromkeys(("full_disk", "memory_limit"), "the limits of a running process cannot be moved here")


def cannot(need: str) -> str | None:
    """Why nobody can do here what this one of `bench.core.cluster.NEEDS` stands for; None if it can be done."""
    return CANNOT.get(need) or why_no_interceptor(need) or (why_no_prometheus() if need == "prometheus" else None)


def unsupported_live(system: str) -> frozenset[str]:
    """What real processes of the system of this name cannot do on any machine. Raises UserError."""
    found = find_system(system)
    return frozenset(CANNOT) | {need for need in NEEDS if found.why_unsupported(need) is not None}


def unsupported_here(system: str) -> frozenset[str]:
    """The same, and what they cannot do on this machine."""
    return unsupported_live(system) | {need for need in NEEDS_INTERCEPTOR if why_no_interceptor(need) is not None}


def why_no_interceptor(need: str) -> str | None:
    """Why what is `need`ed cannot be done to a process here; None if it can, or needs no door."""
    why = syscalls.available() if need in NEEDS_INTERCEPTOR else None
    return None if why is None else f"the disk of one process cannot be broken alone: {why}"


def why_no_prometheus() -> str | None:
    """Why there is none to watch the nodes; None if there is one."""
    try:
        find_prometheus()
    except UserError as error:
        return str(error)
    return None
