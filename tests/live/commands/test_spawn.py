"""An application on a cluster of `up`: its commands, its status, its end, and its test."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psutil
import pytest

from bench import SKIP
from bench.backends.live.waiting import wait_until
from bench.control.client import find
from faults.processes.managed import is_alive
from tests.exports import all_text
from tests.forked import run_pytest
from tests.live.browser import errors
from tests.live.commands.live_page import Page
from tests.live.databases import require
from tests.live.terminal import Terminal, bench, leader_of_majority, run_generated_test, terminal_in, wait_for_output

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

pytestmark = pytest.mark.usefixtures("interceptor")

POLLER = """
import os, sys, time, urllib.request
print("has", os.environ.get("OF_UP"), os.environ.get("OF_SPAWN"))
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
while True:
    try:
        opener.open(f"{sys.argv[1]}/cluster/status", timeout=1)
        print("reached")
    except OSError:
        print("missed")
    time.sleep(0.1)
"""
WRITER = """
import http.client, itertools, sys
connection = http.client.HTTPConnection(sys.argv[1])
for number in itertools.cycle(range(20)):
    connection.request("PUT", f"/kv/r{number}", '{"value": "theirs"}', {"Content-Type": "application/json"})
    connection.getresponse().read()
"""


@pytest.fixture
def terminal(tmp_path: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Terminal]:
    """Yield a terminal in another folder than that of `up`."""
    monkeypatch.chdir(tmp_path)
    Path("poller.py").write_text(POLLER)
    with terminal_in(tmp_path, toxiproxy) as terminal:
        monkeypatch.setenv("BENCH_STATE_DIR", terminal.environment["BENCH_STATE_DIR"])
        yield terminal


def spawn_poller(terminal: Terminal, url: str = "http://{client:n1}") -> None:
    bench(terminal, f"spawn alice -- {shlex.quote(sys.executable)} poller.py {url}")
    wait_for_last_line(terminal, "reached")


def wait_for_last_line(terminal: Terminal, line: str) -> None:
    wait_until(lambda: bench(terminal, "logs alice").endswith(line), f"alice prints {line}")


def alice(terminal: Terminal) -> dict[str, Any]:
    (row,) = terminal.status()["applications"]
    return dict(row)


def test_an_operators_command_is_awaited_and_becomes_a_step(terminal: Terminal) -> None:
    terminal.up()
    leader = leader_of_majority(terminal)
    address = next(row["http"] for row in terminal.status()["nodes"] if row["node"] == leader).removeprefix("http://")
    for word in ("first", "second"):
        assert bench(terminal, f"spawn --wait admin -- sh -c 'echo {word}; exit 7' {address}", 7) == word
    result = bench(terminal, "down")
    assert "fails a test" not in result
    assert "exited with status 7" not in result
    test = bench(terminal, "show last --as-test")
    assert """'echo second; exit 7', f"{{client:{leader}}}"]).wait_for_exit() == 7""".replace("'", '"') in test


@pytest.mark.usefixtures("clock_jumps")
def test_commands_take_an_application_and_become_a_test(terminal: Terminal) -> None:
    terminal.environment["OF_UP"] = "1"
    terminal.up()
    del terminal.environment["OF_UP"]
    terminal.environment["OF_SPAWN"] = "hunter2"
    leader = leader_of_majority(terminal)
    spawn_poller(terminal, next(row["http"] for row in terminal.status()["nodes"] if row["node"] == leader))
    assert "has None hunter2" in bench(terminal, "logs alice")

    assert bench(terminal, "isolate alice").count("->") == 6
    wait_for_last_line(terminal, "missed")
    assert "partition: {n1 n2 n3} | {alice}" in bench(terminal, "status")
    assert bench(terminal, "heal alice").count("->") == 6
    wait_for_last_line(terminal, "reached")
    assert bench(terminal, f"isolate {leader} --clients").count("->") == 8
    wait_for_last_line(terminal, "missed")
    assert bench(terminal, f"heal {leader}").count("->") == 8
    wait_for_last_line(terminal, "reached")

    bench(terminal, "clock-jump alice +1h")
    assert bench(terminal, "pause alice") == "alice is paused"
    assert "application alice: paused" in bench(terminal, "status")
    assert len(alice(terminal)["faults"]) == 1
    assert bench(terminal, "resume") == "alice is resumed"
    bench(terminal, "clock-jump alice 0s")
    bench(terminal, "kill alice")
    assert alice(terminal)["state"] == "down"
    assert alice(terminal)["exit_code"] == -9
    assert bench(terminal, "restart alice") == "alice is restarted"

    pid = alice(terminal)["pid"]
    assert "n3, alice, Toxiproxy" in bench(terminal, "down")
    assert not is_alive(pid)
    source = bench(terminal, "show last --as-test")
    assert '"poller.py", f"http://{{client:{' in source
    assert 'cluster.network.isolate("alice")' in source
    assert "hunter2" not in source
    assert "--as-test" in bench(terminal, "replay last", SKIP)
    assert "1 passed" in run_generated_test(terminal)


def test_impossible_commands_are_refused_and_a_killed_bench_leaves_no_application(terminal: Terminal) -> None:
    terminal.up("1")
    spawn_poller(terminal)
    for command, reason in {
        "spawn alice -- true": "it is running",
        "spawn n1 -- true": "name is reserved",
        "spawn bob -- no-such-program": "there is no program",
        "spawn bob -- true {nope:n1}": "has no port",
        "disk alice full": "an application supports only the faults",
        "disk alice slow 0s": "alice is not a node",
        "power-loss alice": "an application supports only the faults",
        "restart alice --wipe": "an application supports only the faults",
        "damage alice truncate": "an application supports only the faults",
        "kill alice --on-log x": "only nodes have triggers",
        "kill client": "spawn NAME",
        "clock-jump client 0s": "spawn NAME",
        "logs client": "spawn NAME",
    }.items():
        (line,) = bench(terminal, command, 2).splitlines()
        assert reason in line, command
    assert not list(terminal.control_file().parent.glob("*.handover"))

    bench(terminal, "pause alice")
    application = psutil.Process(alice(terminal)["pid"])
    terminal.bench().kill()
    wait_until(lambda: not is_alive(application.pid), "alice has ended")


def test_further_client_ports_have_addresses_and_cuts(terminal: Terminal) -> None:
    require("redis")
    printed = wait_for_output(terminal.up("3 --system redis@timers=short"), "port sentinel: ")
    address = terminal.status()["nodes"][0]["other_addresses"]["sentinel"]
    assert f"port sentinel: n1 {address}, n2 " in printed
    host, port = address.split(":")
    bench(terminal, f"spawn alice -- redis-cli -h {host} -p {port} -r -1 -i 0.1 ping")
    wait_for_last_line(terminal, "PONG")
    assert bench(terminal, "cut n1 client --one-way --port sentinel").endswith(": n1->client")
    bench(terminal, "cut n1 alice --one-way --port sentinel")
    assert terminal.status()["link_labels"] == {"n1->client": ["cut:sentinel"], "n1->alice": ["cut:sentinel"]}
    assert '"-p", f"{{sentinel.port:{' in bench(terminal, "show last --as-test")


@pytest.mark.long
def test_the_live_page_shows_and_controls_an_application(terminal: Terminal, browser: Chrome) -> None:
    terminal.up()
    page = Page(browser, find("default").page())
    assert page.find("#applications").text == ""
    spawn_poller(terminal)
    page.until(lambda: "alice running" in page.find("#applications").text, "the page shows alice")
    page.find("#more").click()
    page.find("#one-way").click()
    page.find('#matrix [data-from="n1"][data-to="alice"]').click()
    page.find('#matrix [data-from="n2"][data-to="client"]').click()
    page.until(lambda: terminal.status()["links"].keys() == {"n1->alice", "n2->client"}, "both links are cut")
    page.find("#applications button:last-child").click()
    page.until(lambda: "alice paused" in page.find("#applications").text, "alice is paused")
    page.until(lambda: "alice" in page.find("#picture").text, "alice has a lane")
    assert errors(browser) == []


SCENARIO = """
import os, pytest

