"""The faults of a schedule in the simulator."""

from __future__ import annotations

import itertools

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.backends.simulated.simulator import Simulator
from bench.core.case import Case, NodeSettings, Settings
from bench.core.operations import Leave, Outcome
from bench.core.schedule import Admin, AnyAction, Clients, Schedule
from bench.workloads.key_value.requests import Cas, Delete, Put, SetAll, WriteRequest
from faults.kinds import Bandwidth, Cut, Delay, FullDisk, JoinAtWrongAddress, Kill, Move, Pause, SlowDisk
from faults.links import Link, Mode
from node.raft import Role
from tests.unit.bench.cases import assert_recovered, run_with_recovery
from tools.fuzz_node.invariants import Invariants

NODES = ("n1", "n2", "n3")


class Sampler:
    """Samples of the running nodes and the links without faults, taken every 10 ms."""

    def __init__(self, simulator: Simulator) -> None:
        self.samples: list[tuple[float, frozenset[str], frozenset[tuple[str, str]]]] = []
        self.sample(simulator)

    def sample(self, simulator: Simulator) -> None:
        running = frozenset(name for name, node in simulator.nodes.items() if node.running)
        clear = frozenset(
            (link.source, link.target) for link, state in simulator.network.links.items() if not state.faulty
        )
        self.samples.append((simulator.engine.now, running, clear))
        simulator.engine.after(0.01, self.sample, simulator)

    def at(self, at_s: float) -> tuple[frozenset[str], frozenset[tuple[str, str]]]:
        return next((running, clear) for since_s, running, clear in reversed(self.samples) if since_s <= at_s)


def run_faults(*faults: AnyAction, length_s: float = 4.0) -> tuple[Simulator, Sampler]:
    schedule = Schedule(nodes=NODES, members=NODES, length_s=length_s, faults=faults)
    case = Case(settings=Settings(node=NodeSettings(start_s=0.0, trailing_logs=1024)), seed=1, body=schedule)
    cluster = SimulatedCluster(case.plan, observer=Invariants())
    sampler = Sampler(cluster.backend.simulator)
    with cluster.backend.opened():
        run_with_recovery(cluster, case)
        assert_recovered(cluster)
    return cluster.backend.simulator, sampler


def test_kill_and_pause_last_for_their_duration() -> None:
    _, sampler = run_faults(Kill(at_s=1, for_s=1, node="n2"), Pause(at_s=2.5, for_s=1, node="n3"))
    assert [sampler.at(at_s)[0] for at_s in (0.9, 1.5, 2.2, 3.0, 3.6)] == [
        {"n1", "n2", "n3"},
        {"n1", "n3"},
        {"n1", "n2", "n3"},
        {"n1", "n2"},
        {"n1", "n2", "n3"},
    ]


def test_torn_kill_happens_only_during_an_fsync() -> None:
    _, sampler = run_faults(Kill(at_s=1, for_s=1, node="n2", during_fsync=True), Clients(at_s=1.5, for_s=2, number=4))
    assert ["n2" in sampler.at(at_s)[0] for at_s in (1.4, 1.9, 2.1)] == [True, False, True]
    _, sampler = run_faults(Kill(at_s=1, for_s=1, node="n2", during_fsync=True), Clients(at_s=2, for_s=2, number=4))
    assert all("n2" in running for at_s, running, _ in sampler.samples if at_s > 0)


def test_node_down_at_time_zero_starts_late() -> None:
    _, sampler = run_faults(Kill(at_s=0, for_s=0.5, node="n1"), Kill(at_s=0, for_s=0.7, node="n2"))
    assert [sampler.at(at_s)[0] for at_s in (0.4, 0.6, 0.8)] == [{"n3"}, {"n1", "n3"}, {"n1", "n2", "n3"}]


@pytest.mark.parametrize("torn", [True, False])
def test_bootstrap_survives_early_kill_of_first_node(torn: bool) -> None:
    simulator, sampler = run_faults(Kill(at_s=0.0 if torn else 0.0001, for_s=1, node="n1", during_fsync=torn))
    assert sampler.at(0.5)[0] == {"n2", "n3"}
    assert addresses(simulator) == ["n1:7000", "n2:7000", "n3:7000"]


def test_cut_outlasts_overlapping_delay() -> None:
    simulator, sampler = run_faults(
        Cut(at_s=1, for_s=2, sources=("n1",), targets=("n2",), both_ways=False),
        Delay(at_s=1.5, for_s=0.5, sources=("n1",), latency_ms=100),
    )
    assert ("n1", "n2") not in sampler.at(2.5)[1], "the delay is over, the cut is not"
    assert ("n1", "n3") not in sampler.at(1.7)[1]
    assert ("n1", "n3") in sampler.at(2.5)[1]
    assert all(str(state) == "up" for state in simulator.network.faults.states.values())


def test_limit_outlasts_overlapping_delay() -> None:
    limit = Bandwidth(at_s=1, for_s=2, sources=("n1",), targets=("n2",), both_ways=False, rate_kib_s=4)
    simulator, sampler = run_faults(limit, Delay(at_s=1.5, for_s=0.5, sources=("n1",), latency_ms=100))
    assert [("n1", "n2") in sampler.at(at_s)[1] for at_s in (0.9, 2.5, 3.1)] == [True, False, True]
    assert all(str(state) == "up" for state in simulator.network.faults.states.values())


