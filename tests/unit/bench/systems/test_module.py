"""Tests for the private APIs used from multiprocessing and multiprocessing-logging."""

from __future__ import annotations

import logging
from types import SimpleNamespace

import pytest

from bench.systems.module import close_write_end, drain_log, multiprocessing_logging
from faults.processes.private_multiprocessing import CONTEXT


def test_log_queue_ends_when_last_writer_closes() -> None:
    handler = multiprocessing_logging.MultiProcessingHandler("probe", logging.NullHandler())
    assert not drain_log(handler, 0.0)
    close_write_end(handler.queue)
    assert drain_log(handler, 20.0)


def test_log_queues_use_forkserver_context() -> None:
    """A queue from another context cannot be passed to these children."""
    assert multiprocessing_logging.multiprocessing is CONTEXT


def test_missing_queue_writer_names_supported_version() -> None:
    with pytest.raises(ImportError, match=r"multiprocessing\.Queue of Python 3\.11 to 3\.14"):
        close_write_end(SimpleNamespace())


def test_missing_handler_thread_names_supported_version() -> None:
    with pytest.raises(ImportError, match=r"multiprocessing-logging 0\.4\.0"):
        drain_log(SimpleNamespace(), 0.0)
