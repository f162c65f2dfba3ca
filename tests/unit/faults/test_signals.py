"""Ctrl-C while something ends."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator

import pytest

from faults.signals import ENDING, handled, interrupting


@pytest.mark.parametrize("number", ENDING)
def test_each_signal_that_ends_a_program_raises_keyboard_interrupt_with_its_number(number: signal.Signals) -> None:
    with handled(ENDING, signal.SIG_DFL), interrupting(), pytest.raises(KeyboardInterrupt) as raised:
        signal.raise_signal(number)
    assert raised.value.args == (number,)


def test_a_second_signal_at_once_leaves_the_cleanup_whole() -> None:
    """`timeout` sends one to its command, and one to the whole process group."""
    cleaned: list[str] = []

    @contextlib.contextmanager
    def block() -> Iterator[None]:
        try:
            yield
        finally:
            signal.raise_signal(signal.SIGTERM)
            cleaned.append("whole")

    with handled(ENDING, signal.SIG_DFL), interrupting(), pytest.raises(KeyboardInterrupt), block():
        signal.raise_signal(signal.SIGTERM)
    assert cleaned == ["whole"]


def test_a_signal_that_is_ignored_stays_ignored() -> None:
    """Under nohup, closing the terminal ends nothing."""
    with handled([signal.SIGHUP], signal.SIG_IGN), interrupting():
        signal.raise_signal(signal.SIGHUP)
