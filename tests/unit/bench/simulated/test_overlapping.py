"""Overlapping faults in the simulator, which must end independently in any order."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack

import pytest
from msgspec.structs import replace

from bench.core.case import Case, Settings, plan
from bench.core.cluster import NoSuchNodeError
from bench.core.nemesis import Nemesis
from bench.core.schedule import (
    AnyFault,
    Clients,
    Crash,
    Cut,
    Delay,
    Drift,
    FullDisk,
    Limit,
    Move,
    Noise,
    Pause,
    Schedule,
    SlowDisk,
)
from bench.simulated.cluster import SimulatedCluster
from bench.simulated.engine import Engine
from bench.simulated.invariants import Invariants
from bench.simulated.network import SimulatedNetwork
from faults.links import CLIENT, OVERLAP_ENDED, UP, Kind, Link, LinkState, Mode
from faults.nodes import NodeState
from tests.marks import long_except

LINK = Link("a", "b")
NODES = ("n1", "n2", "n3")
ENDS_FIRST = ("the first", "the second")

# On links

Begin = Callable[[SimulatedNetwork], AbstractContextManager[None]]

ON_LINKS: dict[str, tuple[Begin, LinkState]] = {
    **{mode.value: (lambda network, mode=mode: network.cutting([LINK], mode), LinkState(cut=mode)) for mode in Mode},  # type: ignore[misc]
    "delay": (lambda network: network.delayed([LINK], 40, 5), LinkState(latency_ms=40, jitter_ms=5)),
    "limit": (lambda network: network.limited([LINK], 16), LinkState(rate_kib_s=16)),
    "noise": (lambda network: network.noisy(loss=0.25, reordering=0.5), LinkState(loss=0.25, reordering=0.5)),
}
"""For each fault, a function that injects it and the resulting link state."""


class Wire:
    """A network of a and b that records fault events and delivered messages."""

    def __init__(self) -> None:
        self.engine = Engine(1)
        self.events: list[tuple[str, str, int | None]] = []
        self.network = SimulatedNetwork(
            self.engine,
            "ab",
            lambda action, links, detail, attempted, _: self.events.append((action, detail, attempted)),
        )
        self.arrived: list[int] = []
        self.network.deliver_to(dict.fromkeys(["a", "b", CLIENT], self.arrived.append))

    def send(self, *numbers: int) -> None:
        for number in numbers:
            self.network.links[LINK].send(number)
        self.engine.run(self.engine.now + 1)

    def state(self) -> LinkState:
        return self.network.state()[LINK]


def overlapping(kinds: Iterable[str]) -> list[tuple[str, str, str]]:
    """Return every ordered pair of kinds, with either one ending first."""
    return list(itertools.product(kinds, kinds, ENDS_FIRST))


@pytest.mark.parametrize(("first", "second", "over"), overlapping(ON_LINKS))
def test_link_faults_end_independently(first: str, second: str, over: str) -> None:
    wire = Wire()
    blocks = []
    for kind, combined in ((first, ON_LINKS[first][1]), (second, ON_LINKS[first][1] + ON_LINKS[second][1])):
        blocks.append(ExitStack())
        blocks[-1].enter_context(ON_LINKS[kind][0](wire.network))
        assert wire.state() == combined
    ended, left = (0, second) if over == "the first" else (1, first)
    blocks[ended].close()
    assert wire.state() == ON_LINKS[left][1]
    blocks[1 - ended].close()
    assert set(wire.network.state().values()) == {UP}
    assert [action for action, *_ in wire.events if action in ("end", "heal")][-1] == "heal"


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
    links = [LINK, Link("b", "a")]
    with wire.network.delayed(links, 40):
        with wire.network.isolated("a"):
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
    with wire.network.noisy(loss=0.5):
        with wire.network.noisy(loss=0.5):
            assert wire.state() == LinkState(loss=0.75)
        assert wire.state() == LinkState(loss=0.5)
    assert wire.state() == UP


def test_noise_only_duplicates_client_requests() -> None:
    wire = Wire()
    with wire.network.noisy(loss=0.5, duplication=0.25, reordering=0.5):
        assert wire.network.state()[Link(CLIENT, "a")] == LinkState(duplication=0.25)


def test_repeated_command_replaces_and_block_adds() -> None:
    wire = Wire()
    wire.network.delay([LINK], 40)
    with wire.network.delayed([LINK], 3):
        wire.network.delay([LINK], 20)
        assert wire.state() == LinkState(latency_ms=23)
    assert wire.state() == LinkState(latency_ms=20)


def test_command_replaces_faults_only_on_its_own_links() -> None:
    wire = Wire()
    back = Link("b", "a")
    wire.network.cut([LINK, back], Mode.REFUSE)
    wire.network.cut([LINK], Mode.HOLD)
    assert [wire.network.state()[link].cut for link in (LINK, back)] == [Mode.HOLD, Mode.REFUSE]


def test_block_exit_does_nothing_after_heal() -> None:
    wire = Wire()
    with wire.network.cutting([LINK]):
        wire.network.delay([LINK], 40)
        wire.network.heal([LINK])
        assert wire.state() == UP
        wire.network.delay([LINK], 20)
        before = list(wire.events)
    assert wire.state() == LinkState(latency_ms=20)
    assert wire.events == before


def test_healing_one_kind_leaves_the_others() -> None:
    wire = Wire()
    with wire.network.delayed([LINK], 40), wire.network.cutting([LINK]):
        wire.network.delay([LINK], 20)
        wire.network.limit([LINK], 16)
        wire.network.heal([LINK], Kind.DELAY)
        assert wire.state() == LinkState(cut=Mode.BLACKHOLE, rate_kib_s=16)
        wire.network.heal(only=Kind.CUT)
        assert wire.state() == LinkState(rate_kib_s=16)
    assert wire.state() == LinkState(rate_kib_s=16)


def test_heal_is_reported_when_the_last_fault_ends() -> None:
    wire = Wire()
    with wire.network.delayed([LINK, Link("b", "a")], 40):
        wire.send(1)
        with wire.network.cutting([LINK], Mode.HOLD):
            wire.send(2)
        wire.send(3)
    assert wire.events == [
        ("delay", "40ms", None),
        ("cut", "hold", None),
        ("end", "cut", None),
        ("heal", "", 3),
    ]  # fmt: skip


def test_end_is_reported_when_the_last_fault_of_a_kind_ends() -> None:
    wire = Wire()
    with wire.network.cutting([LINK]):
        wire.network.delay([LINK], 40)
        with wire.network.cutting([LINK], Mode.HOLD):
            wire.events.clear()
        assert wire.events == [(OVERLAP_ENDED, "cut", None)]
    assert wire.events[1:] == [("end", "cut", None)]


def test_healed_and_still_faulty_links_are_reported_separately() -> None:
    wire = Wire()
    wire.network.delay([LINK], 40)
    with wire.network.cutting([LINK, Link("b", "a")]):
        wire.events.clear()
    assert wire.events == [("heal", "", 0), ("end", "cut", None)]


# On nodes

ON_NODES: dict[str, AnyFault] = {
    "crash": Crash(at_s=0, node="n3"),
    "torn crash": Crash(at_s=0, node="n3", torn=True),
    "pause": Pause(at_s=0, node="n3"),
    "full disk": FullDisk(at_s=0, node="n3"),
    "slow disk": SlowDisk(at_s=0, node="n3", latency_ms=50),
    "drift": Drift(at_s=0, node="n3", rate=1.1),
    "move": Move(at_s=0, node="n3"),
}
STOPS = {"crash", "torn crash", "pause", "full disk"}
BUSY = Clients(at_s=0, for_s=6, number=4)
"""A workload that causes regular fsyncs, so that full disks and torn writes take effect."""
SAMPLE_TIMES_S = (1.9, 2.9, 3.9, 5.9)
"""Sample times: after the start of each fault, and after the end of each."""


def set_up(*faults: AnyFault, length_s: float, **settings: float) -> tuple[SimulatedCluster, Case]:
    """Return a cluster and a case with these faults."""
    schedule = Schedule(nodes=NODES, members=NODES, length_s=length_s, faults=faults)
    case = Case(schedule=schedule, settings=Settings(**{"start_s": 0.0, **settings}), seed=1)  # type: ignore[arg-type]
    return SimulatedCluster(case.plan, observer=Invariants()), case


def sample_n3(*faults: AnyFault) -> list[tuple[bool, float, bool, float]]:
    """Run the faults and return samples of n3: running, disk latency, disk full and clock rate."""
    cluster, case = set_up(BUSY, *faults, length_s=6, clock_spread=0.0)
    world = cluster.world
    samples: list[tuple[bool, float, bool, float]] = []

    def sample(_: None) -> None:
        node = world.nodes["n3"]
        samples.append((node.running, node.disk.extra_s, node.disk.full, node.clock.rate))

    for at_s in SAMPLE_TIMES_S:
        world.engine.at(at_s, sample)
    with cluster.opened():
        Nemesis(cluster, case).play()
    return samples


def on_n3(kind: str, at_s: float, until_s: float, **more: float) -> AnyFault:
    return replace(ON_NODES[kind], at_s=at_s, for_s=until_s - at_s, **more)


def expected(*kinds: str) -> tuple[bool, float, bool, float]:
    """Return the sample expected while faults of these kinds are active."""
    rate = 1.1 if "drift" in kinds else 1.0
    return not STOPS & set(kinds), 0.05 * kinds.count("slow disk"), "full disk" in kinds, rate


@pytest.mark.parametrize("first", long_except(["pause", "slow disk"], ON_NODES))
@pytest.mark.parametrize("second", ON_NODES)
@pytest.mark.parametrize("over", ENDS_FIRST)
def test_node_faults_end_independently(first: str, second: str, over: str) -> None:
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

BY_SCHEDULE: dict[str, tuple[AnyFault, LinkState]] = {
    **{mode.value: (Cut(at_s=0, sources=("n1",), mode=mode), LinkState(cut=mode)) for mode in Mode},
    "delay": (Delay(at_s=0, targets=("n2",), latency_ms=100), LinkState(latency_ms=100)),
    "limit": (Limit(at_s=0, sources=("n1",), targets=("n2",), rate_kib_s=16), LinkState(rate_kib_s=16)),
    "noise": (Noise(at_s=0, loss=0.25), LinkState(loss=0.25)),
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
        cluster.world.engine.at(at_s, lambda _: states.append(cluster.network.state()[Link("n1", "n2")]))
    with cluster.opened():
        Nemesis(cluster, case).play()
    assert states == [alone, alone + also, left, UP]
    assert set(cluster.network.state().values()) == {UP}


# On nodes, by a scenario


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    with SimulatedCluster(plan(3, seed=1)) as started:
        yield started


def test_a_resume_does_not_undo_a_crash(cluster: SimulatedCluster) -> None:
    cluster.pause("n3")
    cluster.kill("n3")
    with pytest.raises(NoSuchNodeError, match="n3 is down; start it with: restart n3"):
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
    cluster.slow_disk("n3", 40)
    cluster.slow_disk("n3", 20)
    cluster.restart("n3", wipe=True)
    assert cluster.world.nodes["n3"].disk.extra_s == 0.02
    cluster.slow_disk("n3", 0)
    assert cluster.world.nodes["n3"].disk.extra_s == 0


def test_restart_clears_a_full_disk_but_not_a_slow_one(cluster: SimulatedCluster) -> None:
    cluster.slow_disk("n3", 20)
    with cluster.writing():
        cluster.fill_disk("n3")
    cluster.restart("n3")
    cluster.wait_until_converged()
    assert (cluster.world.nodes["n3"].disk.full, cluster.world.nodes["n3"].disk.extra_s) == (False, 0.02)


def test_wiped_bootstrap_node_does_not_bootstrap_again(cluster: SimulatedCluster) -> None:
    with cluster.network.isolated("n1"):
        cluster.restart("n1", wipe=True)
        cluster.pass_time(cluster.now_s + 5)
        status = cluster.status("n1")
        assert status is not None
        assert status.members == ()
    cluster.wait_until_converged()


@pytest.mark.parametrize("fields", [{"disk_latency_ms": -1}, {"clock_rate": -1}])
def test_negative_latency_and_clock_rate_are_rejected(fields: dict[str, float]) -> None:
    with pytest.raises(ValueError, match=r"latency cannot be negative|clock rate .* is negative"):
        NodeState(**fields)  # type: ignore[arg-type]
