"""A driver that waits in C code, and resumes its wait after every signal, as libpq does."""

from pathlib import Path

import psutil
import pytest

from bench.backends.live.waiting import wait_until
from tests.forked import run_pytest

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

PREAMBLE = """
import ctypes, os, pathlib, psutil, pytest, signal, socket, threading
import bench.pytest_plugin.runs  # Before the limit changes, so that the recovery phase keeps its own.

pytestmark = pytest.mark.cluster(nodes=1)

def hang(cluster, library=ctypes.CDLL):
    pathlib.Path("pids").write_text(" ".join(str(child.pid) for child in psutil.Process().children(recursive=True)))
    for signum in (signal.SIGINT, signal.SIGALRM, signal.SIGUSR2, signal.SIGURG):
        signal.siginterrupt(signum, False)
    with socket.create_connection(cluster.client_address("n1")) as idle:
        library(None).read(idle.fileno(), ctypes.create_string_buffer(1), 1)

@pytest.fixture
def pool(cluster):
    yield
    hang(cluster)
"""
HANGING_LINE = 12
SHORT_LIMIT = "bench.runs.specs.LIMIT_S = 2\n"
HANGS = "def test_it(cluster): hang(cluster)\n"
NEXT = "def test_next(): pass"
CTRL_C = """
import trio

@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_it(cluster):
    trio.run(trio.sleep, 0)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Timer(2, os.kill, [os.getpid(), signal.SIGINT]).start()
    hang(cluster)
"""
EVENT_LOOP = """
import asyncio

def test_it(cluster):
    async def main():
        asyncio.get_running_loop().add_signal_handler(signal.SIGINT, lambda: None)
        hang(cluster)
    asyncio.run(main())
"""
HOLDS_GIL = "bench.pytest_plugin.time_limits.EXIT_AFTER_S = 1\ndef test_it(cluster): hang(cluster, ctypes.PyDLL)"
CASES = {
    "limit": (SHORT_LIMIT + HANGS + NEXT, "", "1 failed, 1 passed"),
    "xdist": (SHORT_LIMIT + HANGS + NEXT, "-p xdist.plugin -n1", "1 failed, 1 passed"),
    "teardown": (SHORT_LIMIT + "def test_it(pool): pass\ndef test_next(cluster): pass", "", "2 passed, 1 error"),
    "pytest-timeout": (HANGS + NEXT, "-p pytest_timeout --timeout=2 -o timeout_func_only=1", "1 failed, 1 passed"),
    "ctrl-c": (CTRL_C, "", "KeyboardInterrupt"),
    "event-loop": (SHORT_LIMIT + EVENT_LOOP + NEXT, "", "1 failed, 1 passed"),
    "gil": (SHORT_LIMIT + HOLDS_GIL, "", "Timeout"),
}


@pytest.mark.parametrize("case", CASES)
def test_the_hang_ends_with_its_line_and_leaves_no_process(case: str, tmp_path: Path) -> None:
    tests, options, summary = CASES[case]
    (tmp_path / "test_it.py").write_text(PREAMBLE + tests)

    done = run_pytest(tmp_path, *options.split())

    output = done.stdout + done.stderr
    assert summary in output
    assert f"test_it.py:{HANGING_LINE}" in output or f'test_it.py", line {HANGING_LINE}' in output
    pids = set(map(int, (tmp_path / "pids").read_text().split()))

    def have_exited() -> bool:
        left = (process for process in psutil.process_iter(["status"]) if process.pid in pids)
        return all(process.info["status"] == psutil.STATUS_ZOMBIE for process in left)

    wait_until(have_exited, "the cluster's processes exit")


def test_a_signal_that_the_application_handles_leaves_its_connection_open(tmp_path: Path) -> None:
    test = """
def test_it(cluster):
    signal.signal(signal.SIGINT, lambda *_: None)
    with socket.create_connection(cluster.client_address("n1"), timeout=2) as idle, pytest.raises(TimeoutError):
        threading.Timer(0.2, os.kill, [os.getpid(), signal.SIGINT]).start()
        idle.recv(1)
"""
    (tmp_path / "test_it.py").write_text(PREAMBLE + test)
    assert "1 passed" in run_pytest(tmp_path).stdout
