"""Options and scheduling for the whole test suite."""

from __future__ import annotations

import contextlib
import fcntl
import gc
import os
import signal
import sys
from collections.abc import Generator

import pytest

from bench.systems import forkserver

MAX_WORKERS = 8


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--long", action="store_true", help="also run the tests marked `long`")
    parser.addoption("--regenerate", action="store_true", help="record golden transcripts and regression data again")


def pytest_configure() -> None:
    # A background job inherits these as ignored, and so would the commands that the tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    # Many CI images disable the bytecode cache. Each interpreter that a test starts would compile the bench again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False
    gc.set_threshold(50_000)  # As in `explore`: simulations allocate much and leave few cycles.


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Use one worker per core for unit tests, and two for integration tests, which wait half of the time."""
    only_unit = all("tests/unit" in argument for argument in config.args)
    return min(MAX_WORKERS, (os.cpu_count() or 1) * (1 if only_unit else 2))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Import a test file in one worker at a time. In a fresh clone, each worker would otherwise compile it."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as file:
        with contextlib.suppress(OSError):  # NFS refuses this lock, which only saves time.
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.getoption("--long"):
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("long")])
        items[:] = [item for item in items if not item.get_closest_marker("long")]


@pytest.fixture(scope="session", autouse=True)
def preloaded_forkserver() -> None:
    """Preload the node. If another test started the forkserver first, every node would spend 0.5 s on imports."""
    forkserver.preload()
