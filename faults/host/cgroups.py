"""The cgroup CPU quotas by which containers and systemd limit this process."""

import contextlib
from pathlib import Path
from typing import NamedTuple

MEMBERSHIP = Path("/proc/self/cgroup")
MOUNT = Path("/sys/fs/cgroup")


class Quota(NamedTuple):
    """The CPU limit of one cgroup, and the CPU time that its processes have used so far."""

    cores: float
    used_s: float
    throttled_s: float
    """The time for which threads were throttled, summed over the machine's cores."""


def quotas() -> dict[Path, Quota]:
    """Return the CPU quota of this process's cgroup and of each ancestor that has one. All of them apply."""
    found = {}
    for line in _read(MEMBERSHIP).splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers and "cpu" not in controllers.split(","):
            continue
        own = Path(path.lstrip("/"))
        # A container may see the host's path of its group, although that group is mounted as the root.
        for group in (own, *own.parents):
            if quota := _version_1(group) if controllers else _version_2(group):
                found[group] = quota
    return found


def _version_1(group: Path) -> Quota | None:
    folder = MOUNT / "cpu" / group
    limit_us = _read(folder / "cpu.cfs_quota_us")
    period_us = _read(folder / "cpu.cfs_period_us")
    if not (limit_us.isdigit() and period_us):  # Without a limit, it is -1.
        return None
    used_ns = int(_read(MOUNT / "cpuacct" / group / "cpuacct.usage") or 0)
    return Quota(int(limit_us) / int(period_us), used_ns / 1e9, _counter(folder, "throttled_time") / 1e9)


def _version_2(group: Path) -> Quota | None:
    folder = MOUNT / group
    limit_us, _, period_us = _read(folder / "cpu.max").partition(" ")
    if not limit_us.isdigit():  # Without a limit, it is "max".
        return None
    used_us = _counter(folder, "usage_usec")
    return Quota(int(limit_us) / int(period_us), used_us / 1e6, _counter(folder, "throttled_usec") / 1e6)


def _counter(folder: Path, name: str) -> int:
    counters = dict(line.split() for line in _read(folder / "cpu.stat").splitlines())
    return int(counters.get(name, 0))


def _read(file: Path) -> str:
    """Return the file's text, or "" if the kernel or the container does not provide it."""
    with contextlib.suppress(OSError):
        return file.read_text().strip()
    return ""
