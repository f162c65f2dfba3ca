"""Fixtures for all unit tests."""

import pytest

from tools.fuzz_node.invariants import Invariants


@pytest.fixture
def invariants(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the fuzzer's invariants in every simulated cluster."""
    monkeypatch.setattr("bench.simulated.world.Observer", Invariants)
