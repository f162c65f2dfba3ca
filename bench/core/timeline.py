"""The records of the timeline: what the bench did and observed during a run, in order.

Checks select records by their class and fields. A record's `phrase` is only for display.
"""

import functools
import operator
from collections.abc import Callable, Iterable, Iterator
from enum import StrEnum, auto
from typing import Any, TypeVar, cast

import msgspec

from bench.core.case import PlannedRound
from bench.core.steps import Command
from faults.disk.data_loss import DataLoss, DiskModel
from faults.kinds import AnyFault, Target, Trigger
from faults.kinds.mechanisms import Hits
from faults.links import Activity, Link
from faults.phrases import counted, listed, some_of

HELD = "held by a debugger"


class Record(msgspec.Struct, frozen=True, tag_field="event", tag=True, forbid_unknown_fields=True, omit_defaults=True):
    """One line of the timeline. `at_s` is in seconds since the start of the run."""

    at_s: float

    @property
    def phrase(self) -> str:
        """The event in the past tense, without its subject. Empty for records that are not shown by themselves."""
        return ""


class NodeRecord(Record, frozen=True):
    """A timeline record about one node, rather than about the bench."""

    node: str


# Faults


class FaultBegan(Record, frozen=True):
    """The start of a fault, recorded just before it takes effect."""

    number: int
    """The fault's number in this run, which its `FaultEnded` has too."""
    fault: AnyFault
    targets: tuple[Target, ...]
    """The nodes or links that it affects."""
    roles: dict[str, str] = {}
    """The node that "leader" or "follower" meant at that moment."""
    by_debugger: bool = False
    """Whether the fault is the pause of a node that the user's debugger holds."""

    @property
    def state(self) -> str:
        return HELD if self.by_debugger else self.fault.state


class FaultArmed(Record, frozen=True):
    """The record that a fault is waiting for its trigger, a syscall or log line. `FaultEnded` says if it fired."""

    number: int
    fault: AnyFault

    @property
    def phrase(self) -> str:
        return f"armed a fault: {self.fault.phrase} {self.fault.on}"


class Triggered(NodeRecord, frozen=True):
    """The record of a node reaching the file syscall or log line that triggers a waiting fault."""

    trigger: Trigger
    what: str

    @property
    def phrase(self) -> str:
        if self.trigger.log:
            return f"logged {self.what!r}"
        verb = "had just made" if self.trigger.after else "was about to make"
        return f"{verb} the call `{self.what}`"


class RoundsPlanned(Record, frozen=True):
    """The record that at least `count` rounds (short fault scenarios) will follow, so checks can spot an early end."""

    count: int


class StopCause(StrEnum):
    """The kind of failure that made a run stop before its last round."""

    ERROR = "error"
    """A round has raised an error, which is then the run's outcome."""
    INVALID = "invalid"
    """The run is already INVALID, so the recovery phase skips its restart of all nodes."""
    VIOLATION = "violation"
    """A case of a search has proven a violation, such as a crash, so it skips that restart too."""
    IGNORED = "ignored"
    """The run hit an ignored failure. If the cluster is not serving, the recovery phase is skipped."""


class RoundsStopped(Record, frozen=True):
    """The record that a run skips its remaining rounds, or the final restart of all nodes, and the reason."""

    why: str
    cause: StopCause | None = None
    """The failure that stopped the rounds, or None if they stopped without one, leaving the run incomplete."""

    @property
    def phrase(self) -> str:
        return f"stopped the rounds: {self.why}"


class RoundEnded(Record, frozen=True):
    """The end of a round (one short fault scenario) that began at `since_s`, recorded once its faults are healed."""

    since_s: float
    round: PlannedRound
    missed: str = ""
    """Why the round did not complete, or "" if it did."""
    points: tuple[str, ...] = ()
    """The crash points that the round saw: file syscalls at which it could have stopped a node, or a sweep's steps."""
    observations: tuple[tuple[str, bool], ...] = ()
    """Each condition of the round's precondition, and whether it was observed."""
    needs: tuple[str, ...] = ()
    """The capabilities that the round declares. Each kind of fault among them must hit."""
    has_stand_in: bool = False
    """Whether a random node stood in for the leader, because the system reports none."""
    failovers_s: tuple[float, ...] = ()
    """The duration of each wait for a write after the loss of a leader."""
    stopped_at_violation: bool = False
    """Whether a violation, rather than a timeout or an error, kept the round from completing."""
    step: str = ""
    """For a sweep, what its step did to a node, as in "killed after the 2nd sync of state.db, while it started"."""

    @property
    def phrase(self) -> str:
        if self.missed:
            return f"ended the round {self.round} before it met its precondition: {self.missed}"
        if self.has_stand_in:
            return f"ended the round {self.round}, in which a random node stood in for the leader"
        return f"ended the round {self.round}"


