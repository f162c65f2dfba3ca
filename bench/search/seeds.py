"""Sets of seeds, as inclusive ranges and as text such as 0,5,7-9."""

import bisect
import itertools
import random
import re
from collections.abc import Iterable, Iterator

from faults.errors import UserError

MAX_RANGES_SHOWN = 10
DEFAULT_COUNT = 1000

Ranges = tuple[tuple[int, int], ...]
"""Ascending, disjoint pairs of a first and a last seed."""


def parse_seeds(text: str) -> Ranges:
    """Parse "0,5,7-9" into ranges. A lone N means 0 to N - 1. Raises UserError if invalid or "0"."""
    ranges = []
    for part in text.split(","):
        match = re.fullmatch(r"(\d{1,18})(?:-(\d{1,18}))?", part.strip(), re.ASCII)
        seeds = range(int(match[1]), int(match[2] or match[1]) + 1) if match else None
        if not seeds:
            raise UserError(f"invalid seed {part!r}; write a range such as 0-99 or 7-7, or a list such as 0,5,7-9")
        ranges.append((seeds[0], seeds[-1]))
    if text.strip().isdigit():
        if int(text) == 0:
            raise UserError("0 selects no seeds; give a count such as 1000, or seeds such as 0-999 or 0,5,7-9")
        return ((0, int(text) - 1),)
    return union(ranges)


def random_seeds(period: int) -> Ranges:
    """Return `DEFAULT_COUNT` new seeds in a row. The first is a random multiple of that and of `period`."""
    first = period * DEFAULT_COUNT * random.SystemRandom().randrange(1, 10**5)
    return ((first, first + DEFAULT_COUNT - 1),)


def select_seeds(text: str) -> Iterator[int]:
    """Return the seeds of `parse_seeds` one by one, in ascending order."""
    return itertools.chain.from_iterable(range(first, last + 1) for first, last in parse_seeds(text))


def format_ranges(ranges: Ranges) -> str:
    shown = ", ".join(f"{first}-{last}" if last > first else str(first) for first, last in ranges[:MAX_RANGES_SHOWN])
    more = count(ranges[MAX_RANGES_SHOWN:])
    return f"{shown} and {more} more" if more else shown


def ranges_of(seeds: Iterable[int]) -> Ranges:
    return union((seed, seed) for seed in seeds)


def count(ranges: Ranges) -> int:
    return sum(last - first + 1 for first, last in ranges)


def union(*sets: Iterable[tuple[int, int]]) -> Ranges:
    joined: list[tuple[int, int]] = []
    for first, last in sorted(itertools.chain(*sets)):
        if joined and first <= joined[-1][1] + 1:
            previous_first, previous_last = joined[-1]
            joined[-1] = (previous_first, max(previous_last, last))
        else:
            joined.append((first, last))
    return tuple(joined)


def difference(ranges: Ranges, removed: Ranges) -> Ranges:
    removed = union(removed)  # A user may have edited the stored ranges.
    kept = []
    for first, last in ranges:
        start = first
        index = bisect.bisect_left(removed, first, key=lambda pair: pair[1])
        while index < len(removed) and removed[index][0] <= last:
            low, high = removed[index]
            kept.append((start, low - 1))
            start = high + 1
            index += 1
        kept.append((start, last))
    return tuple((first, last) for first, last in kept if first <= last)
