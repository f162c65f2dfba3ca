"""Crash points: a fault at each kind of call by which a node changes its files.

Random kills almost never fall between two steps of a compaction. A point is a call, such as ``rename snap/*.tmp
snap/*.snap``, in one of three phases of its node: serving, starting, or behind, when it may receive a snapshot.

Each round tries one point, if possible a new one. Its victim is the only node of the next majority that has the
newest writes, so one crash can show a loss. The point counts as tried once that majority has served reads.
"""

from collections.abc import Callable
from fnmatch import fnmatchcase
from functools import cache

from msgspec.structs import replace

from bench.core.backend import Watch
from bench.core.errors import WaitTimeoutError
from bench.rounds.observations import Compaction
from bench.rounds.registry import fault_round
from bench.rounds.steering import Steering
from faults.disk.file_calls import FileCall
from faults.kinds import AnyFault, Crash, FullDisk, PowerLoss, Trigger
from faults.links import Mode

FAULTS: dict[str, Callable[[str], AnyFault]] = {
    "crash": Crash,
    "power_loss": lambda node: PowerLoss((node,)),
    "full_disk": FullDisk,
}
DESTRUCTIVE = ("rename", "remove", "truncate")
"""These calls come first, because they give up the old state."""
IDLE_S = 0.4
"""A node that has changed no name for this long has finished its installation."""
Provoke = Callable[[Callable[[], object]], None]
"""Makes a node change its files, until the given condition holds or the phase is over."""


def at_a_point(steer: Steering, node: str, fault: str, provoke: Provoke, prepare: Callable[[], object] = bool) -> None:
    """Begin the fault at one of the node's calls: by chance at a new one, or in a second try at the least tried."""
    backend, name, wanted = steer.cluster.backend, steer.round.name, steer.round.point
    fired, kinds = list[str](), [""]

    @cache
    def is_drawn(point: str) -> bool:
        # Risky calls give up the old state, or begin to replace it. The others are many and come earlier, so their
        # chance grows only with the number of tries.
        is_risky = point.startswith(DESTRUCTIVE) or (fault == "crash" and kinds[-1] in ("remove", "truncate"))
        chance = 0.6 if is_risky else min(0.2, 0.04 * sum(it == name for it, _ in steer.tries))
        return not steer.tries[name, point] and steer.chance(chance)

    def accepts(caller: str, call: FileCall | str) -> bool:
        # A kill leaves the same files before and after a sync.
        if caller != node or isinstance(call, str) or (fault == "crash" and call.kind == "sync"):
            return False
        steer.points_seen.add(point := call.pattern)
        if is_wanted := (point == wanted or fnmatchcase(point, wanted)) if wanted else is_drawn(point):
            steer.round = replace(steer.round, point=point)
        kinds.append(call.kind)
        return is_wanted

    def fire(_: str) -> None:
        steer.begin(FAULTS[fault](node))
        fired.append(steer.round.point)

    for _ in range(2):
        prepare()
        after = fault != "power_loss" and steer.supports("after_file_calls")
        with backend.watching(Watch(Trigger("*", after=after), accepts, fire), [fault]):
            provoke(lambda: fired)
        if fired or not (seen := sorted(steer.points_seen)):
            break
        steer.rng.shuffle(seen)
        wanted = wanted or min(seen, key=lambda point: (steer.tries[name, point], not point.startswith(DESTRUCTIVE)))
    if not fired:
        raise WaitTimeoutError(f"the node made no call {wanted or 'that changes its files in {data}'}")
    steer.tries[name, fired[0]] += 1
    steer.observe("the fault begins at a file call of the node")
    if fault == "full_disk":
        steer.wait_at_most(0.5)
        steer.needs.discard("crash")  # The node may have exited.
        steer.kill(node)


def crash_point_round(sources: str, **weights: int) -> Callable[[Callable[..., None]], Callable[..., None]]:
    return fault_round(
        needs=lambda fault: ["cut", "crash", "file_calls", "odd_size", fault],
        each={"fault": list(FAULTS)},
        sources=sources,
        weight=lambda fault: weights.get(fault, 1),
    )


@crash_point_round("ZOOKEEPER-2332, redisraft#43, PySyncObj's compaction", crash=3, power_loss=2)
def crash_while_serving(steer: Steering, fault: str) -> None:
    """Stop a node of a bare majority at a file call of a compaction."""
    cast = steer.cast()
    steer.partition(cast.far)
    steer.wait_for_writes(10)
    if steer.chance(0.3):
        cast = cast.sharing_leader()
    at_a_point(steer, cast.shared[0], fault, lambda has_fired: steer.compact(2.2, has_fired))
    steer.depend_on(cast)


