"""Whether followers serve is inferred only from times without faults."""

import pytest

from bench.checkers.followers import followers_serve
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import Killed, RecoveryFinished, Status
from bench.workloads.key_value.requests import Get, Put
from tests.unit.bench.operations import LOST, as_evidence, operation

HEALED_S = 30
FAULTS = (Killed(5, "n3"), RecoveryFinished(20, 15, None, None), Killed(21, "n3"))
REFUSED = Operation(0, "n3", Put("x", "1"), Response(Outcome.FAILED), 31, 32)


def write(node: str, at_s: float) -> Operation:
    return Operation(0, node, Put(node, "1"), Response(Outcome.OK), at_s, at_s + 0.1)


@pytest.mark.parametrize(("at_s", "counts"), [(2, True), (10, False), (17, True), (25, False), (31, True)])
def test_a_followers_write_counts_before_the_first_fault_and_in_each_recovery(at_s: float, counts: bool) -> None:
    evidence = as_evidence([write("n2", at_s)], [Status(1, "n1", 1, "Leader", 1), *FAULTS])

    assert followers_serve(REFUSED, evidence, HEALED_S) == counts


@pytest.mark.parametrize(("second_s", "counts"), [(31, True), (35, False)])
def test_without_a_reported_leader_a_failover_is_not_taken_for_two_servers(second_s: float, counts: bool) -> None:
    evidence = as_evidence([write("n1", 31), write("n2", second_s)], FAULTS)

    assert followers_serve(REFUSED, evidence, HEALED_S) == counts


@pytest.mark.parametrize(("consistency", "must_serve"), [("eventual", True), ("linearizable-writes", False)])
def test_followers_may_refuse_stale_reads_only_with_linearizable_writes(consistency: str, must_serve: bool) -> None:
    evidence = Evidence((), {}, (), guarantees={"consistency": consistency})
    assert followers_serve(operation(1, Get("x"), LOST), evidence, HEALED_S) == must_serve
