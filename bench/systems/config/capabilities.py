"""The keys and functions that each capability requires."""

import itertools
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol

from bench.core.capabilities import NEEDS_INTERCEPTOR, STOPS
from bench.systems.config.schema import SystemConfig
from bench.systems.protocol import MissingCapability
from bench.workloads import FUNCTIONS
from faults.phrases import listed


class CapabilitySource(Protocol):
    """The parts of a `Definition` that decide its capabilities."""

    config: SystemConfig
    guarantees: Mapping[str, str]

    @property
    def functions(self) -> Collection[str]: ...
    @property
    def covered(self) -> set[str]: ...
    @property
    def is_sharded(self) -> bool: ...


class Requirement(NamedTuple):
    enables: tuple[str, ...]
    advice: str
    """The message if the requirement is not met."""
    is_met: Callable[[CapabilitySource], object] = lambda _: False
    change: str = ""
    """The change to the system config that meets the requirement. Empty if that depends on the system's design."""


def _keys(names: str, capability: str, subject: str, change: str = "") -> Requirement:
    """Return the rule that `capability` needs all `names`: space-separated config keys, functions or status fields.

    The error message names `subject` as missing, and suggests `change`.
    """
    keys = names.split()
    advice = f"the system config does not cover {subject}"
    return Requirement(
        (capability,),
        f"{advice}; {change}" if change else advice,
        lambda definition: definition.covered.issuperset(keys),
        change,
    )


def _actions(names: str, capability: str, subject: str) -> Iterator[Requirement]:
    """Yield the rules that `capability` needs all actions in the space-separated `names`.

    There is one rule per subset, largest first, so that the error about `subject` names only the missing actions.
    """
    actions = names.split()

    def row_for(missing: Sequence[str]) -> Requirement:
        functions = f"the functions {listed(missing)}" if len(missing) > 1 else f"a function {missing[0]}"
        tables = listed([f"[{name}]" for name in missing])
        row = _keys(names, capability, subject, f"add {tables}, or {functions}")
        return row._replace(is_met=lambda definition: definition.covered.intersection(missing))

    for size in range(len(actions), 0, -1):
        yield from map(row_for, itertools.combinations(actions, size))


def _request(name: str) -> Requirement:
    """Return the rule that the request `name` needs an HTTP template or a client function."""
    table = f"[{name}] for HTTP, or " if hasattr(SystemConfig, name) else ""
    change = f"add {table}a function {name} in a client file"

    def is_met(definition: CapabilitySource) -> bool:
        return name in definition.config.http_requests or name in definition.functions

    return Requirement((name,), f"the system config does not cover {name}; {change}", is_met, change)


def _has_only_commands(definition: CapabilitySource) -> bool:
    """Return whether the config has no client file, `put`, action or `ready`, so that no setup must be awaited."""
    config = definition.config
    return not (config.client or config.put or config.actions or config.ready)


def _may_drop_peers(definition: CapabilitySource) -> bool:
    """Return whether nodes may evict unreachable peers. Leader-based stores usually have a fixed membership."""
    if definition.config.forgets_after:
        return bool(definition.covered & {"members", "leader"})
    has_workload = bool(definition.covered.intersection((*FUNCTIONS, "generator")))
    return "members" in definition.covered and not (has_workload and "leader" in definition.covered)


_LEADER = _keys("leader", "leader", "finding the leader", "add [leader], or leader() in a client file")

