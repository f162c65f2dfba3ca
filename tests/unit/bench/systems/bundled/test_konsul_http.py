"""The bench's interpretation of the node's error responses."""

from __future__ import annotations

import json

import pytest

from bench.core.operations import Outcome
from bench.systems.bundled.konsul_http import parse_response
from bench.workloads.key_value.requests import Put
from node.client_requests import BUSY, ERROR_CODES, NOT_LEADER, REFUSALS, ErrorCode


@pytest.mark.parametrize(
    "meaning", [*ERROR_CODES.values(), *REFUSALS.values(), NOT_LEADER, BUSY], ids=lambda meaning: meaning.name
)
def test_definite_errors_are_failed_and_others_unknown(meaning: ErrorCode) -> None:
    response = parse_response(
        Put("k", "v"), meaning.status, json.dumps({"error": meaning.name, "message": "why"}).encode()
    )
    assert response.outcome is (Outcome.FAILED if meaning.certain else Outcome.UNKNOWN)
    assert response.reason == meaning.name


def test_state_machine_rejections_are_decisions() -> None:
    assert {meaning.name for meaning in REFUSALS.values() if meaning.certain} == set(Put.REFUSALS)
