"""Bookkeeping for overlapping faults.

Each link and node has a list of the effects of its active faults, oldest first, and its state is their sum. Ending a
fault recomputes the sum, so it never undoes another fault, even an identical one.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Generic, Protocol, TypeVar

from faults import locks


class Summable(Protocol):
    """A fault's effect on a node or link, such as `LinkState`. Adding two effects gives their combined effect."""

    def __add__(self: S, other: S, /) -> S: ...


S = TypeVar("S", bound=Summable)
T = TypeVar("T")


class ActiveFaults(Generic[T, S]):
    """The effects of the active faults on some nodes or links. Thread-safe.

    `healthy` is the state without faults. The callback `enforce` applies each change to the cluster. It runs under
    `lock`, and gets the previous states of the changed nodes or links.
    """

    def __init__(self, targets: Iterable[T], healthy: S, enforce: Callable[[Mapping[T, S]], None]) -> None:
        self.states: Mapping[T, S] = dict.fromkeys(targets, healthy)
        """The combined effect on each target. A change replaces the mapping, so readers need no lock."""
        self.lock = locks.RLock()
        self._effects: dict[T, list[S]] = {target: [] for target in self.states}
        self._healthy = healthy
        self._enforce = enforce

    def extend(self, targets: Iterable[T]) -> None:
        """Start tracking more nodes or links, without faults. Those that are already tracked keep their effects."""
        with self.lock:
            new = [target for target in targets if target not in self.states]
            self._effects |= {target: [] for target in new}
            self.states = {**self.states, **dict.fromkeys(new, self._healthy)}

    def add(self, targets: Sequence[T], effect: S) -> None:
        """Apply a fault's effect to these nodes or links. If that raises, remove the effect again and re-raise."""
        try:
            self._change(targets, lambda effects: effects.append(effect))
        except BaseException:
            self.remove(targets, effect)
            raise

    def remove(self, targets: Sequence[T], effect: S) -> None:
        self._change(targets, lambda effects: effects.remove(effect))

    @contextlib.contextmanager
    def applied(self, targets: Sequence[T], effect: S) -> Iterator[None]:
        """Apply a fault's effect to these nodes or links until the block ends."""
        self.add(targets, effect)
        with contextlib.ExitStack() as end:
            end.callback(self.remove, targets, effect)
            try:
                yield
            except GeneratorExit:  # The garbage collector must not end a fault: that could start a node.
                end.pop_all()
                raise

    def _change(self, targets: Sequence[T], change: Callable[[list[S]], None]) -> None:
        with self.lock:
            previous = {target: self.states[target] for target in targets}
            for target in targets:
                change(self._effects[target])
            changed = {target: sum(self._effects[target], self._healthy) for target in targets}
            self.states = {**self.states, **changed}
            self._enforce(previous)
