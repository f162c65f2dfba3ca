"""A clock, an HTTP client and a working folder that work even if a test in this process has patched them.

Freezegun, responses and `monkeypatch` replace attributes of modules and classes for the whole process. A deadline
would then never come, and a healthy node would never respond.

The bench in turn leaves the process as it was: it patches only private copies of libraries, and undoes other changes.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import sys
import warnings
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import cache, wraps
from importlib import import_module
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path
from typing import TYPE_CHECKING, Any

from faults import locks

LOOPBACK = "127.0.0.1,localhost,127.0.0.0/8"
PRIVATE_PREFIX = "_raft_bench_"
_from_timestamp = datetime.fromtimestamp
_LIBC = ctypes.PyDLL(None)


def _private_copy(name: str) -> Any:
    """Load the module again, without listing it in `sys.modules`."""
    spec = find_spec(name)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def private_import(name: str) -> Any:
    """Import a module from the bench's own copy of its package. The copy's relative imports stay within the copy."""
    package, _, _ = name.partition(".")
    if PRIVATE_PREFIX + package not in sys.modules:
        original = find_spec(package)
        if original is None:
            raise ModuleNotFoundError(f"No module named {package!r}", name=package)
        spec = spec_from_file_location(PRIVATE_PREFIX + package, original.origin)
        assert spec is not None
        assert spec.loader is not None
        sys.modules[spec.name] = module_from_spec(spec)
        spec.loader.exec_module(sys.modules[spec.name])
    return import_module(PRIVATE_PREFIX + name)


def reference_counted(change: Callable[[], Iterator[None]]) -> Callable[[], contextlib.AbstractContextManager[None]]:
    """Like `contextmanager`, for overlapping blocks: the first entry runs the setup, the last exit the cleanup."""
    lock = locks.Lock()
    undo = contextlib.ExitStack()
    blocks = 0

    @wraps(change)
    def block() -> Iterator[None]:
        nonlocal blocks
        with lock:
            if not blocks:
                undo.enter_context(contextlib.contextmanager(change)())
            blocks += 1
        try:
            yield
        finally:
            with lock:
                blocks -= 1
                if not blocks:
                    undo.close()

    return contextlib.contextmanager(block)


def _wall_clock_s() -> float:
    timespec = (ctypes.c_long * 2)()
    _LIBC.clock_gettime(time.CLOCK_REALTIME, timespec)
    seconds, nanoseconds = timespec
    return float(seconds + nanoseconds / 1e9)


if TYPE_CHECKING:
    import time as time  # noqa: TID251

    import requests
else:
    time = _private_copy("time")
    # time-machine replaces the C code behind these two, which the copy shares.
    time.monotonic = time.perf_counter  # On every POSIX system, both read the same clock.
    time.time = _wall_clock_s


def now() -> datetime:
    """Return the real date and time in UTC."""
    return _from_timestamp(time.time(), UTC)


def new_session(*, use_proxies: bool = False) -> requests.Session:
    """Return a session that works even if `requests` is mocked. `use_proxies` applies the environment's proxies."""
    session: requests.Session = _sessions().Session()
    session.trust_env = use_proxies
    return session


@cache
def _sessions() -> Any:
    sessions = _private_copy("requests.sessions")
    with warnings.catch_warnings(action="ignore"):  # Without PySocks, urllib3 warns again; requests hides that.
        sessions.HTTPAdapter = _private_copy("requests.adapters").HTTPAdapter
    return sessions


def direct_loopback() -> contextlib.AbstractContextManager[None]:
    """Exempt loopback from the environment's proxies during the block, for the nodes and for client libraries."""
    exempt = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
    if exempt != "*":
        exempt = f"{exempt},{LOOPBACK}".lstrip(",")
    return environment(no_proxy=exempt, NO_PROXY=exempt)


@contextlib.contextmanager
def environment(**variables: str) -> Iterator[None]:
    """Set environment variables during the block."""
    previous = {name: os.environ.get(name) for name in variables}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name, value in previous.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value


@contextlib.contextmanager
def existing_folder() -> Iterator[None]:
    """Change to / during the block if the working folder was deleted, so that `multiprocessing` can start children."""
    with contextlib.ExitStack() as exits:
        try:
            Path.cwd()
        except FileNotFoundError:
            deleted = os.open(".", os.O_RDONLY)
            exits.callback(os.close, deleted)
            exits.callback(os.fchdir, deleted)
            os.chdir("/")
        yield
