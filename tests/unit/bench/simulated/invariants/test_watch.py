"""When a round is judged, and when it is noted."""

from __future__ import annotations

import msgspec
import pytest

from bench.core.cluster import ViolationError
from bench.simulated.invariants import Invariants
from node.raft import Configuration
from tests.unit.bench.simulated.invariants.steps import CLOCK, SAID, raft


def test_a_round_is_judged_once_it_is_durable_and_not_when_a_crash_undoes_it() -> None:
    """A vote given in a round that was never saved was given to nobody."""
    watcher, core = Invariants(), raft("a")
    watcher.started("a", core, CLOCK, 0.0)
    core.bootstrap(Configuration.first([("a", "a:1")]), 1.0)
    watcher.stepped("a", core, core.take_effects(), 1.0)
    assert watcher.ledger.committed == [0]
    watcher.crashed("a", 1.1)
    assert watcher.ledger.committed == [0]

    again = raft("a")
    watcher.started("a", again, CLOCK, 2.0)
    again.bootstrap(Configuration.first([("a", "a:2")]), 2.0)
    effects = again.take_effects()
    watcher.stepped("a", again, effects, 2.0)
    watcher.saved("a", effects.hard_state, effects.entries, None, 2.1)
    assert watcher.ledger.committed == [0, 1, 2]


def test_a_trace_rule_is_checked_as_the_record_is_written() -> None:
    watcher = Invariants()
    watcher.traced("a", {"event": "term", "at_s": 1.0, "term": 3}, 1.0)
    with pytest.raises(ViolationError, match="term_increases"):
        watcher.traced("a", {"event": "term", "at_s": 2.0, "term": 2}, 2.0)


@pytest.mark.parametrize("wrong", [{"term": 1}, {"applied_index": 1}, {"digest": b"x"}, {"lease_until_s": 9.0}])
def test_a_status_that_differs_from_the_trace_is_detected(wrong: dict[str, object]) -> None:
    watcher = Invariants()
    watcher.started("a", raft("a"), CLOCK, 0.0)
    watcher.traced("a", {"event": "applied", "at_s": 0.0, "term": 0, "index": 0, "digest": SAID.digest.hex()}, 0.0)
    watcher.published("a", SAID, 0.0)
    with pytest.raises(ViolationError, match="status_matches_trace"):
        watcher.published("a", msgspec.structs.replace(SAID, **wrong), 0.0)
