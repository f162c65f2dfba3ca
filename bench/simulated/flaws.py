"""System configs of the flaws that seed bugs in the bundled node."""

from node.flaws import about

__all__ = ["about"]
