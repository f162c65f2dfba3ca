"""The bench distinguishes a signal from outside from one that a program sends itself."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.backends.live.waiting import wait_until
from faults.processes import launcher
from faults.processes.managed import ManagedProcess, launch_program
from faults.syscalls.interceptor import SyscallInterceptor

pytestmark = pytest.mark.usefixtures("interceptor")

PROGRAM = """
import os, signal, time
def on_sigterm(code):
    signal.signal(signal.SIGTERM, lambda *_: exec(code))
{}
print("ready", os.getpid(), flush=True)
time.sleep(60)
"""
SILENT = "on_sigterm('os._exit(0)')"
REPORTS = """on_sigterm('os.write(1, b"Received SIGTERM"); os._exit(0)')"""
RAISES_AGAIN = (
    """on_sigterm('os.write(1, b"got signal 15 "); signal.signal(15, signal.SIG_DFL); signal.raise_signal(15)')"""
)
Wrap = Callable[[list[str]], list[str]]
Send = Callable[[int, int], object]


def from_shell(pid: int, number: int) -> None:
    subprocess.run(["sh", "-c", f"kill -{number:d} {pid}"], check=True)


def in_shell(script: str, shell: str = "sh") -> Wrap:
    return lambda argv: [f"/bin/{shell}", "-c", script, "-", *argv]


def as_second_program(argv: list[str]) -> list[str]:
    return launcher.command_for([["/bin/sleep", "60"], argv])


WRAPPERS = {
    "alone": list,
    "second program": as_second_program,
    "sh": in_shell('"$@"; exit $?'),
    "bash": in_shell('"$@"; exit $?', "bash"),
}
with_each_wrapper = pytest.mark.parametrize("wrap", WRAPPERS.values(), ids=list(WRAPPERS))


@contextmanager
def running(folder: Path, code: str, wrap: Wrap) -> Iterator[ManagedProcess]:
    output = folder / "output"
    output.touch()
    argv = wrap([sys.executable, "-ISc", PROGRAM.format(code)])
    process = launch_program(argv, env={}, output=output, name="n1", interceptor=SyscallInterceptor({}))
    try:
        yield process
    finally:
        process.kill()


def ready_pid(folder: Path) -> int:
    line = wait_until(lambda: re.search(r"ready (\d+)\n", (folder / "output").read_text()), "it is ready")
    return int(line[1])


def ending_signal(
    folder: Path, code: str, send: Send | None = None, number: int = 0, wrap: Wrap = list
) -> signal.Signals | None:
    with running(folder, code, wrap) as process:
        if send:
            send(ready_pid(folder), number)
        process.wait_while_exiting()
        process.join()
        return process.ending_signal((folder / "output").read_text())


@with_each_wrapper
@pytest.mark.parametrize(
    ("code", "send", "number"),
    [
        ("", from_shell, signal.SIGKILL),
        ("", from_shell, signal.SIGTERM),
        ("", from_shell, signal.SIGINT),
        (REPORTS, from_shell, signal.SIGTERM),
        (RAISES_AGAIN, from_shell, signal.SIGTERM),
        (SILENT, os.kill, signal.SIGTERM),
        ("", os.kill, signal.SIGKILL),
    ],
)
def test_a_signal_from_outside_is_recognized(code: str, send: Send, number: int, wrap: Wrap, tmp_path: Path) -> None:
    assert ending_signal(tmp_path, code, send, number, wrap) == number


def test_a_program_that_has_killed_a_worker_can_be_killed_from_outside(tmp_path: Path) -> None:
    code = "os.kill(os.fork() or signal.pause(), 9)"
    assert ending_signal(tmp_path, code, from_shell, signal.SIGKILL) is signal.SIGKILL


@pytest.mark.parametrize("script", ['"$@" | cat', '"$@" || exit 1', '"$@" & sleep 60 & wait'])
def test_a_kill_by_the_test_ends_a_shell_that_hides_it(script: str, tmp_path: Path) -> None:
    assert ending_signal(tmp_path, "", os.kill, signal.SIGKILL, in_shell(script)) is signal.SIGKILL


def test_the_kill_of_a_worker_does_not_explain_a_later_exit(tmp_path: Path) -> None:
    with running(tmp_path, f"{SILENT}; os.fork() and time.sleep(60)", list) as process:
        os.kill(ready_pid(tmp_path), signal.SIGKILL)
        process.wait_while_exiting()
        from_shell(process.pid, signal.SIGTERM)
        process.join()
        assert process.ending_signal("") is None


@pytest.mark.parametrize("number", [9, 15])
def test_a_shell_that_ends_its_child_got_no_signal_from_outside(number: int, tmp_path: Path) -> None:
    assert ending_signal(tmp_path, "", wrap=in_shell(f'"$@" & kill -{number} $!; echo Killed; wait $!')) is None


@with_each_wrapper
def test_a_stop_of_any_process_is_a_pause_until_it_continues(wrap: Wrap, tmp_path: Path) -> None:
    with running(tmp_path, "", wrap) as process:
        from_shell(ready_pid(tmp_path), signal.SIGSTOP)
        assert wait_until(process.pausing_signal, "it has stopped") is signal.SIGSTOP
        process.assume_paused()
        assert process.paused
        assert process.pausing_signal() is None
        from_shell(ready_pid(tmp_path), signal.SIGCONT)
        assert wait_until(process.pausing_signal, "it continues") is signal.SIGCONT


@with_each_wrapper
@pytest.mark.parametrize(
    "code",
    [
        "os.kill(os.getpid(), 9)",
        "signal.raise_signal(9)",
        # These are pidfd_send_signal and pidfd_open, which conda's builds of Python lack.
        "import ctypes; call = ctypes.CDLL(None).syscall; call(424, call(434, os.getpid(), 0), 9, None, 0)",
        "os.fork() or os.kill(os.getppid(), 9)",
        "signal.raise_signal(15)",
        f"{REPORTS}; signal.raise_signal(15)",
        "os.abort()",
        "os._exit(0)",
        "os._exit(137)",
    ],
)
def test_a_program_that_ends_itself_got_no_signal_from_outside(code: str, wrap: Wrap, tmp_path: Path) -> None:
    assert ending_signal(tmp_path, code, wrap=wrap) is None


@with_each_wrapper
def test_sigkill_may_come_from_the_oom_killer_if_that_has_had_a_victim(
    wrap: Wrap, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def out_of_memory(pid: int, number: int) -> None:
        monkeypatch.setattr("faults.processes.proc.oom_kills", lambda: -1)
        from_shell(pid, number)

    assert ending_signal(tmp_path, "", out_of_memory, signal.SIGKILL, wrap) is None