REQUIREMENTS = (
    Requirement(
        ("bootstrap_faults",),
        "no fault begins before the cluster is ready",
        _has_only_commands,
    ),
    Requirement(
        ("self_bootstrap",),
        "the system config has `init` or roles, whose setup may need a healthy network",
        lambda definition: definition.covered.isdisjoint(("init", "roles")),
    ),
    Requirement(
        ("linearizable_writes", "strong_consistency"),
        'the system config has consistency = "eventual"',
        lambda definition: definition.guarantees.get("consistency") != "eventual",
    ),
    Requirement(
        ("strong_consistency",),
        'the system config has consistency = "linearizable-writes"',
        lambda definition: definition.guarantees.get("consistency") != "linearizable-writes",
    ),
    Requirement(
        ("eventual_consistency",),
        'the system config lacks consistency = "eventual"',
        lambda definition: definition.guarantees.get("consistency") in ("eventual", "linearizable-writes"),
    ),
    Requirement(
        ("lease",),
        'the system config lacks leaders = "one-at-a-time"',
        lambda definition: definition.guarantees.get("leaders") == "one-at-a-time",
    ),
    Requirement(
        ("packet_loss",),
        'no port is for datagrams; if nodes send any, mark it "peers over udp" in [ports]',
        lambda definition: definition.config.udp_ports,
    ),
    Requirement(
        ("one_leader", "identical_nodes", "terms", "applied_index", "damaged_file"),
        "the system has a leader per shard",
        lambda definition: not definition.is_sharded,
    ),
    Requirement(
        ("identical_nodes", "join", "leave"),
        "the system config has roles",
        lambda definition: not definition.config.roles,
    ),
    Requirement(
        ("damaged_file",),
        "a role with fewer than three nodes has no minority",
        lambda definition: all(role.count >= 3 for role in definition.config.roles.values()),
    ),
    Requirement(
        ("running_spares",),
        "a node cannot run before it is a member",
        lambda definition: definition.config.join_arguments is None,
    ),
    Requirement(
        tuple(sorted({*NEEDS_INTERCEPTOR, *STOPS, "upgrades"} - {"kill"})),  # A killed node can stay down.
        "the system config lists restart as unsupported",
        lambda definition: "restart" not in definition.config.unsupported,
    ),
    Requirement(
        ("terms", "join", "leave", "transfer"),
        "the system config lists leader as unsupported",
        lambda definition: "leader" not in definition.config.unsupported,
    ),
    *map(_request, FUNCTIONS),
    _LEADER._replace(advice=f'{_LEADER.advice}, or unsupported = ["leader"] if there is none'),
    _keys("members", "members", "the members", "add [members] or a function members"),
    Requirement(
        ("drops_peers",),
        "if nodes give up a silent peer, report their views, and add forgets_after = SECONDS",
        _may_drop_peers,
    ),
    _keys("term", "terms", "terms", "add term to [leader]"),
    _keys(
        "last_index commit_index applied_index get_all",
        "applied_index",
        "the applied index",
        "add the three indexes to [status], and a function get_all",
    ),
    _keys("snapshot_index", "snapshot_index", "the snapshot index", "add snapshot_index to [status]"),
    *_actions("join members leader", "join", "adding nodes"),
    *_actions("leave members leader", "leave", "removing nodes"),
    *_actions("transfer leader", "transfer", "leadership transfer"),
    _keys(
        "operations", "perform", "operators' actions, such as a compaction", "add [operations.NAME] for an admin action"
    ),
    _keys("snapshot", "snapshot", "taking snapshots", "add [snapshot] or a function snapshot"),
    _keys("konsul_metrics", "prometheus", "Konsul's metrics, which the alerts need"),
    _keys("data_files", "lost_files", "data files", "add data_files"),
    Requirement(("traces",), "it writes no trace, so only black-box checks apply"),
    Requirement(("seeded_bugs",), "only the bundled node has seeded bugs"),
    Requirement(("deduplication",), "the system config does not cover idempotent retries"),
)
"""A capability needs every row that names it. The first unmet row gives the advice."""


def find_obstacle(definition: CapabilitySource, *needs: str) -> MissingCapability | None:
    """Return why the system config lacks the first unsupported capability in `needs`, or None if it has all."""
    for need in needs:
        if need in definition.config.unsupported:
            return MissingCapability(f"the system config lists {need} as unsupported")
        for row in REQUIREMENTS:
            if need in row.enables and not row.is_met(definition):
                return MissingCapability(row.advice, row.change)
    return None
