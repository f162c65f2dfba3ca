"""The time limit of tests with a cluster, which is shortened here."""

import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

import bench.runs.runner  # noqa: F401  Before the limit changes, so that the recovery phase keeps its own.
from tests.forked import run_pytest

PREAMBLE = """
import threading, unittest, pytest

def hang():
    threading.Event().wait()

def is_limited():
    return any(thread.name == "time limit" for thread in threading.enumerate())
"""
HANGING = {
    "cluster": "def test_it(cluster): hang()",
    "shared": "def test_it(shared_cluster): hang()",
    "factory": "def test_it(cluster_factory): cluster_factory(); hang()",
    "fixture": "@pytest.fixture\ndef mine(cluster): hang()\ndef test_it(mine): pass",
    "unittest": "@pytest.mark.usefixtures('cluster')\nclass TestIt(unittest.TestCase):\n  def test_it(self): hang()",
    "swallowed": "def test_it(cluster):\n  try: hang()\n  except BaseException: pass",
}
UNLIMITED = "def test_it(cluster): assert not is_limited()"


def run(pytester: pytest.Pytester, tests: str, *options: str) -> pytest.RunResult:
    pytester.makepyfile(test_it=PREAMBLE + tests)
    return pytester.runpytest("-p", "bench.pytest_plugin", "--cluster-backend=simulated", *options)


@pytest.mark.parametrize("name", HANGING)
def test_a_hang_fails_after_the_limit_times_the_timeout_scale_and_the_next_test_runs(
    name: str, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.runs.specs.LIMIT_S", 0.1)
    result = run(pytester, HANGING[name] + "\ndef test_next(): assert not is_limited()", "--cluster-timeout-scale=2")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    assert result.parseoutcomes()["passed"] == 1
    result.stdout.fnmatch_lines(["*the test did not finish within 0.2 s*"])


@pytest.mark.parametrize(
    ("marker", "option"), [("@pytest.mark.timeout(0)\n", "-v"), ("", "--timeout=0"), ("", "--override-ini=timeout=0")]
)
def test_a_value_for_pytest_timeout_replaces_the_limit(marker: str, option: str, pytester: pytest.Pytester) -> None:
    run(pytester, marker + UNLIMITED, "-p", "pytest_timeout", option).assert_outcomes(passed=1)


def test_pytest_timeout_without_a_value_leaves_the_limit(pytester: pytest.Pytester) -> None:
    run(pytester, "def test_it(cluster): assert is_limited()", "-p", "pytest_timeout").assert_outcomes(passed=1)


AT_PROMPT = """
import io, pdb, time

def test_it(cluster):
    commands = io.StringIO("time.sleep(0.8)\\ncontinue\\n")
    pdb.Pdb(stdin=commands, stdout=io.StringIO(), nosigint=True, readrc=False).set_trace()
    print("continued")
    {}
"""


def test_the_limit_rests_at_the_prompt_of_pdb_and_then_ends_a_hang(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.runs.specs.LIMIT_S", 0.5)
    result = run(pytester, AT_PROMPT.format("hang()"))
    result.stdout.fnmatch_lines(["continued"])
    result.stdout.fnmatch_lines(["*the test did not finish within 0.5 s*"])


def test_a_hold_postpones_the_timer_that_ends_the_process(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    start_timer = Mock()
    monkeypatch.setattr("faulthandler.dump_traceback_later", start_timer)
    run(pytester, AT_PROMPT.format("pass")).assert_outcomes(passed=1)
    first, *_, last = (call.args[0] for call in start_timer.call_args_list)
    assert last == pytest.approx(first, abs=0.5)


@pytest.mark.long
@pytest.mark.parametrize("method", ["signal", "thread"])
def test_pytest_timeout_rests_at_the_prompt_of_pdb_and_then_ends_a_hang(method: str, tmp_path: Path) -> None:
    test = "def test_it(cluster):\n  breakpoint()\n  open('continued', 'w').close()\n  hang()"
    (tmp_path / "test_it.py").write_text(PREAMBLE + test)
    options = ["-p", "pytest_timeout", "--timeout=1", f"--timeout-method={method}", "-o", "timeout_func_only=true"]
    done = run_pytest(tmp_path, "--cluster-backend=simulated", *options, input="import time; time.sleep(2)\nc\n")
    assert (tmp_path / "continued").exists(), done.stdout
    assert "Timeout" in done.stdout


def test_a_test_may_patch_the_installation_of_signal_handlers(pytester: pytest.Pytester) -> None:
    test = "def test_it(cluster, monkeypatch): monkeypatch.setattr('signal.signal', lambda *_: None)"
    run(pytester, test).assert_outcomes(passed=1)


def test_no_timer_ends_the_process_under_the_debugger_of_an_editor(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    start_timer = Mock()
    monkeypatch.setattr("faulthandler.dump_traceback_later", start_timer)
    monkeypatch.setitem(sys.modules, "pydevd", Mock())
    run(pytester, "def test_it(cluster): pass").assert_outcomes(passed=1)
    start_timer.assert_not_called()
