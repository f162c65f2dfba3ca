"""Tests for the order of toxic changes."""

from __future__ import annotations

from faults.links import LinkState, Mode
from faults.network.toxics import CLEAR, ProxyChange, new_cuts, remaining_calls, request_streams

BLACKHOLE, HOLD = (request_streams(LinkState(cut=mode)) for mode in (Mode.BLACKHOLE, Mode.HOLD))


class Proxy:
    """A fake proxy that records calls."""

    def __init__(self, name: str, calls: list[str]) -> None:
        self.name = name
        self.calls = calls

    def add_toxic(self, name: str, **_: object) -> None:
        self.calls.append(f"{self.name} + {name}")

    def destroy_toxic(self, name: str) -> None:
        self.calls.append(f"{self.name} - {name}")


def test_cuts_are_interleaved_across_proxies() -> None:
    calls: list[str] = []
    for call in new_cuts([ProxyChange(Proxy(name, calls), CLEAR, BLACKHOLE) for name in "ab"]):
        call()
    up, down = "blackhole_upstream", "blackhole_downstream"
    assert calls == [f"a + {up}", f"b + {up}", f"a + {down}", f"b + {down}"]


def test_new_cut_is_added_before_old_cut_is_removed() -> None:
    calls: list[str] = []
    change = ProxyChange(Proxy("a", calls), BLACKHOLE, HOLD)
    for call in (*new_cuts([change]), *remaining_calls(*change)):
        call()
    assert calls.index("a + hold_upstream") < calls.index("a - blackhole_upstream")
