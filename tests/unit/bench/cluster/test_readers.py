"""Background clients keep reading on a leader that has been replaced."""

import pytest

from bench.api import Access, Cut, Pause
from bench.backends.simulated.backend import SimulatedCluster
from bench.workloads.key_value.generators import distinct_writes
from tests.plans import plan


@pytest.mark.parametrize("fault", [Cut(sources=("leader",)), Pause("leader")])
def test_the_old_leader_gets_a_read_of_its_successors_write(fault: Cut | Pause) -> None:
    with SimulatedCluster(plan(3)) as cluster, cluster.run_clients():
        cluster.wait_for_writes()
        old = cluster.wait_for_leader()
        with cluster.inject(fault):
            cluster.wait_for_writes(1, on=cluster.others(old))
            newer = {write.request.objects for write in cluster.history.writes if write.node != old}
            reads = [op for op in cluster.history if op.node == old and op.request.access is Access.LINEARIZABLE_READ]
            assert any(read.request.objects in newer for read in reads)


def test_readers_use_only_the_nodes_and_the_time_of_their_clients() -> None:
    with SimulatedCluster(plan(3)) as cluster:
        with cluster.run_clients(nodes=["n1", "n2"]):
            cluster.wait(1)
        stopped_s = cluster.now_s
        cluster.kill("n3")
        with cluster.run_clients([distinct_writes(9, 9)]), cluster.run_clients(readers=False):
            cluster.wait_for_writes(30)
        reads = [op for op in cluster.history if op.request.access is Access.LINEARIZABLE_READ]
        assert {read.node for read in reads} == {"n1", "n2"}
        assert max(read.invoked_s for read in reads) <= stopped_s
