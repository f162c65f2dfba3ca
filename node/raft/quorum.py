"""Majority arithmetic."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import repeat
from typing import TypeVar

N = TypeVar("N", int, float)


def majority(size: int) -> int:
    return size // 2 + 1


def has_majority(names: Collection[str], voters: Collection[str]) -> bool:
    """Return whether `names` includes a majority of `voters`, ignoring duplicates and non-voters."""
    return bool(voters) and len(set(names) & set(voters)) >= majority(len(voters))


def reached_by_majority(values: Mapping[str, N], voters: Collection[str], floor: N) -> N:
    """Return the largest value that a majority of `voters` has reached. Missing values count as `floor`.

    Match indexes give the index to commit (§5.3); send times give the start of the lease (thesis 6.4.1).
    """
    if not voters:
        return floor
    reached = sorted(map(values.get, voters, repeat(floor)))
    return reached[-majority(len(voters))]