class FaultEnded(Record, frozen=True):
    """The record that fault `number` has stopped affecting `targets`, which may be only some of its targets.

    `hits` measures its effect, such as 12 messages. If a fault is still active at the end of the run, its record has
    `hits` but no `targets`.
    """

    number: int
    targets: tuple[Target, ...]
    hits: Hits | None = None
    """None if the fault does not count its hits."""
    healing_s: float = 0.0
    """How long the heal took. Nodes may have served again during that time."""


class DiskFailed(NodeRecord, frozen=True):
    """An error or a short write that a fault of this `kind` gave a node's process. Rapid repeats are left out."""

    kind: str


class UnsyncedDataLost(NodeRecord, frozen=True):
    """The record of the unsynced writes that a live node lost in an injected power loss."""

    model: DiskModel
    loss: DataLoss

    @property
    def phrase(self) -> str:
        loss = self.loss
        effects = []
        for file, torn in loss.torn.items():
            write = f"the {torn.written_bytes} unsynced bytes of {file} at offset {torn.start}"
            end = f"the file now ends at {torn.file_bytes}"
            effects.append(f"had a torn write: {torn.survived_bytes} of {write} survived, and {end}")
        if lost := {file: amount for file, amount in loss.lost_bytes.items() if file not in loss.torn}:
            amount = counted(sum(lost.values()), "unsynced byte")
            by_loss = sorted(lost, key=lost.__getitem__)
            effects.append(f"lost {amount} of {some_of(by_loss[::-1])}")
        if loss.undone:
            effects.append(f"lost the unsynced creation, renaming or removal of {some_of(loss.undone)}")
        if loss.skipped:
            effects.append(f"kept its changes to {some_of(list(loss.skipped))}, which the bench could not undo")
        if not loss.files:
            effects.append("had no file")
        if not effects:
            effects.append("had synced all its data")
        if loss.too_large:
            effects.append(f"has files that are too large to track: {some_of(loss.too_large)}")
        return f"{', and '.join(effects)} [{self.model} model]"


class UntrackedSyscall(NodeRecord, frozen=True):
    """The record that a node uses an I/O interface, such as io_uring, that the bench refuses or that evades faults."""

    interface: str
    effect: str

    @property
    def phrase(self) -> str:
        return f"uses {self.interface}: {self.effect}"


class FileDamaged(NodeRecord, frozen=True):
    """The byte range of a node's file that a `DamagedFile` fault damaged."""

    file: str
    offset: int
    length: int

    @property
    def phrase(self) -> str:
        return f"had {counted(self.length, 'byte')} of {self.file} damaged, at offset {self.offset}"


class VersionSet(NodeRecord, frozen=True):
    system: str

    @property
    def phrase(self) -> str:
        return f"was set to run {self.system}"


class VersionRan(NodeRecord, frozen=True):
    """The first time that a node was ready after a change of its version."""

    system: str
    changes: tuple[str, ...]
    """Some of the arguments, variables and files that differ from those of the previous version."""

    @property
    def phrase(self) -> str:
        if self.changes:
            return f"ran {self.system} with a change in {listed(self.changes)}"
        return f"ran {self.system} with the same program, environment and files as before"


# Processes


class Started(NodeRecord, frozen=True):
    """The start of a node's process, which may take seconds to respond."""

    role: str = ""
    """The node's role in its system config, if nodes differ."""
    has_clients: bool = True
    """False for a node to which no client connects, such as an arbiter."""

    phrase = "started"


class Stopped(NodeRecord, frozen=True):
    """The end of a node's process: a kill, a shutdown or a crash."""


class Killed(Stopped, frozen=True):
    during_fsync: bool = False

    @property
    def phrase(self) -> str:
        return "was killed during an fsync" if self.during_fsync else "was killed"


