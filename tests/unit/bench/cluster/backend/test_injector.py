"""Overlapping faults in the simulator, which must end independently in any order."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from bench.backends.simulated.backend import SimulatedBackend, SimulatedCluster
from bench.cluster.cluster import Cluster
from bench.core.analysis.periods import fault_periods
from bench.core.case import Case, NodeSettings, Settings
from bench.core.errors import NoSuchNodeError
from bench.core.operations import Leave
from bench.core.schedule import AnyAction, Clients, Schedule
from bench.core.timeline import FaultBegan, FaultEnded, select
from faults import cuts
from faults.errors import UserError
from faults.kinds import (
    AnyFault,
    Bandwidth,
    ClockDrift,
    Cut,
    Delay,
    FullDisk,
    Kill,
    MessageFaults,
    Move,
    Pause,
    Reset,
    SlowDisk,
)
from faults.kinds.mechanisms import Hits
from faults.links import CLIENT, UP, Link, LinkState, Mode
from tests.plans import plan
from tests.unit.bench.cases import assert_recovered, run_with_recovery
from tools.fuzz_node.invariants import Invariants

LINK, BACK = Link("n1", "n2"), Link("n2", "n1")
NODES = ("n1", "n2", "n3")
ENDS_FIRST = ("the first", "the second")

# On links

ON_LINKS: dict[str, tuple[AnyFault, LinkState]] = {
    **{mode.value: (Cut(links=(LINK,), mode=mode), LinkState(cut=mode)) for mode in Mode},
    "delay": (Delay(links=(LINK,), latency_ms=40, jitter_ms=5), LinkState(latency_ms=40, jitter_ms=5)),
    "limit": (Bandwidth(links=(LINK,), rate_kib_s=16), LinkState(rate_kib_s=16)),
    "noise": (MessageFaults(loss=0.25, reordering=0.5), LinkState(loss=0.25, reordering=0.5)),
}
"""Each fault and the resulting link state."""


class Wire:
    """The network of a cluster whose nodes never start. It carries numbers from n1 to n2."""

    def __init__(self) -> None:
        self.cluster = SimulatedCluster(plan(3, seed=1))
        self.network = self.cluster.network
        self.links = self.cluster.backend.simulator.network.links
        self.arrived: list[int] = []
        self.links[LINK].receive = self.arrived.append

    def delay(self, latency_ms: int) -> None:
        self.cluster.begin(Delay(links=(LINK,), latency_ms=latency_ms))

    def send(self, *numbers: int) -> None:
        for number in numbers:
            self.links[LINK].send(number)
        self.cluster.backend.pass_time(self.cluster.now_s + 1)

    def state(self) -> LinkState:
        return self.links[LINK].state


def overlapping(kinds: Iterable[str]) -> list[tuple[str, str, str]]:
    """Return every ordered pair of kinds, with either one ending first."""
    return list(itertools.product(kinds, kinds, ENDS_FIRST))


@pytest.mark.parametrize(("first", "second", "over"), overlapping(ON_LINKS))
def test_link_faults_end_independently(first: str, second: str, over: str) -> None:
    wire = Wire()
    blocks = []
    for kind, combined in ((first, ON_LINKS[first][1]), (second, ON_LINKS[first][1] + ON_LINKS[second][1])):
        blocks.append(ExitStack())
        blocks[-1].enter_context(wire.cluster.inject(ON_LINKS[kind][0]))
        assert wire.state() == combined
    ended, left = (0, second) if over == "the first" else (1, first)
    blocks[ended].close()
    assert wire.state() == ON_LINKS[left][1]
    blocks[1 - ended].close()
    assert set(wire.network.state().values()) == {UP}
    assert [record.number for record in select(wire.cluster.timeline, FaultEnded)] == [ended, 1 - ended]


def test_a_latency_that_ends_under_a_cut_leaves_the_cut() -> None:
    wire = Wire()
    with wire.network.cutting([LINK]):
        with wire.network.delayed([LINK], 40):
            pass
        wire.send(1)
    wire.send(2)
    assert wire.arrived == [2]


def test_an_isolation_inside_a_latency_leaves_the_latency() -> None:
    wire = Wire()
    links = [LINK, BACK]
    with wire.network.delayed(links, 40):
        with wire.network.isolated("n1"):
            assert wire.state() == LinkState(cut=Mode.BLACKHOLE, latency_ms=40)
        assert [wire.network.state()[link] for link in links] == [LinkState(latency_ms=40)] * 2


def test_held_messages_survive_other_faults() -> None:
    wire = Wire()
    with wire.network.cutting([LINK], Mode.HOLD):
        wire.send(1, 2)
        with wire.network.delayed([LINK], 40), wire.network.cutting([LINK], Mode.HOLD):
            wire.send(3)
        wire.send(4)
        assert wire.arrived == []
    wire.send()
    assert wire.arrived == [1, 2, 3, 4]


@pytest.mark.parametrize("fault", [Cut(links=(LINK,), mode=Mode.HOLD), Delay(links=(LINK,), latency_ms=5000)])
@pytest.mark.parametrize(("link", "arrived"), [(LINK, [2]), (BACK, [1, 2])])
def test_reset_loses_only_the_messages_that_are_on_its_link(fault: AnyFault, link: Link, arrived: list[int]) -> None:
    wire = Wire()
    with wire.cluster.inject(fault):
        wire.send(1)
        wire.network.reset([link])
        wire.send(2)
    wire.cluster.backend.pass_time(10)
    assert wire.arrived == arrived


def test_reset_ends_at_once_and_only_once() -> None:
    wire = Wire()
    with wire.cluster.inject(Reset(links=(LINK,))):
        wire.send(1)
        assert wire.arrived == [1]
        assert not wire.cluster.injector.active()
    assert list(select(wire.cluster.timeline, FaultEnded)) == [FaultEnded(0, 0, (LINK,), Hits(1, "connection"))]


def test_blackhole_drops_held_messages() -> None:
    wire = Wire()
    with wire.network.cutting([LINK], Mode.HOLD):
        wire.send(1)
        with wire.network.cutting([LINK], Mode.BLACKHOLE):
            wire.send(2)
        wire.send(3)
        assert wire.arrived == []
    wire.send()
    assert wire.arrived == [3]


def test_noise_inside_noise_leaves_the_outer_one() -> None:
    wire = Wire()
    with wire.cluster.inject(MessageFaults(loss=0.5)):
        with wire.cluster.inject(MessageFaults(loss=0.5)):
            assert wire.state() == LinkState(loss=0.75)
        assert wire.state() == LinkState(loss=0.5)
    assert wire.state() == UP


def test_noise_only_duplicates_client_requests() -> None:
    wire = Wire()
    with wire.cluster.inject(MessageFaults(loss=0.5, duplication=0.25, reordering=0.5)):
        assert wire.links[Link(CLIENT, "n1")].state == LinkState(duplication=0.25)


def test_repeated_command_replaces_and_block_adds() -> None:
    wire = Wire()
    wire.delay(40)
    with wire.network.delayed([LINK], 3):
        wire.delay(20)
        assert wire.state() == LinkState(latency_ms=23)
    assert wire.state() == LinkState(latency_ms=20)


def test_command_replaces_faults_only_on_its_own_links() -> None:
    wire = Wire()
    wire.network.cut([LINK, BACK], Mode.REFUSE)
    wire.network.cut([LINK], Mode.HOLD)
    assert [wire.network.state()[link].cut for link in (LINK, BACK)] == [Mode.HOLD, Mode.REFUSE]


def test_block_exit_does_nothing_after_heal() -> None:
    wire = Wire()
    with wire.network.cutting([LINK]):
        wire.delay(40)
        wire.network.heal([LINK])
        assert wire.state() == UP
        wire.delay(20)
        before = list(wire.cluster.timeline)
    assert wire.state() == LinkState(latency_ms=20)
    assert wire.cluster.timeline == before


def test_healing_one_kind_leaves_the_others() -> None:
    wire = Wire()
    with wire.network.delayed([LINK], 40), wire.network.cutting([LINK]):
        wire.delay(20)
        wire.cluster.begin(Bandwidth(links=(LINK,), rate_kib_s=16))
        wire.network.heal([LINK], Delay)
        assert wire.state() == LinkState(cut=Mode.BLACKHOLE, rate_kib_s=16)
        wire.network.heal(only=Cut)
        assert wire.state() == LinkState(rate_kib_s=16)
    assert wire.state() == LinkState(rate_kib_s=16)


def test_command_replaces_only_faults_of_its_own_class() -> None:
    wire = Wire()
    wire.delay(40)
    wire.network.cut([LINK], Mode.HOLD)
    wire.delay(2)
    assert wire.state() == LinkState(cut=Mode.HOLD, latency_ms=2)


def test_healing_is_idempotent() -> None:
    wire = Wire()
    wire.delay(40)
    wire.network.heal()
    before = list(wire.cluster.timeline)
    wire.network.heal()
    assert wire.state() == UP
    assert wire.cluster.timeline == before


def test_block_exit_heals_only_its_own_links() -> None:
    network = Wire().network
    network.cut([Link("n3", "n1")])
    with network.isolated("n2", Mode.HOLD):
        assert {link for link, state in network.state().items() if state.cut is Mode.HOLD} == cuts.isolate("n2", NODES)
    assert {link for link, state in network.state().items() if state != UP} == {Link("n3", "n1")}


def test_each_fault_counts_the_messages_of_its_own_interval() -> None:
    wire = Wire()
    with wire.network.delayed([LINK, BACK], 40):
        wire.send(1)
        with wire.network.cutting([LINK], Mode.HOLD):
            wire.send(2)
        wire.send(3)
    assert list(select(wire.cluster.timeline, FaultEnded)) == [
        FaultEnded(2, 1, (LINK,), Hits(1, "message")),
        FaultEnded(3, 0, (LINK, BACK), Hits(3, "message")),
    ]


def test_overlapping_faults_of_one_class_have_their_own_periods() -> None:
    wire = Wire()
    with wire.network.cutting([LINK]):
        wire.send()
        with wire.network.cutting([LINK], Mode.HOLD):
            wire.send()
        wire.send()
    periods = [(period.state, period.since_s, period.until_s) for period in fault_periods(wire.cluster.timeline)]
    assert periods == [("cut (blackhole)", 0, 3), ("cut (hold)", 1, 2)]


def test_fault_that_is_healed_on_one_link_ends_later_on_the_other() -> None:
    wire = Wire()
    with wire.network.cutting([LINK, BACK]):
        wire.send()
        wire.network.heal([BACK])
        wire.send()
    assert {period.target: period.until_s for period in fault_periods(wire.cluster.timeline)} == {BACK: 1, LINK: 2}


# On nodes

ON_NODES: dict[str, AnyAction] = {
    "kill": Kill(at_s=0, node="n3"),
    "torn crash": Kill(at_s=0, node="n3", during_fsync=True),
    "pause": Pause(at_s=0, node="n3"),
    "full disk": FullDisk(at_s=0, node="n3"),
    "slow disk": SlowDisk(at_s=0, node="n3", latency_ms=50),
    "drift": ClockDrift(at_s=0, node="n3", rate=1.1),
    "move": Move(at_s=0, node="n3"),
}
STOPS = {"kill", "torn crash", "pause", "full disk"}
BUSY = Clients(at_s=0, for_s=6, number=4)
"""A workload that causes regular fsyncs, so that full disks and torn writes take effect."""
SAMPLE_TIMES_S = (1.9, 2.9, 3.9, 5.9)
"""Sample times: after the start of each fault, and after the end of each."""


def set_up(*faults: AnyAction, length_s: float, **settings: float) -> tuple[SimulatedCluster, Case]:
    """Return a cluster and a case with these faults."""
    schedule = Schedule(nodes=NODES, members=NODES, length_s=length_s, faults=faults)
    case = Case(settings=Settings(node=NodeSettings(**{"start_s": 0.0, **settings})), seed=1, body=schedule)  # type: ignore[arg-type]
    return SimulatedCluster(case.plan, observer=Invariants()), case


def sample_n3(*faults: AnyAction) -> list[tuple[bool, float, bool, float]]:
    """Run the faults and return samples of n3: running, disk latency, disk full and clock rate."""
    cluster, case = set_up(BUSY, *faults, length_s=6, clock_spread=0.0)
    backend = cluster.backend.simulator
    samples: list[tuple[bool, float, bool, float]] = []

    def sample(_: None) -> None:
        node = backend.nodes["n3"]
        samples.append((node.running, node.disk.extra_s, node.disk.full, node.clock.rate))

    for at_s in SAMPLE_TIMES_S:
        backend.engine.at(at_s, sample)
    with cluster.backend.opened():
        run_with_recovery(cluster, case)
        assert_recovered(cluster)
    return samples


def on_n3(kind: str, at_s: float, until_s: float, **more: float) -> AnyAction:
    return replace(ON_NODES[kind], at_s=at_s, for_s=until_s - at_s, **more)


def expected(*kinds: str) -> tuple[bool, float, bool, float]:
    """Return the sample expected while faults of these kinds are active."""
    rate = 1.1 if "drift" in kinds else 1.0
    return not STOPS & set(kinds), 0.05 * kinds.count("slow disk"), "full disk" in kinds, rate


@pytest.mark.parametrize("second", ON_NODES)
@pytest.mark.parametrize("over", ENDS_FIRST)
def test_node_faults_end_independently(second: str, over: str) -> None:
    first = "pause"
    ends_s, left = ((3, 4), second) if over == "the first" else ((4, 3), first)
    samples = sample_n3(on_n3(first, 1, ends_s[0]), on_n3(second, 2, ends_s[1]))
    assert samples == [expected(first), expected(first, second), expected(left), expected()]


@pytest.mark.parametrize("over", ENDS_FIRST)
def test_disk_latencies_add_and_the_latest_clock_rate_wins(over: str) -> None:
    ends_s = (3, 4) if over == "the first" else (4, 3)
    slow = sample_n3(on_n3("slow disk", 1, ends_s[0], latency_ms=20), on_n3("slow disk", 2, ends_s[1], latency_ms=50))
    assert [extra_s for _, extra_s, *_ in slow] == [0.02, 0.07, 0.05 if over == "the first" else 0.02, 0]
    drifting = sample_n3(on_n3("drift", 1, ends_s[0], rate=0.9), on_n3("drift", 2, ends_s[1], rate=1.2))
    assert [rate for *_, rate in drifting] == [0.9, 1.2, 1.2 if over == "the first" else 0.9, 1]


@pytest.mark.parametrize("ends_s", [(3, 4), (4, 3)])
def test_node_restarts_after_both_of_two_torn_crashes_end(ends_s: tuple[int, int]) -> None:
    samples = sample_n3(*(on_n3("torn crash", 1, until_s) for until_s in ends_s))
    assert [running for running, *_ in samples] == [False, False, False, True]


# On links, by schedule

BY_SCHEDULE: dict[str, tuple[AnyAction, LinkState]] = {
    **{mode.value: (Cut(at_s=0, sources=("n1",), mode=mode), LinkState(cut=mode)) for mode in Mode},
    "delay": (Delay(at_s=0, targets=("n2",), latency_ms=100), LinkState(latency_ms=100)),
    "limit": (Bandwidth(at_s=0, sources=("n1",), targets=("n2",), rate_kib_s=16), LinkState(rate_kib_s=16)),
    "noise": (MessageFaults(at_s=0, loss=0.25), LinkState(loss=0.25)),
}
"""Each fault and the resulting state of the link from n1 to n2."""


@pytest.mark.parametrize(("first", "second", "over"), overlapping(BY_SCHEDULE))
def test_scheduled_link_faults_end_independently(first: str, second: str, over: str) -> None:
    (one, alone), (other, also) = BY_SCHEDULE[first], BY_SCHEDULE[second]
    lengths_s, left = ((2, 2), also) if over == "the first" else ((3, 1), alone)
    faults = (replace(one, at_s=1, for_s=lengths_s[0]), replace(other, at_s=2, for_s=lengths_s[1]))
    cluster, case = set_up(*faults, length_s=5)
    states: list[LinkState] = []
    for at_s in (1.5, 2.5, 3.5, 4.5):
        cluster.backend.simulator.engine.at(at_s, lambda _: states.append(cluster.network.state()[Link("n1", "n2")]))
    with cluster.backend.opened():
        run_with_recovery(cluster, case)
        assert_recovered(cluster)
    assert states == [alone, alone + also, left, UP]
    assert set(cluster.network.state().values()) == {UP}


# On nodes, by a scenario


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with SimulatedCluster(plan(3, seed=1)) as started:
        yield started


def test_heal_restarts_a_node_only_after_its_other_faults_have_ended(cluster: SimulatedCluster) -> None:
    cluster.kill("n3")
    cluster.network.isolate("n3")
    cluster.heal()
    faults = {began.number: type(began.fault) for began in select(cluster.timeline, FaultBegan)}
    assert [faults[ended.number] for ended in select(cluster.timeline, FaultEnded)] == [Cut, Kill]


def test_two_followers_are_two_nodes(cluster: SimulatedCluster) -> None:
    cluster.wait_until_converged()
    followers = cluster.others("leader")
    with pytest.raises(NoSuchNodeError, match="cannot choose 3 followers"):
        cluster.kill(["follower"] * 3)
    with cluster.inject(Pause(("follower", "follower"))) as paused:
        assert list(paused) == followers
    with cluster.inject(Pause((followers[0], "follower"))) as paused:
        assert list(paused) == followers
    assert cluster.kill(["follower", "follower"]) == followers


def test_an_empty_side_is_not_all_nodes(cluster: SimulatedCluster) -> None:
    with pytest.raises(UserError, match="among is empty"):
        cluster.put("price", "10", among=[])


def test_a_paused_leader_is_deposed_only_by_a_successor(cluster: SimulatedCluster) -> None:
    old = cluster.pause(cluster.wait_for_leader())
    cluster.wait_until_deposed(old)
    assert any(map(cluster.leads, cluster.others(old)))


def test_a_resume_does_not_undo_a_crash(cluster: SimulatedCluster) -> None:
    cluster.pause("n3")
    cluster.kill("n3")
    with pytest.raises(NoSuchNodeError, match=r"n3 is down; start it with cluster\.start"):
        cluster.resume("n3")
    assert not cluster.is_running("n3")
    cluster.restart("n3")
    cluster.wait_until_converged()


def test_one_resume_undoes_two_pause_commands(cluster: SimulatedCluster) -> None:
    cluster.pause("n3")
    cluster.pause("n3")
    cluster.resume("n3")
    assert cluster.is_running("n3")


def test_latest_disk_latency_survives_a_wipe(
    cluster: SimulatedCluster,
) -> None:
    cluster.begin(SlowDisk("n3", 40))
    cluster.begin(SlowDisk("n3", 20))
    cluster.restart("n3", wipe=True)
    assert cluster.backend.simulator.nodes["n3"].disk.extra_s == 0.02
    cluster.heal("n3", only=SlowDisk)
    assert cluster.backend.simulator.nodes["n3"].disk.extra_s == 0


def test_restart_clears_a_full_disk_but_not_a_slow_one(cluster: SimulatedCluster) -> None:
    cluster.begin(SlowDisk("n3", 20))
    with cluster.run_clients():
        cluster.begin(FullDisk("n3"))
        cluster.wait_until(lambda: not cluster.is_running("n3"), "n3 exits")
    cluster.restart("n3")
    cluster.wait_until_converged()
    assert not cluster.backend.simulator.nodes["n3"].disk.full
    assert cluster.backend.simulator.nodes["n3"].disk.extra_s == 0.02


def test_wiped_bootstrap_node_does_not_bootstrap_again(cluster: SimulatedCluster) -> None:
    with cluster.network.isolated("n1"):
        cluster.restart("n1", wipe=True)
        cluster.backend.pass_time(cluster.now_s + 5)
        status = cluster.status("n1")
        assert status is not None
        assert status.members == ()
    cluster.wait_until_converged()


class WithoutClaims(SimulatedBackend):
    guarantees: Mapping[str, str] = {}


@pytest.mark.parametrize(("kind", "is_healed"), [(SimulatedBackend, True), (WithoutClaims, False)])
def test_a_removed_node_is_healed_only_if_the_system_claims_that_it_keeps_running(
    kind: type[SimulatedBackend], is_healed: bool
) -> None:
    with Cluster(kind(plan(3))) as cluster:
        leader = cluster.wait_for_leader()
        removed = next(node for node in NODES if node != leader)
        cluster.wait_until_converged()
        assert cluster.backend.call(0, leader, Leave(removed)).ok
        assert (removed in cluster.injector.nodes_to_heal()) is is_healed
