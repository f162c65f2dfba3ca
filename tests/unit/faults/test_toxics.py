"""In which order toxics come and go."""

from __future__ import annotations

from faults.links import LinkState, Mode
from faults.toxics import CLEAR, ProxyChange, alone, new_cuts, what_else

BLACKHOLE, HOLD = (alone(LinkState(cut=mode)) for mode in (Mode.BLACKHOLE, Mode.HOLD))


class Proxy:
    """Writes down what is asked of it."""

    def __init__(self, name: str, asked: list[str]) -> None:
        self.name = name
        self.request = asked

    def add_toxic(self, name: str, **_: object) -> None:
        self.request.append(f"{self.name} + {name}")

    def destroy_toxic(self, name: str) -> None:
        self.request.append(f"{self.name} - {name}")


def test_links_are_cut_by_turns_so_that_none_is_cut_long_before_the_last() -> None:
    asked: list[str] = []
    for call in new_cuts([ProxyChange(Proxy(name, asked), CLEAR, BLACKHOLE) for name in "ab"]):
        call()
    up, down = "blackhole_upstream", "blackhole_downstream"
    assert asked == [f"a + {up}", f"b + {up}", f"a + {down}", f"b + {down}"]


def test_where_one_cut_replaces_another_nothing_slips_through() -> None:
    asked: list[str] = []
    change = ProxyChange(Proxy("a", asked), BLACKHOLE, HOLD)
    for call in (*new_cuts([change]), *what_else(*change)):
        call()
    assert asked.index("a + hold_upstream") < asked.index("a - blackhole_upstream")
