"""Descriptions of the bundled node's seeded bugs."""

from node.seeded_bugs import about

__all__ = ["about"]
