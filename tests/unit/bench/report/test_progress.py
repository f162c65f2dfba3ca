"""The line of progress."""

from __future__ import annotations

import io
import math

import pytest
from rich.console import Console

from bench.backends.live.waiting import wait_until
from bench.report.progress import Progress, showing


@pytest.mark.parametrize(
    ("deadline_s", "share", "time"),
    [
        (300, 0, "4 min 0 s left"),
        (300, 0.001, "4 min 0 s left"),
        (300, 0.75, "about 20 s left"),
        (math.inf, 0.01, "about 1 h 39 min left"),
        (math.inf, 0, "1 min 0 s so far"),
        (50, 0, "time is up, finishing"),
    ],
)
def test_the_time_left_is_the_limit_or_an_earlier_estimate(deadline_s: float, share: float, time: str) -> None:
    progress = Progress("exploring: 7 rounds, 1 finding", deadline_s, share, "running figure_8", began_s=0)
    assert progress.line(60) == f"exploring: 7 rounds, 1 finding, {time}; running figure_8"


@pytest.mark.parametrize("is_terminal", [False, True])
def test_progress_appears_while_one_step_takes_long(
    is_terminal: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("bench.report.progress.PIPED_EVERY_S", 0.01)
    monkeypatch.setenv("TERM", "xterm")
    screen = io.StringIO()

    def is_shown() -> bool:
        return "shrinking: 2 rounds, 59 min" in (screen.getvalue() if is_terminal else capsys.readouterr().err)

    with showing(Console(file=screen, force_terminal=is_terminal), "shrinking", limit_s=3599) as progress:
        progress.done = "shrinking: 2 rounds"
        wait_until(is_shown, "the line is shown")
    assert is_terminal or not screen.getvalue(), "a pipe gets progress only on stderr"
