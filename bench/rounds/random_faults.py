"""The round that overlaps faults at random, for the bugs that follow no known pattern."""

import random
from collections.abc import Iterator

from msgspec.structs import replace

from bench.cluster.nemesis import Nemesis
from bench.core.case import Case
from bench.core.schedule import Admin, AnyAction
from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from bench.scenarios.random_schedules import generate
from faults.kinds import AnyFault, ClockJump, Cut, FailedFsync, Fault, PacketLoss, PowerLoss, Shutdown, Stop
from faults.links import Mode

LENGTH_S, ELECTION_S = 6.0, 1.5
"""The length of a schedule, and the failover time for which its patterns are written."""


@fault_round(needs=[], weight=4, nodes=2)
def random_schedule(steer: Steering) -> None:
    """Play one of the simulator's random schedules, at this system's pace and with the faults of real processes."""

    def applies(action: AnyAction) -> bool:
        needs = (*action.all_needs, *["restart"] * isinstance(action, Stop))
        is_undone = isinstance(action, Fault | Admin) and not {"join", "leave"} & {*needs}
        return is_undone and all(map(steer.supports, needs))

    schedule = generate(steer.rng, len(steer.cluster.nodes), length_s=LENGTH_S)
    drawn = (*schedule.faults, *_live_faults(steer.rng))
    faults = tuple(_without_hold(action) for action in drawn if applies(action))
    schedule = replace(schedule, faults=faults).stretched(steer.election_s / ELECTION_S)
    has_written = steer.written(1)
    Nemesis(steer.cluster, Case(schedule=schedule, seed=steer.round.seed)).play(start_nodes=False)
    steer.observe("writes are acknowledged during a schedule with faults", bool(faults and has_written()))


def _without_hold(action: AnyAction) -> AnyAction:
    """Turn a hold into a blackhole, whose bytes are late too. A long hold stalls nodes that rely on TCP's timers."""
    if isinstance(action, Cut) and action.mode is Mode.HOLD:
        return replace(action, mode=Mode.BLACKHOLE)
    return action


def _live_faults(rng: random.Random) -> Iterator[AnyFault]:
    for _ in range(3):
        node, offset_s = rng.choice(("leader", "follower")), rng.choice((-3600, -2, 2, 3600))
        faults: list[AnyFault] = [PowerLoss((node,)), FailedFsync(node), ClockJump(node, offset_s), Shutdown(node)]
        faults += [Shutdown(node, upgrade=True), PacketLoss(sources=(node,), loss=rng.choice((0.3, 0.7, 1.0)))]
        yield replace(rng.choice(faults), at_s=rng.uniform(0, 0.6) * LENGTH_S, for_s=rng.uniform(0.1, 0.35) * LENGTH_S)
