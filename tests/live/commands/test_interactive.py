"""A bug made by hand gets a result, replays, and becomes a test that passes on a safe twin."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
from typing import TYPE_CHECKING

import pytest
import requests

from bench.backends.live.waiting import wait_until
from bench.control.client import find
from bench.report.terminal import NO_VIOLATION
from tests.docs import PAGES, outline
from tests.live.commands.live_page import Page
from tests.live.databases import require
from tests.live.terminal import Terminal, bench, final_output, leader_of_majority, run_generated_test, wait_for_output
from tests.marks import needs_program

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

NOT_REPRODUCED = "1 skipped"
"""The result of a failure's test on a correct system, unless `shrink` has measured how often it fails."""
SIMULATED = "--cluster-backend=simulated"
"""For the generated tests of the bundled node. Those of etcd and Redis run on real processes."""


def wait_for_price(terminal: Terminal, node: str) -> None:
    wait_until(lambda: terminal.run("get", "price", "--node", node).stdout, f"{node} has the price")


@needs_program("etcd")
@pytest.mark.usefixtures("interceptor")
def test_a_stale_read_is_checked_stored_exported_replayed_and_kept(terminal: Terminal) -> None:
    terminal.up("3 --system etcd@reads=serializable")
    old = leader_of_majority(terminal)
    bench(terminal, "put price 10")
    bench(terminal, f"isolate {old}")
    leader_of_majority(terminal, other_than=old)
    bench(terminal, "put price 12")
    assert bench(terminal, "check").endswith("no violation found so far; the cluster is still running")
    assert bench(terminal, f"get price --node {old} --consistency consistent") == "10"

    assert bench(terminal, "check", 1).count(": stale read: ") == 1
    down = bench(terminal, "down", 1)
    assert ": stale read: " in down
    shown = PAGES["docs/tutorials/interactive.md"].partition("$ python -m bench down\n")[2].partition("```")[0]
    assert outline(down.splitlines())[1:] == outline(shown.splitlines())[1:]
    assert bench(terminal, "check last", 1).endswith("INVALID, same as the stored results")

    bench(terminal, f"show last --export {terminal.folder}/bug")
    assert "cluster.network.isolate(old_leader)" in (terminal.folder / "bug/ISSUE.md").read_text()
    assert "bench replay case.json --system etcd@reads=serializable" in (terminal.folder / "bug/replay.sh").read_text()
    assert ": stale read: " in bench(terminal, "replay last", 1)
    assert "stale read: " in run_generated_test(terminal)
    assert NOT_REPRODUCED in run_generated_test(terminal, "--cluster-system=etcd")


@pytest.mark.usefixtures("interceptor")
def test_a_split_brain_of_the_bundled_node_is_seen_and_kept(terminal: Terminal) -> None:
    up = terminal.up("3 --seeded-bug endless_lease")
    old = leader_of_majority(terminal)
    bench(terminal, "put price 10")
    bench(terminal, f"isolate {old}")
    wait_until(lambda: "both report that they lead" in bench(terminal, "status"), "there are two leaders", 60)
    bench(terminal, "put price 12")
    assert bench(terminal, f"get price --node {old} --consistency leader") == "10"

    assert "two leaders at once" in bench(terminal, "down", 1)
    assert up.wait() == 1
    assert "1 failed" in run_generated_test(terminal, SIMULATED)
    assert NOT_REPRODUCED in run_generated_test(terminal, SIMULATED, "--cluster-seeded-bug=none")


@pytest.mark.long
@needs_program("etcd")
@pytest.mark.usefixtures("interceptor")
def test_a_stale_read_that_needs_latency_is_kept(terminal: Terminal) -> None:
    terminal.up("3 --system etcd@reads=serializable")
    follower = min({"n1", "n2"} - {leader_of_majority(terminal)})
    bench(terminal, "put price 10")
    wait_for_price(terminal, follower)
    bench(terminal, f"delay {follower} 3s")
    bench(terminal, "put price 12")
    bench(terminal, f"get price --node {follower} --consistency consistent")

    assert ": stale read: " in bench(terminal, "down", 1)
    assert "1 failed" in run_generated_test(terminal)
    assert NOT_REPRODUCED in run_generated_test(terminal, "--cluster-system=etcd")


