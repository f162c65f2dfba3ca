"""A correct system passes although the bench is stopped for longer than any deadline, as by Ctrl-Z.

A call that holds the GIL stops the bench too. It causes no outage, but counts towards a limit that the test states.
"""

import sys
from pathlib import Path

import pytest

from tests.forked import run_pytest

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

FREEZING_TEST = f"""
import os
import subprocess

from bench.core.timeline import BenchFailed, BenchFroze, select

STOP = "import os, signal, time; os.kill({{0}}, signal.SIGSTOP); time.sleep(6); os.kill({{0}}, signal.SIGCONT)"


def test_frozen(cluster):
    with cluster.run_clients():
        cluster.wait_for_writes()
        stopper = subprocess.Popen([{sys.executable!r}, "-c", STOP.format(os.getpid())])
        cluster.wait_until(lambda: stopper.poll() is not None, "the bench continues", timeout_s=5)
        cluster.wait_for_writes()
    cluster.recover()
    assert any(freeze.lasted_s > 5 for freeze in select(cluster.timeline, BenchFroze))
    assert not any(select(cluster.timeline, BenchFailed))
"""


@pytest.mark.long
def test_a_freeze_is_recorded_and_fails_nothing(tmp_path: Path) -> None:
    (tmp_path / "test_frozen.py").write_text(FREEZING_TEST)
    output = run_pytest(tmp_path, "--cluster-timeout-scale", "0.5").stdout
    assert "1 passed in" in output, output


STALLING_TEST = """
import ctypes

import pytest

from bench.core.errors import WaitTimeoutError


def test_stalled(cluster):
    with cluster.run_clients():
        cluster.wait_for_writes()
        with pytest.raises(WaitTimeoutError, match="held the GIL"):
            cluster.wait_until(lambda: ctypes.PyDLL(None).sleep(6) == 0, "the driver returns", timeout_s=4)
        cluster.wait_for_writes()
"""


@pytest.mark.long
def test_a_held_gil_exceeds_a_stated_limit_and_is_no_outage(tmp_path: Path) -> None:
    (tmp_path / "test_stalled.py").write_text(STALLING_TEST)
    output = run_pytest(tmp_path, "--cluster-timeout-scale", "0.5").stdout
    assert "1 passed in" in output, output
