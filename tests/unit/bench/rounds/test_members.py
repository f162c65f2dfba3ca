"""The requests that the membership rounds send."""

from unittest.mock import MagicMock

import pytest

from bench.core.errors import WaitTimeoutError
from bench.rounds.members import removed_and_back


@pytest.mark.parametrize("has_running_spares", [True, False])
def test_joins_overlap_only_if_each_is_a_single_request(*, has_running_spares: bool) -> None:
    cluster = MagicMock(supports=lambda _: has_running_spares)
    context = MagicMock()
    context.divide().followers = ["n2"]
    removed_and_back(cluster, context)
    assert cluster.send.called == has_running_spares


def test_a_follower_that_the_quorum_needs_is_not_asked_to_leave() -> None:
    cluster = MagicMock(wait_until=lambda condition, _: condition())
    cluster.wait_for_writes.side_effect = WaitTimeoutError("the other follower is only a learner")
    with pytest.raises(WaitTimeoutError):
        removed_and_back(cluster, MagicMock())
    cluster.client().call.assert_not_called()
