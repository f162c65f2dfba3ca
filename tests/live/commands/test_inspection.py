"""Commands reach the cluster of a running test."""

from __future__ import annotations

import re
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import pytest

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.cluster.round_engine.cluster import RoundCluster
from bench.control.client import find
from bench.control.commands_of_test import CommandsOfTest
from bench.control.registry import RegistryEntry
from bench.core.case import PlannedRound
from bench.core.timeline import FaultBegan, Status, ViewsPolled, select
from bench.runs import store
from bench.workloads.key_value.requests import Put
from faults.errors import UserError
from faults.kinds import Pause
from faults.unpatched import new_session
from tests import forked
from tests.live.browser import errors
from tests.live.commands.live_page import Page
from tests.live.databases import require
from tests.live.terminal import Terminal, bench, final_output, leader_of_majority, wait_for_output, wait_until_unused

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

PYTEST = ("pytest", "-p", "bench.pytest_plugin", "--cluster-profile=low-latency")
HOLD = """
import os, pathlib, pytest

def hold(name="held"):
    os.mkfifo(name)
    pathlib.Path(name).read_text()
"""
"""The start of a user's test file. `hold` blocks until `release`."""
ROLE_TITLES = """
const titles = [...document.querySelectorAll("#picture rect > title")].map((title) => title.textContent);
return titles.filter((title) => title.includes("reported the role"));
"""


def start(terminal: Terminal, tests: str, *options: str, input: str = "") -> forked.Process:
    (terminal.folder / "test_it.py").write_text(HOLD + tests)
    return terminal.start(*PYTEST, *options, "test_it.py", input=input)


def await_hold(terminal: Terminal, process: forked.Process, name: str = "held") -> None:
    pipe = terminal.folder / name
    wait_until(lambda: pipe.exists() or process.poll() is not None, "the test holds", 100)
    assert pipe.exists(), final_output(process)


def release(terminal: Terminal, name: str = "held") -> None:
    (terminal.folder / name).write_text("")


def state_files(terminal: Terminal) -> list[Path]:
    return sorted(terminal.folder.glob("state/clusters/*"))


def only_name(terminal: Terminal) -> str:
    (name,) = {file.stem for file in state_files(terminal)}
    return name


def only_run(terminal: Terminal) -> store.StoredRun:
    (run,) = store.runs_in(terminal.folder / "runs").runs
    return run


def test_at_a_breakpoint_the_cluster_can_be_observed_and_changed_by_name(terminal: Terminal) -> None:
    tests = """
def test_it(cluster):
    cluster.put("x", "1")
    breakpoint()
    assert cluster.read_newest("x") == "2"
"""
    test = start(terminal, tests, "--cluster-runs=runs", input="hold()\ncontinue\n")
    await_hold(terminal, test)
    name = only_name(terminal)
    wait_for_output(test, f"from another terminal: python -m bench status --name {name}\n")

    status = bench(terminal, "status")
    assert status.startswith("test: test_it.py::test_it\n")
    assert all(f" {row['pid']} " in status for row in terminal.status()["nodes"])
    assert "Leader in term" in bench(terminal, "logs leader")
    assert bench(terminal, "stacks").count("all threads: ") == 3

    file = terminal.folder / f"state/clusters/{name}.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    entry = msgspec.json.decode(file.read_bytes(), type=RegistryEntry)
    with new_session() as page:
        assert page.get(f"{entry.url}/poll").status_code == 401
        page.headers["Authorization"] = f"Bearer {entry.token}"
        assert page.get(f"{entry.url}/poll").json()["test"] == "test_it.py::test_it"
        assert page.get(f"{entry.url}/violation").json() is None
        assert "<svg" in page.get(f"{entry.url}/picture").text

    for command in ("down", "kill n1", "put x 3", "status --name default"):
        assert f"no cluster named default is running (running: {name};" in bench(terminal, command, 2)
    assert "keep running" in bench(terminal, "down --all")
    assert "interrupt pytest" in bench(terminal, f"down --name {name}", 2)
    assert "cluster.spawn" in bench(terminal, f"spawn --name {name} app -- true", 2)
    terminal.succeed("kill", "follower", "--name", name)
    terminal.succeed("put", "x", "2", "--name", name)
    release(terminal)

    assert "1 passed" in final_output(test)
    evidence = only_run(terminal).evidence()
    assert [began.fault.kind for began in evidence.records(FaultBegan)] == ["kill"]
    assert any(op.ok and op.request == Put("x", "2") for op in evidence.history)
    assert state_files(terminal) == []


