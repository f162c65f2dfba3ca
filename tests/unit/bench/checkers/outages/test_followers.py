"""Whether followers serve comes from the system config, or from times without faults."""

import pytest

from bench.checkers.outages.followers import followers_serve, leaders_between
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Response
from bench.core.timeline import Killed, ServiceMeasured, Started, Status
from bench.workloads.key_value.requests import Get, Put
from tests.unit.bench.operations import LOST, as_evidence, operation

HEALED_S = 30
NODES = ("n1", "n2", "n3")
FAULTS = (*(Started(0, node) for node in NODES), Killed(5, "n3"))
REFUSED = Operation(0, "n3", Put("x", "1"), Response(Outcome.FAILED), 31, 32)


def write(node: str, at_s: float) -> Operation:
    return Operation(0, node, Put(node, "1"), Response(Outcome.OK), at_s, at_s + 0.1)


@pytest.mark.parametrize("measured", [True, False])
@pytest.mark.parametrize("servers", [["n1"], ["n1", "n2"]])
def test_the_measurement_decides_whichever_nodes_serve_after_the_faults(measured: bool, servers: list[str]) -> None:
    record = ServiceMeasured(1, "put", Access.WRITE, NODES, measured)
    evidence = as_evidence([write(node, 31) for node in servers], [record, *FAULTS])

    assert followers_serve(REFUSED, evidence, HEALED_S) == measured


@pytest.mark.parametrize(("at_s", "counts"), [(2, True), (10, False)])
def test_an_unmeasured_request_counts_if_all_served_it_before_the_first_fault(at_s: float, counts: bool) -> None:
    evidence = as_evidence([write(node, at_s) for node in NODES], FAULTS)

    assert followers_serve(REFUSED, evidence, HEALED_S) == counts


@pytest.mark.parametrize(("second_s", "counts"), [(31, True), (35, False)])
def test_without_a_measurement_a_failover_is_not_taken_for_two_servers(second_s: float, counts: bool) -> None:
    evidence = as_evidence([write("n1", 31), write("n2", second_s)], FAULTS)

    assert followers_serve(REFUSED, evidence, HEALED_S) == counts


@pytest.mark.parametrize(("consistency", "must_serve"), [("eventual", True), ("linearizable-writes", False)])
def test_followers_may_refuse_stale_reads_only_with_linearizable_writes(consistency: str, must_serve: bool) -> None:
    evidence = Evidence((), {}, (), guarantees={"consistency": consistency})
    assert followers_serve(operation(1, Get("x"), LOST), evidence, HEALED_S) == must_serve


@pytest.mark.parametrize(("served_by", "must_serve"), [("all", True), ("leader", False)])
def test_the_system_config_overrules_the_measurement(served_by: str, must_serve: bool) -> None:
    measured = ServiceMeasured(1, "put", Access.WRITE, NODES, not must_serve)
    evidence = Evidence((), {}, (measured,), guarantees={"served_by": served_by})
    assert followers_serve(REFUSED, evidence, HEALED_S) == must_serve


def test_a_leader_counts_until_it_is_killed() -> None:
    evidence = Evidence((), {}, (Status(1, "n3", 1, "Leader", 1), Killed(5, "n3")))
    assert leaders_between(evidence, 4, 9) == {"n3"}
    assert not leaders_between(evidence, 6, 9)