class Signalled(NodeRecord, frozen=True):
    """A signal that the user sent to a node, such as "SIGKILL". It counts as an injected fault."""

    signal: str

    @property
    def phrase(self) -> str:
        return f"got {self.signal} from outside the bench"


class StartSuppressed(NodeRecord, frozen=True):
    """The record that the bench keeps a node down on purpose. It applies until the node is next started."""

    why: str

    @property
    def phrase(self) -> str:
        return f"was left down, because {self.why}"


class Exit(Stopped, frozen=True):
    """The base class of process exits other than a kill by the bench: graceful shutdowns and unrequested exits."""

    exit_code: int | None = None
    """Negative for a signal. None for a simulated node."""
    printed: str = ""
    """The last part of the process's output."""
    at_first_start: bool = False
    """Whether the cluster had not been ready yet."""


class ShutDown(Exit, frozen=True):
    """The end of a graceful stop that began at `since_s`."""

    forced: bool = False
    since_s: float = 0.0

    @property
    def is_clean(self) -> bool:
        """Whether the node exited in time, with status 0 or by SIGTERM or SIGINT. A JVM reports 128 plus the signal."""
        return not self.forced and self.exit_code in (None, 0, -15, 128 + 15, -2, 128 + 2)

    @property
    def phrase(self) -> str:
        if self.forced:
            return "was shut down by SIGKILL, because it did not exit in time"
        return "was shut down" if self.is_clean else f"was shut down with exit status {self.exit_code}"


class Exited(Exit, frozen=True):
    """The record that a node's process exited on its own, as in a crash."""

    @property
    def phrase(self) -> str:
        return "crashed" if self.exit_code is None else f"exited with status {self.exit_code}"


class ApplicationStarted(NodeRecord, frozen=True):
    """The start of the user's application named `node`. `Started` is only for cluster nodes."""

    command: str

    phrase = "started"


class ApplicationStopped(NodeRecord, frozen=True):
    exit_code: int
    by_itself: bool
    is_final: bool = False
    """Whether the bench killed it as cleanup after a test or round, rather than as a fault."""

    @property
    def phrase(self) -> str:
        if self.by_itself:
            return f"exited with status {self.exit_code}"
        if self.is_final:
            return "was ended with its test"
        return "was killed" if self.exit_code == -9 else "was shut down"


class Ready(Record, frozen=True):
    """The moment at which a live cluster first became ready, `startup_s` after its first node had started."""

    startup_s: float
    has_workload: bool = True
    """False if the system config has no requests for clients."""
    is_forming: bool = False
    """Whether the test has yet to start the nodes. A second record follows once the cluster has formed."""
    has_local_reads: bool = False

    @property
    def restart_s(self) -> float:
        """The seconds that a restarted node may take to come up: twice the first startup, as it has data to load."""
        return 2 * self.startup_s


# Observations


class ShardsFound(Record, frozen=True):
    """The shards that a search has newly discovered, each represented by one key that it stores.

    The first record is from the cluster's start. A later one without keys means that every shard had a leader.
    """

    keys: tuple[str, ...]


class ServiceMeasured(Record, frozen=True):
    """The record of whether the followers among `nodes` served or redirected a kind of request before any fault."""

    function: str
    access: str
    nodes: tuple[str, ...]
    followers_serve: bool


class Status(NodeRecord, frozen=True):
    """A node's response to a status request that was sent at `since_s`. It is polled, so a change appears late."""

    since_s: float
    role: str
    """The role that the node reported, such as ``"Leader"``. `Cluster.role` returns the same values."""
    term: int | None
    """None if unknown."""
    applied_index: int = 0
    digest: str = ""
    """Digest of the applied log; empty if not reported."""
    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    key: str = ""
    """In a sharded system, the key for which the node has this role."""


class View(msgspec.Struct, frozen=True, array_like=True):
    """One node's view of the cluster. A field is None if the node does not report it or the checks ignore it."""

    node: str
    members: tuple[str, ...] | None
    leader: str | None
    """Empty if the node names no leader."""


class ViewsPolled(Record, frozen=True):
    """The leader and members that each responding node reported to a poll begun at `since_s`.

    The views count as current until the next such record.
    """

    since_s: float
    views: tuple[View, ...]
    has_leader: bool = False
    advertised: tuple[tuple[str, str], ...] = ()
    """Pairs of a node and the leader to which it directs clients.

    Includes nodes without clients, which have no view.
    """

    def repeats(self, earlier: "ViewsPolled | None") -> bool:
        return earlier is not None and (earlier.views, earlier.advertised) == (self.views, self.advertised)


