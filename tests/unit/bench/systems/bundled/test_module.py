"""Tests for the private APIs used from multiprocessing and multiprocessing-logging."""

from __future__ import annotations

import logging
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from bench.checkers.python_tracebacks import TracebackReader
from bench.systems.bundled.module import close_write_end, drain_log, multiprocessing_logging, run_module
from faults.processes.managed import launch
from faults.processes.private_multiprocessing import CONTEXT
from tests.unit.bench.systems import aborting_node, node_with_dead_thread


def test_log_queue_ends_when_last_writer_closes() -> None:
    handler = multiprocessing_logging.MultiProcessingHandler("probe", logging.NullHandler())
    assert not drain_log(handler, 0.0)
    close_write_end(handler.queue)
    assert drain_log(handler, 20.0)


def messages_of(module: ModuleType, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> list[str]:
    handler = multiprocessing_logging.MultiProcessingHandler("probe", caplog.handler)
    process = launch(run_module, (module.__name__, {}, tmp_path / "output", 0.0, handler.queue), name="probe")
    close_write_end(handler.queue)
    drain_log(handler, 20.0)
    process.kill()
    return caplog.messages


def test_the_last_line_of_a_node_that_aborts_arrives(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert list(map(len, messages_of(aborting_node, tmp_path, caplog))) == [aborting_node.LENGTH]


def test_a_dead_thread_reaches_the_log(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    exceptions = TracebackReader().read(messages_of(node_with_dead_thread, tmp_path, caplog))
    assert [(found.line, found.thread) for found in exceptions] == [("IndexError: pop from empty list", "worker")]


def test_log_queues_use_forkserver_context() -> None:
    """A queue from another context cannot be passed to these children."""
    assert multiprocessing_logging.multiprocessing is CONTEXT


def test_missing_queue_writer_names_supported_version() -> None:
    with pytest.raises(ImportError, match=r"multiprocessing\.Queue of Python 3\.11 to 3\.14"):
        close_write_end(SimpleNamespace())


def test_missing_handler_thread_names_supported_version() -> None:
    with pytest.raises(ImportError, match=r"multiprocessing-logging 0\.4\.0"):
        drain_log(SimpleNamespace(), 0.0)