@pytest.mark.long
@pytest.mark.usefixtures("interceptor")
def test_a_lost_write_on_redis_is_kept(terminal: Terminal) -> None:
    require("redis")
    terminal.up("3 --system redis@timers=short")
    old = leader_of_majority(terminal)
    bench(terminal, "put price 10")
    for node in ("n1", "n2", "n3"):
        wait_for_price(terminal, node)
    bench(terminal, f"isolate {old}")
    bench(terminal, f"put price 12 --node {old}")
    leader_of_majority(terminal, other_than=old)
    bench(terminal, "heal")
    wait_until(lambda: len({row["leader"] for row in terminal.status()["nodes"]}) == 1, "one master is left", 60)
    assert bench(terminal, "get price --consistency consistent") == "10"

    assert ": lost write: " in bench(terminal, "down", 1)
    assert ": lost write: price = '12'" in run_generated_test(terminal)


@pytest.mark.long
@pytest.mark.usefixtures("interceptor")
def test_an_isolated_redis_master_with_min_replicas_still_leads_but_refuses_writes(terminal: Terminal) -> None:
    require("redis")
    terminal.up("3 --system redis@min_replicas=1")
    old = leader_of_majority(terminal)
    bench(terminal, f"isolate {old}")
    wait_until(lambda: "both report that they lead" in bench(terminal, "status"), "two nodes lead", 60)
    refusal = wait_until(lambda: terminal.run("put", "price", "12", "--node", old).stderr, "a write fails", 60)
    assert f"{old} refused: " in refusal
    assert "NOREPLICAS" in refusal


