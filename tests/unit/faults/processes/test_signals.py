"""Tests for termination signals."""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Iterator

import pytest

from faults.processes.signals import TERMINATION_SIGNALS, handled, interrupting


@pytest.mark.parametrize("number", TERMINATION_SIGNALS)
def test_termination_signal_raises_keyboard_interrupt(number: signal.Signals) -> None:
    with handled(TERMINATION_SIGNALS, signal.SIG_DFL), interrupting(), pytest.raises(KeyboardInterrupt) as raised:
        signal.raise_signal(number)
    assert raised.value.args == (number,)


def test_quick_second_signal_does_not_interrupt_cleanup(monkeypatch: pytest.MonkeyPatch) -> None:
    """`timeout` sends one to its command, and one to the whole process group."""
    monkeypatch.setattr("faults.processes.signals.DEBOUNCE_S", 20.0)
    cleaned: list[str] = []

    @contextlib.contextmanager
    def block() -> Iterator[None]:
        try:
            yield
        finally:
            signal.raise_signal(signal.SIGTERM)
            cleaned.append("whole")

    with handled(TERMINATION_SIGNALS, signal.SIG_DFL), interrupting(), pytest.raises(KeyboardInterrupt), block():
        signal.raise_signal(signal.SIGTERM)
    assert cleaned == ["whole"]


def test_ignored_signal_stays_ignored() -> None:
    """Under nohup, closing the terminal must not stop the bench."""
    with handled([signal.SIGHUP], signal.SIG_IGN), interrupting():
        signal.raise_signal(signal.SIGHUP)


def test_a_signal_that_arrives_during_a_finalizer_still_interrupts() -> None:
    class Connection:
        def __del__(self) -> None:
            signal.raise_signal(signal.SIGTERM)

    def drop_connection_and_wait() -> None:
        Connection()
        threading.Event().wait(60)

    with pytest.raises(KeyboardInterrupt) as interrupt, interrupting():
        drop_connection_and_wait()
    assert interrupt.value.args == (signal.SIGTERM,)
