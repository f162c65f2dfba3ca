"""Misbehaving user scenarios: the run always ends, cleans up, and is stored."""

from __future__ import annotations

import asyncio
import signal
import threading
from pathlib import Path

import pytest

from bench.api import CheckResult, Evidence
from bench.commands.common.errors import reporting_errors
from bench.core.user_code.loading import execute_file
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from tests.runs import run_test

HEADING = """
import sys, threading, time
from bench.api import *

def mine(cluster):
"""

LIMIT_S = 0.3
ENDLESS = "the test did not finish within 0.3 s"

LINE = 1 + len(HEADING.splitlines())
"""The line number of the scenario's body."""

BODIES = {
    "sleeps": ("time.sleep(600)", Verdict.ERROR, ENDLESS),
    "spins": ("while True: pass", Verdict.ERROR, ENDLESS),
    "waits_for_ever": ("threading.Event().wait()", Verdict.ERROR, ENDLESS),
    "spins_in_virtual_time": (
        "while True: cluster.wait_for_leader()",
        Verdict.ERROR,
        ENDLESS,
    ),
    "hangs_in_its_blocks": (
        "with cluster.run_clients(), cluster.network.isolated(cluster.wait_for_leader()): time.sleep(600)",
        Verdict.ERROR,
        ENDLESS,
    ),
    "raises": ("{}['k']", Verdict.ERROR, "KeyError: 'k'"),
    "exits": ("sys.exit(0)", Verdict.ERROR, "SystemExit: 0"),
    "is_cancelled": ("import asyncio; raise asyncio.CancelledError", Verdict.ERROR, "CancelledError"),
    "mistypes": ("cluster.kil('n1')", Verdict.ERROR, "no attribute 'kil'"),
    "names_unknown_node": ("cluster.kill('n9')", Verdict.ERROR, "there is no node n9"),
    "fails_assertion": ("assert cluster.wait_for_leader() == 'n9', 'n9 leads'", Verdict.FAILED, "n9 leads"),
    "asserts_with_surrogate": ("assert not cluster.nodes, 'half \\ud800'", Verdict.FAILED, "half \\ud800"),
    "raises_with_surrogate": ("raise ValueError('half \\ud800')", Verdict.ERROR, "half \\ud800"),
    "asserts_without_message": ("assert not cluster.nodes", Verdict.FAILED, "assert not cluster.nodes"),
    "wait_times_out": (
        "cluster.wait_until(lambda: cluster.leads('n1') and cluster.leads('n2'), 'two lead')",
        Verdict.FAILED,
        "timed out after 20 s waiting until: two lead",
    ),
}
"""Each scenario's body, expected verdict and expected message."""


def run_body(body: str, folder: Path, limit_s: float | None = None) -> Run:
    """Run a function with this body from a user's file."""
    file = folder / "my_scenarios.py"
    file.write_text(f"{HEADING}    {body}\n")
    return run_test(execute_file(file).mine, folder / "runs", backend="simulated", limit_s=limit_s)


def own_threads() -> set[threading.Thread]:
    """Return the non-daemon threads, which excludes the terminal's spinner."""
    return {thread for thread in threading.enumerate() if not thread.daemon}


@pytest.mark.parametrize("name", BODIES)
def test_misbehaving_scenario_ends_with_a_verdict(name: str, tmp_path: Path) -> None:
    body, verdict, text = BODIES[name]
    threads = own_threads()
    run = run_body(body, tmp_path, LIMIT_S if text == ENDLESS else None)
    assert run.stored.manifest.verdict is verdict
    assert text in explain(run.stored)
    assert run.results[0].reason.startswith(f"my_scenarios.py:{LINE} "), "the user's own line"
    assert run.stored.evidence().traces.keys() == {"n1", "n2", "n3"}
    assert own_threads() == threads


