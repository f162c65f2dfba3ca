"""Seeds as text: numbers and inclusive ranges, such as 0,5,7-9."""

from __future__ import annotations

import itertools
import re
from collections.abc import Sequence

from faults.errors import UserError

MAX_RANGES_SHOWN = 10


def parse_seeds(text: str) -> Sequence[int]:
    """Return the seeds in ascending order, each once. Raises UserError."""
    ranges = []
    for part in text.split(","):
        match = re.fullmatch(r"(\d{1,18})(?:-(\d{1,18}))?", part.strip(), re.ASCII)
        if match is None or int(match[2] or match[1]) < int(match[1]):
            raise UserError(f"invalid seed {part!r}; write 7, or several as 0-99 or 0,5,7-9")
        ranges.append(range(int(match[1]), int(match[2] or match[1]) + 1))
    return ranges[0] if len(ranges) == 1 else sorted(set().union(*ranges))


def format_seeds(seeds: Sequence[int]) -> str:
    """Return ascending seeds as ranges, shortened if there are many."""
    groups = itertools.groupby(enumerate(seeds), lambda pair: pair[1] - pair[0])
    ranges = [[seed for _, seed in group] for _, group in groups]
    shown = ", ".join(f"{span[0]}-{span[-1]}" if len(span) > 1 else str(span[0]) for span in ranges[:MAX_RANGES_SHOWN])
    more = sum(map(len, ranges[MAX_RANGES_SHOWN:]))
    return f"{shown} and {more} more" if more else shown
