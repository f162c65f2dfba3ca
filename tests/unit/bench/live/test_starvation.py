"""The measurement of nodes that wait for a core."""

from __future__ import annotations

import os
import threading
from pathlib import Path

import pytest

from bench.live.starvation import ThreadTimes, is_starved, read_threads

BEFORE = {"1": ThreadTimes(5.0, 7.0, is_runnable=True)}


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        pytest.param({"1": (5.01, 7.9, False)}, True, id="waited"),
        pytest.param({"1": (5.0, 7.0, True)}, True, id="still waits"),
        pytest.param({"1": (5.0, 7.0, False), "2": (0.0, 0.8, False)}, True, id="a new thread waited"),
        pytest.param({"1": (5.0, 7.0, False)}, False, id="sleeps or is paused"),
        pytest.param({"1": (5.2, 7.8, True), "2": (0.2, 0.8, True)}, False, id="spins"),
        pytest.param({str(number): (0.0, 0.05, False) for number in range(2, 50)}, False, id="many short waits"),
    ],
)
def test_a_starved_node_waits_and_hardly_runs(after: dict[str, tuple[float, float, bool]], expected: bool) -> None:
    assert is_starved(BEFORE, {thread: ThreadTimes(*times) for thread, times in after.items()}, 1.0) is expected


@pytest.mark.skipif(not Path("/proc/self/schedstat").exists(), reason="the kernel keeps no scheduler statistics")
def test_threads_of_live_processes_are_read() -> None:
    own = read_threads([os.getpid(), 2**22 + 1])[str(threading.get_native_id())]
    assert own.is_runnable
    assert own.ran_s > 0