def test_a_seeded_bug_shows_on_the_live_page_and_its_clicks_are_kept(
    terminal: Terminal, browser: Chrome, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BENCH_STATE_DIR", terminal.environment["BENCH_STATE_DIR"])
    terminal.up("3 --seeded-bug endless_lease")  # Unlike a lost write, two leaders need no lucky request.
    page = Page(browser, find("default").page())
    old = leader_of_majority(terminal)
    page.find("#request [value=put]").click()
    page.until(lambda: "acknowledged 10" in page.find("#request output").text, "the write is acknowledged")
    page.choose("#workload select", "keys")
    page.find("#workload button").click()
    page.until(lambda: "3 clients running" in page.find("#rate").text, "the clients run")
    assert page.find("#violation").text == ""

    page.find(f'#nodes [data-node="{old}"] .isolate').click()
    page.until(lambda: page.find("#violation").text.startswith("INVALID"), "the page shows the violation")

    browser.get("about:blank")
    assert "INVALID" in bench(terminal, "down", 1)
    assert "1 failed" in run_generated_test(terminal, SIMULATED)
    assert NOT_REPRODUCED in run_generated_test(terminal, SIMULATED, "--cluster-seeded-bug=none")


@needs_program("curl")
def test_the_curl_that_up_prints_is_not_held_against_the_node_at_ctrl_c(terminal: Terminal) -> None:
    up = terminal.up("1")
    curl = next(line for line in up.stdout().splitlines() if "curl" in line)
    bench(terminal, "put greeting hi")
    subprocess.run([*shlex.split(curl), "--noproxy", "*"], check=True, capture_output=True)
    assert bench(terminal, "get greeting") == "hello"
    up.send_signal(signal.SIGINT)
    assert NO_VIOLATION in final_output(up)
    assert "the reads of 'greeting' after writes by" in bench(terminal, "check last")
    source = bench(terminal, "show last --as-test")
    assert 'cluster.put("greeting", "hello")' in source
    assert "such as curl" not in source


def test_timeout_variables_and_plain_http_requests_reach_the_generated_test(terminal: Terminal) -> None:
    terminal.environment |= {"KONSUL_RAFT_HEARTBEAT_TIMEOUT": "800ms", "KONSUL_RAFT_NODE_ID": "node1"}
    up = terminal.up("1")
    assert "timeouts: heartbeat 800ms, election 1s, leader lease 400ms, commit 50ms" in up.stdout()
    assert "ignoring KONSUL_RAFT_NODE_ID" in up.stderr()
    (url,) = re.findall(r"metrics: (\S+)/metrics", up.stdout())
    with requests.Session() as http:
        http.trust_env = False
        address = http.get(f"{url}/cluster/leader").json()["leader_addr"]
        for node in ("n1", "stranger"):
            http.post(f"{url}/cluster/join", json={"node_id": node, "address": address})
        http.get(f"{url}/kv/absent?consistent=true")
        http.put(f"{url}/kv/a", json={"value": "1"})
        index = http.post(f"{url}/batch/kv/set", json={"items": {"a": "2"}}).json()["modify_index"]
        http.get(f"{url}/kv/a?consistent=true")
        for value in ("3", "4"):
            http.put(f"{url}/kv/a", json={"value": value, "cas": index})
    bench(terminal, "down")
    source = bench(terminal, "show last --as-test")
    assert "NodeSettings(heartbeat_timeout_s=0.8)" in source
    assert "cluster.add_member(leader)" in source
    assert "such as curl" in source, "no warning says that the stranger's join is missing"
    assert 'cluster.read_newest("absent")' in source
    assert '.set_all({"a": "2"})' in source
    assert '.put("a", "3")' in source
    assert f'.cas("a", "4", {index})  # recorded: refused' in source
    assert "1 passed" in run_generated_test(terminal, SIMULATED)


def test_commands_take_one_node_groups_and_all(terminal: Terminal) -> None:
    terminal.up("3")
    assert bench(terminal, "delay leader 2ms").count("->") == 4
    assert bench(terminal, "delay n1,n2 n3 8ms") == "delayed by 8 ms: n1->n3, n2->n3, n3->n1, n3->n2"
    assert bench(terminal, "delay all 10ms").count("->") == 6
    assert bench(terminal, "cut client n1").endswith(": client->n1, n1->client")
    bench(terminal, "heal n1")
    assert terminal.status()["links"] == {"n2->n3": "10ms", "n3->n2": "10ms"}

    assert "there is no node n9" in bench(terminal, "kill n1 n9", 2)
    assert bench(terminal, "kill n1 n2") == "n1 and n2 are killed"
    assert "`restart NODE` starts a node" in bench(terminal, "start n1", 2)
    assert bench(terminal, "restart n1,n2") == "n1 is restarted\nn2 is restarted"

    bench(terminal, "down")
    assert "the fault tested nothing" in run_generated_test(terminal, SIMULATED), "no traffic meets the first delay"


@pytest.mark.usefixtures("interceptor")
def test_signals_from_outside_are_kept_and_a_test_that_cannot_fail_says_so(terminal: Terminal) -> None:
    def send(node: str, number: int) -> None:
        os.kill(pids[node], number)
        wait_for_output(up, f"{node} got {signal.Signals(number).name}")

    up = terminal.up()
    pids = {row["node"]: row["pid"] for row in terminal.status()["nodes"]}
    bench(terminal, "put price 10")
    old = leader_of_majority(terminal)
    send(old, signal.SIGKILL)
    new = leader_of_majority(terminal, other_than=old)
    (follower,) = pids.keys() - {old, new}
    bench(terminal, "put price 12")
    send(follower, signal.SIGTERM)
    assert terminal.run("put", "price", "14", "--node", new).returncode

    down = bench(terminal, "down")
    shown = terminal.run("show", "last", "--as-test")

    assert "CRASH" not in down
    assert f"note: {old} got SIGKILL from outside the bench" in down
    assert "cluster.kill(old_leader)" in shown.stdout
    assert "cluster.shutdown(follower)" in shown.stdout
    assert "Add an assertion" not in shown.stdout + shown.stderr
    assert "warning: 1 request failed during the recording" in shown.stderr
