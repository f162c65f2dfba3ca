"""Language runtimes: how to detect each, dump its stacks, and attach a debugger."""

import contextlib
import mmap
import re
import shlex
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.systems.stacks import go, jvm, native, python
from bench.systems.stacks.threads import NoStacksError, Thread
from faults.host import host
from faults.phrases import listed
from faults.processes import launcher, proc, tracing

WRAPPERS = re.compile(r"(ba|da|z)?sh|busybox|cat|env|sleep|tail|tee|timeout")
"""Wrapper programs, which only launch the node's program or wait beside it."""
MAX_PROCESSES = 4
"""The most processes of one node that are dumped. A server may have one for each connection."""


class Runtime(NamedTuple):
    threads: Callable[[int], list[Thread]]
    """Returns the threads of the process with this ID. Raises NoStacksError, OSError and psutil.Error."""
    debugger: Callable[[int], str]
    """Returns the shell command that attaches the usual debugger."""


def _python_debugger(pid: int) -> str:
    program = Path(psutil.Process(pid).exe())
    version = re.search(r"3\.(\d+)", program.name)
    if version and int(version[1]) >= 14:  # An older pdb cannot attach.
        return f"{shlex.quote(str(program))} -m pdb -p {pid}"
    return f"{shlex.quote(python.py_spy())} dump --locals --pid {pid}"


def _java_debugger(pid: int) -> str:
    has_agent = any("jdwp" in argument for argument in psutil.Process(pid).cmdline())
    return f"jdb -connect com.sun.jdi.ProcessAttach:pid={pid}" if has_agent else f"jhsdb clhsdb --pid {pid}"


def _nodejs_threads(_pid: int) -> list[Thread]:
    raise NoStacksError("the stacks of Node.js cannot be read from outside")


GO = Runtime(go.goroutines, "dlv attach {}".format)
JVM = Runtime(jvm.java_threads, _java_debugger)
PYTHON = Runtime(python.python_threads, _python_debugger)
NODEJS = Runtime(_nodejs_threads, "node inspect -p {}".format)
NATIVE = Runtime(native.native_threads, "gdb -p {}".format)
BY_FILE = {r"libjvm\.so": JVM, r"(lib)?python3[\d.]*t?(\.so.*)?": PYTHON, r"node(js)?|libnode\.so.*": NODEJS}
"""The runtimes by the name of their program or library."""


def runtime_of(pid: int) -> Runtime:
    """Return the runtime of a process, by default `NATIVE`. Raises OSError if its executable is unreadable."""
    with Path(f"/proc/{pid}/exe").open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as content:
        if content.rfind(go.MARK) >= 0:
            return GO
    mapped = proc.read(f"{pid}/maps").decode(errors="replace")
    for name, runtime in BY_FILE.items():
        if re.search(rf"/({name})$", mapped, re.MULTILINE):
            return runtime
    return NATIVE


def program_pids(pids: Iterable[int]) -> list[int]:
    """Return `pids` without wrappers such as shells and the bench's launcher."""
    own = []
    for pid in pids:
        argv = proc.read(f"{pid}/cmdline").decode(errors="replace").split("\0")
        if any(argv) and not WRAPPERS.fullmatch(_name_of(pid)) and launcher.__file__ not in argv:
            own.append(pid)
    return own


def attach_commands(pids: Iterable[int]) -> list[str]:
    """Return a shell command that attaches a debugger to each of a node's programs, and permit tracing them."""
    commands = []
    for pid in program_pids(pids)[:MAX_PROCESSES]:
        with contextlib.suppress(NoStacksError, OSError, psutil.Error):  # It has just exited.
            tracing.allow(pid)
            commands.append(runtime_of(pid).debugger(pid))
    return commands


def needs_gdb(pids: Iterable[int]) -> bool:
    """Return whether `dump_of` would stop one of these processes with gdb."""
    for pid in program_pids(pids)[:MAX_PROCESSES]:
        with contextlib.suppress(OSError):  # It has just exited.
            if runtime_of(pid) is NATIVE:
                return True
    return False


class Dump(NamedTuple):
    threads: list[Thread]
    problems: list[str]
    """A line for each process whose threads are missing."""


def dump_of(pids: Iterable[int], *, may_stop: bool = True) -> Dump:
    """Dump a node's threads, or raise NoStacksError. Without `may_stop`, skip processes that gdb would pause."""
    if reason := host.LACKS.get("stacks"):
        raise NoStacksError(reason)
    threads = []
    errors = {}
    programs = program_pids(pids)
    for pid in programs[:MAX_PROCESSES]:
        name = f"{_name_of(pid)} (process {pid})"
        try:
            runtime = runtime_of(pid)
            if may_stop or runtime is not NATIVE:
                threads += [thread._replace(name=f"{thread.name}, in process {pid}") for thread in runtime.threads(pid)]
        except (NoStacksError, OSError, psutil.Error) as error:
            errors[name] = str(error)
    if not threads:
        problem = next(iter(errors.values()), "it has no process that the bench can read")
        raise NoStacksError(f"{problem}; you can also add an action `stacks` to your own config (see `extends`)")
    problems = [f"{name} could not be read: {error}" for name, error in errors.items()]
    if unread := programs[MAX_PROCESSES:]:
        names = listed(sorted(set(map(_name_of, unread))))
        problems.append(f"only {MAX_PROCESSES} processes are read, which leaves out some of {names}")
    return Dump(threads, problems)


def _name_of(pid: int) -> str:
    return proc.read(f"{pid}/comm").decode(errors="replace").strip()
