"""The pauses between the polls of a wait."""

from types import SimpleNamespace

import pytest

from bench.backends.live import waiting
from bench.backends.live.waiting import MAX_PAUSE_S, MAX_SLOW_PAUSE_S, wait_until
from faults import freezes


def test_only_repeated_slow_polls_lengthen_the_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    durations_s = [0.0, 1.0, 0.0, 1.0, 1.0, 0.0]
    polls_s: list[float] = []
    pauses_s: list[float] = []
    monkeypatch.setattr(waiting, "freezes", SimpleNamespace(awake_s=lambda: sum(polls_s), read=freezes.read))
    monkeypatch.setattr(waiting, "time", SimpleNamespace(sleep=pauses_s.append))

    def poll() -> bool:
        polls_s.append(durations_s.pop(0))
        return not durations_s

    wait_until(poll, "the last poll")
    assert max(pauses_s[:-1]) <= MAX_PAUSE_S
    assert pauses_s[-1] == MAX_SLOW_PAUSE_S