SHOWN = {
    "both sides": (
        "assert cluster.wait_for_leader() == 'n9'",
        [f"my_scenarios.py:{LINE} assert 'n", "' == 'n9'", ">   assert cluster.wait_for_leader() == 'n9'"],
    ),
    "the author's words first": (
        "assert cluster.nodes == (), 'somebody is there'",
        [f"my_scenarios.py:{LINE} somebody is there", "    assert ('n1', 'n2', 'n3') == ()"],
    ),
    "where a value comes from": (
        "assert cluster.wait_for_leader() in ()",
        ["' = wait_for_leader()", "where wait_for_leader = <cluster of n1, n2, n3>.wait_for_leader"],
    ),
    "an operation in a line": (
        "write = cluster.client('n1').get('k'); assert write.outcome is Outcome.FAILED",
        ["= <client 0 to n1: Get(key='k'): ok (a local read, which may be stale)>.outcome"],
    ),
    "all lines of an assertion": (
        "assert (\n        cluster.nodes\n        == ()\n    )",
        [">   assert (", ">       cluster.nodes", ">       == ()", ">   )"],
    ),
    "what was waited for and what each node said": (
        "cluster.pause('n3'); cluster.wait_until(lambda: cluster.leads('n3'), 'n3 leads', 2)",
        [
            "timed out after 2 s waiting until: n3 leads",
            ">   cluster.pause('n3'); cluster.wait_until(",
            "  n3: paused, no response",
            "n3 is paused",
        ],
    ),
    "the faults that were in force": (
        "cluster.wait_for_leader()\n    with cluster.network.isolated('n2'): assert cluster.leads('n2') is None",
        ["active fault: since ", "n1<->n2, n2<->n3 are cut (blackhole)"],
    ),
    "where it was when its time was up": ("while True: pass", [">   while True: pass"]),
    "the traceback of a mistake": (
        "cluster.kil('n1')",
        ["Traceback (most recent call last):", f", line {LINE}, in mine", "    cluster.kil('n1')"],
    ),
}
"""Each failing body, and fragments of its expected output."""


@pytest.mark.parametrize("what", SHOWN)
def test_failure_shows_source_line_and_values(what: str, tmp_path: Path) -> None:
    body, shown = SHOWN[what]
    output = explain(run_body(body, tmp_path, LIMIT_S if "while True" in body else None).stored)
    assert [text for text in shown if text not in output] == [], output


@pytest.mark.parametrize(
    "leaves",
    [
        "cluster.client('n1').put('k', 'v')",
        "cluster.start_clients()",
        "cluster.kill('n1')",
        "cluster.pause('n1')",
    ],
)
def test_scenario_leftovers_end_with_the_cluster(leaves: str, tmp_path: Path) -> None:
    threads = own_threads()
    run = run_body(f"cluster.wait_until_converged(); {leaves}", tmp_path)
    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert own_threads() == threads


def test_check_that_raises_base_exception_is_an_error(tmp_path: Path) -> None:
    def cancelled(_: Evidence) -> CheckResult:
        raise asyncio.CancelledError

    run = run_test(lambda cluster: cluster.wait_for_leader(), tmp_path, backend="simulated", checks=[cancelled])
    assert run.verdict is Verdict.ERROR
    assert "ERROR   cancelled: the check failed:" in explain(run.stored)


@pytest.mark.parametrize(
    ("error", "verdict"), [("KeyError", "ERROR"), ("SystemExit", "ERROR"), ("AssertionError", "FAILED")]
)
def test_client_that_ends_by_an_exception_is_never_a_pass(error: str, verdict: str, tmp_path: Path) -> None:
    body = f"""
    import contextlib
    def client():
        yield Put("x", "1")
        raise {error}("the client broke")
    cluster.backend.client_group([client()], cluster.nodes).start()
    with contextlib.suppress({error}):
        cluster.backend.pass_time(cluster.now_s + 10)
"""
    run = run_body(body, tmp_path)
    assert run.verdict == verdict
    assert "the client broke" in explain(run.stored)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("handler", ["raise", "pass", "raise AssertionError", "raise ViolationError('x', 'y')"])
def test_a_signal_ends_a_command_even_if_user_code_swallows_it(
    number: signal.Signals, handler: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    body = f"""
    import signal
    from bench.core.errors import ViolationError
    try:
        signal.raise_signal({number})
    except BaseException:
        {handler}
"""
    with pytest.raises(SystemExit, match=str(128 + number)), reporting_errors():
        run_body(body, tmp_path)
    assert capsys.readouterr().err == f"bench: interrupted by {number.name}\n"
