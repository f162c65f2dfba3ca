"""A spawned program is an endpoint of the network, with links and faults of its own, and no member."""

import re
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest

from bench.api import CLIENT, Cluster, Link, Process, Settings, SlowDisk, Verdict, WaitTimeoutError, cuts
from bench.backends.live.backend import LiveCluster
from bench.core.timeline import Started, select
from bench.report.brief import brief
from bench.report.run_view import view_of
from bench.report.terminal import explain
from bench.runs import store
from bench.runs.result import Run
from faults.errors import UserError
from tests.runs import run_test

pytestmark = [
    pytest.mark.usefixtures("toxiproxy", "interceptor"),
    pytest.mark.cluster(settings=Settings(timeout_scale=2, client_timeout_s=2)),
]

POLLER = """
import socket, sys, time
while True:
    for address in sys.argv[1:]:
        since_s = time.monotonic()
        try:
            with socket.create_connection(address.split(":"), timeout=1) as connection:
                connection.sendall(b"GET /cluster/status HTTP/1.0\\r\\n\\r\\n")
                result = "reached" if b" 200 " in connection.makefile("rb").readline() else "missed"
        except OSError:
            result = "missed"
        print(result, sys.argv.index(address), f"in {time.monotonic() - since_s:.1f} s at {time.time():.0f}")
    time.sleep(0.05)
"""
"""Requests the status at each address in turn, and prints the result with the address's number."""


def poller(cluster: Cluster, name: str, *addresses: object) -> Process:
    application = cluster.spawn(name, [sys.executable, "-Sc", POLLER, *map(str, addresses)])
    application.wait_for_line("reached 1")
    return application


def python(cluster: Cluster, source: str, name: str = "alice") -> Process:
    return cluster.spawn(name, [sys.executable, "-c", source])


def run_once(body: Callable[[Cluster], None], folder: Path) -> Run:
    return run_test(body, folder, nodes=1)


# Verdicts, each of a run of its own


