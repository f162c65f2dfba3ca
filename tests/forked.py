"""Python commands that run in a fork of a warm interpreter, which saves one or two seconds of imports each.

    done = forked.run_bench("check", folder, cwd=tmp_path)
    assert done.returncode == 0, done.stderr

The process is a real one, in its own session, and can start clusters. Use a new interpreter only to test what differs:

* The checkout's bench is already imported. Python's own options and variables have no effect, except for PYTHONPATH.
* The process is no child of the test. /proc shows the warm interpreter's command line and environment for it and for
  its bundled nodes, so `find_by_env` misses them.
* Its exit waits for threads and runs `atexit`, but destroys no objects, so it flushes no file that is left open.
"""

from __future__ import annotations

import atexit
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from multiprocessing.connection import Connection, Pipe
from pathlib import Path

ROOT = Path(__file__).parents[1]
_ORIGINAL_ENVIRONMENT = dict(os.environ)


def run_python(
    *arguments: object,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    input: str = "",
    timeout: float | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run ``-m MODULE ...`` or ``-c CODE ...``, and capture its output. The keywords are those of `subprocess.run`."""
    with started(*arguments, cwd=cwd, env=env, input=input) as process:
        status = process.wait(timeout)
        return subprocess.CompletedProcess(process.args, status, process.stdout(), process.stderr())


def run_bench(
    *arguments: object,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    input: str = "",
    timeout: float | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run the bench's command line."""
    return run_python("-m", "bench", *arguments, cwd=cwd, env=env, input=input, timeout=timeout)


def run_pytest(
    folder: Path, *arguments: object, env: Mapping[str, str] | None = None, input: str = ""
) -> subprocess.CompletedProcess[str]:
    """Run pytest with the bench's plugin in a user's folder. Here `env` adds to the environment."""
    defaults = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "BENCH_RUNS": str(folder / "runs"), "GITHUB_STEP_SUMMARY": ""}
    environment = {**os.environ, **defaults, **(env or {})}
    command = ("-m", "pytest", "-q", "-p", "raft_bench.pytest_plugin", *arguments)
    return run_python(*command, cwd=folder, env=environment, input=input)


@contextmanager
def started(
    *arguments: object, cwd: Path | None = None, env: Mapping[str, str] | None = None, input: str = ""
) -> Iterator[Process]:
    """Start a command as `run_python` does, without waiting for it. Kill it if it outlasts the block."""
    words = [str(argument) for argument in arguments]
    environment = dict(os.environ if env is None else env)
    folders = [environment.get("PYTHONPATH"), str(ROOT)]
    environment["PYTHONPATH"] = os.pathsep.join(filter(None, folders))
    with ExitStack() as exits:
        streams = Path(exits.enter_context(tempfile.TemporaryDirectory()))
        (streams / "stdin").write_text(input)
        (streams / "stdout").touch()
        (streams / "stderr").touch()
        ours, theirs = Pipe()
        exits.enter_context(ours)
        with theirs:
            socket.send_fds(_warm_interpreter(_site_folder(environment)), [b"."], [theirs.fileno()])
        ours.send((words, Path(cwd or ".").absolute(), environment, streams))
        process = Process(words, ours, streams)
        exits.callback(process.kill)
        yield process


class Process:
    """A forked command, with the methods of `subprocess.Popen`."""

    def __init__(self, args: list[str], connection: Connection, streams: Path) -> None:
        self.args = args
        self.pid: int = connection.recv()
        self.returncode: int | None = None
        self._connection = connection
        self._streams = streams

    def stdout(self) -> str:
        """Return the output so far."""
        return (self._streams / "stdout").read_text()

    def stderr(self) -> str:
        return (self._streams / "stderr").read_text()

    def poll(self, timeout: float | None = 0) -> int | None:
        if self.returncode is None and self._connection.poll(timeout):
            self.returncode = self._connection.recv()
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        status = self.poll(timeout)
        if status is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0, self.stdout(), self.stderr())
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)
        self.wait()


def _site_folder(environment: Mapping[str, str]) -> str | None:
    """Return the folder on PYTHONPATH with a sitecustomize.py. That must run before the server's imports."""
    folders = environment["PYTHONPATH"].split(os.pathsep)
    return next((folder for folder in folders if Path(folder, "sitecustomize.py").exists()), None)


@cache
def _warm_interpreter(site_folder: str | None) -> socket.socket:
    """Start the interpreter that forks. This process cannot fork safely, because it has threads and patches."""
    environment = _ORIGINAL_ENVIRONMENT | ({"PYTHONPATH": site_folder} if site_folder else {})
    ours, theirs = socket.socketpair()
    with theirs:
        argv = [sys.executable, "-m", "tests.warm_interpreter"]
        server = subprocess.Popen(argv, stdin=theirs.fileno(), cwd=ROOT, env=environment, process_group=0)
    atexit.register(server.wait)
    atexit.register(ours.close)
    return ours