class LinksUsed(Record, frozen=True):
    """The bytes and connections on the links of nodes and applications since `since_s`. Idle links are left out."""

    since_s: float
    links: tuple[Activity, ...]


class Stack(msgspec.Struct, frozen=True, array_like=True):
    """A stack trace shared by `count` threads of a node."""

    frames: tuple[str, ...]
    """The innermost frames of the program's own code."""
    inside: str
    """The runtime function that the first frame called, such as a lock acquisition, or ""."""
    count: int


class DumpReason(StrEnum):
    """The reason for a dump of a node's stacks."""

    HEALTH = auto()
    """A baseline from a healthy node, for comparison with the other dumps."""
    OUTAGE = auto()
    STOP = auto()
    """The node has ignored a graceful stop."""
    COMMAND = auto()


class StacksDumped(NodeRecord, frozen=True):
    """A node's distinct stacks, and any `problem` that has prevented the dump or a part of it."""

    dump_reason: DumpReason
    stacks: tuple[Stack, ...] = ()
    file: str = ""
    """The whole dump, relative to the run's folder."""
    problem: str = ""


class StatusUnreadable(NodeRecord, frozen=True):
    """The record that a node's status queries fail from a bug in the client code, or work again if `reason` is ""."""

    reason: str


class Evicted(NodeRecord, frozen=True):
    """The record that the leader dropped a member without a request from the bench, or (`is_back`) lists it again."""

    is_back: bool = False

    @property
    def phrase(self) -> str:
        return "was a member again" if self.is_back else "had been removed, although the bench did not request it"


class StateDigest(NodeRecord, frozen=True):
    """The digest of a node's state at a log index, for systems that can hash a past state."""

    index: int
    digest: str


class DigestFailed(NodeRecord, frozen=True):
    """The first failure to fetch a node's state digest."""

    reason: str


class ReplicasCompared(Record, frozen=True):
    """The recovery phase has compared the own copies of these `nodes` with the cluster's data, from `since_s` on."""

    since_s: float
    nodes: tuple[str, ...]
    skipped: tuple[tuple[str, str], ...] = ()
    """Each node that could not be compared, with the reason."""
    config_mistake: str = ""
    """Why the system config's local read must be wrong, if it is."""


class ReplicasExcluded(Record, frozen=True):
    """The declaration that the own copies of some nodes are delayed, filtered or unreadable on purpose."""

    names: tuple[str, ...]
    """Nodes, roles of the system config, "leader" or "follower"."""


class Converged(Record, frozen=True):
    """Proof that these nodes have applied every write that was acknowledged before `since_s`."""

    since_s: float
    nodes: tuple[str, ...]

    @property
    def phrase(self) -> str:
        return f"saw {listed(self.nodes or ['nobody'])} converge"


class Logged(NodeRecord, frozen=True):
    """A node's log line that reports a panic or corruption, names an exception, or matches an `expected` pattern."""

    line: str
    panic: str = ""
    """For a panic, a failed assertion or a sanitizer's report: a regular expression for its message."""
    matches: tuple[str, ...] = ()
    """The patterns of `expected` that the whole line matches."""
    is_survived_exception: bool = False
    """Whether the line is a Python exception that is no crash, because it was caught or is a connection's error."""
    place: str = ""
    """For a Python exception, the program's innermost frame with its statement."""

    @property
    def phrase(self) -> str:
        return f"logged: {self.line}{self.where}"

    @property
    def where(self) -> str:
        return f", at {self.place}" if self.place else ""


class UnrecordedRequest(NodeRecord, frozen=True):
    """Under `up`, the first `spawn`, or request of a tool that did not become a step. Any key may then change."""


class UnrecordedResponse(Record, frozen=True):
    """The final response to request `number` of a client outside the bench. Until then, it may still take effect."""

    number: int
    is_refusal: bool = False


class KeysExposed(Record, frozen=True):
    """The test has a client of its own, which from now on may change these `keys` that the test has named."""

    keys: tuple[str, ...] = ()


class KeysShared(Record, frozen=True):
    """The declaration that other clients write the keys matching `patterns`. If empty, they write no further keys."""

    patterns: tuple[str, ...]
    are_own: bool = False
    """Whether the bench has released keys of its own, which the user never wrote or shared."""


