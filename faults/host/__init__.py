"""The services of the operating system that differ between Linux and other systems.

`linux` and `portable` export the same names, and this is the only place that chooses between them. `portable` runs the
bundled node on any POSIX system, such as macOS. ``BENCH_HOST=portable`` selects it on Linux too.

`host.LACKS` has the reason for each mechanism that is missing. The capabilities of a cluster follow from it. `cgroups`
reads CPU quotas on Linux, and `heartbeat` tells a held GIL from a stopped process there.
"""

import os
import platform
from collections.abc import Collection
from typing import TYPE_CHECKING

if TYPE_CHECKING or (platform.system() == "Linux" and os.environ.get("BENCH_HOST") != "portable"):
    from faults.host import linux as host
else:
    from faults.host import portable as host

__all__ = ["host", "mentions_host_limitation"]


def mentions_host_limitation(reasons: Collection[str]) -> bool:
    """Return whether any of these reasons for skipping a test is a Linux feature that this machine lacks."""
    return any(lack in reason for lack in host.LACKS.values() for reason in reasons)
