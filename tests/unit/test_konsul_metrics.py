"""The helpers of the integration tests, on the responses of the original Konsul."""

import io
from unittest.mock import Mock

import pytest
import requests

from raft_bench.api import UserError
from raft_bench.konsul import DUPLICATE_SERIES, IS_LEADER, LEADER_CHANGES, metric


def scrape(name: str, status: int, text: str) -> float:
    response = requests.Response()
    response.status_code = status
    response.raw = io.BytesIO(text.encode())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(requests, "get", Mock(return_value=response))
        return metric(Mock(), "n1", name)


@pytest.mark.parametrize(
    ("page", "reason"), [("no memory", "no memory"), (DUPLICATE_SERIES, "findings/konsul_metrics")]
)
def test_an_error_page_is_not_parsed_as_metrics(page: str, reason: str) -> None:
    with pytest.raises(UserError, match=f"500.*{reason}"):
        scrape(LEADER_CHANGES, 500, page)


def test_only_the_counter_of_leader_changes_may_be_absent() -> None:
    assert scrape(LEADER_CHANGES, 200, "up 1\n") == 0
    with pytest.raises(LookupError):
        scrape(IS_LEADER, 200, "up 1\n")
