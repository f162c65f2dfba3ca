"""Misbehaving user scenarios: the run always ends, cleans up, and is stored."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.commands.main import cli
from bench.core.verdict import Verdict
from bench.runs import store

HEADING = """
import sys, threading, time
from bench.api import *

basic = scenario(nodes=3)
"""

LIMIT = "300ms"
ENDLESS = "the test did not finish within 0.3 s"

LINE = 5 + len(HEADING.splitlines())
"""The line number of the first scenario's body."""

BODIES = {
    "sleeps": ("time.sleep(600)", Verdict.UNKNOWN, ENDLESS),
    "spins": ("while True: pass", Verdict.UNKNOWN, ENDLESS),
    "waits_for_ever": ("threading.Event().wait()", Verdict.UNKNOWN, ENDLESS),
    "spins_in_virtual_time": (
        "while True: cluster.wait_for_leader()",
        Verdict.UNKNOWN,
        ENDLESS,
    ),
    "hangs_in_its_blocks": (
        "with cluster.run_clients(), cluster.network.isolated(cluster.wait_for_leader()): time.sleep(600)",
        Verdict.UNKNOWN,
        ENDLESS,
    ),
    "raises": ("{}['k']", Verdict.UNKNOWN, "KeyError: 'k'"),
    "exits": ("sys.exit(0)", Verdict.UNKNOWN, "SystemExit: 0"),
    "is_cancelled": ("import asyncio; raise asyncio.CancelledError", Verdict.UNKNOWN, "CancelledError"),
    "mistypes": ("cluster.kil('n1')", Verdict.UNKNOWN, "no attribute 'kil'"),
    "names_unknown_node": ("cluster.kill('n9')", Verdict.UNKNOWN, "there is no node n9"),
    "fails_assertion": ("assert cluster.wait_for_leader() == 'n9', 'n9 leads'", Verdict.FAILED, "n9 leads"),
    "asserts_with_surrogate": ("assert not cluster.nodes, 'half \\ud800'", Verdict.FAILED, "half \\ud800"),
    "raises_with_surrogate": ("raise ValueError('half \\ud800')", Verdict.UNKNOWN, "half \\ud800"),
    "asserts_without_message": ("assert not cluster.nodes", Verdict.FAILED, "assert not cluster.nodes"),
    "wait_times_out": (
        "cluster.wait_until(lambda: cluster.leads('n1') and cluster.leads('n2'), 'two lead')",
        Verdict.FAILED,
        "timed out after 20 s waiting until: two lead",
    ),
}
"""Each scenario's body, expected verdict and expected message."""

RunFile = Callable[..., Result]


@pytest.fixture
def run_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunFile:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))

    def run(content: str, *arguments: str, name: str = "") -> Result:
        path = tmp_path / "my_scenarios.py"
        path.write_text(HEADING + content)
        return CliRunner().invoke(cli, ["run", f"{path}{name}", "--world", "simulated", *arguments])

    return run


@pytest.fixture
def runs(tmp_path: Path) -> Callable[[], list[store.StoredRun]]:
    """Return a function that lists the stored runs, oldest first."""
    return lambda: [store.read(run.folder) for run in reversed(store.runs_in(tmp_path / "runs").runs)]


def own_threads() -> set[threading.Thread]:
    """Return the non-daemon threads, which excludes the terminal's spinner."""
    return {thread for thread in threading.enumerate() if not thread.daemon}


def source_of(name: str, body: str) -> str:
    return f"\n@basic\ndef {name}(cluster):\n    'It ends.'\n    {body}\n"


@pytest.mark.parametrize("name", BODIES)
def test_misbehaving_scenario_ends_with_a_verdict(
    name: str, run_file: RunFile, runs: Callable[[], list[store.StoredRun]]
) -> None:
    body, verdict, text = BODIES[name]
    threads = own_threads()
    result = run_file(source_of(name, body), *(["--limit", LIMIT] if text == ENDLESS else []))
    assert (result.exit_code, text in result.output) == (verdict.exit_status, True), result.output
    (run,) = runs()
    assert run.manifest.verdict is verdict
    findings = run.findings()
    assert findings is not None
    assert findings.online[0].reason.startswith(f"my_scenarios.py:{LINE} "), "the user's own line"
    assert run.evidence().traces.keys() == {"n1", "n2", "n3"}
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
        ["= <client 0 to n1: Get(key='k'): ok>.outcome"],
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
        ["Traceback (most recent call last):", f", line {LINE}, in fails", "    cluster.kil('n1')"],
    ),
}
"""Each failing body, and fragments of its expected output."""


@pytest.mark.parametrize("what", SHOWN)
def test_failure_shows_source_line_and_values(what: str, run_file: RunFile) -> None:
    body, shown = SHOWN[what]
    output = run_file(source_of("fails", body), *(["--limit", LIMIT] if "while True" in body else [])).output
    assert [text for text in shown if text not in output] == [], output


def test_a_failure_ends_with_the_command_that_repeats_it(run_file: RunFile, tmp_path: Path) -> None:
    options = ["--seeds", "7-7", "--nodes", "5", "--profile", "default", "--limit", "90s", "--flaw", "forget_vote"]
    result = run_file(source_of("fails", "assert not cluster.nodes"), *options, name="::fails")
    lines = result.output.splitlines()
    (command,) = (line.removeprefix("replay: ") for line in lines if line.startswith("replay: "))
    file = tmp_path / "my_scenarios.py"
    assert command == f"python -m bench run {file}::fails --world simulated {' '.join(options)}"
    first, second = (
        run_file(source_of("fails", "assert not cluster.nodes"), *options, name="::fails") for _ in range(2)
    )
    assert [line for line in first.output.splitlines() if "digest" in line] == [
        line for line in second.output.splitlines() if "digest" in line
    ]


