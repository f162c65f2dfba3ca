"""Early start of the forkserver, before a command imports anything heavy."""

from __future__ import annotations

from faults import processes

PRELOADED = ["bench.systems.module", "node.__main__"]
"""Module names only: the bench runs the node as a program and does not import it here."""


def preload() -> None:
    """Start the forkserver. Calling this early hides its startup time of about 0.3 s."""
    processes.preload(PRELOADED)
