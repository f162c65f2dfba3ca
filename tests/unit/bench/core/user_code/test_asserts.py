"""Assertion rewriting in a user's files."""

from __future__ import annotations

import pytest

from bench.core.user_code.loading import compile_with_asserts

SOURCE = "def fails():\n    led = 'n1'\n    assert led in ('n9',), 'somebody else leads'\n"


def test_failure_shows_the_message_and_both_operands() -> None:
    names: dict[str, object] = {}
    exec(compile_with_asserts(SOURCE.encode(), "mine.py"), names)
    with pytest.raises(AssertionError) as caught:
        names["fails"]()  # type: ignore[operator]
    assert str(caught.value).splitlines() == ["somebody else leads", "assert 'n1' in ('n9',)"]