class RecordingBegan(Record, frozen=True):
    """The record that a thread began to report its own requests with `Cluster.record`, under the number `client`."""

    client: int


class RecoveryBegan(Record, frozen=True):
    """The start of a recovery phase, after all faults are healed. Its clients are numbered from `first_client` on."""

    workload: str
    first_client: int
    lacks: tuple[str, ...] = ()
    """The capabilities that some recovery check needs, and that the cluster lacks."""
    precedes_restart: bool = False
    """Whether a restart of all nodes, and another recovery phase, are to follow."""
    functions: tuple[str, ...] = ()
    """The system's client functions for this kind of workload."""
    is_short: bool = False
    """Whether the phase only reads the data back, with a shorter deadline, because the run has already failed."""


class Probed(NodeRecord, frozen=True):
    """The record that the bench sent its own request as `client`, to test whether a silent cluster serves."""

    client: int
    since_s: float | None = None
    """The start of the test's call that was waiting meanwhile, such as a `Cluster.put`, if any."""

    phrase = "was sent a probe, because the bench saw no progress"


class BareMajority(Record, frozen=True):
    """The record that the bench paused all voters but the quorum `nodes` from `since_s` to `at_s`, and tried a write.

    An acknowledged write needed every one of `nodes`, which proves that each of them replicates.
    """

    since_s: float
    nodes: tuple[str, ...]

    @property
    def phrase(self) -> str:
        return f"had paused all but {listed(self.nodes)} for one write"


