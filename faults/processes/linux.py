"""The check that this machine can run real processes. The simulator and the checkers need no Linux."""

import platform

from faults.errors import UserError


def why_not_linux() -> str | None:
    """Return how to get Linux, or None if this machine has it."""
    system = platform.system()
    if system == "Linux":
        return None
    name = "macOS" if system == "Darwin" else system
    return f"live clusters need Linux, and this is {name}; use the dev container or a VM (see docs/guides/install.md)"


def require_linux() -> None:
    """Raise UserError unless this machine has Linux."""
    if reason := why_not_linux():
        raise UserError(reason)
