"""Fault sequences for third-party systems.

The simulator tries thousands of random schedules, but real processes allow only a dozen a minute. These sequences lead
to states that random faults rarely reach, and that no scenario covers. Times are seconds; steps such as `Write` take
none.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence

from bench.core.faults import (
    Bandwidth,
    ClockJump,
    Crash,
    Cut,
    Damage,
    DamagedFile,
    FailedFsync,
    FullDisk,
    PacketLoss,
    Pause,
    PowerLoss,
    Shutdown,
    SlowDisk,
)
from bench.core.faults.base import ROLES
from bench.core.operations import Leave, Perform
from bench.core.schedule import Admin, AnyAction, Clients, FillLog, Schedule, Write

Faults = Iterator[AnyAction]
FaultSequence = Callable[[random.Random, Sequence[str]], Faults]
OFFSETS_S = (2, 30, 3600, 400 * 86_400)


def compaction_during_partition(rng: random.Random, nodes: Sequence[str]) -> Faults:
    """Compact on both sides of a partition. Then stop all nodes, and restart the newest leader last.

    The node that was cut off may then hold the only copy of the latest writes.
    """
    stop = rng.choice((Crash, Shutdown))
    yield FillLog(at_s=0, margin=rng.randint(2, 8))
    yield Cut(at_s=0.25, for_s=2, sources=(rng.choice(("leader", "leader", *ROLES)),))
    yield Clients(at_s=0.25, for_s=0.5, number=24)
    yield Write(at_s=0.75)
    yield Clients(at_s=0.75, for_s=1.5, number=6)
    yield stop(at_s=2.2, for_s=4.3, node="leader")  # Before the heal, so that the node that was cut off must follow.
    yield Write(at_s=4.5)
    yield Clients(at_s=4.5, for_s=1.5, number=3)  # Few, because a second compaction could repair the damage.
    yield stop(at_s=6, for_s=2, node="leader")
    yield from (stop(at_s=6, for_s=0.5, node=node) for node in nodes)
    yield Write(at_s=7)


def restarts_during_compaction(rng: random.Random, nodes: Sequence[str]) -> Faults:
    """Restart all nodes under load, several times, beginning around a compaction."""
    yield FillLog(at_s=0, margin=rng.randint(0, 20))
    for at_s in (0, 2, 4, 6):
        stop, stop_s = rng.choice((Crash, Crash, Shutdown)), round(at_s + rng.uniform(0.2, 1), 3)
        yield Clients(at_s=at_s, for_s=1.25, number=24)
        yield from (stop(at_s=stop_s, for_s=0.25, node=node) for node in nodes)
        yield Write(at_s=at_s + 1.5)


def power_loss_during_pause(rng: random.Random, nodes: Sequence[str]) -> Faults:
    """Pause a node, cut the power of all others, and let it form a majority with the first that return."""
    paused, late, *early = rng.sample(nodes, len(nodes))
    yield Clients(at_s=0, for_s=6, number=6)
    yield Pause(at_s=0.5, for_s=2.25, node=paused)
    yield Write(at_s=1)
    yield PowerLoss(at_s=2.5, for_s=0.5, nodes=(late, *early))
    yield Crash(at_s=2.6, for_s=2, node=late)
    yield Write(at_s=3.5)


def snapshot_on_slow_links(rng: random.Random, nodes: Sequence[str]) -> Faults:
    """Compact while a node is down, and kill it or the leader while it catches up over slow links."""
    lagging = rng.choice(nodes)
    yield Crash(at_s=0.05, for_s=1.5, node=lagging)
    yield Write(at_s=0.1)
    yield FillLog(at_s=0.25, margin=0)
    yield Clients(at_s=0.5, for_s=7, number=4)
    yield Bandwidth(at_s=1.25, for_s=6, targets=(lagging,), rate_kib_s=rng.choice((32, 128)))
    yield Crash(at_s=round(rng.uniform(3, 6), 3), for_s=1, node=rng.choice((lagging, "leader")))


def kill_loop(rng: random.Random, nodes: Sequence[str]) -> Faults:
    """Kill one node again and again under full load, while it catches up on a slightly slow disk.

    A kill exposes a bug in the storage only if the node has writes in progress, which is most likely then.
    """
    victim, at_s = rng.choice(nodes), 1.0
    yield Clients(at_s=0, for_s=30, number=24)
    yield SlowDisk(at_s=0.5, for_s=29.5, node=victim, latency_ms=10)
    while at_s < 29:
        yield Crash(at_s=round(at_s, 3), for_s=(down_s := round(rng.uniform(0.3, 1), 3)), node=victim)
        at_s += down_s + rng.uniform(0.8, 1.5)


SEQUENCES: Sequence[FaultSequence] = (
    compaction_during_partition,
    restarts_during_compaction,
    power_loss_during_pause,
    snapshot_on_slow_links,
)


def extra_faults(rng: random.Random, length_s: float, operations: Sequence[str] = ()) -> Faults:
    """Yield the system's `operations`, clock jumps, graceful restarts, upgrades and packet loss, for a schedule."""
    for name in rng.choices(operations, k=3) if operations else ():
        at_s = round(rng.uniform(0.05, 0.8) * length_s, 3)
        yield Admin(at_s=at_s, for_s=round(length_s / 10, 3), node=rng.choice(list(ROLES)), request=Perform(name))
    for _ in range(rng.randint(1, 4)):
        at_s, for_s = (round(rng.uniform(0.05, share) * length_s, 3) for share in (0.6, 0.35))
        node = rng.choice(("leader", *ROLES))
        if rng.random() < 0.5:
            yield ClockJump(at_s=at_s, for_s=for_s, node=node, offset_s=rng.choice((1, -1)) * rng.choice(OFFSETS_S))
        else:
            yield Shutdown(at_s=at_s, for_s=for_s, node=node, upgrade=rng.random() < 0.5)
    at_s, for_s = (round(rng.uniform(0.1, 0.45) * length_s, 3) for _ in range(2))
    yield PacketLoss(at_s=at_s, for_s=for_s, sources=(rng.choice(list(ROLES)),), loss=rng.choice((0.3, 0.7, 1.0)))


def disk_faults(rng: random.Random, schedule: Schedule) -> Faults:
    """Yield up to three kinds of disk faults to add to a random schedule for real processes."""
    nodes = schedule.nodes
    leaves = any(isinstance(action, Admin) and isinstance(action.request, Leave) for action in schedule.faults)
    for kind in rng.sample((PowerLoss, FailedFsync, FullDisk, SlowDisk, DamagedFile), rng.randint(1, 3)):
        at_s, for_s = (round(rng.uniform(0.15, share) * schedule.length_s, 3) for share in (0.6, 0.35))
        node = rng.choice(("leader", *ROLES))
        if kind is PowerLoss:
            yield PowerLoss(at_s=at_s, for_s=round(for_s / 3, 3), nodes=rng.choice((nodes, (node,))))
        elif kind is SlowDisk:
            yield SlowDisk(at_s=at_s, for_s=for_s, node=node, latency_ms=rng.choice((30, 150, 400)))
        elif kind is not DamagedFile:
            yield (FullDisk if kind is FullDisk else FailedFsync)(at_s=at_s, for_s=for_s, node=node)
        elif len(schedule.members) >= 3 and not leaves:  # The damaged node must stay a minority, also in a repetition.
            yield DamagedFile(at_s=at_s, for_s=for_s, node=rng.choice(nodes), damage=rng.choice(list(Damage)))
