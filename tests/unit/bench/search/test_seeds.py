"""Seeds as text."""

import pytest

from bench.search.seeds import format_ranges, ranges_of, select_seeds
from faults.errors import UserError


def test_seeds_are_sorted_and_unique() -> None:
    assert select_seeds("7-9, 0,8,5") == [0, 5, 7, 8, 9]
    assert select_seeds("0-999999999999") == range(10**12)


@pytest.mark.parametrize("text", ["", "x", "-1", "1-", "3-2", "1,,2", "²", "9" * 19])
def test_invalid_seeds_are_refused(text: str) -> None:
    with pytest.raises(UserError, match="invalid seed"):
        select_seeds(text)


def test_seeds_are_shown_as_at_most_ten_ranges() -> None:
    assert format_ranges(ranges_of([0, 5, 7, 8, 9])) == "0, 5, 7-9"
    assert format_ranges(ranges_of(range(0, 30, 2))).endswith("16, 18 and 5 more")