@pytest.mark.long
def test_at_a_breakpoint_the_table_the_alerts_and_the_timeline_agree(
    terminal: Terminal, browser: Chrome, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The lanes of etcd come from polls, whereas the bundled node traces its roles."""

    def polls_in_evidence() -> int:
        return sum(isinstance(record, Status | ViewsPolled) for record in only_run(terminal).evidence().timeline)

    def last_role(node: str) -> str:
        titles = browser.execute_script(ROLE_TITLES)
        return str([title for title in titles if title.startswith(f"{node}: ")][-1])

    require("etcd")
    monkeypatch.setenv("BENCH_STATE_DIR", terminal.environment["BENCH_STATE_DIR"])
    tests = """
def test_it(cluster):
    old = cluster.wait_for_leader()
    cluster.network.isolate(old)
    cluster.wait_for_leader(among=cluster.others(old))
    pathlib.Path("old").write_text(old)
    breakpoint()
"""
    test = start(terminal, tests, "--cluster-runs=runs", "--cluster-system=etcd", input="hold()\ncontinue\n")
    await_hold(terminal, test)
    old = (terminal.folder / "old").read_text()
    page = Page(browser, find(only_name(terminal)).page())
    assert page.find("#test b").text == "test_it"
    assert "the test chooses its workload" in page.find("#no-workloads").text
    page.until(lambda: f"but {old} names no leader" in page.find("#views").text, "the old leader steps down")
    page.until(lambda: browser.find_elements("css selector", "#picture svg"), "the page shows the timeline")
    page.until(lambda: "Leader" not in last_role(old), "the lane of the old leader shows that")

    page.find("#heal").click()
    page.until(lambda: page.find("#views").text == "", "the nodes agree")
    dead = terminal.status()["leader"]
    page.find(f'[aria-label="kill {dead}"]').click()
    page.settle()
    recorded = polls_in_evidence()
    leader = leader_of_majority(terminal, other_than=dead)
    page.until(lambda: browser.title.startswith(f"{leader} leads"), "the page shows the new leader")
    page.until(lambda: page.find("#views").text == "", "no alert names the dead node")
    page.until(lambda: "Leader" in last_role(leader), "the lane of the new leader shows its role")
    assert "as the leader" not in bench(terminal, "status")
    assert polls_in_evidence() == recorded
    assert errors(browser) == []

    release(terminal)
    assert "1 passed" in final_output(test)


def test_several_tests_are_listed_and_the_cluster_of_up_comes_first(terminal: Terminal) -> None:
    tests = """
@pytest.mark.parametrize("pipe", ["a", "b"])
def test_it(cluster_factory, pipe):
    cluster_factory(1)
    hold(pipe)
"""
    test = start(terminal, tests, "-p", "xdist.plugin", "-n2")
    await_hold(terminal, test, "a")
    await_hold(terminal, test, "b")
    listed = dict(re.findall(r"--name (\S+) +(\S+)", bench(terminal, "status", 2)))
    assert sorted(listed.values()) == ["test_it.py::test_it[a]", "test_it.py::test_it[b]"]
    for name, nodeid in listed.items():
        assert bench(terminal, f"status --name {name}").startswith(f"test: {nodeid}\n")
        assert f"test: {nodeid}" in bench(terminal, "status --all")
    terminal.up("1")
    assert "test" not in terminal.status()
    bench(terminal, "down --all")
    release(terminal, "a")
    release(terminal, "b")
    assert "2 passed" in final_output(test)


def test_a_shared_cluster_names_its_current_test_and_refuses_changes_during_its_checks(terminal: Terminal) -> None:
    tests = """
from bench.core.verdict import CheckResult, Verdict

def slow_check(evidence):
    if os.path.exists("second") and not os.path.exists("checking"):
        hold("checking")
    return CheckResult("slow_check", Verdict.VALID, "it has waited")

pytestmark = pytest.mark.cluster(nodes=1, checks=[slow_check])

def test_first(shared_cluster):
    shared_cluster.put("x", "1")

def test_second(shared_cluster):
    hold("second")
"""
    test = start(terminal, tests)
    await_hold(terminal, test, "second")
    name = only_name(terminal)
    assert terminal.status()["test"] == "test_it.py::test_second"
    bench(terminal, f"put x 2 --name {name}")
    release(terminal, "second")
    await_hold(terminal, test, "checking")
    assert "healing or checking" in bench(terminal, f"kill n1 --name {name}", 2)
    assert terminal.status()["nodes"][0]["state"] == "running"
    release(terminal, "checking")
    assert "2 passed" in final_output(test)


def test_the_cluster_of_a_case_is_listed_until_its_process_is_killed(terminal: Terminal) -> None:
    tests = "@pytest.mark.cluster(nodes=1)\ndef test_it(run_steps):\n    run_steps(lambda cluster: hold())"
    test = start(terminal, tests)
    await_hold(terminal, test)
    assert terminal.status()["test"] == "test_it.py::test_it"
    test.kill()
    assert state_files(terminal)
    assert bench(terminal, "status --all").startswith("no cluster is running")
    assert state_files(terminal) == []
    wait_until_unused(terminal.folder)


@pytest.mark.cluster(profile="low-latency")
def test_rounds_refuse_changes_while_they_recover(
    monkeypatch: pytest.MonkeyPatch, run_rounds: Callable[..., None]
) -> None:
    admitted = []

    def end_faults(cluster: RoundCluster, original: Callable[[RoundCluster], None] = RoundCluster.end_faults) -> None:
        admitted.append(False)
        with suppress(UserError), cluster.injector.outside_changes.admitted():
            admitted[-1] = True
        original(cluster)

    monkeypatch.setattr(RoundCluster, "end_faults", end_faults)
    run_rounds(PlannedRound("power_loss"))
    assert admitted
    assert not any(admitted)


def test_a_test_passes_without_a_usable_state_folder(terminal: Terminal) -> None:
    (terminal.folder / "state").touch()
    test = start(terminal, "def test_it(cluster_factory):\n    cluster_factory(1).put('x', '1')", "-Werror")
    assert "1 passed" in final_output(test)


def test_gdb_stops_a_node_of_a_test_only_as_a_recorded_pause(
    monkeypatch: pytest.MonkeyPatch, cluster: LiveCluster
) -> None:
    monkeypatch.setattr("bench.control.commands_of_test.needs_gdb", lambda _: True)
    commands = CommandsOfTest(cluster, lambda: "test")
    assert "pass a node and --name" in commands.stacks("n1")["lines"][-1]
    assert not any(select(cluster.timeline, FaultBegan))
    follower = cluster.resolve("follower")
    assert commands.stacks(follower, may_pause=True)["files"]
    assert [began.fault for began in select(cluster.timeline, FaultBegan)] == [Pause(follower)]
    assert cluster.is_running(follower)
