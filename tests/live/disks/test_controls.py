"""Positive controls: each fault finds the bug that it exists for in a toy store, and passes the store without it."""

from __future__ import annotations

import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil
import pytest

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.cluster.cluster import Cluster
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.workloads.key_value.requests import Put
from faults.disk.data_loss import DiskModel
from faults.kinds import (
    AnyFault,
    ClockJump,
    Damage,
    DamagedFile,
    DiskLoss,
    FailedFsync,
    FullDisk,
    Kill,
    Pause,
    PowerLoss,
    Shutdown,
    SlowDisk,
)
from faults.processes import wall_clock
from tests.live.disks.store import graceful_stop, run_store, write
from tests.runs import causes_of

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")


def power_loss(cluster: Cluster) -> None:
    write(cluster, "a", "b", "c")
    cluster.power_loss(["n1"])


def power_loss_during_fsync(cluster: Cluster) -> None:
    write(cluster, "first")
    for key in "abcdef":  # Not every power loss tears the write.
        with cluster.inject(Kill("n1", during_fsync=True)):
            write(cluster, key)
            cluster.begin(PowerLoss(("n1",)))
        cluster.restart("n1")
    write(cluster, "last")


def kill_during_fsync(cluster: Cluster) -> None:
    write(cluster, "a")
    with cluster.inject(Kill("n1", during_fsync=True)):
        write(cluster, "b")


def failed_fsync_then_power_loss(cluster: Cluster) -> None:
    write(cluster, "a")
    with cluster.inject(FailedFsync("n1")):
        write(cluster, "b")
    cluster.begin(PowerLoss(("n1",)))


def write_to_full_disk(cluster: Cluster, value: str = "value") -> None:
    cluster.client("n1").put("long", value)
    write(cluster, "a")
    with cluster.inject(FullDisk("n1")):
        # The fault restarts n1, so the first request may fail before it reaches the disk.
        cluster.wait_until(lambda: cluster.client("n1").get("a").value == "value", "n1 serves again")
        cluster.client("n1").put("b", value)
        cluster.begin(PowerLoss(("n1",)))


def write_to_slow_disk(cluster: Cluster) -> None:
    write(cluster, "a")
    with cluster.inject(SlowDisk("n1", 3000)):
        write(cluster, "b")
        cluster.begin(PowerLoss(("n1",)))


def damage(kind: Damage, cluster: Cluster) -> None:
    for number in range(10):
        cluster.client("n1").put(f"key-{number}", "v" * 2000)
    cluster.begin(DamagedFile("n2", kind, "log"))


def restart_after(fault: AnyFault, cluster: Cluster) -> None:
    write(cluster, "a")
    cluster.begin(fault)


def pause(cluster: Cluster) -> None:
    """The correct store does not respond until n2 is resumed."""
    cluster.begin(Pause("n2"))
    response = cluster.send("n1", Put("a", "value"))
    cluster.wait(0.8, until=response)
    cluster.resume("n2")
    cluster.wait_until(response, "n1 responds")
    cluster.client("n2").get("a", consistent=True)


def clock_jump(cluster: Cluster) -> None:
    write(cluster, "a")
    with cluster.inject(ClockJump("n1", -3600)):
        cluster.client("n1").put("a", "newer")


def upgrade(cluster: Cluster) -> None:
    write(cluster, "a")
    cluster.set_version(cluster.shutdown("n1"), f"{cluster.plan.system}@version=2")


class Control(NamedTuple):
    """A scenario, and a bug of the store for which it must report `symptom`. `keys` extends the system config."""

    run: Callable[[Cluster], None]
    bug: str
    symptom: str
    layout: str = "Appended"
    keys: str = ""
    nodes: int = 1
    verdict: Verdict = Verdict.INVALID
    disk: DiskModel = "ext4"


LOST = "unsynced bytes of log"
A_IS_LOST, B_IS_LOST = "a = 'value' was acknowledged", "b = 'value' was acknowledged"
VERSIONS = 'options = { version = "1" }\nenv = { VERSION = "{version}" }'
CONTROLS = {
    "kill": Control(partial(restart_after, Kill("n1")), "late_write", A_IS_LOST),
    "lossy stop": Control(partial(restart_after, Shutdown("n1")), "hasty_exit", A_IS_LOST),
    "pause": Control(pause, "silent_is_dead", A_IS_LOST, nodes=2),
    "clock jump": Control(clock_jump, "last_write_wins", "a = 'newer' was acknowledged"),
    "upgrade": Control(upgrade, "new_format", A_IS_LOST, keys=VERSIONS),
    "power loss, appended": Control(power_loss, "no_sync", LOST),
    "power loss, preallocated": Control(power_loss, "no_sync", LOST, "Preallocated"),
    "power loss, in place": Control(power_loss, "no_sync", LOST, "InPlace"),
    "power loss, mmap": Control(power_loss, "no_sync", LOST, "Mapped"),
    "torn write": Control(power_loss_during_fsync, "torn_tail", "n1 exited with status 1", verdict=Verdict.CRASH),
    "undone rename": Control(power_loss, "no_folder_sync", "of log [posix model]", "Renamed", disk="posix"),
    "uncommitted rename": Control(power_loss, "no_folder_sync", "of log, new [ext4 model]", "Renamed"),
    "range of an msync": Control(power_loss, "short_msync", LOST, "Mapped"),
    "short write": Control(partial(write_to_full_disk, value="v" * 5000), "ignores_short_write", "b = 'vvv"),
    "failed fsync": Control(failed_fsync_then_power_loss, "fsync_retried", B_IS_LOST),
    "kill during fsync": Control(
        kill_during_fsync, "torn_tail", "n1 exited with status 1", "InHalves", verdict=Verdict.CRASH
    ),
    "graceful stop": Control(graceful_stop, "stop_hangs", "n1 hung at a graceful stop", verdict=Verdict.CRASH),
    "full disk": Control(write_to_full_disk, "ignores_full_disk", B_IS_LOST),
    "slow disk": Control(write_to_slow_disk, "impatient_sync", B_IS_LOST),
    "slow O_DSYNC write": Control(write_to_slow_disk, "impatient_write", B_IS_LOST, "Synchronous"),
    "slow AIO write": Control(write_to_slow_disk, "impatient_write", B_IS_LOST, "Submitted"),
    "failed O_DSYNC write": Control(failed_fsync_then_power_loss, "ignores_write_error", B_IS_LOST, "Synchronous"),
    "failed AIO write": Control(failed_fsync_then_power_loss, "ignores_write_error", B_IS_LOST, "Submitted"),
    "flipped bit": Control(partial(damage, Damage.FLIP), "no_checksum", "key-", nodes=3),
    "zeroed block": Control(partial(damage, Damage.ZERO), "skips_bad_records", "key-", nodes=3),
    "truncated file": Control(partial(damage, Damage.TRUNCATE), "no_catch_up", "key-", nodes=3),
    "lost disk": Control(partial(restart_after, DiskLoss("n2")), "no_catch_up", A_IS_LOST, nodes=3),
}
LONG = ("slow O_DSYNC write", "slow AIO write", "failed O_DSYNC write")
NAMES = [pytest.param(name, marks=pytest.mark.long) if name in LONG else name for name in CONTROLS]


