"""`Steering`, the steps of a round. A wait that times out ends the round, which has then not completed."""

import contextlib
import random
import statistics
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from bench.checkers.liveness import liveness_deadline_s
from bench.cluster import Cluster
from bench.core.backend import Watch
from bench.core.capabilities import CAPABILITIES
from bench.core.case import PlannedRound
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Request
from bench.core.phrases import counted
from bench.core.timeline import Logged, select
from bench.rounds.load import Load
from bench.scenarios.steps import send_in_background
from bench.workloads import FUNCTIONS
from faults import cuts
from faults.arguments import converts_method_arguments
from faults.disk.file_calls import FileCall
from faults.errors import require_known
from faults.kinds import AnyFault, Crash, Cut, FailedFsync, FullDisk, Pause, PowerLoss, Stop, Trigger
from faults.links import Mode

T = TypeVar("T")
POLL_S = 0.015
ANNOUNCED_OUTAGE_S = 4.0
"""The rest of a wait once a node has logged an outage that its description expects."""
GUESSED_INTERVAL, LONG_INTERVAL = 200, 1000
"""The writes between two compactions if the description omits them, and the number that takes many clients."""
CUTS = ((Mode.BLACKHOLE, True), (Mode.REFUSE, False), (Mode.BLACKHOLE, False))
"""The mode of a round's partitions, and whether a reset loses the bytes that TCP would deliver after the heal.

A hold is not among them: it keeps the kernel's timers from firing, which stalls correct nodes that rely on them.
"""


class Cast(NamedTuple):
    """The members, divided into two smallest majorities that share as few nodes as possible."""

    leader: str
    near: list[str]
    """A minority with the leader."""
    shared: list[str]
    """The followers that make either side a majority: one, or two if the size is even."""
    far: list[str]
    """The other minority."""

    @property
    def followers(self) -> list[str]:
        return [*self.shared, *self.far, *self.near[1:]]

    def sharing_leader(self) -> "Cast":
        """Return the cast in which the leader and a shared follower have changed places."""
        return self._replace(near=[self.shared[0], *self.near[1:]], shared=[self.leader, *self.shared[1:]])


