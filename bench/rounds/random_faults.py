"""The round that overlaps faults at random, for the bugs that follow no known pattern."""

import random

from msgspec.structs import replace

from bench.api import (
    ClockJump,
    Cluster,
    Cut,
    FailedFsync,
    Mode,
    PacketLoss,
    PowerLoss,
    RoundContext,
    Shutdown,
    fault_round,
)
from bench.core.schedule import AnyAction, Clients, Schedule
from bench.scenarios.random_schedules import generate
from faults.kinds import KINDS, AnyFault, Fault, Stop

LENGTH_S = 6.0
"""The length of a schedule: four elections, which is enough for its patterns to overlap."""
ELECTION_S = 1.5
"""The failover time for which the patterns are written."""
LIVE_FAULTS = 3
"""The faults that are drawn besides, of the kinds that the fuzzer's schedules lack."""


@fault_round(weight=4, nodes=2, needs_writes=False)
def random_schedule(cluster: Cluster, context: RoundContext) -> None:
    """Inject overlapping faults at random times.

    The faults come from a schedule of the node's fuzzer, stretched to this system's speed. Three faults of real
    processes are added, such as a power loss or a jump of the clock.
    """
    schedule = draw_schedule(context.rng, len(cluster.nodes))
    actions = tuple(without_hold(action) for action in schedule.faults if is_playable(cluster, action))
    schedule = replace(schedule, faults=actions).stretched(context.election_s / ELECTION_S)
    has_written = cluster.writes_condition(1)
    context.play_schedule(schedule.faults, schedule.length_s)
    has_served = has_written() or not cluster.supports("workload")
    context.observe("the cluster serves during a schedule with faults", bool(actions) and has_served)


def draw_schedule(rng: random.Random, nodes: int) -> Schedule:
    """Return a schedule without clients, after which the next round still has all members."""
    schedule = generate(rng, nodes, length_s=LENGTH_S)
    drawn = [*schedule.faults, *(draw_live_fault(rng) for _ in range(LIVE_FAULTS))]
    faults = (action for action in drawn if not isinstance(action, Clients))
    kept = tuple(action for action in faults if {"join", "leave", "moves"}.isdisjoint(action.all_needs))
    return replace(schedule, faults=kept)


def is_playable(cluster: Cluster, action: AnyAction) -> bool:
    if isinstance(action, Stop) and not cluster.supports("restart"):
        return False
    is_on_disk = isinstance(action, Fault) and KINDS[action.kind].needs_interceptor
    if is_on_disk and not cluster.supports("workload"):
        return False
    return cluster.supports(*action.all_needs)


def without_hold(action: AnyAction) -> AnyAction:
    """Turn a hold into a blackhole, whose bytes are late too. A long hold stalls nodes that rely on TCP's timers."""
    if isinstance(action, Cut) and action.mode is Mode.HOLD:
        return replace(action, mode=Mode.BLACKHOLE)
    return action


def draw_live_fault(rng: random.Random) -> AnyFault:
    node = rng.choice(("leader", "follower"))
    offset_s = rng.choice((-3600, -2, 2, 3600))
    loss = rng.choice((0.3, 0.7, 1.0))
    faults: list[AnyFault] = [
        PowerLoss((node,)),
        FailedFsync(node),
        ClockJump(node, offset_s),
        Shutdown(node),
        Shutdown(node, upgrade=True),
        PacketLoss(sources=(node,), loss=loss),
    ]
    fault = rng.choice(faults)
    return replace(fault, at_s=rng.uniform(0, 0.6) * LENGTH_S, for_s=rng.uniform(0.1, 0.35) * LENGTH_S)
