"""Modifiers: extra faults or load before, during or after a round.

Many bugs need an ordinary round and one more thing, such as a restart before a snapshot has repaired the node. A search
draws the modifier independently of the round, so each function here combines with every round, including your own.

Each function yields once, and the round runs there. None takes away a majority that the round counts on.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Literal, NamedTuple

from bench.cluster.round_engine.cluster import RoundCluster
from bench.cluster.round_engine.context import RoundContext
from bench.core.timeline import FaultBegan, select
from faults.kinds import Delay, Strand
from faults.links import Link

ELECTIONS_UNTIL_NEEDED = 3
"""After a wait of this many elections, assume that the round needs the unavailable node."""

Place = Literal["start", "first", "any", "last"]
"""A round's position in a case: before the nodes start, as the first round, anywhere, or as the last."""
Wrapper = Callable[[RoundCluster, RoundContext], Iterator[None]]


class Modifier(NamedTuple):
    function: Wrapper
    needs: tuple[str, ...]
    weight: int
    places: tuple[Place, ...]

    @property
    def description(self) -> str:
        return (self.function.__doc__ or "").partition("\n")[0]


MODIFIERS: dict[str, Modifier] = {}


def modifier(
    *needs: str, weight: int = 1, places: tuple[Place, ...] = ("first", "any", "last")
) -> Callable[[Wrapper], Wrapper]:
    """Register a generator as a modifier: extra faults or load around a round, which runs at the ``yield``.

    `needs` are the required capabilities, and `weight` is the relative frequency in a search. The modifier applies only
    to rounds whose `place` is in `places`.
    """

    def declare(function: Wrapper) -> Wrapper:
        MODIFIERS[function.__name__] = Modifier(function, needs, weight, places)
        return function

    return declare


# Before the round


@modifier("kill", "restart", places=("any", "last"))
def after_restart(cluster: RoundCluster, context: RoundContext) -> Iterator[None]:
    """All followers have just restarted, so they have only what was on their disks."""
    followers = context.divide().followers
    context.hard_stop(followers)
    cluster.start(followers)
    context.wait_for_service()
    yield


# During the round


@modifier("delay")
def late_link(cluster: RoundCluster, context: RoundContext) -> Iterator[None]:
    """One link to or from the leader delivers everything late, but before an election or a fast client's timeout."""
    sides = context.divide()
    source, target = context.rng.sample([sides.leader, sides.followers[0]], 2)
    latency_ms = round(1000 * min(context.election_s / 8, context.load.timeout_s / 3))
    with cluster.inject(Delay(sources=(source,), targets=(target,), both_ways=False, latency_ms=latency_ms)):
        cluster.wait(context.election_s, until=lambda: cluster.has_hit([Link(source, target)]))
        yield


# With roles or shards, a majority of all nodes does not show that the others can serve.
@modifier("strand", "identical_nodes", "one_leader")
def late_connection(cluster: RoundCluster, context: RoundContext) -> Iterator[None]:
    """A follower's open connections are silent until the round needs it. Then they deliver, after newer ones."""
    node = context.divide().followers[0]
    with cluster.absence(node, Strand(sources=(node,)), ELECTIONS_UNTIL_NEEDED * context.election_s):
        cluster.wait(context.election_s)  # The time to give those connections up, and to open new ones.
        yield


@modifier("workload")
def many_writes(_cluster: RoundCluster, context: RoundContext) -> Iterator[None]:
    """Every node has a writer at full speed, so the logs are compacted all the time.

    Like all writers, these would notice a write that is applied twice.
    """
    nodes = context.load.nodes
    with context.load.flooded(len(nodes), on=nodes):
        yield


# After the round


@modifier("kill", "restart", weight=4, places=("first", "any"))
def then_restart(cluster: RoundCluster, context: RoundContext) -> Iterator[None]:
    """The followers restart as soon as they have caught up, before a compaction can repair their files.

    The restart comes after the round. It tests whether a follower can recover the state that it persisted during the
    round, such as a vote, a repaired log or an installed snapshot.
    """
    yield
    with context.load.slowed():
        _heal_and_catch_up(cluster, context)
        context.hard_stop(context.divide().followers, restart=True)
        context.wait_for_service(writes=1)
        _heal_and_catch_up(cluster, context)
        context.load.compare_replicas()


@modifier("cut", "workload", weight=2, places=("first", "any"))
def then_snapshot(cluster: RoundCluster, context: RoundContext) -> Iterator[None]:
    """The majority compacts its logs before the faults are healed, so the other nodes get a snapshot. One then leads.

    This finds a node that keeps uncommitted entries when it installs a snapshot, as in scylladb#9551.
    """
    yield
    node = _most_faulty_node(cluster, context)
    if not cluster.has_majority(node):
        cluster.end_faults()
        context.partition(node)
    cluster.wait_for_writes(on=cluster.others(node))
    context.load.compact(context.rng.choice((1.3, 2.3)))
    cluster.end_faults()
    cluster.wait_for_writes(10)
    context.let_lead(node)


def _heal_and_catch_up(cluster: RoundCluster, context: RoundContext) -> None:
    """Heal all faults, and wait until every node has caught up, but for at most three election times."""
    cluster.end_faults()

    def have_caught_up() -> bool:
        return all(map(cluster.caught_up, cluster.nodes))

    cluster.wait(ELECTIONS_UNTIL_NEEDED * context.election_s, have_caught_up if cluster.supports("leader") else None)


def _most_faulty_node(cluster: RoundCluster, context: RoundContext) -> str:
    """Return the node with the most active faults. If none is active, count all faults of this round."""
    active = [target for injection in cluster.injector.active() for target in injection.targets]
    began = (record for record in select(cluster.timeline, FaultBegan) if record.at_s >= context.began_s)
    targets = active or [target for record in began for target in record.targets]
    counts = Counter(node for target in targets for node in ([target] if isinstance(target, str) else target))
    nodes = context.load.nodes
    return max(context.rng.sample(nodes, len(nodes)), key=lambda node: counts[node])