def run_control(control: Control, folder: Path, *, has_bug: bool) -> Run:
    if control.run is clock_jump and (reason := wall_clock.why_unavailable()):
        pytest.skip(reason)
    arguments = f"{{data}} --layout {control.layout}"
    if has_bug:
        arguments += f" --bug {control.bug}"
    # A full recovery phase would keep restarting a store that cannot start.
    diagnose = not has_bug
    return run_store(folder, control.run, arguments, control.keys, control.nodes, disk=control.disk, diagnose=diagnose)


@pytest.mark.parametrize("name", NAMES)
def test_the_fault_finds_its_bug(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    control = CONTROLS[name]
    if control.bug == "stop_hangs":
        monkeypatch.setattr("bench.backends.live.node.STOP_DEADLINE_S", 0.1)
    run = run_control(control, tmp_path, has_bug=True)
    assert run.verdict is control.verdict, explain(run.stored)
    assert control.symptom in causes_of(run)
    if name == "torn write":
        assert "had a torn write: " in explain(run.stored)
        assert list(run.folder.glob("nodes/n1/power-loss-*/log"))
    if control.bug == "stop_hangs":
        assert list(run.folder.glob("nodes/n1/stacks-*-stop.txt"))
        assert "threads at " in explain(run.stored)


@pytest.mark.parametrize("name", NAMES)
def test_the_corrected_store_passes(name: str, tmp_path: Path) -> None:
    run = run_control(CONTROLS[name], tmp_path, has_bug=False)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    if name == "power loss, appended":
        assert any("n1 had synced all its data [ext4 model]" in result.reason for result in run.results)
    if name == "power loss, mmap":
        assert "mmap: a full disk does not fail" in explain(run.stored, whole=True).partition("skipped")[2]


def test_a_power_loss_that_finds_no_file_is_unknown(tmp_path: Path) -> None:
    run = run_store(tmp_path, power_loss, "{folder} --bug no_sync")
    assert run.verdict is Verdict.UNKNOWN, explain(run.stored)
    assert "found no file in the data folder of n1" in run.decisive.reason


@pytest.mark.parametrize(
    ("fault", "words"),
    [(Kill("n1", during_fsync=True), "n1 was not killed: it made no fsync"), (DiskLoss("n1"), "n1 lost nothing")],
)
def test_a_fault_that_changed_nothing_is_unknown(fault: AnyFault, words: str, tmp_path: Path) -> None:
    run = run_store(tmp_path, partial(restart_after, fault), "{folder}")
    assert run.verdict is Verdict.UNKNOWN, explain(run.stored)
    assert words in run.decisive.reason


def test_a_kill_during_an_fsync_has_hit_only_after_that_fsync(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with cluster.inject(Kill("n1", during_fsync=True)):
            assert not cluster.has_hit(["n1"])
            cluster.client("n1").put("a", "1")
            cluster.wait_until(lambda: cluster.has_hit(["n1"]), "the kill")

    run = run_store(tmp_path, scenario, "{data}")
    assert run.verdict is Verdict.VALID, explain(run.stored)


def test_a_node_that_exits_just_after_a_disk_fault_is_restarted_even_if_the_next_fault_meets_it(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert isinstance(cluster, LiveCluster)
        with cluster.inject(FailedFsync("n1")):
            cluster.client("n1").put("a", "lost")
        psutil.Process(cluster.backend.processes["n1"].pid).send_signal(signal.SIGHUP)  # SIGTERM would be a fault.
        wait_until(lambda: not cluster.is_running("n1"), "n1 exits", 20)
        cluster.begin(SlowDisk("n1", 1))
        cluster.wait_until(lambda: cluster.client("n1").put("a", "value").ok, "n1 serves again")

    run = run_store(
        tmp_path, scenario, "{data} --bug fsync_retried", 'expected = [{ exit = -1, fault = "failed_fsync" }]'
    )
    assert not run.verdict.is_violation, explain(run.stored)