def test_the_recovery_asks_nothing_of_it_and_it_does_not_outlive_the_run(tmp_path: Path) -> None:
    pids = []

    def body(cluster: Cluster) -> None:
        alice = python(cluster, "import os, time; child = os.fork(); child and print('child', child); time.sleep(600)")
        pids.append(int(alice.wait_for_line().split()[1]))
        cluster.pause(alice)
        cluster.kill(python(cluster, "import time; time.sleep(600)", name="bob"))
        cluster.put("x", "1")

    run = run_once(body, tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert {start.node for start in select(run.stored.evidence().timeline, Started)} == {"n1"}
    assert not psutil.pid_exists(pids[0])
    assert re.search(r"alice.* child \d+", (run.folder / store.LOG).read_text())


def test_an_exit_with_an_error_that_the_test_has_not_seen_fails_it(tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        alice = python(cluster, "1 / 0")
        cluster.wait_until(lambda: not cluster.is_running(alice), "alice exits")

    run = run_once(body, tmp_path)
    assert run.verdict is Verdict.FAILED
    assert "alice exited with status 1; it printed: ZeroDivisionError" in run.decisive.reason


def test_a_failed_wait_for_a_line_shows_its_lines_and_not_the_logs_of_the_nodes(tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        alice = python(cluster, "import time; print('first'); time.sleep(600)")
        alice.wait_for_line("first")
        alice.wait_for_line("second", timeout_s=0.1)

    run = run_once(body, tmp_path)
    text = "\n".join(brief(view_of(run.stored), [run.decisive], replay="", rows=100))
    assert "the last lines of alice" in text
    assert "log lines" not in text


def test_a_failed_wait_says_where_it_hangs(tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        alice = python(cluster, "import time\ndef fetch_price(): print('first'); time.sleep(600)\nfetch_price()")
        alice.wait_for_line("first")
        alice.wait_for_line("second", timeout_s=0.1)

    assert "1 thread of alice: fetch_price" in explain(run_once(body, tmp_path).stored)


def test_a_cut_that_it_never_used_is_unknown(tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        with cluster.network.isolated(python(cluster, "import time; time.sleep(600)")):
            cluster.put("x", "1")

    run = run_once(body, tmp_path)
    assert run.verdict is Verdict.UNKNOWN
    assert "nothing was sent over alice" in run.decisive.reason


def test_a_key_that_it_has_written_is_no_false_alarm_even_while_the_test_records(tmp_path: Path) -> None:
    def body(cluster: Cluster) -> None:
        url = f"http://{{client:{cluster.wait_for_leader()}}}/kv/order"
        source = f"import requests; requests.put('{url}', json=dict(value='paid')).raise_for_status()"
        with cluster.record("put", "other", "1", node="n1") as operation:
            assert python(cluster, source).wait_for_exit() == 0
            operation.fail("it was never sent")
        assert cluster.read_newest("order") == "paid"

    run = run_once(body, tmp_path)
    assert run.verdict in (Verdict.VALID, Verdict.UNKNOWN), explain(run.stored)


# Links, faults and output, on one cluster


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Cluster:
    return shared_cluster


def test_a_cut_of_one_application_spares_the_other_and_the_clients(cluster: Cluster) -> None:
    alice = poller(cluster, "alice", "{client:n1}")
    bob = poller(cluster, "bob", "{client:n1}")
    with cluster.network.isolated(alice):
        alice.wait_for_line("missed", new=True)
        bob.wait_for_line("reached", new=True)
        cluster.put("x", "1")
    alice.wait_for_line("reached", new=True)
    assert not any(line.startswith("missed") for line in bob.lines)


def test_it_stays_on_its_links_at_every_address_of_a_node(cluster: LiveCluster) -> None:
    plan = cluster.backend.processes["n1"].plan
    alice = poller(cluster, "alice", plan.listen, plan.proxy)
    with cluster.network.cutting(cuts.between(alice, "n1")):
        for number in (1, 2):
            alice.wait_for_line(f"missed {number}")


def test_it_can_be_on_one_side_of_a_split(cluster: Cluster) -> None:
    alice = poller(cluster, "alice", "{client:n1}", "{client:n2}")
    bob = poller(cluster, "bob", "{client:n2}", "{client:n1}")
    with cluster.network.partitioned([alice, "n1"], [bob, CLIENT, "n2", "n3"]):
        for application in (alice, bob):
            application.wait_for_line("missed 2", new=True)
            assert application.wait_for_line().startswith("reached 1")
        assert not cluster.client("n1").get("x").ok


def test_its_responses_can_be_delayed_alone(cluster: Cluster) -> None:
    alice = poller(cluster, "alice", "{client:n1}")
    with cluster.network.delayed([Link("n1", alice)], latency_ms=300):
        alice.wait_for_line(r"reached 1 in 0\.[3-9] s", new=True)


def test_its_responses_from_one_port_can_be_cut(cluster: Cluster) -> None:
    alice = poller(cluster, "alice", "{client:n1}")
    with cluster.network.cutting([Link("n1", alice)], port="client"):
        alice.wait_for_line("missed", new=True)
        assert cluster.has_hit([Link("n1", alice)])


def test_an_isolated_node_loses_its_applications_only_with_its_clients(cluster: Cluster) -> None:
    alice = poller(cluster, "alice", "{client:n1}")
    with cluster.network.isolated("n1"):
        alice.wait_for_line(new=True)
        assert alice.wait_for_line().startswith("reached")
        cluster.wait_until_faults_hit()
    with cluster.network.isolated("n1", clients=True):
        alice.wait_for_line("missed", new=True)


@pytest.mark.filterwarnings("error:UNKNOWN")
def test_it_cannot_reach_a_node_that_was_unplugged_before_its_start(cluster: Cluster) -> None:
    with cluster.network.isolated("n1", clients=True):
        newcomer = poller(cluster, "newcomer", "{client:n2}", "{client:n1}")  # No other test has used this name.
        assert newcomer.wait_for_line().startswith("missed 2")
    newcomer.wait_for_line("reached 2")


def test_it_is_paused_killed_and_started_like_a_node(cluster: Cluster) -> None:
    alice = poller(cluster, "alice", "{client:n1}")
    cluster.pause(alice)
    with pytest.raises(WaitTimeoutError, match="alice: paused; last output: reached"):
        alice.wait_for_line(new=True, timeout_s=0.3)
    cluster.resume(alice)
    alice.wait_for_line(new=True)
    cluster.kill(alice)
    assert alice.wait_for_exit() == -9
    assert not cluster.is_running(alice)
    cluster.start(alice)
    alice.wait_for_line("reached", new=True)
    cluster.shutdown(alice)
    assert alice.wait_for_exit() == -15


@pytest.mark.cluster(needs=["clock_jump"])
def test_it_gets_a_wrong_clock(cluster: Cluster) -> None:
    alice = poller(cluster, "alice", "{client:n1}")
    with cluster.clock_offset(alice, days=1):
        alice.wait_for_line(new=True)
        assert int(alice.wait_for_line().split()[-1]) > time.time() + 3600


@pytest.mark.cluster(needs=["clock_jump", "after_file_syscalls"])
def test_a_wrong_clock_holds_from_the_first_instruction_of_each_program(cluster: Cluster) -> None:
    alice = cluster.spawn("alice", ["true"])
    alice.wait_for_exit()
    with cluster.clock_offset(alice, days=1):
        alice = cluster.spawn("alice", ["sh", "-c", "date +%s; date +%s; exec date +%s"])
        assert alice.wait_for_exit() == 0
    assert [int(line) > time.time() + 3600 for line in alice.lines] == [True, True, True]


def test_a_wait_for_a_line_ends_at_the_exit_and_the_name_is_free_again(cluster: Cluster) -> None:
    alice = python(cluster, "print('first'); print('second'); raise SystemExit(3)")
    assert alice.wait_for_line("first|second") == "first"
    assert alice.wait_for_line("first|second") == "second"
    with pytest.raises(WaitTimeoutError, match=r"alice exited with status 3 while waiting until: .*'third'"):
        alice.wait_for_line("third")
    assert alice.wait_for_exit() == 3
    assert python(cluster, "print('again')").wait_for_line() == "again"


TRACEBACKS = """\
Traceback (most recent call last):
  File "app.py", line 5, in <module>
    print("served")
  File "app.py", line 7, in main
    log(
    ...<2 lines>...

        "served",
    )
  File \x1b[35m"app.py"\x1b[0m, line \x1b[35m9\x1b[0m, in \x1b[35mcoloured\x1b[0m
    print("served")
OSError: not served
    served, and indented
  + Exception Group Traceback (most recent call last):
  |   File "app.py", line 5, in <module>
  |     print("served")
  | ExceptionGroup: none served (1 sub-exception)
ERROR:root:  File "app.py", line 5, in <module>
ERROR:root:    print("served")
app.py:5: DeprecationWarning: old
  print("served")
  served, after a warning
  File "app.py", line 3
    print("served"
served
  File "app.py", line 1, in <module>
  served, below a frame without source
"""


def test_the_source_in_a_traceback_is_no_line_of_the_program(cluster: Cluster) -> None:
    alice = python(cluster, f"print({TRACEBACKS!r})")
    assert [alice.wait_for_line("served") for _ in range(6)] == [
        "OSError: not served",
        "    served, and indented",
        "  | ExceptionGroup: none served (1 sub-exception)",
        "  served, after a warning",
        "served",
        "  served, below a frame without source",
    ]


def test_a_timeout_is_exact_and_uses_up_no_line(cluster: Cluster) -> None:
    """The cluster's timeout scale does not multiply it."""
    alice = python(cluster, "import time; print('first'); print('second'); time.sleep(600)")
    alice.wait_for_line("first")
    with pytest.raises(WaitTimeoutError, match=r"timed out after 0\.2 s"):
        alice.wait_for_line("third", timeout_s=0.2)
    assert alice.wait_for_line() == "second"


def test_fields_become_addresses_and_other_braces_stay(cluster: Cluster) -> None:
    source = "import os, sys; print(*sys.argv[1:], os.environ['DB'])"
    command = [sys.executable, "-c", source, "{client.port:n2}", '{"a": {}}']
    alice = cluster.spawn("alice", command, env={"DB": "{client:all}"})
    everywhere = ",".join(str(cluster.client_address(node)) for node in cluster.nodes)
    assert alice.wait_for_line() == f'{cluster.client_address("n2").port} {{"a": {{}}}} {everywhere}'


def test_mistakes_are_refused(cluster: Cluster) -> None:
    python(cluster, "import time; time.sleep(60)")
    mistakes: dict[str, Callable[[], object]] = {
        "it is running": lambda: python(cluster, ""),
        "name is reserved": lambda: python(cluster, "", name="n1"),
        "lower-case letters": lambda: python(cluster, "", name="../x"),
        "give each argument as an item": lambda: cluster.spawn("bob", "node worker.js"),
        "has no port 'sentinel'": lambda: cluster.spawn("bob", ["true", "{sentinel:n1}"]),
        "is not an address; write it as": lambda: cluster.spawn("bob", ["true", "{client:leader}"]),
        "put its interpreter first": lambda: cluster.spawn("bob", [__file__]),
        "a variable name contains '='": lambda: cluster.spawn("bob", ["true"], env={"A=B": "C"}),
        "supports only the faults kill": lambda: cluster.begin(SlowDisk("alice", 10)),
        "no process of its own": lambda: cluster.kill(CLIENT),
        "alice is not a node": lambda: cluster.status("alice"),
    }
    for message, mistake in mistakes.items():
        with pytest.raises(UserError, match=message):
            mistake()


def test_the_shared_memory_of_an_application_outlasts_it(shared_cluster: Cluster) -> None:
    results = Path("/dev/shm", uuid.uuid4().hex)
    source = (
        f"import mmap, signal; file = open('{results}', 'w+'); file.truncate(1); mapped = mmap.mmap(file.fileno(), 1); "
        "print('mapped'); signal.pause()"
    )
    try:
        shared_cluster.spawn("mapper", [sys.executable, "-Sc", source]).wait_for_line()
        shared_cluster.kill("mapper")
        assert results.exists()
    finally:
        results.unlink(missing_ok=True)
