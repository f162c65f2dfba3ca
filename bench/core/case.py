"""Cases: all the inputs of a run, in one editable JSON file.

A case runs on one cluster. It has a system, settings, a workload and one body: a fault schedule
(`bench.cluster.nemesis`), rounds (`bench.scenarios.rounds`) or the steps of an interactive run
(`bench.scenarios.steps`). A simulated run is reproducible to the byte; a live run only as far as the machine allows.
"""

from __future__ import annotations

from functools import cache
from typing import Annotated, Any, ClassVar, NamedTuple, get_args

import msgspec

from bench.core.body import Body, ClusterSize, NodeNames
from bench.core.build import Build
from bench.core.encodings import decode
from bench.core.operations import AdminRequest
from bench.core.schedule import MAX_FAULTS, AnyAction, Schedule
from bench.core.steps import Spawn, Step, Steps
from bench.core.violation import StoredViolation
from faults.arguments import convert_fields
from faults.disk.data_loss import DiskModel
from faults.errors import UserError
from faults.kinds import Damage
from faults.kinds.base import Name
from faults.links import Mode

VERSION = 3
BUILD_FIELDS = ("build", "measured_on")
MAX_ENTRIES = {"round": 100_000, "step": 100_000, "fault": MAX_FAULTS}
"""The most entries that one run executes, including repetitions. A stored run with a longer case still opens."""

VALID_VALUES = {
    "kind": ["schedule", "rounds", "steps"],
    "fault": [kind.__name__ for kind in get_args(AnyAction)],
    "ask": [kind.__name__.lower() for kind in get_args(AdminRequest)],
    "step": [kind.__name__ for kind in get_args(Step)],
    "mode": list(Mode),
    "damage": list(Damage),
}
"""The values that an error message lists, by the name of the field."""

PositiveSeconds = Annotated[float, msgspec.Meta(gt=0, le=86_400)]
TimeoutScale = Annotated[float, msgspec.Meta(ge=0.01, le=100)]
Count = Annotated[int, msgspec.Meta(ge=1, le=2**31)]
Writers = Annotated[int, msgspec.Meta(ge=1, le=64)]
ValueBytes = Annotated[int, msgspec.Meta(ge=0, le=100_000)]

UP_DEADLINE_S = 60.0
"""Databases can start slowly, especially on a busy machine."""
OUTAGE_AFTER_S = 10.0


class Timings(NamedTuple):
    """The heartbeat, election and lease timeouts of a timing profile such as "tight", in seconds."""

    heartbeat_timeout_s: float
    election_timeout_s: float
    leader_lease_timeout_s: float

    @property
    def outage_after_s(self) -> float:
        """The seconds without service that count as an outage: ten election timeouts, but at least 5 s.

        A busy machine or a real disk can be that slow.
        """
        return max(10 * self.election_timeout_s, 5.0)

    def __str__(self) -> str:
        return "/".join(map(format_duration, self))


def format_duration(seconds: float) -> str:
    return f"{seconds:g}s" if seconds >= 1 else f"{seconds * 1000:g}ms"


PROFILES = {
    "default": Timings(1, 1, 0.5),
    "low-latency": Timings(0.5, 1, 0.25),
    "high-latency": Timings(2, 2, 1),
    "tight": Timings(0.1, 0.1, 0.05),
}
"""Named sets of timeouts. `tight` has the shortest timeouts that keep a stable leader on an idle machine."""


