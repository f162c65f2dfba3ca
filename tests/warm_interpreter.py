"""The server behind `tests.forked`. It imports the bench once, and forks for each connection that stdin passes to it.

Each command has a parent that reports its exit status, and a spare child that becomes its forkserver if it needs one.
"""

from __future__ import annotations

import atexit
import fcntl
import gc
import os
import pkgutil
import runpy
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from multiprocessing import reduction, util
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from types import ModuleType
from typing import NoReturn

PACKAGES = (
    "_pytest",
    "bench.commands",
    "bench.commands.doctor",
    "bench.commands.explore",
    "bench.backends.live",
    "bench.report",
    "bench.runs",
    "bench.backends.simulated",
    "bench.systems",
    "bench.systems.bundled",
)
"""Their modules are imported in advance. The plugin is not, because pytest would warn that it cannot rewrite it."""
MODULES = ("pytest", "pdb", "node.__main__")


def main() -> None:
    gc.disable()
    for module in MODULES:
        import_module(module)
    for package in PACKAGES:
        for found in pkgutil.iter_modules(import_module(package).__path__, f"{package}."):
            import_module(found.name)
    import_module("bench.runs.manifest").code_digest()  # Each command inherits the cached result.
    gc.freeze()
    gc.set_threshold(50_000)  # As in conftest.py.
    gc.enable()
    assert threading.active_count() == 1, "an import has started a thread, so forking is unsafe"

    with fork_for_each_connection() as test:
        arguments, folder, environment, streams = test.recv()
        if pid := os.fork():
            supervise(pid, test)
    os.setsid()
    redirect(streams)
    enter(folder, environment)
    prepare_forkserver()
    run(arguments)


def fork_for_each_connection() -> Connection:
    """Return in each child. The server itself exits when the tests have ended."""
    with socket.socket(fileno=os.dup(0)) as requests:
        while descriptors := socket.recv_fds(requests, 1, 1)[1]:
            if os.fork() == 0:
                return Connection(descriptors[0])
            os.close(descriptors[0])
            with suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass
    os._exit(0)


def supervise(pid: int, test: Connection) -> NoReturn:
    """Report the command's ID and its exit status, and kill it if the test's process dies first."""

    def kill_at_eof() -> None:
        test.poll(None)
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)

    threading.Thread(target=kill_at_eof).start()
    with suppress(BrokenPipeError):
        test.send(pid)
    _, status = os.waitpid(pid, 0)
    with suppress(BrokenPipeError):
        test.send(os.waitstatus_to_exitcode(status))
    os._exit(0)


def redirect(streams: Path) -> None:
    for number, (name, mode) in enumerate([("stdin", "r"), ("stdout", "a"), ("stderr", "a")]):
        with (streams / name).open(mode) as file:
            os.dup2(file.fileno(), number)


def enter(folder: Path, environment: dict[str, str]) -> None:
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir = None
    sys.path[:0] = [str(folder), *filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))]


def prepare_forkserver() -> None:
    """Fork a child while that is still safe, and let `multiprocessing` use it in place of a new interpreter."""
    ours, theirs = Pipe()
    spare = os.fork()
    if spare == 0:
        ours.close()
        become_forkserver(theirs)
    theirs.close()
    spawn = util.spawnv_passfds

    def spawn_or_use_spare(path: bytes, args: Sequence[str], passfds: Sequence[int]) -> int:
        if ours.closed or "multiprocessing.forkserver" not in args[-1]:
            return spawn(path, args, passfds)
        with ours:
            ours.send((args[-1], Path.cwd(), dict(os.environ), signal.pthread_sigmask(signal.SIG_BLOCK, []), passfds))
            for descriptor in passfds:
                reduction.send_handle(ours, descriptor, spare)
        return spare

    util.spawnv_passfds = spawn_or_use_spare  # type: ignore[assignment]


def become_forkserver(command: Connection) -> NoReturn:
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    with command:
        try:
            code, folder, environment, blocked, numbers = command.recv()
        except EOFError:
            os._exit(0)
        # The code names the descriptors by their numbers in the command, so first move them out of the way.
        copies = []
        for _ in numbers:
            received = reduction.recv_handle(command)
            copies.append(fcntl.fcntl(received, fcntl.F_DUPFD, max(numbers) + 1))
            os.close(received)
    for copy, number in zip(copies, numbers, strict=True):
        os.dup2(copy, number)
        os.close(copy)
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    enter(folder, environment)
    run(["-c", code])


def run(arguments: list[str]) -> NoReturn:
    option, target, *rest = arguments
    sys.orig_argv = [sys.executable, *arguments]
    sys.argv = [option, *rest]
    sys.modules["__main__"] = ModuleType("__main__")
    try:
        if option == "-m":
            sys.modules.pop(f"{target}.__main__", None)
            runpy.run_module(target, run_name="__main__", alter_sys=True)
        else:
            assert option == "-c", f"cannot fork for {option}; use -m or -c"
            exec(target, vars(sys.modules["__main__"]))
    except SystemExit as exiting:
        if not isinstance(exiting.code, int | None):
            raise
        exit_without_teardown(exiting.code or 0)
    exit_without_teardown(0)


def exit_without_teardown(status: int) -> NoReturn:
    """Exit as Python does, but free no modules. That would copy each page of the server, which takes 0.2 s."""
    threading._shutdown()  # type: ignore[attr-defined]  # noqa: SLF001
    atexit._run_exitfuncs()  # noqa: SLF001
    for stream in (sys.stdout, sys.stderr):
        if stream and not stream.closed:
            stream.flush()
    os._exit(status)


if __name__ == "__main__":
    main()
