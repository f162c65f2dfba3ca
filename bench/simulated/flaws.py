"""Descriptions of the flaws that seed bugs in the bundled node."""

from __future__ import annotations

from node import flaws


def about(name: str) -> str:
    """Return a one-line description of the flaw and its origin."""
    return flaws.about(name)
