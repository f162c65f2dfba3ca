"""The logs of the bench's own drivers stay out of a test's output."""

import logging
import threading

import pytest

from bench.systems.config.threads import in_thread, mute_drivers


def test_a_library_is_muted_for_the_bench_but_not_for_the_test(caplog: pytest.LogCaptureFixture) -> None:
    def use_library(user: str) -> None:
        log = logging.getLogger("driver").warning
        log("%s connects", user)
        keepalive = threading.Thread(target=log, args=("%s has lost the connection", user))
        keepalive.start()
        keepalive.join()

    with mute_drivers():
        in_thread(lambda: use_library("the bench")).result()
        use_library("the test")
    assert caplog.messages == ["the test connects", "the test has lost the connection"]