@converts_method_arguments
class Steering:
    """A cluster under `load`. Faults last until they are healed, at the latest when the round ends."""

    def __init__(self, cluster: Cluster, load: Load) -> None:
        self.cluster, self.load, self.supports = cluster, load, cluster.backend.supports
        self.tries = Counter[tuple[str, str]]()
        """The faults so far at each crash point, by round and point."""
        self.all_serve = False
        """Whether followers accept writes too."""
        expected = cluster.backend.evidence().expected or ()
        self._outage_logs = {it.log for it in expected if it.outage == "any" and not it.fault}
        self._failovers_s: list[float] = []
        self.begin_turn(PlannedRound(""))

    def begin_turn(self, turn: PlannedRound) -> None:
        """Prepare the next round. Its seed decides all choices of `rng`, and what its cuts do to the traffic."""
        self.round, self.since_s, self.rng = turn, self.cluster.now_s, random.Random(turn.seed)
        self.mode, self.loses_bytes = self.rng.choice(CUTS)
        self.points_seen: set[str] = set()
        self.needs: set[str] = set()
        """The round's `needs`. The faults among them must hit, so discard one that may miss."""
        self.observations: dict[str, bool] = {}
        self._file_calls: list[tuple[float, str, FileCall]] = []

    @property
    def election_s(self) -> float:
        """The usual time from the loss of a leader to the next write: measured, or else guessed from the settings."""
        settings = self.cluster.plan.settings
        return statistics.median_low([2 * settings.heartbeat_timeout_s * settings.patience, *self._failovers_s])

    def chance(self, probability: float, *needs: str) -> bool:
        """Return True with this probability, if the cluster has these capabilities."""
        for need in needs:
            require_known("capability", need, (*CAPABILITIES, *FUNCTIONS))
        return self.rng.random() < probability and all(map(self.supports, needs))

    # Observations

    def observe(self, what: str, seen: bool = True) -> None:
        """Record whether a part of the round's state was `seen` in a status, a file call or a response.

        The round continues either way. It reaches its state only if it observes something, and everything was seen.
        Omit `seen` after a wait that has shown the state.

            steer.observe("the old leader still claims to lead", steer.cluster.leads(old))
        """
        self.observations[what] = seen and self.observations.get(what, True)

    def file_calls(self, nodes: Collection[str], since_s: float = 0) -> list[FileCall]:
        """Return the file calls of these nodes in this round since then. Empty without the capability `file_calls`."""
        return [call for at_s, node, call in self._file_calls if at_s >= since_s and node in nodes]

    def watching_files(self) -> contextlib.AbstractContextManager[None]:
        """Collect `file_calls` during the block. The runner does this around each round."""

        def collect(node: str, call: FileCall | str) -> bool:
            if isinstance(call, FileCall):
                self._file_calls.append((self.cluster.now_s, node, call))
            return False

        if not self.supports("file_calls"):
            return contextlib.nullcontext()
        return self.cluster.backend.watching(Watch(Trigger("*"), collect, lambda _: None), [])

    # Nodes

    def leader(self, among: Sequence[str] = ()) -> str:
        """Wait until one of these nodes, or of all, leads, and return it. Without leaders, any node will do."""
        nodes = self.cluster.backend.with_clients(map(self.cluster.resolve, among or self.cluster.nodes))
        if not self.supports("leader"):
            return self.rng.choice(nodes)

        def find() -> str | None:
            # A node that has just served names the present leader, and other queries may be slow.
            statuses = map(self.cluster.status, sorted(nodes, key=lambda node: node != self.load.writes[-1].node))
            named = (it for it in statuses if it and it.leader in nodes)
            return next((it.leader for it in named if it.leader == it.name or self._has_won(str(it.leader))), None)

        return self.wait_until(find, "a node leads")

    def cast(self, shared: str = "") -> Cast:
        """Divide the nodes of the leader's role at random. Unless it leads, the node `shared` gets that part."""
        leader = self.leader()
        others = self.cluster.backend.alike(leader, self.others(leader))
        others = sorted(self.rng.sample(others, len(others)), key=lambda node: node != shared)
        count, minority = 1 + len(others) % 2, len(others) // 2
        return Cast(leader, [leader, *others[count + minority :]], others[:count], others[count : count + minority])

    def others(self, *nodes: str) -> list[str]:
        return self.cluster.others(*nodes)

    # Faults

    def begin(self, *faults: AnyFault) -> None:
        """Begin the faults. One with a trigger is a trap: set it first, and then `wait_for_trigger`."""
        for fault in faults:
            self.cluster.begin(fault)

    def partition(self, *groups: Collection[str]) -> None:
        """Cut each group off from all other nodes, and then heal every other cut. Without groups, heal them all."""
        network = self.cluster.network
        groups = tuple([self.cluster.resolve(node) for node in group] for group in groups)
        wanted = {link for group in groups for link in cuts.split(group, self.others(*group))}
        present = {link for link, state in network.state().items() if state.cut}
        if wanted - present:
            network.cut(wanted - present, self.mode)
            if self.loses_bytes and self.mode is Mode.BLACKHOLE and all(map(self.supports, ("reset", "packet_drops"))):
                network.reset(wanted - present)
        network.heal(present - wanted, Cut)

    def crash(self, *nodes: str) -> None:
        """Stop the nodes at one instant: half the time by a power loss, if the system supports that."""
        if self.chance(0.5, "power_loss") and all(map(self.cluster.is_running, nodes)):
            self.begin(PowerLoss(nodes))
        else:
            self.kill(*nodes)

    def kill(self, *nodes: str) -> None:
        """Kill the nodes at one instant."""
        self.cluster.backend.require("crash")
        nodes = tuple(map(self.cluster.resolve, nodes))
        self.cluster.backend.processes.halt(nodes, spare_helpers=True)
        self.begin(*map(Crash, nodes))

    def start(self, *nodes: str) -> None:
        """Start or resume the nodes on a working disk, without waiting. This disarms the traps that would stop them."""
        nodes = tuple(map(self.cluster.resolve, nodes))
        self.cluster.injector.heal(nodes, lambda fault: isinstance(fault, Stop | Pause | FullDisk | FailedFsync))

    def restart(self, *nodes: str) -> None:
        """`crash` the nodes, and `start` them."""
        nodes = tuple(map(self.cluster.resolve, nodes))
        self.crash(*nodes)
        self.start(*nodes)

    def send(self, node: str, request: Request) -> None:
        """Send an operator's request once, without waiting for its response."""
        self.cluster.backend.require(request.function)
        send_in_background(self.cluster, node, request)

    # Waits

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 0) -> T:
        """Return the first truthy value of `condition`. The default timeout is long enough to prove an outage."""
        backend, settings = self.cluster.backend, self.cluster.plan.settings
        deadline_s = backend.deadline_s(timeout_s or 1.2 * liveness_deadline_s(settings) + settings.client_timeout_s)
        while (since_s := backend.now_s) < deadline_s:
            if result := self.wait_at_most(min(deadline_s - since_s, 1), condition):
                return result
            if any(it.at_s > since_s and self._outage_logs & {*it.matches} for it in select(backend.timeline, Logged)):
                deadline_s = min(deadline_s, backend.now_s + ANNOUNCED_OUTAGE_S)
        raise WaitTimeoutError(f"timed out waiting until {what}")

    def wait_at_most(self, seconds: float, condition: Callable[[], T | None] = lambda: None) -> T | None:
        """Return the first truthy value of `condition`, or None after that time. The round continues either way."""
        backend, deadline_s = self.cluster.backend, self.cluster.now_s + seconds
        while (polled_s := backend.now_s) < deadline_s:
            if result := condition():
                return result
            backend.pass_time(backend.now_s + min(POLL_S + 2 * (backend.now_s - polled_s), 10 * POLL_S))
        return None

    def written(self, count: int, on: Collection[str] = ()) -> Callable[[], bool]:
        """Return the condition that these nodes, or any, have acknowledged `count` writes that are sent from now on."""
        on = tuple(map(self.cluster.resolve, on))
        writes, first, since_s = self.load.writes, len(self.load.writes), self.cluster.now_s
        return lambda: sum(op.invoked_s >= since_s and (not on or op.node in on) for op in writes[first:]) >= count

    def wait_for_writes(self, count: int = 3, on: Collection[str] = ()) -> None:
        self.wait_until(self.written(count, on), f"clients make {counted(count, 'more write')}")

    def wait_for_trigger(self) -> None:
        self.wait_until(lambda: not self.cluster.injector.waiting(), "the trigger fires", 3 * self.election_s)

    def wait_for_victory(self, among: Sequence[str]) -> str:
        """Wait until one of these nodes names itself as leader, even before its first commit, and return it."""
        return self.wait_until(lambda: next(filter(self._has_won, among), None), "a node wins", 4 * self.election_s)

    def wait_until_back(self, *nodes: str) -> None:
        """Wait until each node serves, or follows a leader if only leaders serve, or has exited for good."""
        has_written = {node: self.written(1, [node]) for node in nodes}

        def is_back(node: str) -> object:
            if (is_down := node in self.cluster.backend.processes.reap()) or self.all_serve:
                return is_down or has_written[node]()
            return (status := self.cluster.status(node)) and (status.leader or not self.supports("leader"))

        for node in nodes:
            self.wait_until(partial(is_back, node), f"{node} is back")
        if not self.all_serve:  # A follower names its leader before it has caught up.
            self.wait_at_most(self.election_s / 2, self.written(10))

    def step_down(self, leader: str) -> None:
        """Wait until a leader without a majority steps down, and restart it if it does not."""
        if not self.wait_at_most(2 * self.election_s, lambda: not self._has_won(leader)):
            self.restart(leader)

    def _has_won(self, node: str) -> bool:
        return (status := self.cluster.status(node)) is not None and status.leader == node

    def fail_over(self, *away: str) -> str:
        """Wait until the other nodes acknowledge a write, and return their leader."""
        since_s, others = self.cluster.now_s, self.others(*away)
        self.wait_for_writes(1, others)
        self._failovers_s.append(max(self.cluster.now_s - since_s, self.load.timeout_s))
        return self.leader(others)

    def depend_on(self, cast: Cast) -> None:
        """Let the shared nodes continue with the far side alone, and read what they have kept."""
        self.partition(cast.near)
        self.start(*cast.shared, *cast.far)
        self.wait_for_writes(on=self.others(*cast.near))
        self.read_back(*self.others(*cast.near))

    def let_lead(self, node: str) -> None:
        """Give the node the longest log of a majority, so that only it can win the election, and read.

        If the statuses then name another leader, the round has not reached its state.
        """
        if (cast := self.cast(node)).leader != node:
            self.partition(cast.far)
            self.wait_for_writes()
            self.depend_on(cast)
            if self.supports("leader") and not self.wait_at_most(self.load.timeout_s, lambda: self._has_won(node)):
                self.observe("the chosen node leads", seen=False)

    def read_back(self, *nodes: str) -> None:
        """Read on the nodes the newest write. Those that this round has put at risk follow in the background."""
        self.load.review(self.since_s)
        self.load.read_newest(nodes)

    def compact(self, times: float = 1.3, until: Callable[[], object] = bool) -> None:
        """Write at full speed, enough for this many compactions of the log, or `until` a condition holds."""
        interval, writes = self.cluster.backend.disks.compacts_after() or GUESSED_INTERVAL, self.load.writes
        goal, deadline_s = len(writes) + times * interval, self.cluster.now_s + 30
        with self.flooded(48 if interval > LONG_INTERVAL else 8):
            while (count := len(writes)) < goal and not until() and self.cluster.now_s < deadline_s:
                self.wait_until(lambda: len(writes) > count or until(), "the log is compacted")

    @contextlib.contextmanager
    def flooded(self, writers: int, value_bytes: int = 0) -> Iterator[None]:
        """Run more writers at full speed during the block, on the node that has acknowledged the last write."""
        with contextlib.ExitStack() as end:
            end.callback(self.load.flood([self.load.writes[-1].node], writers, value_bytes).stop)
            yield


Steer = Callable[[Steering], None]
