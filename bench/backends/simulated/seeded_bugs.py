"""System configs of the seeded bugs that seed bugs in the bundled node."""

from node.seeded_bugs import about

__all__ = ["about"]
