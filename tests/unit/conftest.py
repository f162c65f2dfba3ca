"""Fixtures for all unit tests."""

import pytest

from tools.fuzz_node.invariants import Invariants


@pytest.fixture
def invariants(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the fuzzer's invariants in every simulated cluster."""
    monkeypatch.setattr("bench.backends.simulated.simulator.Observer", Invariants)


@pytest.fixture
def few_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Slow the readers of the rounds' load. They take most of a case's CPU time, and only brief anomalies need them."""
    monkeypatch.setattr("bench.cluster.round_engine.load.READS_PER_S", 10)


@pytest.fixture
def light_load(few_reads: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Slow the writers too, for a test of what the bench does with a case, and not of what a round finds."""
    monkeypatch.setattr("bench.cluster.round_engine.load.WRITES_PER_S", 15)
