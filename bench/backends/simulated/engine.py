"""The event queue and the seeded random generators."""

import contextlib
import heapq
import random
from collections.abc import Callable, Iterator
from typing import Any

QueuedEvent = tuple[float, int, Callable[[Any], None], Any]


class Engine:
    """A single-threaded scheduler that runs callbacks by virtual time, breaking ties by insertion order."""

    __slots__ = ("_heap", "_sequence", "now", "seed")

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.now = 0.0
        """Virtual time in seconds."""
        self._heap: list[QueuedEvent] = []
        self._sequence = 0

    def at(self, when_s: float, callback: Callable[[Any], None], argument: Any = None) -> None:
        """Schedule `callback(argument)` for `when_s`, which must not be in the past."""
        self._sequence += 1
        heapq.heappush(self._heap, (when_s, self._sequence, callback, argument))

    def after(self, seconds: float, callback: Callable[[Any], None], argument: Any = None) -> None:
        self.at(self.now + seconds, callback, argument)

    @contextlib.contextmanager
    def repeating(self, interval_s: float, action: Callable[[], None]) -> Iterator[None]:
        def repeat(_: None) -> None:
            if is_open:
                self.after(interval_s, repeat)
                action()

        is_open = True
        self.after(interval_s, repeat)
        try:
            yield
        finally:
            is_open = False

    def step(self, until_s: float) -> bool:
        """Run the next event and return True. If none is due by `until_s`, advance to that time and return False."""
        heap = self._heap
        if not heap or heap[0][0] > until_s:
            self.now = max(self.now, until_s)
            return False
        self.now, _, callback, argument = heapq.heappop(heap)
        callback(argument)
        return True

    def run(self, until_s: float) -> None:
        """Run all events that are due by the virtual time `until_s`, and advance to that time."""
        while self.step(until_s):
            pass

    def random(self, name: str) -> random.Random:
        """Return a random generator that depends only on the seed and `name`."""
        return random.Random(f"{self.seed}/{name}")