@crash_point_round("VelesDB#898, ZooKeeper's purge", crash=6, power_loss=3)
def crash_while_starting(steer: Steering, fault: str) -> None:
    """Restart a node of a bare majority, and stop it again at a file call of its recovery."""
    cast = steer.cast()
    steer.partition(cast.far)
    steer.wait_for_writes(10)
    steer.compact(steer.rng.choice((0, 0, 1.3, 5)))
    node = cast.shared[0]
    at_a_point(steer, node, fault, lambda has_fired: _rejoin(steer, node, has_fired), lambda: steer.kill(node))
    steer.depend_on(cast)


@crash_point_round("ZOOKEEPER-2872 (with a power loss), ZOOKEEPER-3104, etcd#7628, RATIS-2507", crash=2, power_loss=4)
def crash_while_catching_up(steer: Steering, fault: str) -> None:
    """Keep a node away until it needs a snapshot, and stop it, and sometimes the leader, as it installs that."""
    cast = steer.cast()
    node = cast.shared[0]

    def catch_up(has_fired: Callable[[], object]) -> None:
        steer.partition(steer.cast(node).far)
        _rejoin(steer, node, has_fired)

    at_a_point(steer, node, fault, catch_up, lambda: _fall_behind(steer, node))
    if steer.chance(0.25):
        steer.restart(cast.leader)
    steer.start(node)
    steer.wait_for_writes()
    steer.let_lead(node)


@fault_round(needs=["cut", "crash", "file_calls", "power_loss"], sources="etcd's old database", weight=4)
def power_loss_when_idle(steer: Steering) -> None:
    """Let a node install a snapshot while no client writes, and cut its power. A write would commit its renames."""
    node, calls_s = steer.cast().shared[0], list[float]()

    def observe(caller: str, call: FileCall | str) -> bool:
        if caller == node and not isinstance(call, str) and call.kind != "sync":
            calls_s.append(steer.cluster.now_s)
        return False

    compaction = _fall_behind(steer, node)
    watch = Watch(Trigger("*"), observe, lambda _: None)
    with steer.load.only_reading(), steer.cluster.backend.watching(watch, ["power_loss"]):
        steer.wait_at_most(steer.load.timeout_s)
        steer.partition()
        steer.wait_until(lambda: calls_s, "the node receives a snapshot", 2 + 3 * steer.election_s)
        steer.wait_at_most(4 * IDLE_S, lambda: steer.cluster.now_s > calls_s[-1] + IDLE_S)
        steer.begin(PowerLoss((node,)))
    steer.start(node)
    steer.wait_for_writes()
    steer.let_lead(node)
    compaction.observe_on(node)


def _fall_behind(steer: Steering, node: str) -> Compaction:
    steer.mode = Mode.REFUSE  # Held appends would make the snapshot needless.
    steer.partition([node])
    steer.wait_for_writes(1, steer.others(node))
    compaction = Compaction(steer, steer.others(node))
    steer.compact(2.2)
    compaction.observe()
    if steer.chance(0.25):  # Some systems keep compacted entries in memory.
        steer.kill(*steer.others(node))
        steer.start(*steer.others(node))
        steer.wait_for_writes()
    return compaction


def _rejoin(steer: Steering, node: str, has_fired: Callable[[], object]) -> None:
    steer.start(node)
    has_written = steer.written(10)
    steer.wait_until(lambda: has_fired() or has_written(), "a bare majority serves")


@fault_round(needs=["crash", "cut", "file_calls"], sources="redisraft#43, redisraft#654, etcd#17780", weight=2, nodes=1)
def all_crash_while_compacting(steer: Steering) -> None:
    """Kill all nodes at a file call of the leader's compaction, and again during their start."""
    nodes, cast = steer.cluster.nodes, steer.cast()
    steer.partition(cast.far)
    steer.wait_for_writes()
    at_a_point(steer, cast.leader, "crash", lambda has_fired: steer.compact(2.2, has_fired))
    steer.kill(*nodes)
    steer.partition([*cast.shared, *cast.near[1:]][: len(cast.far)])  # They could hide what the leader has lost.
    steer.start(*nodes)
    steer.wait_at_most(steer.rng.random() * steer.election_s)
    steer.restart(*nodes)
    steer.wait_for_writes()
