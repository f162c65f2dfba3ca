"""The requests that the membership rounds send."""

from unittest.mock import MagicMock

import pytest

from bench.rounds.members import removed_and_back


@pytest.mark.parametrize("has_running_spares", [True, False])
def test_joins_overlap_only_if_each_is_a_single_request(*, has_running_spares: bool) -> None:
    steer = MagicMock(supports=lambda _: has_running_spares)
    removed_and_back(steer)
    assert steer.send.called == has_running_spares
