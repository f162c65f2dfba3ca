"""The live page's switches for the faults of single links, where a second click undoes the first."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from faults.kinds import Bandwidth, Cut, Delay
from faults.links import Link, LinkState

Switchable = Cut | Delay | Bandwidth
FaultByLink = dict[Link, Switchable]


class Change(NamedTuple):
    """The faults of one class on a switch's links, before and after a click."""

    is_on: bool
    before: FaultByLink
    after: FaultByLink

    @property
    def links(self) -> list[Link]:
        """The links whose fault ends or changes."""
        return [link for link, fault in self.before.items() if self.after.get(link) != fault]

    @property
    def faults(self) -> list[Switchable]:
        """The faults to begin. Both directions share one if they can."""
        by_effect: dict[LinkState, Switchable] = {}
        for link, fault in self.after.items():
            if self.before.get(link) != fault:
                others = by_effect[fault.effect].links if fault.effect in by_effect else ()
                by_effect[fault.effect] = replace(fault, links=(*others, link))
        return list(by_effect.values())


class LinkSwitches:
    """The last change by each switch. Not thread-safe."""

    def __init__(self) -> None:
        self._last: dict[tuple[str, Switchable], Change] = {}

    def click(self, control: str, fault: Switchable, states: Mapping[Link, LinkState], *, is_on: bool) -> Change:
        """Return the change that puts `fault` on its links, or that removes the faults of its class from them.

        If the links are still as the opposite click on this `control` left them, the change undoes that click instead.
        """
        before = {link: active for link in fault.links if (active := _active(type(fault), link, states[link]))}
        after: FaultByLink = {link: replace(fault, links=(link,)) for link in fault.links} if is_on else {}
        last = self._last.get((control, fault))
        if last and last.after == before:
            after = last.after if last.is_on == is_on else last.before
        change = Change(is_on, before, after)
        if after != before:
            self._last[control, fault] = change
        return change

    def reset(self) -> None:
        """Let no later click undo an earlier one."""
        self._last.clear()


def _active(kind: type[Switchable], link: Link, state: LinkState) -> Switchable | None:
    """Return the fault of this class that would give the link its present state."""
    if kind is Cut and state.cut:
        return Cut(links=(link,), mode=state.cut)
    if kind is Delay and (state.latency_ms or state.jitter_ms):
        return Delay(links=(link,), latency_ms=state.latency_ms, jitter_ms=state.jitter_ms)
    if kind is Bandwidth and state.rate_kib_s is not None:
        return Bandwidth(links=(link,), rate_kib_s=state.rate_kib_s)
    return None