class NodeSettings(msgspec.Struct, omit_defaults=True, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Node tuning parameters, for `Settings.node`. Immutable; all arguments are keywords.

    The bundled node honours all fields. Any other system honours those that its system config uses, as in
    ``{settings.snapshot_threshold}``, and its runs store no others. A name that ends in ``_s`` is in seconds.

    Raises UserError for a value of the wrong type or range, and for timeouts that rule out a stable leader. They must
    satisfy ``election_timeout_s >= heartbeat_timeout_s >= leader_lease_timeout_s > heartbeat_timeout_s / 10``.
    In a pytest test, the profile sets these three, unless one of them differs from its default.
    """

    heartbeat_timeout_s: PositiveSeconds = 1.0
    """A follower suspects its leader after this long without contact."""
    election_timeout_s: PositiveSeconds = 1.0
    """An election times out after a random time between this and twice this."""
    leader_lease_timeout_s: PositiveSeconds | None = None
    """A lease lasts this long after a request that a majority acknowledged. None is half the heartbeat timeout."""
    commit_timeout_s: PositiveSeconds = 0.05
    """A leader sends a new commit index within this time, even if it has nothing else to send."""

    # Batching and flow control
    entries_per_message: Count = 64
    bytes_per_message: Count = 256 * 1024
    entries_in_flight: Count = 8192
    bytes_in_flight: Count = 1024 * 1024
    entries_applied_at_once: Count = 128
    snapshot_chunk_bytes: Count = 128 * 1024
    snapshot_bytes_in_flight: Count = 512 * 1024
    unanswered_bytes: Count = 1024 * 1024
    """Unacknowledged bytes per link above which messages are queued. One message may always be in flight."""
    waiting_messages: Count = 1024
    """Queue length per link above which messages are dropped."""

    snapshot_interval_s: PositiveSeconds = 120.0
    """A node takes a snapshot after this time, even if it has fewer new entries than `snapshot_threshold`."""
    snapshot_threshold: Count = 8192
    """A snapshot is taken after this many entries."""
    trailing_logs: Annotated[int, msgspec.Meta(ge=0, le=2**31)] = 10240
    """Number of log entries kept behind a snapshot."""

    # Simulation only: real processes start as fast as they can, and share one clock
    clock_spread: Annotated[float, msgspec.Meta(ge=0, le=0.5)] = 0.02
    """Maximum relative drift of a node's clock."""
    start_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0.3
    """Minimum startup time of a node; the maximum is twice that."""

    def __post_init__(self) -> None:
        convert_fields(self)
        heartbeat_s, election_s, lease_s = self.timings
        if not election_s >= heartbeat_s >= lease_s:
            raise UserError("election_timeout_s >= heartbeat_timeout_s >= leader_lease_timeout_s must hold")
        if lease_s <= heartbeat_s / 10:
            # The heartbeat interval is a tenth of the timeout, so the lease would expire between heartbeats.
            raise UserError(
                "leader_lease_timeout_s must be more than a tenth of heartbeat_timeout_s, or every lease expires"
            )

    @property
    def timings(self) -> Timings:
        """The heartbeat, election and leader lease timeouts."""
        lease_s = self.leader_lease_timeout_s or self.heartbeat_timeout_s / 2
        return Timings(self.heartbeat_timeout_s, self.election_timeout_s, lease_s)


class Settings(msgspec.Struct, omit_defaults=True, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The configuration of a cluster's clients, deadlines and nodes. Immutable; all arguments are keywords.

    A name that ends in ``_s`` is in seconds. Raises UserError for a value of the wrong type or range.

    Example::

        Settings(client_timeout_s=2, outage_after_s=30, node=NodeSettings(snapshot_threshold=100))
    """

    client_timeout_s: PositiveSeconds = 8.0
    """A request without a response ends as UNKNOWN after this time. `timeout_scale` does not extend it."""
    outage_after_s: PositiveSeconds = OUTAGE_AFTER_S
    """A healthy majority must elect a leader and serve a client within this time, times the `timeout_scale`."""
    timeout_scale: TimeoutScale = 1.0
    """The multiplier for every cluster deadline: to start, elect a leader, converge and serve again.

    A value below 1 shortens only the time after which missing service counts as an outage, or missing data as a loss.
    """
    disk: DiskModel | None = None
    """The model for a power loss of a live node. None means ``"ext4"``."""
    node: NodeSettings = NodeSettings()
    """The timeouts, limits and compaction of the nodes."""

    def __post_init__(self) -> None:
        convert_fields(self)
        if self.outage_after_s < 5 * self.node.timings.election_timeout_s:
            raise UserError("outage_after_s is too short: an election would be an outage; allow 5 election timeouts")

    @property
    def deadline_s(self) -> float:
        """The seconds without service that count as an outage: `outage_after_s` times the `timeout_scale`."""
        return self.outage_after_s * self.timeout_scale

    @property
    def wait_factor(self) -> float:
        """The multiplier for every wait and time limit: the timeout scale, but at least 1."""
        return max(1, self.timeout_scale)

    def with_timeout_scale(self, timeout_scale: float | None) -> Settings:
        """Return a copy with this `timeout_scale`. None keeps the current one."""
        return msgspec.structs.replace(self, timeout_scale=timeout_scale or self.timeout_scale)

    def with_disk(self, disk: DiskModel | None) -> Settings:
        """Return a copy with this `disk` model. None keeps the current one."""
        return msgspec.structs.replace(self, disk=disk or self.disk)

    def with_profile(self, name: str) -> Settings:
        """Return a copy with the timeouts of a profile: "default", "low-latency", "high-latency" or "tight".

        The profile also sets `outage_after_s`, unless that differs from its default. Raises KeyError for an unknown
        `name`.
        """
        profile = PROFILES[name]
        node = msgspec.structs.replace(
            self.node,
            heartbeat_timeout_s=profile.heartbeat_timeout_s,
            election_timeout_s=profile.election_timeout_s,
            leader_lease_timeout_s=None,
        )
        outage_after_s = profile.outage_after_s if self.outage_after_s == OUTAGE_AFTER_S else self.outage_after_s
        return msgspec.structs.replace(self, outage_after_s=outage_after_s, node=node)


_fields_of = cache(msgspec.structs.fields)  # It evaluates all annotations of the class.


def changed_fields(value: msgspec.Struct) -> dict[str, Any]:
    """Return the fields that differ from their defaults, by name. Unlike `omit_defaults`, it compares by value."""
    kind: type = type(value)
    fields = _fields_of(kind)
    return {field.name: getattr(value, field.name) for field in fields if getattr(value, field.name) != field.default}


class Plan(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The specification of a cluster: its system, nodes, settings and seed."""

    nodes: tuple[Name, ...]
    """All nodes to start, including non-members."""
    members: tuple[Name, ...]
    """The initial configuration, bootstrapped by its first node. Other nodes can join later."""
    settings: Settings = Settings()
    seed: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0
    """Seed for all the randomness that the bench controls."""
    system: str = "konsul"
    """The text of a `bench.systems.spec.SystemSpec`."""
    seeded_bug: str | None = None

    @property
    def spares(self) -> tuple[str, ...]:
        return tuple(node for node in self.nodes if node not in self.members)


class PlannedRound(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A round's `name` and the `seed` for its random choices, as listed in a case or passed to `run_rounds`."""

    name: str
    seed: int = 0
    point: str = ""
    """A wildcard pattern for the syscall at the round's crash point, if any. By default the round chooses one.

    For a sweep, this is one step, such as ``"sync state.db #2"``. By default a sweep runs all its steps.
    """
    modifier: str = ""
    """The name of an event before, during or after the round, such as ``"then_restart"``. The default is none."""

    def __post_init__(self) -> None:
        convert_fields(self)

    @property
    def pair(self) -> str:
        """The round's name and any modifier (an extra event around the round), as in "power_loss + after_restart"."""
        return f"{self.name} + {self.modifier}" if self.modifier else self.name

    def __str__(self) -> str:
        return f"{self.pair} at `{self.point}`" if self.point else self.pair


class LoadSize(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The size of the background workload: the writer count (at least one per node) and the bytes per large value."""

    writers: Writers = 6
    value_bytes: ValueBytes = 600


class Rounds(Body, frozen=True, kw_only=True):
    """A list of rounds (short fault scenarios) that run in order under one background workload."""

    nodes: ClusterSize = 3
    load: LoadSize = LoadSize()
    left_out: tuple[str, ...] = ()
    """The kinds of faults that no round may inject. A round that needs one of them is run without it."""
    repeat: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 1
    """The number of times that the rounds are run, unless a violation ends the run earlier."""
    rounds: Annotated[tuple[PlannedRound, ...], msgspec.Meta(min_length=1)]

    ENTRY: ClassVar[str] = "round"

    @property
    def names(self) -> NodeNames:
        return NodeNames.numbered(self.nodes)

    def repeated(self, times: int) -> Rounds:
        return msgspec.structs.replace(self, repeat=times)


class Case(msgspec.Struct, frozen=True, kw_only=True, tag_field="version", tag=VERSION, forbid_unknown_fields=True):
    """All the inputs of a run."""

    system: str = "konsul"
    seeded_bug: str | None = None
    seed: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0
    workload: str = "mixed"
    """A key of `bench.workloads.WORKLOADS`."""
    settings: Settings = Settings()
    body: Schedule | Rounds | Steps
    violation: StoredViolation | None = None
    """The violation that a live case reproduces. It does not affect the run."""
    known: str | None = None
    """A free note that marks the violation as a known finding (`bench.replays.known`)."""
    found: Case | None = None
    """The case from which this one was shrunk. To run it, use `original`."""
    build: Build | None = None
    """The build on which the violation was found. Passes on it are no fix."""
    measured_on: Build | None = None
    """The build on which its rate was measured, if that is another one."""

    @property
    def original(self) -> Case | None:
        """The case from before shrinking, on this case's system, timeout scale and disk model. None if not shrunk."""
        if self.found is None or self.found.violation is None:
            return None
        found = msgspec.structs.replace(self.found, system=self.system, seeded_bug=self.seeded_bug, found=None)
        return found.with_timeout_scale(self.settings.timeout_scale).with_disk(self.settings.disk)

    def shrunk_from(self, larger: Case) -> Case:
        """Return a copy that records its origin before shrinking, so that a fix can be verified on both cases.

        The origin is `larger`, or its own origin if it was shrunk too. It is omitted if shrinking changed nothing.
        """
        found = larger.found or larger
        is_same = found.body == self.body and found.plan == self.plan
        found = msgspec.structs.replace(found, build=None, measured_on=None)
        shrunk = msgspec.structs.replace(self, found=None if is_same else found, build=larger.build, measured_on=None)
        return shrunk.failed_on(self.measured_on or self.build)

    def failed_on(self, build: Build | None) -> Case:
        """Return a copy that records the build on which its violation has just occurred, if that is known."""
        if build is None:
            return self
        first = self.build or build
        return msgspec.structs.replace(self, build=first, measured_on=None if build == first else build)

    @property
    def plan(self) -> Plan:
        names = self.body.names
        return Plan(
            nodes=names.nodes,
            members=names.members,
            settings=self.settings,
            seed=self.seed,
            system=self.system,
            seeded_bug=self.seeded_bug,
        )

    @property
    def schedule(self) -> Schedule:
        """The case's fault schedule. Raises UserError if the case has rounds or recorded steps instead."""
        if not isinstance(self.body, Schedule):
            raise UserError(
                f"cannot use a case of {self.body.ENTRY}s as a schedule; shrink it with the bench's command `shrink`"
            )
        return self.body

    @property
    def applications(self) -> tuple[str, ...]:
        """The names of the user's applications that the case's recorded steps start.

        A case with applications can generate a test, but cannot be replayed.
        """
        return tuple(dict.fromkeys(step.name for step in self.body.entries if isinstance(step, Spawn)))

    def on(self, system: str) -> Case:
        """Return a copy of the case that runs on `system`, such as "etcd"."""
        return msgspec.structs.replace(self, system=system)

    def with_body(self, **changes: Any) -> Case:
        """Return a copy with other values in these fields of the body. Raises UserError if they are inconsistent."""
        return msgspec.structs.replace(self, body=msgspec.structs.replace(self.body, **changes))

    def with_violation(self, violation: StoredViolation | None) -> Case:
        """Return a copy with this violation. It is not `known`. Without a violation, it has no builds either."""
        if violation is None:
            return msgspec.structs.replace(self, violation=None, known=None, build=None, measured_on=None)
        return msgspec.structs.replace(self, violation=violation, known=None)

    def with_timeout_scale(self, timeout_scale: float | None) -> Case:
        return msgspec.structs.replace(self, settings=self.settings.with_timeout_scale(timeout_scale))

    def with_disk(self, disk: DiskModel | None) -> Case:
        return msgspec.structs.replace(self, settings=self.settings.with_disk(disk))

    def repeated(self, times: int) -> Case:
        return msgspec.structs.replace(self, body=self.body.repeated(times))

    def to_json(self) -> bytes:
        """Return JSON with one round, step or fault per line, and only the settings that differ from their defaults."""
        fields = msgspec.to_builtins(self)
        own_lines = ("known", "violation", "settings", "body", "found", *BUILD_FIELDS)
        head = {name: value for name, value in fields.items() if name not in own_lines and value is not None}
        start = msgspec.json.encode(head).removesuffix(b"}")
        if self.known is not None:
            start += b',\n"known": %s' % msgspec.json.encode(self.known)
        if self.violation:
            start += b',\n"violation": %s' % msgspec.json.encode(self.violation)
        settings = changed_fields(self.settings)
        if "node" in settings:
            settings["node"] = changed_fields(self.settings.node)
        text = b'%s,\n"settings": %s,\n"body": %s' % (start, msgspec.json.encode(settings), self.body.to_json())
        if self.found:
            text += b',\n"found": %s' % self.found.to_json().rstrip()
        for name in BUILD_FIELDS:
            if fields[name]:
                text += b',\n"%s": %s' % (name.encode(), msgspec.json.encode(fields[name]))
        return text + b"}\n"

    @classmethod
    def from_json(cls, data: bytes) -> Case:
        """Parse a case. Raises UserError for invalid JSON, an invalid field or another version of the format."""
        try:
            fields = msgspec.json.decode(decode(data), type=dict[str, Any])
            _require_version(fields.get("version"))
            _refuse_misplaced_fields(fields)
            return msgspec.convert(fields, cls)
        except msgspec.ValidationError as error:
            raise UserError(_explain(error)) from error
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise UserError(f"invalid JSON: {error}") from error
        except RecursionError as error:
            raise UserError("the JSON is nested too deeply") from error


class _EntryOutline(msgspec.Struct, gc=False):
    pass


class _BodyOutline(msgspec.Struct):
    rounds: list[_EntryOutline] = []
    steps: list[_EntryOutline] = []
    faults: list[_EntryOutline] = []
    repeat: int = 1


class _Outline(msgspec.Struct):
    """A case without the content of its entries, which takes far more time and memory to decode."""

    body: _BodyOutline = msgspec.field(default_factory=_BodyOutline)
    found: _Outline | None = None


def refuse_long_case(data: bytes) -> None:
    """Raise UserError if a case's JSON has too many entries to run. Other errors are left to `Case.from_json`."""
    try:
        case = msgspec.json.decode(decode(data), type=_Outline)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return
    if case.found and case.found.found:
        raise UserError("'found' has a 'found' of its own, which never runs; delete the inner one")
    for body in (case.body, case.found.body) if case.found else (case.body,):
        refuse_too_many("round", len(body.rounds), body.repeat)
        refuse_too_many("step", len(body.steps))
        refuse_too_many("fault", len(body.faults))


def refuse_too_many(entry: str, count: int, repeat: int = 1) -> None:
    """Raise UserError if a run would execute more than `MAX_ENTRIES` of this `entry`, such as "round"."""
    total = count * max(1, repeat)
    if total > MAX_ENTRIES[entry]:
        advice = "repeat them less often" if count <= MAX_ENTRIES[entry] else "split the case"
        raise UserError(f"cannot run {total:,} {entry}s: the limit is {MAX_ENTRIES[entry]:,} in a run; {advice}")


def _require_version(version: object) -> None:
    if version != VERSION:
        found = "no version" if version is None else f"version {version!r}"
        advice = "rewrite it as docs/reference/cases.md shows, or use the release that wrote it"
        raise UserError(f"cannot read a case with {found}: this program reads version {VERSION}; {advice}")


def _refuse_misplaced_fields(case: dict[str, Any]) -> None:
    """Raise UserError if a case's JSON has a field outside "body", or in the wrong body, as "steps" among rounds."""
    body = case.get("body")
    kinds = {kind.__name__.lower(): kind.__struct_fields__ for kind in (Schedule, Rounds, Steps)}
    if not isinstance(body, dict) or str(body.get("kind")) not in kinds:
        return
    own = kinds[body["kind"]]
    for name in dict.fromkeys(name for names in kinds.values() for name in names):
        if name not in own and (name in body or name in case):
            raise UserError(f"a body of the kind {body['kind']!r} has no field {name!r}; there are {', '.join(own)}")
        if name in case:
            raise UserError(f"the field {name!r} is in the wrong place; move it into 'body'")


def _explain(error: msgspec.ValidationError) -> str:
    """Return msgspec's message with the location first, and with any valid values from `VALID_VALUES`."""
    problem, _, place = str(error).partition(" - at `$.")
    place = place.rstrip("`")
    if not place:
        return problem
    _, _, field = place.rpartition(".")
    if problem.startswith("Invalid ") and field in VALID_VALUES:
        return f"at {place}: {problem}; there are {', '.join(VALID_VALUES[field])}"
    return f"at {place}: {problem}"
