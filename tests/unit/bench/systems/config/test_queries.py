"""Tests for frequent queries to a node that hangs."""

from __future__ import annotations

import contextlib
import threading

import pytest

from bench.backends.live.waiting import wait_until
from bench.systems.config.functions import CallError
from bench.systems.config.queries import Queries


def time_out() -> None:
    raise CallError("timed out")


def test_a_query_that_timed_out_is_not_awaited_until_the_node_responds() -> None:
    queries, responds, calls = Queries(timeout_s=0.0), threading.Event(), list[bool]()

    def hang() -> bool:
        calls.append(True)
        return responds.wait()

    def result() -> object:
        with contextlib.suppress(CallError):
            return queries.run("status", hang)
        return None

    for query in (time_out, hang, hang):
        with pytest.raises(CallError, match="timed out"):
            queries.run("status", query)
    assert len(calls) <= 1
    assert queries.run("digest", threading.current_thread) is threading.current_thread()
    responds.set()
    wait_until(result, "the node responds")
    assert queries.run("status", threading.current_thread) is threading.current_thread()


def test_a_prompt_failure_changes_nothing() -> None:
    queries = Queries(timeout_s=3600.0)
    with pytest.raises(CallError):
        queries.run("status", time_out)
    assert queries.run("status", threading.current_thread) is threading.current_thread()
