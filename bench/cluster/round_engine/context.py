"""`RoundContext`: the helpers and per-round state that a round gets in addition to the `Cluster`."""

import random
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from bench.cluster.backend.protocol import with_same_role
from bench.cluster.cluster import Cluster
from bench.cluster.nemesis import Nemesis
from bench.cluster.round_engine.cluster import RoundCluster
from bench.cluster.round_engine.load import Load
from bench.core.analysis.periods import Period, fault_periods
from bench.core.analysis.views import disagreements
from bench.core.case import Case, PlannedRound
from bench.core.schedule import AnyAction, Schedule
from faults import cuts
from faults.arguments import converts_method_arguments
from faults.disk.file_syscalls import FileSyscall
from faults.kinds import Cut, Kill, PowerLoss
from faults.links import Link, Mode

CUTS = ((Mode.BLACKHOLE, True), (Mode.REFUSE, False), (Mode.BLACKHOLE, False))
"""The mode of a round's partitions, and whether a reset loses the bytes that TCP would deliver after the heal.

A hold is not among them: it keeps the kernel's timers from firing, which stalls correct nodes that rely on them.
"""
MAX_DROP_S = 75.0
"""The longest wait for nodes to drop each other from their lists. Timeouts of 60 s are common."""


class Sides(NamedTuple):
    """The members, divided into two smallest majorities that share as few nodes as possible.

    Of five nodes, `near` has the leader and one follower, `shared` has one follower, and `far` has the other two.
    """

    leader: str
    near: list[str]
    """A minority, with the leader first."""
    shared: list[str]
    """The followers that make either side a majority: one, or two if the size is even."""
    far: list[str]
    """The other minority."""

    @property
    def followers(self) -> list[str]:
        """All nodes but the leader, beginning with the shared ones."""
        return [*self.shared, *self.far, *self.near[1:]]

    def sharing_leader(self) -> "Sides":
        """Return a copy with the leader moved to `shared`, and the first shared follower moved to `near`."""
        return self._replace(near=[self.shared[0], *self.near[1:]], shared=[self.leader, *self.shared[1:]])


@dataclass
class CrashPoints:
    """The file syscalls at which a round can crash a node, as patterns such as ``rename *.tmp *.snap``."""

    chosen: str
    """The syscall pattern chosen for this round. The case stores it, so that a replay uses the same one."""
    tried: Counter[str]
    """How often the search has injected this round's fault at each syscall pattern."""
    seen: set[str] = field(default_factory=set)
    """The syscall patterns that the node has made during this round."""


@dataclass
class StepChain:
    """The state that the steps of sweeps on one cluster pass on.

    A step ends by repeating its activity. A next step of that activity does so anyway, so a chain takes half the time.
    """

    continues: bool = False
    """Whether a step of the same activity follows the running one."""
    node: str = ""
    """The node on which the last step has left its repetition to the next, or ""."""
    keys: tuple[str, ...] = ()
    """The keys that the last step has written in that case."""
    has_installed: bool = False
    """Whether any step on this cluster has been seen to make its node install a snapshot."""
    needs_long_log: bool = False
    """Whether any has tried that in vain."""