@pytest.mark.cluster(nodes=1)
def test_private(cluster):
    cluster.spawn("alice", ["echo", os.environ["WORD"]]).wait_for_line()
    assert False
"""


def test_a_failure_quotes_an_application_but_its_export_does_not(
    terminal: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WORD", "hunter2")
    Path("own_application.py").write_text(SCENARIO)
    output = run_pytest(terminal.folder, "own_application.py").stdout
    assert "hunter2" in output.partition("the last lines of alice")[2]
    bench(terminal, "show last --export bug")
    exported = [file.read_text() for file in Path("bug").rglob("*") if file.is_file()]
    assert any("alice started" in text for text in exported)
    assert not any("hunter2" in text for text in exported)


SECRET_SCENARIO = """
import os, pytest

@pytest.mark.cluster(nodes=1)
def test_postgres(cluster):
    word = "".join(reversed("2retnuh"))
    alice = cluster.spawn("alice", ["sh", "-c", "echo $DB_PASS $PGPASSWORD; exit 3"], env={"DB_PASS": word})
    cluster.put("copied", alice.wait_for_line("postgres"))
    alice.wait_for_line("never")
"""


def test_a_failure_and_a_later_export_hide_a_secret_variable_but_no_default_password(
    terminal: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("own_application.py").write_text(SECRET_SCENARIO)
    with monkeypatch.context() as patch:
        patch.setenv("PGPASSWORD", "postgres")
        output = run_pytest(terminal.folder, "own_application.py", "--junitxml=junit.xml").stdout
    assert "it printed: REDACTED postgres" in output
    assert re.search(r"replay: pytest --cluster-replay=\S*/test_postgres/\S+ own_application.py", output)
    assert "hunter2" not in output + Path("junit.xml").read_text()

    bench(terminal, "show last --export bug --with-logs")
    assert "copied" in all_text(Path("bug"))
    assert "hunter2" not in all_text(Path("bug"))


def test_a_tool_that_changes_the_keys_of_a_workload_is_not_blamed_on_the_system(terminal: Terminal) -> None:
    Path("writer.py").write_text(WRITER)
    terminal.up("1")
    bench(terminal, "workload register")
    bench(terminal, f"spawn tool -- {shlex.quote(sys.executable)} writer.py {{client:n1}}")
    wait_until(lambda: terminal.run("check").returncode, "the workload reads the tool's value")
    result = bench(terminal, "down")
    assert "another client may have changed the data" in result
    assert "INVALID" not in result