class RecoveryFailure(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The description of a cluster that did not recover in time after all faults were healed."""

    at_s: float
    reason: str
    nodes: tuple[str, ...] = ()
    details: tuple[str, ...] = ()
    is_about_views: bool = False
    """Whether the only problem was that the nodes disagreed about the members or the leader."""
    is_about_copy: bool = False
    """Whether the only problem was that a node's own copy stayed behind, or kept refusing reads."""


class RecoveryOutcome(StrEnum):
    """The outcome of waiting longer or restarting nodes when a cluster does not serve after all faults are healed."""

    SERVED_WITHOUT_DAMAGED_NODES = auto()
    SERVED_AFTER_LONGER_WAIT = auto()
    SERVED_AFTER_RESTART = auto()
    GAVE_UP_WITHOUT_RESTART = auto()
    """The system cannot restart its nodes, or the user has not asked for a diagnosis."""
    CUT_SHORT = auto()
    """The run had already failed, so the deadline was shorter. Missing it does not count as another outage."""
    RESTART_DID_NOT_HELP = auto()
    TIME_LIMIT = auto()
    """The run reached its time limit before the recovery phase had tried every step."""
    NO_MAJORITY = auto()
    """The bench itself kept too many nodes down, so it attempted no recovery."""
    DATA_IS_LOST = auto()
    """The nodes served, but the final reads waited for a write that was lost."""


class RecoveryFinished(Record, frozen=True):
    """The end of the recovery phase, which tests the cluster healed at `since_s`. `failure` is set if it was stuck."""

    since_s: float
    failure: RecoveryFailure | None = None
    outcome: RecoveryOutcome | None = None


# The bench itself


class UserCommand(Record, frozen=True):
    """A user's command or click at `since_s`, with the cluster's state then, for replaying an interactive run.

    The last record of a run only holds the final state. The state is empty unless the system has a single leader.
    """

    since_s: float
    commands: tuple[Command, ...] = ()
    leader: str | None = None
    """The leader that a majority follows."""
    claimants: tuple[str, ...] = ()
    """The running nodes that report themselves leader, or do not respond."""
    followers: tuple[str, ...] = ()
    has_converged: bool = False
    request_number: int | None = None
    """For another client's request, which is recorded on arrival, the number of its `UnrecordedResponse`."""


class Bypassed(Record, frozen=True):
    """The record of traffic that did not pass through the link's proxy, so that network faults could not affect it."""

    link: Link
    detail: str

    @property
    def phrase(self) -> str:
        return f"saw traffic bypass {self.link}: {self.detail}"


class HalfClosed(Record, frozen=True):
    """The record that a link's source half-closed a TCP connection, so the proxy dropped any outstanding response."""

    link: Link

    @property
    def effect(self) -> str:
        event = f"{self.link.source} half-closed a connection to {self.link.target}, as some runtimes do at every close"
        return f"{event}; if it still expected a response, the bench's proxy dropped that response"


class BenchFailed(Record, frozen=True):
    detail: str

    @property
    def phrase(self) -> str:
        return f"failed: {self.detail}"


class BenchFroze(Record, frozen=True):
    """The end of a period from `since_s` that counts towards no deadline. This is not a failure.

    The bench did not run, as after Ctrl-Z, or it waited for a debugger.
    """

    since_s: float
    lasted_s: float
    """Its real length. The run's clock stands still while the machine is suspended."""
    held: tuple[str, ...] = ()
    """The nodes and applications that a debugger held meanwhile, and "the test" if it held that."""

    @property
    def phrase(self) -> str:
        if self.held:
            cause = f"waited {self.lasted_s:.1f} s for a debugger that held {listed(self.held)}"
        else:
            cause = f"froze for {self.lasted_s:.1f} s"
        return f"{cause}, which does not count towards deadlines"


class NoPacketDrops(Record, frozen=True):
    """A notice that the bench cannot drop packets on this machine, and falls back to Toxiproxy's toxics."""

    reason: str

    @property
    def effect(self) -> str:
        return f"cuts work here by stalling the proxy, and no fault drops packets: {self.reason}"


class Overloaded(Record, frozen=True):
    load_per_core: float


class PortTaken(NodeRecord, frozen=True):
    """The start of a node while another `program` listened on its port."""

    address: str
    program: str

    @property
    def phrase(self) -> str:
        return f"lost its port {self.address} to {self.program}"


class Remark(Record, frozen=True):
    """A free-text note. No check reads it."""

    words: str

    @property
    def phrase(self) -> str:
        return self.words


class ScenarioFailed(Record, frozen=True):
    """An exception in the scenario, which ends the faults of its open ``with`` blocks."""

    phrase = "ended all faults after an error in the scenario"


class ScenarioEnded(Record, frozen=True):
    """The end of the scenario. Later records belong to the bench's cleanup."""


def _concrete(kind: type[Record]) -> Any:
    """Return the union type of all descendants of `kind` that have no subclasses, or `kind` itself if it has none."""
    subclasses = kind.__subclasses__()
    if not subclasses:
        return kind
    return functools.reduce(operator.or_, map(_concrete, subclasses))


AnyRecord = _concrete(Record)
R = TypeVar("R", bound=Record)
FREQUENT = (
    Status,
    LinksUsed,
    StateDigest,
    Logged,
    DiskFailed,
    UnrecordedResponse,
    Overloaded,
    UserCommand,
)
"""The records whose number grows with the time or with the requests, even without faults."""


class Timeline(list[Record]):
    """The records of a run in progress. `clock` returns the seconds since its start. Thread-safe."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.clock = clock
        self.listeners: list[Callable[[Record], None]] = []

    def record(self, record: Record) -> None:
        self.append(record)
        for listener in self.listeners:
            listener(record)

    def __iter__(self) -> Iterator[Record]:
        return iter(self.copy())  # `discard_before` would make a reader in another thread skip records.

    def since(self, at_s: float) -> list[Record]:
        """Return the records whose time is `at_s` or later. A list index would not survive `discard_before`."""
        return [record for record in self if record.at_s >= at_s]

    def discard_before(self, at_s: float) -> None:
        """Free memory: drop routine records, such as polls, before `at_s`. Keep each node's last status per role."""
        records = self.copy()
        earlier = (status for status in select(records, Status) if status.at_s < at_s)
        last_statuses = {(status.node, status.role): status for status in earlier}

        def is_kept(record: Record) -> bool:
            if record.at_s >= at_s or not isinstance(record, FREQUENT):
                return True
            return isinstance(record, Status) and record is last_statuses[record.node, record.role]

        self[: len(records)] = list(filter(is_kept, records))


def select(timeline: Iterable[Record], kind: type[R]) -> Iterator[R]:
    """Yield the records that are instances of `kind`, in order."""
    # With the metaclass of msgspec, `isinstance` looks this method up again for each record, which is slow.
    return cast("Iterator[R]", filter(kind.__instancecheck__, timeline))


def watched_keys(timeline: Iterable[Record]) -> list[str]:
    """Return one key of each watched shard. The result is empty without shards."""
    return [key for found in select(timeline, ShardsFound) for key in found.keys]