def test_leader_is_resolved_when_the_fault_starts() -> None:
    _, sampler = run_faults(Kill(at_s=1, for_s=3, node="leader"), Kill(at_s=3.9, for_s=0.05, node="leader"))
    first = {"n1", "n2", "n3"} - sampler.at(1.5)[0]
    assert first == {"n1"}, "the bootstrap node is the first leader"
    second = {"n1", "n2", "n3"} - sampler.at(3.92)[0] - first
    assert len(second) == 1


def test_slow_disk_is_healed() -> None:
    simulator, _ = run_faults(Clients(at_s=0, for_s=4, number=2), SlowDisk(at_s=1, for_s=1, node="n1", latency_ms=300))
    assert simulator.nodes["n1"].disk.extra_s == 0
    assert any(operation.outcome == "ok" for operation in simulator.history)


def test_node_with_full_disk_exits_and_restarts_when_healed() -> None:
    _, sampler = run_faults(Clients(at_s=0, for_s=4, number=2), FullDisk(at_s=1, for_s=1.5, node="n2"))
    assert [sampler.at(at_s)[0] for at_s in (0.9, 2.4, 2.6)] == [{"n1", "n2", "n3"}, {"n1", "n3"}, {"n1", "n2", "n3"}]


@pytest.mark.parametrize("first", [Kill(at_s=1, for_s=2, node="n2"), FullDisk(at_s=1, for_s=2, node="n2")])
def test_node_stays_down_until_both_faults_end(first: Kill | FullDisk) -> None:
    second = type(first)(at_s=1.5, for_s=2, node="n2")
    _, sampler = run_faults(Clients(at_s=0, for_s=4, number=4), first, second)
    assert ["n2" in sampler.at(at_s)[0] for at_s in (2.9, 3.2, 3.6)] == [False, False, True]


def addresses(simulator: Simulator) -> list[str]:
    rafts = [node.process.raft for node in simulator.nodes.values() if node.process]
    (leader,) = [raft for raft in rafts if raft.role is Role.LEADER]
    return [server.address for server in leader.configuration.servers]


@pytest.mark.parametrize("for_s", [2, 0])
def test_moved_node_ends_up_at_its_new_address(for_s: float) -> None:
    simulator, _ = run_faults(Move(at_s=1, for_s=for_s, node="n3"))
    assert addresses(simulator) == ["n1:7000", "n2:7000", "n3:7001"]


def test_old_address_is_unreachable_until_move_ends() -> None:
    faults = (Kill(at_s=1, for_s=8, node="n1"), Move(at_s=1, for_s=4, node="n2"))
    simulator, _ = run_faults(Clients(at_s=0, for_s=10, number=2), *faults, length_s=10.0)
    acknowledged_s = [
        o.completed_s for o in simulator.history if isinstance(o.request, Put) and o.outcome is Outcome.OK
    ]
    assert not [at_s for at_s in acknowledged_s if 1 < at_s < 5], "n3 cannot reach n2, so there is no majority"
    assert [at_s for at_s in acknowledged_s if 5 < at_s < 9]
    assert addresses(simulator) == ["n1:7000", "n2:7001", "n3:7000"]


def test_wrong_join_address_is_corrected() -> None:
    simulator, _ = run_faults(JoinAtWrongAddress(at_s=1, for_s=1, node="n3"))
    assert addresses(simulator) == ["n1:7000", "n2:7000", "n3:7000"]


def test_leave_removes_the_voter() -> None:
    simulator, _ = run_faults(Admin(at_s=1, for_s=2, node="leader", request=Leave("n3")))
    rafts = [simulator.nodes[name].process.raft for name in NODES if simulator.nodes[name].process]  # type: ignore[union-attr]
    (leader,) = [raft for raft in rafts if raft.role is Role.LEADER]
    assert leader.configuration.voters == ("n1", "n2")


def test_every_kind_of_write_is_retried_until_decided() -> None:
    kills = [Kill(at_s=at_s, for_s=0.5, node="leader") for at_s in range(2, 40, 4)]
    simulator, _ = run_faults(Clients(at_s=0, for_s=40, number=5), *kills, length_s=40)
    retried = {type(write.request) for write in simulator.history if write.merged_attempts and write.is_final}
    assert retried >= {Put, Cas, Delete, SetAll}
    writes = [
        (op, op.request.client_id, op.request.sequence)
        for op in simulator.history
        if isinstance(op.request, WriteRequest)
    ]
    latest = {client_id: sequence for _, client_id, sequence in writes}
    assert all(write.is_final for write, client_id, sequence in writes if sequence != latest[client_id])


def test_overlapping_cuts_of_every_mode_are_healed() -> None:
    cuts = [Cut(at_s=1, for_s=1, sources=("n1",), mode=mode) for mode in Mode]
    overlapping = list(itertools.combinations(cuts, 2))
    for pair in overlapping:
        simulator, _ = run_faults(*pair)
        assert simulator.network.faults.states[Link("n1", "n2")].cut is None
