"""The bench distinguishes a signal from outside from one that a program sends itself."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.live.waiting import wait_until
from faults.processes.managed import launch_program
from faults.syscalls.interceptor import SyscallInterceptor

pytestmark = pytest.mark.usefixtures("interceptor")

PROGRAM = """
import os, signal, time
def on_sigterm(code):
    signal.signal(signal.SIGTERM, lambda *_: exec(code))
{}
print("ready", flush=True)
time.sleep(60)
"""
SILENT = "on_sigterm('os._exit(0)')"
REPORTS = """on_sigterm('os.write(1, b"Received SIGTERM"); os._exit(0)')"""
RAISES_AGAIN = (
    """on_sigterm('os.write(1, b"got signal 15"); signal.signal(15, signal.SIG_DFL); signal.raise_signal(15)')"""
)
Send = Callable[[int, int], object]


def from_shell(pid: int, number: int) -> None:
    subprocess.run(["sh", "-c", f"kill -{number:d} {pid}"], check=True)


def ending_signal(folder: Path, code: str, send: Send | None = None, number: int = 0) -> signal.Signals | None:
    output = folder / "output"
    output.touch()
    argv = [sys.executable, "-ISc", PROGRAM.format(code)]
    process = launch_program(argv, env={}, output=output, name="n1", interceptor=SyscallInterceptor({}))
    try:
        if send:
            wait_until(lambda: "ready" in output.read_text(), "it is ready")
            send(process.pid, number)
        process.join()
        return process.ending_signal(output.read_text())
    finally:
        process.kill()


@pytest.mark.parametrize(
    ("code", "send", "number"),
    [
        ("", from_shell, signal.SIGKILL),
        ("", from_shell, signal.SIGTERM),
        ("", from_shell, signal.SIGINT),
        (REPORTS, from_shell, signal.SIGTERM),
        (RAISES_AGAIN, from_shell, signal.SIGTERM),
        (SILENT, os.kill, signal.SIGTERM),
        ("os.kill(os.fork() or signal.pause(), 9)", from_shell, signal.SIGKILL),
    ],
)
def test_a_signal_from_outside_is_recognized(code: str, send: Send, number: int, tmp_path: Path) -> None:
    assert ending_signal(tmp_path, code, send, number) == number


@pytest.mark.parametrize(
    "code",
    [
        "os.kill(os.getpid(), 9)",
        "signal.raise_signal(9)",
        "signal.pidfd_send_signal(os.pidfd_open(os.getpid()), 9)",
        "os.fork() or os.kill(os.getppid(), 9)",
        "signal.raise_signal(15)",
        f"{REPORTS}; signal.raise_signal(15)",
        "os.abort()",
        "os._exit(0)",
        "os._exit(137)",
    ],
)
def test_a_program_that_ends_itself_got_no_signal_from_outside(code: str, tmp_path: Path) -> None:
    assert ending_signal(tmp_path, code) is None


def test_sigkill_may_come_from_the_oom_killer_if_that_has_had_a_victim(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def out_of_memory(pid: int, number: int) -> None:
        monkeypatch.setattr("faults.processes.proc.oom_kills", lambda: -1)
        from_shell(pid, number)

    assert ending_signal(tmp_path, "", out_of_memory, signal.SIGKILL) is None
