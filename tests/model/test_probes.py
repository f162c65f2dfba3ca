"""The bench's own requests must neither cause a failure nor hide one."""

import pytest

from bench.api import Cluster, Rate, Verdict
from bench.core.workload import OpGenerator
from bench.workloads.key_value.requests import Freshness, Get, Put
from tests.model.experiment import KEY, Experiment, Noise, RunExperiment
from tests.model.system import Design, Shape, System, UnavailableError, Version

LEADER = frozenset({"leader"})


def reader() -> OpGenerator:
    while True:
        yield Get(KEY, Freshness.LINEARIZABLE)


def test_clients_that_only_read_cause_no_write_that_a_failover_could_lose(run: RunExperiment) -> None:
    def promote_a_lagging_replica(cluster: Cluster) -> None:
        cluster.start_clients([reader()], rate=Rate(0.1))
        cluster.pause("n2")
        cluster.wait(1)
        cluster.kill("n1")
        cluster.wait(0.5)
        cluster.heal("n2")
        cluster.wait(1)

    result = run(Experiment(Design(Shape.ASYNCHRONOUS, fields=LEADER), (), script=promote_a_lagging_replica))

    assert result.verdict is Verdict.VALID, str(result)


@pytest.mark.parametrize("shape", [Shape.LEADER, Shape.SHARDED])
def test_a_write_that_another_node_has_served_causes_no_probe(run: RunExperiment, shape: Shape) -> None:
    requested: set[str] = set()

    def write_and_rest(cluster: Cluster) -> None:
        for node in cluster.nodes:
            cluster.send(node, Put(KEY, node))
        cluster.put(KEY, "last")
        cluster.wait(1)
        requested.update(key for operation in cluster.history for key in operation.request.objects)

    run(Experiment(Design(shape, fields=LEADER), (), script=write_and_rest))

    assert requested == {KEY}


def test_probes_that_succeed_do_not_hide_that_all_reads_of_the_test_hang(
    run: RunExperiment, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = System.read

    def read_and_repair_all_replicas(system: System, node: str, key: str) -> Version:
        version = read(system, node, key)
        if version.value and not all(replica.runs for replica in system.nodes.values()):
            raise UnavailableError("a replica is missing")
        return version

    def read_without_n3(cluster: Cluster) -> None:
        cluster.start_clients([reader()], rate=Rate(0.1))
        cluster.kill("n3")
        cluster.wait(5)

    monkeypatch.setattr(System, "read", read_and_repair_all_replicas)
    design = Design(Shape.LEADERLESS, hangs=True)

    result = run(Experiment(design, (), Noise(client_timeout_s=0.5), script=read_without_n3))

    assert result.verdict is Verdict.OUTAGE, str(result)
