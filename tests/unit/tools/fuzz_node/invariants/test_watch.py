"""The observer that runs the invariants."""

from __future__ import annotations

import msgspec
import pytest

from bench.backends.simulated.disk import DiskWrite
from bench.core.errors import ViolationError
from node.raft import Configuration
from tests.unit.tools.fuzz_node.invariants.steps import CLOCK, INITIAL_STATUS, raft
from tools.fuzz_node.invariants import Invariants


def test_step_is_checked_only_once_it_is_durable() -> None:
    """A kill before the fsync undoes the step."""
    observer, core = Invariants(), raft("a")
    observer.started("a", core, CLOCK, 0.0)
    core.bootstrap(Configuration.first([("a", "a:1")]), 1.0)
    observer.stepped("a", core, core.take_effects(), 1.0)
    assert observer.ledger.committed == [0]
    observer.killed("a", 1.1)
    assert observer.ledger.committed == [0]

    again = raft("a")
    observer.started("a", again, CLOCK, 2.0)
    again.bootstrap(Configuration.first([("a", "a:2")]), 2.0)
    effects = again.take_effects()
    observer.stepped("a", again, effects, 2.0)
    observer.saved("a", DiskWrite(effects.hard_state, effects.entries), 2.1)
    assert observer.ledger.committed == [0, 1, 2]


def test_a_trace_rule_is_checked_as_the_record_is_written() -> None:
    observer = Invariants()
    observer.traced("a", {"event": "term", "at_s": 1.0, "term": 3}, 1.0)
    with pytest.raises(ViolationError, match="term_increases"):
        observer.traced("a", {"event": "term", "at_s": 2.0, "term": 2}, 2.0)


@pytest.mark.parametrize("wrong", [{"term": 1}, {"applied_index": 1}, {"digest": b"x"}, {"lease_until_s": 9.0}])
def test_a_status_that_differs_from_the_trace_is_detected(wrong: dict[str, object]) -> None:
    observer = Invariants()
    observer.started("a", raft("a"), CLOCK, 0.0)
    observer.traced(
        "a", {"event": "applied", "at_s": 0.0, "term": 0, "index": 0, "digest": INITIAL_STATUS.digest.hex()}, 0.0
    )
    observer.published("a", INITIAL_STATUS, 0.0)
    with pytest.raises(ViolationError, match="status_matches_trace"):
        observer.published("a", msgspec.structs.replace(INITIAL_STATUS, **wrong), 0.0)
