"""Tests for the order of toxic changes."""

from __future__ import annotations

from faults.links import LinkState, Mode
from faults.network.toxics import CLEAR, REFUSING_STREAMS, ProxyChange, Streams, new_cuts

HOLD = Streams(LinkState(cut=Mode.HOLD), LinkState(cut=Mode.HOLD))


class Proxy:
    """A fake proxy that records calls."""

    def __init__(self, name: str, calls: list[str]) -> None:
        self.name = name
        self.calls = calls

    def add_toxic(self, name: str, **_: object) -> None:
        self.calls.append(f"{self.name} + {name}")

    def enable(self) -> None:
        self.calls.append(f"{self.name} enabled")


def test_cuts_are_interleaved_across_proxies() -> None:
    calls: list[str] = []
    for call in new_cuts([ProxyChange(Proxy(name, calls), CLEAR, HOLD) for name in "ab"]):
        call()
    up, down = "hold_upstream", "hold_downstream"
    assert calls[:4] == [f"a + {up}", f"b + {up}", f"a + {down}", f"b + {down}"]


def test_new_cut_is_added_before_old_cut_is_removed() -> None:
    calls: list[str] = []
    change = ProxyChange(Proxy("a", calls), REFUSING_STREAMS, HOLD)
    for call in (*new_cuts([change]), *change.remaining_calls()):
        call()
    assert calls.index("a + hold_upstream") < calls.index("a enabled")
