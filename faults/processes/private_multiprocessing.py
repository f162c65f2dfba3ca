"""The bench's own copy of `multiprocessing`, so that a user's tests find theirs untouched.

That package has one start method, forkserver, resource tracker and list of children for the whole process.
"""

import os
import signal
import sys
from collections.abc import Sequence
from multiprocessing import forkserver, util
from pathlib import Path
from typing import Any

from faults.processes.private_api import replace
from faults.processes.signals import TERMINATION_SIGNALS
from faults.python_debuggers import children_detached
from faults.unpatched import private_import, time

VERSION = "the multiprocessing of Python 3.11 to 3.14"
CONTEXT = private_import("multiprocessing").get_context("forkserver")

_connection = private_import("multiprocessing.connection")
_forkserver = private_import("multiprocessing.forkserver")
_util = private_import("multiprocessing.util")
_Popen = private_import("multiprocessing.popen_forkserver").Popen
_poll = _Popen.poll

wait = _connection.wait
Finalize = _util.Finalize


def start_forkserver() -> None:
    """Start the forkserver if necessary, with termination signals blocked."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        # Start the resource tracker first, because starting it unblocks these signals in this thread.
        private_import("multiprocessing.resource_tracker").ensure_running()
        signal.pthread_sigmask(signal.SIG_BLOCK, TERMINATION_SIGNALS)
        _forkserver.ensure_running()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def _spawn_interpreter(program: bytes, argv: Sequence[str], descriptors: Sequence[int]) -> int:
    """Start ``python -c CODE`` and return its pid. It prefers the bench's modules to a user's node.py or signal.py."""
    *python, option, code = argv
    packages = str(Path(__file__).parents[__name__.count(".")])
    set_path = f"import sys; sys.path[:] = [{packages!r}, *sys.path, *{list(map(str, sys.path))}]"
    arguments: list[Any] = [*python, "-P", option, f"{set_path}; {code}"]
    with children_detached():
        return util.spawnv_passfds(program, arguments, descriptors)


def _preparation_data(_name: str) -> dict[str, Path]:
    """Return a child's start-up data: only the working folder, because importing pytest's main script there is slow."""
    return {"dir": Path.cwd()}


def _poll_if_ready(child: Any, flag: int = os.WNOHANG) -> Any:
    return _poll(child, flag) if flag != os.WNOHANG or wait([child.sentinel], 0) else child.returncode


replace(_util, "spawnv_passfds", _spawn_interpreter, version=VERSION)
replace(private_import("multiprocessing.spawn"), "get_preparation_data", _preparation_data, version=VERSION)
# The forkserver's process runs the original package, which therefore receives a child's descriptors.
replace(_forkserver, "get_inherited_fds", forkserver.get_inherited_fds, version=VERSION)
# With a frozen clock, `wait` would never time out. `poll` imports the original `wait` by its absolute name.
replace(_connection, "time", time, version=VERSION)
replace(_Popen, "poll", _poll_if_ready, version=VERSION)