@converts_method_arguments
class RoundContext:
    """A round's helper object: background load, seeded randomness, partitions and precondition tracking.

    A round gets it by naming a parameter `context`:

        @fault_round(needs=["cut"])
        def bare_majorities(cluster: Cluster, context: RoundContext) -> None:
            '''Commit on a bare majority, and continue with the other one.'''
            sides = context.divide()
            context.partition(sides.far)
            cluster.wait_for_writes()
            context.continue_without(sides.near)
            context.observe("both majorities acknowledge writes")

    A `WaitTimeoutError` ends the round, which has then not completed.

    Attributes:
        load: The `Load`, the background clients.
        rng: The source of all random choices, so that a replay repeats them.
        began_s: The time at which the round began.
        mode: The `Mode` of `partition`, which the seed has chosen. A round that needs one kind of cut may set it.
        loses_bytes: Whether a blackhole of `partition` also resets the connections. It may be set too.
        needs: The round's `needs`, as a set. The faults among them must hit, so discard one that may miss.
        file_syscalls: The time, node and `FileSyscall` of each file change in this round, if the cluster reports them.
        crash_points: The file syscalls at which this round has been tried, for a round that aims at one.
    """

    def __init__(self, cluster: RoundCluster, planned: PlannedRound, needs: Sequence[str], tried: Counter[str]) -> None:
        self._cluster = cluster
        self.planned = planned
        self.load = Load(cluster, cluster.load_clients)
        self.began_s = cluster.now_s
        self.rng = random.Random(planned.seed)
        self.mode, self.loses_bytes = self.rng.choice(CUTS)
        self.needs = set(needs)
        self.observations: dict[str, bool] = {}
        self.has_stand_in = False
        self.failovers_s: list[float] = []
        self.file_syscalls: list[tuple[float, str, FileSyscall]] = []
        self.crash_points = CrashPoints(planned.point, tried)
        self.chain = StepChain()
        self.step = ""
        self.listed_steps: tuple[str, ...] = ()

    @property
    def election_s(self) -> float:
        """The usual time from the loss of a leader to the next write: measured, or else guessed from the settings."""
        return self._cluster.election_s

    def observe(self, what: str, seen: bool = True) -> None:
        """Record whether `what`, one part of the round's precondition, was `seen`.

            context.observe("the old leader still claims to lead", cluster.leads(old))

        The round continues either way. It meets its precondition only if it makes at least one observation, and all are
        true. Omit `seen` after a wait that has established the fact.
        """
        self.observations[what] = seen and self.observations.get(what, True)

    def received_snapshots(self, node: str) -> int:
        """Return how often the node has reported a snapshot from a peer, in its log or in its trace."""
        return self._cluster.backend.received_snapshots(node)

    # Random choices

    def chance(self, probability: float, *needs: str) -> bool:
        """Return True with the given probability, but always False if the cluster lacks a capability in `needs`."""
        is_drawn = self.rng.random() < probability
        return self._cluster.supports(*needs) and is_drawn

    def partition(self, *groups: Collection[str]) -> None:
        """Cut each group off from all other nodes in this round's `mode`, and then heal every other cut.

        Without groups, heal all cuts.
        """
        cluster = self._cluster
        wanted: set[Link] = set()
        for group in groups:
            nodes = [cluster.resolve(node) for node in group]
            wanted.update(cuts.split(nodes, cluster.others(*nodes)))
        present = {link for link, state in cluster.network.state().items() if state.cut}
        if new := wanted - present:
            cluster.network.cut(new, self.mode)
            if self.loses_bytes and self.mode is Mode.BLACKHOLE and cluster.supports("reset", "packet_drops"):
                cluster.network.reset(new)
        cluster.network.heal(present - wanted, Cut)

    def hard_stop(self, nodes: Collection[str], *, restart: bool = False) -> None:
        """Kill the nodes at one instant, or half the time cut their power if the system has data.

        Some may be down already. With `restart`, start them again at once, without waiting until they respond.
        """
        cluster = self._cluster
        names = tuple(map(cluster.resolve, nodes))
        if self.chance(0.5, "power_loss", "workload") and all(map(cluster.is_running, names)):
            cluster.begin(PowerLoss(names))
        else:
            cluster.begin(Kill(names))
        if restart:
            cluster.start(names, wait=False)

    def run_schedule(self, actions: Sequence[AnyAction], length_s: float) -> int:
        """Begin each fault `at_s` seconds from now, end it after its `for_s`, and return after `length_s`.

        If no node leads when a fault names "leader" or "follower", it gets a random node.
        Returns the largest number of these faults that were active at once, counting only those that hit.
        """
        first_record = len(self._cluster.timeline)
        nodes = self._cluster.nodes
        schedule = Schedule(nodes=nodes, members=nodes, length_s=length_s, faults=tuple(actions))
        Nemesis(self._cluster, Case(seed=self.planned.seed, body=schedule)).run(start_nodes=False)
        periods = fault_periods(self._cluster.timeline[first_record:])
        hit = [period for period in periods if _has_hit(period)]
        at_once = ({other.fault for other in hit if other.since_s <= period.since_s < other.until_s} for period in hit)
        return max(map(len, at_once), default=0)

    # Leaders and majorities

    def choose_leader(self, among: Sequence[str] = ()) -> str:
        """Wait until one of these nodes (default: any) claims to lead, and return it.

        In a system without leaders, return one of them at random, so that the round can be run there too. A search's
        summary then says so, and does not count the bugs in the round's `sources` as tested.
        """
        cluster = self._cluster
        nodes = cluster.backend.state.with_clients(map(cluster.resolve, among or cluster.nodes))
        if not cluster.supports("leader"):
            self.has_stand_in = True
            return self.rng.choice(nodes)

        def find_leader() -> str | None:
            # A node that has just served names the present leader, and other queries may be slow.
            have_served = [write.node for write in cluster.history.writes[-1:]]
            for node in sorted(nodes, key=lambda node: node not in have_served):
                status = cluster.status(node)
                if status is None or status.leader is None or status.leader not in nodes:
                    continue
                if status.leader == status.name or has_won(cluster, status.leader):
                    return status.leader
            return None

        return cluster.wait_until(find_leader, "a node leads")

    def divide(self, shared: str = "") -> Sides:
        """Wait for a leader, and return a random division of the nodes into two bare majorities. It cuts no link.

        The node `shared` belongs to both, unless it is the leader. In a system with several roles, only the nodes of
        the leader's role take part.
        """
        leader = self.choose_leader()
        followers = with_same_role(self._cluster.backend, leader, self._cluster.others(leader))
        followers = self.rng.sample(followers, len(followers))
        followers.sort(key=lambda node: node != shared)
        shared_end = 1 + len(followers) % 2
        if self._cluster.absent_node in set(followers) - {shared}:  # Most rounds need the far side last.
            followers.remove(self._cluster.absent_node)
            followers.insert(shared_end, self._cluster.absent_node)
        far_end = shared_end + len(followers) // 2
        near = [leader, *followers[far_end:]]
        return Sides(leader, near, shared=followers[:shared_end], far=followers[shared_end:far_end])

    def wait_for_service(self, on: Collection[str] = (), writes: int = 3) -> None:
        """Wait until the nodes `on` (default: all) acknowledge `writes` new writes.

        In a cluster without data, give them the time of an election instead. Then wait until those that are running
        list each other, and name one of themselves as the leader.
        """
        cluster = self._cluster
        if cluster.supports("workload"):
            cluster.wait_for_writes(writes, on)
            return
        nodes = cluster.backend.state.with_clients(map(cluster.resolve, on or cluster.nodes))

        def agree() -> bool:
            running = list(filter(cluster.is_running, nodes))
            polled = cluster.backend.poll_views()
            views = tuple(view for view in polled.views if view.node in running)
            return len(views) == len(running) and not disagreements(replace(polled, views=views), running)

        cluster.wait(cluster.failovers_s[0])  # The estimate, because each measurement would include this wait.
        cluster.wait_until(agree, f"the views of {', '.join(nodes)} agree")

    def wait_until_given_up(self, away: Collection[str], longer_s: float = 0) -> None:
        """Wait until the nodes `away` and the rest drop each other from their member lists, and `longer_s` more.

        If the system config has `forgets_after`, wait that long instead. The result is recorded with `observe`. It
        waits at most 75 s for the lists, because some systems never drop a peer.
        """
        cluster = self._cluster
        if forgets_after_s := cluster.backend.forgets_after_s:
            cluster.wait(forgets_after_s)
            self.observe("the fault lasts as long as the system config's `forgets_after`")
            return
        side = set(map(cluster.resolve, away))

        def have_dropped() -> bool:
            views = [view for view in cluster.backend.poll_views().views if view.members is not None]
            across = [node for view in views for node in view.members or () if (node in side) != (view.node in side)]
            return bool(views) and not across

        is_seen = bool(cluster.wait(MAX_DROP_S, until=have_dropped))
        self.observe("the nodes drop each other from their lists", is_seen)
        if is_seen:
            cluster.wait(longer_s)

    def wait_for_failover(self, away: Collection[str]) -> str:
        """Wait until the nodes other than `away` serve, as in `wait_for_service`, and return their leader.

        The duration of the wait counts as one measurement of `election_s`.
        """
        since_s = self._cluster.backend.clock.awake_s
        others = self._cluster.others(*away)
        self.wait_for_service(others, writes=1)
        took_s = self._cluster.backend.clock.awake_s - since_s
        self.failovers_s.append(took_s)
        self._cluster.failovers_s.append(max(took_s, self.load.timeout_s))
        return self.choose_leader(others)

    def continue_without(self, nodes: Collection[str]) -> None:
        """Cut `nodes` off, and start all others, which must then continue alone.

        Waits until they acknowledge writes, and then reads on them. After ``continue_without(sides.near)``, that shows
        whether the shared nodes have kept the earlier writes.
        """
        majority = self._cluster.others(*nodes)
        self.partition(nodes)
        self._cluster.start(majority, wait=False)
        self._cluster.wait_for_writes(on=majority)
        self.load.read_on(majority)

    def let_lead(self, node: str) -> None:
        """Partition the cluster so that only `node` can win the next election, then write and read on its side.

        The reads expose any write that the node has lost. If the statuses then name another leader, the round has not
        met its precondition.
        """
        cluster = self._cluster
        node = cluster.resolve(node)
        sides = self.divide(node)
        if sides.leader == node:
            return
        self.partition(sides.far)
        cluster.wait_for_writes()
        self.continue_without(sides.near)
        if cluster.supports("leader") and not cluster.wait(self.load.timeout_s, until=lambda: has_won(cluster, node)):
            self.observe("the chosen node leads", seen=False)


def _has_hit(period: Period) -> bool:
    if period.hits is None or period.hits.missed:
        return False
    return period.hits.amount > 0 or isinstance(period.fault, PowerLoss)  # It kills even if all data is synced.


def has_won(cluster: Cluster, node: str) -> bool:
    """Return whether the node names itself as the leader, which it may do before its first commit."""
    status = cluster.status(node)
    return status is not None and status.leader == node
