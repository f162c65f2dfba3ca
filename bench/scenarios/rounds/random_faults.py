"""The round that overlaps faults at random, for the bugs that follow no known pattern."""

import contextlib
import random
from collections.abc import Sequence

from msgspec.structs import replace

from bench.api import Cluster, Mode, RoundContext, Transfer, fault_round
from bench.core.operations import TakeSnapshot
from bench.core.schedule import Admin, AnyAction
from faults import kinds

LENGTH = 6.0
"""The length of the burst of faults, as a multiple of the system's failover time."""
DURATIONS = (0.2, 0.4, 0.8, 1.5, 2.5, 4.0)
"""The possible durations of a fault, as multiples of the system's failover time."""
FAULT_COUNTS = (8, 14, 24)
SHARE_OF_KINDS = 0.3
"""A burst omits most kinds, because some hide the effect of others: a kill clears a stuck connection."""


@fault_round(weight=25, nodes=2, needs_writes=False)
def overlapping_faults(cluster: Cluster, context: RoundContext) -> None:
    """Inject a short burst of overlapping faults around one node, and then let a bare majority with it serve.

    The seed determines a subset of the kinds of faults, and their schedule. During the burst, the node often catches
    up with a compacted log, or has a slow disk.
    """
    rng = context.rng
    sides = context.divide()
    peers = [sides.leader, *sides.followers]
    node, *others = rng.sample(peers, len(peers))
    minority = others[: len(others) // 2] if cluster.supports("cut") else []
    length_s = LENGTH * context.election_s
    schedule = draw_schedule(cluster, rng, node, context.election_s)
    latency_ms = round(1000 * context.election_s * rng.choice((0.05, 0.2, 0.8)))
    if context.chance(0.5, "slow_disk", "workload"):
        schedule.insert(0, kinds.SlowDisk(node, latency_ms, for_s=length_s))
    lags = context.chance(0.5, "workload")
    is_flooded = context.chance(0.3, "workload")

    if lags and minority:
        context.partition(node)
        cluster.wait_for_writes(1, on=cluster.others(node))
        deadline_s = cluster.now_s + length_s
        context.load.compact(until=lambda: cluster.now_s > deadline_s)
        context.partition()
    with context.load.flooded(3, on=context.load.nodes) if is_flooded else contextlib.nullcontext():
        most_at_once = context.run_schedule(schedule, length_s)
    context.observe("two faults overlap, and both hit", most_at_once >= 2)
    if minority:
        context.partition(minority)
    majority = cluster.others(*minority)
    context.wait_for_service(majority)
    if cluster.supports("workload"):
        context.load.read_on(majority)


def draw_schedule(cluster: Cluster, rng: random.Random, node: str, election_s: float) -> list[AnyAction]:
    """Return a random schedule of overlapping faults, mostly on `node` or the leader, scaled to `election_s`.

    A kind that the cluster lacks does not change the other faults, so shrinking can remove one kind at a time.
    """
    examples = draw_each_kind(rng, cluster.nodes, node, election_s)
    supported = [name for name, action in examples.items() if is_supported(cluster, action)]
    chosen = [rng.choice(("isolation", "isolation", "kill"))]
    chosen += [name for name in examples if rng.random() < SHARE_OF_KINDS]
    if supported and set(chosen).isdisjoint(supported):
        chosen = supported
    schedule = []
    for number in range(rng.choice(FAULT_COUNTS)):
        start = rng.uniform(0, LENGTH - 1)
        for_s = election_s * min(rng.choice(DURATIONS), LENGTH - start)
        name = rng.choice(chosen) if number else chosen[0]
        action = draw_each_kind(rng, cluster.nodes, node, for_s)[name]
        if name in supported:
            schedule.append(replace(action, at_s=election_s * start, for_s=for_s))
    return sorted(schedule, key=lambda action: action.at_s)


def draw_each_kind(rng: random.Random, nodes: Sequence[str], node: str, for_s: float) -> dict[str, AnyAction]:
    """Return one fault or admin request of each kind, by name, mostly on `node` or the leader. `for_s` sets latencies.

    There is no membership change, and no graceful stop, which blocks the schedule while another fault delays it.
    """
    target = rng.choice((node, "leader", rng.choice(nodes)))
    peer = rng.choice([other for other in nodes if other != node])
    sources, targets = rng.sample([(target,), ()], 2)
    mode = rng.choice((Mode.BLACKHOLE, Mode.REFUSE))  # A hold stalls correct nodes that rely on TCP's timers.
    for_ms = round(1000 * for_s)
    return {
        "isolation": kinds.Cut(sources=(target,), mode=mode),
        "one_way_cut": kinds.Cut(sources=sources, targets=targets, both_ways=False, mode=mode),
        "link_cut": kinds.Cut(sources=(node,), targets=(peer,), mode=mode),
        "delay": kinds.Delay(sources=sources, targets=targets, both_ways=False, latency_ms=for_ms // 2),
        "bandwidth": kinds.Bandwidth(sources=sources, targets=targets, both_ways=False, rate_kib_s=rng.choice((8, 64))),
        "reset": kinds.Reset(sources=(target,)),
        "packet_loss": kinds.PacketLoss(sources=(target,), loss=rng.choice((0.3, 0.7, 1.0))),
        "pause": kinds.Pause(target),
        "kill": kinds.Kill(target),
        "kill_during_fsync": kinds.Kill(target, during_fsync=True),
        "power_loss": kinds.PowerLoss((target,)),
        "stalled_disk": kinds.SlowDisk(target, for_ms),
        "slow_disk": kinds.SlowDisk(target, for_ms // 10),
        "failed_fsync": kinds.FailedFsync(node),  # It loses data, so it stays on one node.
        "full_disk": kinds.FullDisk(target),
        "clock_jump": kinds.ClockJump(target, rng.choice((-3600, -2, 2, 3600))),
        "snapshot": Admin(node=rng.choice(("leader", "follower")), request=TakeSnapshot()),
        "transfer": Admin(node="leader", request=Transfer(rng.choice((node, "follower")))),
    }


def is_supported(cluster: Cluster, action: AnyAction) -> bool:
    needs = list(action.all_needs)
    if isinstance(action, kinds.Stop):
        needs.append("restart")
    if isinstance(action, kinds.Fault) and kinds.KINDS[action.kind].needs_interceptor:
        needs.append("workload")
    return cluster.supports(*needs)


def optional_needs() -> set[str]:
    """Return the capabilities, such as "pause", that the round `overlapping_faults` can use but does not require."""
    examples = draw_each_kind(random.Random(0), ("n1", "n2"), "n1", 1.0)
    return {need for action in examples.values() for need in action.all_needs}
