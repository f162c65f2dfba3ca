"""The number of usable cores and their load, on a machine with 64 cores."""

import itertools
import os
from pathlib import Path

import psutil
import pytest

from faults.host import cgroups, linux, portable

V1_QUOTA = {"cpu/cpu.cfs_quota_us": "400000", "cpu/cpu.cfs_period_us": "100000"}
V2_QUOTA = {"cpu.max": "400000 100000"}


@pytest.fixture(autouse=True)
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Other programs keep the machine 15% busy."""
    monkeypatch.setattr(cgroups, "MOUNT", tmp_path)
    monkeypatch.setattr(cgroups, "MEMBERSHIP", tmp_path / "self")
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(64)), raising=False)
    monkeypatch.setattr(os, "getloadavg", lambda: (9.6, 0, 0))
    monkeypatch.setattr(psutil, "cpu_percent", lambda **_: [15.0] * 64)


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        file = cgroups.MOUNT / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{text}\n")


def load_in_one_second(counters: dict[str, str]) -> portable.CpuLoad:
    meter = linux.CpuMeter(clock=itertools.count().__next__)
    meter.read()
    write(counters)
    return meter.read()


@pytest.mark.parametrize(
    ("files", "cores"),
    [
        pytest.param({}, 64, id="no cgroups"),
        pytest.param({"self": "0::/", "cpu.max": "max 100000"}, 64, id="no quota"),
        pytest.param({"self": "0::/", "cpu.max": "50000 100000"}, 0.5, id="fraction"),
        pytest.param({"self": "0::/", "cpu.max": "100000 1000"}, 64, id="quota above the cores"),
        pytest.param({"self": "0::/a/b", "a/cpu.max": "2000 1000", "a/b/cpu.max": "3000 1000"}, 2, id="ancestor"),
        pytest.param({"self": "0::/a/b", "a/cpu.max": "2000 1000", "a/b/cpu.max": "1000 1000"}, 1, id="own group"),
        pytest.param({"self": "2:cpu,cpuacct:/docker/1f\n0::/", **V1_QUOTA}, 4, id="v1"),
        pytest.param({"self": "1:cpu:/", **V1_QUOTA, "cpu/cpu.cfs_quota_us": "-1"}, 64, id="v1 without a quota"),
    ],
)
def test_the_smallest_quota_limits_the_cores(files: dict[str, str], cores: float) -> None:
    write(files)
    assert linux.cores() == cores


def test_only_the_cores_of_the_affinity_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {63})
    monkeypatch.setattr(psutil, "cpu_percent", lambda **_: [0.0] * 63 + [100.0])
    assert linux.cores() == 1
    assert load_in_one_second({}) == portable.CpuLoad(busy=1, per_core=9.6)


def test_an_idle_container_is_not_busy_while_the_machine_has_spare_cores() -> None:
    write({"self": "0::/", **V2_QUOTA})
    assert load_in_one_second({}).busy == 0


def test_an_idle_container_is_busy_if_others_use_all_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(psutil, "cpu_percent", lambda **_: [100.0] * 64)
    write({"self": "0::/", **V2_QUOTA})
    assert load_in_one_second({}).busy == 1


@pytest.mark.parametrize("membership", ["0::/", "1:cpu:/"])
def test_a_throttled_container_is_overloaded_on_a_calm_machine(membership: str) -> None:
    write({"self": membership, **V1_QUOTA, **V2_QUOTA})
    counters = {
        "cpu.stat": "usage_usec 4000000\nthrottled_usec 20000000",
        "cpuacct/cpuacct.usage": "4000000000",
        "cpu/cpu.stat": "throttled_time 20000000000",
    }
    assert load_in_one_second(counters) == portable.CpuLoad(busy=1, per_core=6)


def test_without_limits_both_hosts_measure_the_whole_machine() -> None:
    whole = pytest.approx(portable.CpuLoad(busy=0.15, per_core=0.15))
    assert load_in_one_second({}) == whole
    assert portable.CpuMeter().read() == whole
