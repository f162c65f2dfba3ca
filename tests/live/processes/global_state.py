"""A user's test file that notices any change to its process. `test_global_state` runs it in a new interpreter."""

import ctypes
import gc
import inspect
import logging
import multiprocessing
import os
import random
import resource
import signal
import socket
import sys
import threading
from importlib import import_module
from multiprocessing import forkserver, resource_tracker
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

PR_GET_CHILD_SUBREAPER = 37
OPEN_FILES = 512
LIBRARIES = (
    *("toxiproxy.api", "multiprocessing_logging", "requests.sessions", "threading", "time", "socket", "subprocess"),
    *(f"multiprocessing.{name}" for name in ("connection", "forkserver", "popen_forkserver", "spawn", "util")),
)


def library_globals() -> dict[str, object]:
    """Return the attributes of the libraries' modules and classes, except for the caches of Python itself."""
    modules = [import_module(name) for name in LIBRARIES]
    owners: list[ModuleType | type] = [*modules]
    owners += [kind for module in modules for _, kind in inspect.getmembers(module, inspect.isclass)]
    return {
        f"{owner.__name__}.{name}": value
        for owner in owners
        for name, value in vars(owner).items()
        if not name.startswith("__") or inspect.isfunction(value)
    }


def is_subreaper() -> bool:
    flag = ctypes.c_int()
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_GET_CHILD_SUBREAPER, ctypes.byref(flag), 0, 0, 0)
    return bool(flag.value)


def global_state() -> dict[str, object]:
    root = logging.getLogger()
    limits = [number for name, number in vars(resource).items() if name.startswith("RLIMIT_")]
    return {
        **library_globals(),
        "signal handlers": {number: signal.getsignal(number) for number in signal.valid_signals()},
        "signal mask": signal.pthread_sigmask(signal.SIG_BLOCK, ()),
        "log level": root.level,
        "log handlers": {handler: list(handler.filters) for handler in root.handlers},
        "environment": {name: value for name, value in os.environ.items() if name != "PYTEST_CURRENT_TEST"},
        "resource limits": [resource.getrlimit(number) for number in limits],
        "start method": multiprocessing.get_start_method(allow_none=True),
        "forkserver": dict(vars(vars(forkserver)["_forkserver"])),
        "resource tracker": dict(vars(vars(resource_tracker)["_resource_tracker"])),
        "subreaper": is_subreaper(),
        "process group": os.getpgrp(),
        "working folder": Path.cwd(),
        "import path": list(sys.path),
        "error hooks": (sys.excepthook, sys.unraisablehook),
        "garbage collector": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        "switch interval": sys.getswitchinterval(),
        "socket timeout": socket.getdefaulttimeout(),
        "random numbers": random.getstate(),
        "threads that delay the exit": [thread for thread in threading.enumerate() if not thread.daemon],
    }


assert "faults" not in sys.modules, "the state must be from before the bench's imports"
resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
logging.basicConfig()
BEFORE = global_state()


@pytest.mark.cluster(nodes=1)
def test_a_cluster_raises_the_file_limit_and_adds_no_multiprocessing_children(cluster: Any) -> None:
    cluster.put("price", "10")
    assert multiprocessing.active_children() == []
    assert "bench.control.api" not in sys.modules
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > OPEN_FILES


def test_the_state_is_as_before() -> None:
    assert global_state() == BEFORE