@pytest.mark.parametrize(
    "leaves",
    [
        "cluster.client('n1').put('k', 'v')",
        "cluster.start_clients()",
        "cluster.kill('n1')",
        "cluster.pause('n1')",
    ],
)
def test_scenario_leftovers_end_with_the_cluster(leaves: str, run_file: RunFile) -> None:
    threads = own_threads()
    result = run_file(source_of("leaves", f"cluster.wait_until_converged(); {leaves}"))
    assert result.exit_code == 0, result.output
    assert own_threads() == threads


def test_failing_scenario_does_not_stop_later_ones(run_file: RunFile) -> None:
    sources = [
        source_of("first", "sys.exit(1)"),
        source_of("second", "1 / 0"),
        source_of("third", "cluster.put('x', '1')"),
    ]
    result = run_file("".join(sources))
    lines = [
        line.split() for line in result.output.splitlines() if line.endswith(("s  first", "s  second", "s  third"))
    ]
    assert [(text[0], text[-1]) for text in lines] == [
        ("UNKNOWN", "first"),
        ("UNKNOWN", "second"),
        ("VALID", "third"),
    ]
    assert result.exit_code == 2


def test_one_scenario_of_a_file_can_be_selected(run_file: RunFile) -> None:
    result = run_file(source_of("first", "1 / 0") + source_of("second", "cluster.put('x', '1')"), name="::second")
    assert (result.exit_code, "1 of 1 VALID" in result.output) == (0, True)


def test_limit_option_overrides_time_limit(run_file: RunFile) -> None:
    result = run_file(source_of("sleeps", "time.sleep(600)"), "--limit", "50ms")
    assert (result.exit_code, "the test did not finish within 0.05 s" in result.output) == (2, True)


def test_user_check_decides_verdict(run_file: RunFile) -> None:
    source = """
def somebody_wrote(evidence):
    wrote = [one for one in evidence.history if isinstance(one.request, Put) and one.request.key.startswith("k")]
    return Finding("somebody_wrote", Verdict.VALID if wrote else Verdict.INVALID, f"{len(wrote)} writes")

@scenario(nodes=3, checks=[somebody_wrote], each={"how_often": [0, 2]})
def writes(cluster, how_often):
    "It writes."
    for number in range(how_often):
        cluster.put(f"k{number}", "kept")
"""
    result = run_file(source)
    assert result.exit_code == 1
    assert "INVALID somebody_wrote: 0 writes" in result.output
    assert "1 of 2 VALID" in result.output


def test_check_that_raises_base_exception_is_unknown(run_file: RunFile) -> None:
    source = """
def cancelled(evidence):
    import asyncio
    raise asyncio.CancelledError

@scenario(nodes=1, checks=[cancelled])
def waits(cluster):
    "It waits."
    cluster.wait_for_leader()
"""
    result = run_file(source)
    assert (result.exit_code, "UNKNOWN cancelled: the check failed:" in result.output) == (2, True)


def test_unsupported_scenario_is_skipped_with_reason(run_file: RunFile) -> None:
    marked = "@scenario(nodes=3, needs=['clock_jump'])\n"
    result = run_file(marked + "def starves(cluster):\n    'It starves.'\n    1 / 0\n", "--seeds", "0-99999999")
    assert (result.exit_code, "0 of 1 VALID, 1 SKIPPED" in result.output) == (0, True)
    assert "clock_jump: simulated nodes have no wall clock" in result.output


def test_error_in_file_shows_traceback_and_starts_nothing(
    run_file: RunFile, runs: Callable[[], list[store.StoredRun]]
) -> None:
    result = run_file("import no_such_thing\n")
    assert (result.exit_code, result.output.splitlines()[-1]) == (
        2,
        "ModuleNotFoundError: No module named 'no_such_thing'",
    )
    assert result.output.startswith("Traceback (most recent call last):\n")
    assert runs() == []


def test_list_shows_scenarios_of_a_file(run_file: RunFile, tmp_path: Path) -> None:
    run_file(source_of("first", "pass") + source_of("second", "pass"), name="::first")
    result = CliRunner().invoke(cli, ["list", str(tmp_path / "my_scenarios.py")])
    assert [line.split()[:2] for line in result.output.splitlines()[1:]] == [["first", "3"], ["second", "3"]]
    assert "It ends." in result.output


def test_manifest_records_scenario_file(run_file: RunFile, tmp_path: Path) -> None:
    run_file(source_of("first", "pass"))
    (manifest,) = (tmp_path / "runs").glob("*/*/manifest.json")
    assert json.loads(manifest.read_text())["file"] == str(tmp_path / "my_scenarios.py")


@pytest.mark.parametrize(
    ("error", "verdict"), [("KeyError", "UNKNOWN"), ("SystemExit", "UNKNOWN"), ("AssertionError", "FAILED")]
)
def test_client_that_ends_by_an_exception_is_never_a_pass(error: str, verdict: str, run_file: RunFile) -> None:
    client = f"""
import contextlib
from bench.api import Put

def leave_a_dead_client(cluster):
    def client():
        yield Put("x", "1")
        raise {error}("the client broke")
    cluster.backend.client_group([client()], cluster.nodes).start()
    with contextlib.suppress({error}):
        cluster.backend.pass_time(cluster.now_s + 10)
"""
    result = run_file(client + source_of("dies", "leave_a_dead_client(cluster)"))
    assert verdict in result.output
    assert "the client broke" in result.output
