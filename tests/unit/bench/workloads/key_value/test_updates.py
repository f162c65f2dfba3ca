"""Lost, duplicate and unexpected updates in lists, counters and sets."""

from __future__ import annotations

import pytest

from bench.core.operations import Operation, Outcome, Response
from bench.core.verdict import Verdict
from bench.workloads.key_value.generators import COUNTER, LIST, SET
from bench.workloads.key_value.linearizability import linearizable
from bench.workloads.key_value.requests import Cas, Freshness, Put
from faults.kinds import (
    ClockDrift,
    MessageFaults,
)
from node.machine.kv import Command, KeyValueStore, Result, SetKey
from tests.unit.bench.cases import under_random_faults
from tests.unit.bench.operations import LOST, MISMATCH, as_evidence, done, fresh, operation, read, violation_in
from tests.unit.bench.records import active

LISTED, NUMBER, MEMBERS = f"{LIST}-0", f"{COUNTER}-0", f"{SET}-0"
A, AB = done(1, Cas(LISTED, "a", 0), 5), done(2, Cas(LISTED, "a b", 5), 6)
ONE, TWO = done(1, Cas(NUMBER, "1", 0), 5), done(2, Cas(NUMBER, "2", 5), 6)
IN_A, IN_B = done(1, Cas(MEMBERS, "a", 0), 5), done(2, Cas(MEMBERS, "a b", 5), 6)
REFUSED = operation(2, Cas(LISTED, "a c", 0), MISMATCH)

WRONG: dict[str, list[Operation]] = {
    "lost from a list": [A, AB, fresh(3, LISTED, "a")],
    "out of order": [A, AB, fresh(3, LISTED, "b a")],
    "twice in a list": [A, AB, read(3, LISTED, "a b a")],
    "never added": [A, AB, read(3, LISTED, "a b x")],
    "refused and there": [A, REFUSED, read(3, LISTED, "a c")],
    "lost from a set": [IN_A, IN_B, fresh(3, MEMBERS, "a")],
    "twice in a set": [IN_A, IN_B, read(3, MEMBERS, "b a b")],
    "counted too few": [ONE, TWO, fresh(3, NUMBER, "1")],
    "counted too many": [ONE, read(1.5, NUMBER, "2"), TWO],
    "lost by another change": [IN_A, done(2, Cas(MEMBERS, "b", 0), 6)],
    "from the future": [read(0.5, LISTED, "a"), A],
    "out of order, and short": [A, AB, done(3, Cas(LISTED, "a b c", 6), 7), read(4, LISTED, "b")],
    "never counted": [ONE, fresh(3, NUMBER, None)],
}


@pytest.mark.parametrize("why", WRONG)
def test_anomaly_is_detected(why: str) -> None:
    assert violation_in(as_evidence(WRONG[why]))


RIGHT: dict[str, list[Operation]] = {
    "a list that grows": [A, fresh(1.5, LISTED, "a"), AB, fresh(3, LISTED, "a b")],
    "a stale read": [A, AB, read(3, LISTED, "a")],
    "an unknown change that was applied": [ONE, operation(2, Cas(NUMBER, "2", 5), LOST), fresh(3, NUMBER, "2")],
    "an unknown change that was not applied": [ONE, operation(2, Cas(NUMBER, "2", 5), LOST), fresh(3, NUMBER, "1")],
    "a concurrent change": [ONE, fresh(2.05, NUMBER, "2"), TWO],
    "a list that somebody else writes over": [A, AB, done(3, Put(LISTED, "mine"), 9), fresh(4, LISTED, "mine")],
}


@pytest.mark.parametrize("why", RIGHT)
def test_correct_history_is_valid(why: str) -> None:
    assert not violation_in(as_evidence(RIGHT[why]))


def test_lease_read_is_not_fresh_after_excessive_drift() -> None:
    history = [A, AB, read(3, LISTED, "a", by=Freshness.LEASE)]
    fast = active(ClockDrift("n2", 10.0), 0.5)
    assert violation_in(as_evidence(history))
    assert not violation_in(as_evidence(history, fast))


def test_change_rejected_during_noise_may_apply() -> None:
    late = operation(2, Cas(LISTED, "a b", 5), Response(Outcome.FAILED, "no leader"))
    noise = active(MessageFaults(duplication=0.5), 0.5)
    history = [A, late, fresh(3, LISTED, "a b")]
    assert violation_in(as_evidence(history))
    assert not violation_in(as_evidence(history, noise))


def test_mismatch_during_noise_is_final_only_with_a_sequence_number() -> None:
    """The response may belong to the duplicate, which failed because the original succeeded."""
    noise = active(MessageFaults(duplication=0.5), 0.5)
    plain = operation(2, Cas(LISTED, "a c", 5), MISMATCH)
    numbered = operation(2, Cas(LISTED, "a c", 5, client_id="c", sequence=1), MISMATCH)
    assert not violation_in(as_evidence([A, plain, read(3, LISTED, "a c")], noise))
    assert violation_in(as_evidence([A, numbered, read(3, LISTED, "a c")], noise))


@pytest.mark.parametrize("workload", ["append", "counter", "set"])
def test_updates_are_linearizable_under_faults(workload: str) -> None:
    assert linearizable(under_random_faults(workload, seed=2)).verdict is Verdict.VALID


@pytest.mark.parametrize("workload", ["append", "counter", "set"])
def test_store_that_skips_some_cas_conditions_is_detected(workload: str, monkeypatch: pytest.MonkeyPatch) -> None:
    apply = KeyValueStore.apply

    def skip_condition(store: KeyValueStore, index: int, command: Command) -> Result:
        operation = command.operation
        if isinstance(operation, SetKey) and index % 7 == 0:
            command = Command(SetKey(operation.key, operation.value), command.client_id, command.sequence)
        return apply(store, index, command)

    monkeypatch.setattr(KeyValueStore, "apply", skip_condition)
    assert violation_in(under_random_faults(workload, seed=2))


def test_request_in_flight_when_noise_starts_may_be_duplicated() -> None:
    held = operation(1.5, Cas(LISTED, "a b", 5), Response(Outcome.FAILED, "no leader"))
    noise = active(MessageFaults(duplication=0.5), 1.55)
    later = active(MessageFaults(duplication=0.5), 1.65)
    history = [A, held, fresh(3, LISTED, "a b")]
    assert not violation_in(as_evidence(history, noise))
    assert violation_in(as_evidence(history, later))
