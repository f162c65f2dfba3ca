"""Runs of the toy register, on real processes or on the model, and the test bodies that both use."""

import shutil
from collections.abc import Callable
from pathlib import Path

from bench.api import CheckResult, Cluster, Settings
from bench.backends.live.backend import LiveCluster
from bench.core.timeline import Record, Remark, Status, select
from bench.runs.result import Run
from tests.live.clusters import TOYS
from tests.model.toy import MODES, ToyBackend
from tests.runs import run_test

TERMS = 'status = { path = "/status", leader = "leader", term = "term" }\n'
DIGESTS = TERMS.replace(" }", ', applied_index = "applied" }') + 'client = "client.py"\n'
CLIENT = """
import json, urllib.request
def connect(host, port, timeout_s): return f"http://{host}:{port}/status"
def digest(db, index): return json.load(urllib.request.urlopen(db, timeout=5))["digest"]
"""
SHORT_TIMEOUTS = "timeout_scale = 0.15\n"
"""With the profile `tight`, an outage takes 0.75 s, and a recovery phase fails after 1.5 s."""

Scenario = Callable[[Cluster], object]


def describe(folder: Path, mode: str = "", keys: str = TERMS) -> str:
    """Describe the register with one of its `MODES` on all nodes, and return the system's name."""
    shutil.copy(TOYS / "register.py", folder)
    (folder / "client.py").write_text(CLIENT)
    base = (TOYS / "register.toml").read_text().replace("{python}", "{python} -S")
    (system := folder / "system.toml").write_text(f'env = {{ NODE = "{{node}}", MODE = "{mode}" }}\n{keys}\n{base}')
    return str(system)


def run_register(folder: Path, scenario: Scenario, mode: str = "", keys: str = TERMS) -> Run:
    def write_and_run(cluster: Cluster) -> None:
        cluster.wait_until(lambda: cluster.client("n1").put("x", "1").ok, "a write")
        scenario(cluster)

    return run_test(
        write_and_run, folder / "runs", system=describe(folder, mode, keys), settings=Settings(outage_after_s=5)
    )


def result_of(run: Run, check: str) -> CheckResult:
    return next(result for result in run.results if result.check == check)


def data_folder(cluster: Cluster, node: str) -> Path:
    assert isinstance(cluster, LiveCluster)
    return cluster.backend.processes[node].plan.data


def turn_on(cluster: Cluster, node: str, mode: str) -> None:
    """Break the node with one of the `MODES` of the register or of the model."""
    if isinstance(cluster.backend, ToyBackend):
        assert mode in MODES
        cluster.backend.modes[node].add(mode)
    else:
        data_folder(cluster, node).with_name(mode).touch()


def turn_off(cluster: Cluster, node: str, mode: str) -> None:
    if isinstance(cluster.backend, ToyBackend):
        cluster.backend.modes[node].remove(mode)
    else:
        data_folder(cluster, node).with_name(mode).unlink()


# Test bodies


def usurp_for_one_poll(cluster: Cluster) -> None:
    def was_polled() -> bool:
        return any(status.node == "n2" and status.role == "Leader" for status in select(cluster.timeline, Status))

    turn_on(cluster, "n2", "usurps")
    cluster.wait_until(was_polled, "the bench has polled n2")
    turn_off(cluster, "n2", "usurps")


def panic(cluster: Cluster) -> None:
    turn_on(cluster, "n1", "panics")
    cluster.put("y", "1")


def segfault(cluster: Cluster) -> None:
    turn_on(cluster, "n2", "segfaults")
    cluster.client("n2").put("y", "1")
    cluster.wait_until(lambda: False, "the crash ends this wait")


def restart_all(cluster: Cluster) -> None:
    for node in cluster.nodes:
        cluster.kill(node)
    cluster.start(cluster.nodes)


def restart_all_and_segfault(cluster: Cluster) -> None:
    restart_all(cluster)
    segfault(cluster)


def restart_n3(cluster: Cluster) -> None:
    cluster.restart("n3")


def refuse_until_the_longer_wait(cluster: Cluster) -> None:
    def serve_late(record: Record) -> None:
        if isinstance(record, Remark) and "waited longer" in record.words:
            turn_off(cluster, "n3", "refuses")

    turn_on(cluster, "n3", "refuses")
    cluster.timeline.listeners.append(serve_late)


def kill_n3_for_good(cluster: Cluster) -> None:
    cluster.kill("n3")
    turn_on(cluster, "n3", "dead")


def write_without_n3(cluster: Cluster) -> None:
    for number in range(15):  # A run in which nearly all writes fail is UNKNOWN.
        cluster.client("n1").put("x", f"before-{number}")
    cluster.kill("n3")
    until_s = cluster.now_s + 2

    def write_on_each() -> bool:
        is_overdue = cluster.now_s > until_s
        for node in "n1", "n2":
            cluster.client(node).put("y", str(cluster.now_s))
        return is_overdue

    cluster.wait_until(write_on_each, "both nodes were tried after the deadline", 60)
