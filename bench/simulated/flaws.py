"""The names of the bugs that our node can be given on purpose."""

from __future__ import annotations

from node import flaws


def about(name: str) -> str:
    """What the flaw is, and who had it, in a line."""
    return flaws.about(name)
