"""The rules for which capabilities (such as membership changes) a system config has, and how to add missing ones."""

from collections.abc import Collection, Iterator, Mapping
from typing import Protocol

from bench.core.capabilities import NEEDS_INTERCEPTOR, STOPS
from bench.systems.config.schema import SystemConfig
from bench.systems.protocol import MissingCapability
from bench.workloads import FUNCTIONS
from faults.phrases import listed

NEEDS_ONE_SHARD = ("one_leader", "identical_nodes", "terms", "applied_index", "damaged_file")
NEEDED_ACTIONS = {
    "join": ("adding nodes", ["join", "members", "leader"]),
    "leave": ("removing nodes", ["leave", "members", "leader"]),
    "transfer": ("leadership transfer", ["transfer", "leader"]),
}
"""For each capability, its name in messages and the actions that it needs."""
NEEDED_KEYS = {
    "leader": ("finding the leader", ["leader"], "add [leader], or leader() in a client file"),
    "members": ("the members", ["members"], "add [members] or a function members"),
    "terms": ("terms", ["term"], "add term to [leader]"),
    "applied_index": (
        "the applied index",
        ["last_index", "commit_index", "applied_index", "get_all"],
        "add the three indexes to [status], and a function get_all",
    ),
    "snapshot_index": ("the snapshot index", ["snapshot_index"], "add snapshot_index to [status]"),
    "perform": (
        "admin operations, such as a compaction",
        ["operations"],
        "add [operations.NAME] for an admin action",
    ),
    "snapshot": ("taking snapshots", ["snapshot"], "add [snapshot] or a function snapshot"),
    "prometheus": ("Konsul's metrics, which the alerts need", ["konsul_metrics"], ""),
    "lost_files": ("data files", ["data_files"], "add data_files"),
}
"""For each capability, its name in messages, the keys, functions or status fields that it needs, and the advice."""


class CapabilitySource(Protocol):
    """The parts of a `Definition` that decide its capabilities."""

    config: SystemConfig
    guarantees: Mapping[str, str]

    @property
    def functions(self) -> Collection[str]: ...
    @property
    def defined_names(self) -> set[str]: ...
    @property
    def is_sharded(self) -> bool: ...


def find_missing_capability(definition: CapabilitySource, need: str) -> MissingCapability | None:
    """Return why the system lacks the capability `need`, or None if it has it. Loads the client file only if needed."""
    if need in definition.config.unsupported:
        return MissingCapability(f"the system config lists {need} as unsupported")
    if need in NEEDS_ONE_SHARD and definition.is_sharded:
        return MissingCapability("the system has a leader per shard")
    if need == "self_bootstrap" and definition.defined_names & {"init", "roles"}:
        return MissingCapability("the system config has `init` or roles, whose setup may need a healthy network")
    if need == "drops_peers" and not _may_drop_peers(definition):
        return MissingCapability("if nodes evict an unreachable peer, add [members] and forgets_after = SECONDS")
    for capabilities, reason in ruled_out(definition.config, definition.guarantees):
        if need in capabilities:
            return MissingCapability(reason)
    return _find_omission(definition, need)


def ruled_out(config: SystemConfig, guarantees: Mapping[str, str]) -> Iterator[tuple[Collection[str], str]]:
    """Yield each group of capabilities that the system's design rules out, with the reason."""
    if config.client or config.put or config.actions or config.ready:
        yield ["bootstrap_faults"], "the bench must set up this system before the first fault"
    if guarantees.get("consistency") == "eventual":
        yield ["linearizable_writes", "strong_consistency"], 'the system config has consistency = "eventual"'
    elif guarantees.get("consistency") == "linearizable-writes":
        yield ["strong_consistency"], 'the system config has consistency = "linearizable-writes"'
    else:
        yield ["eventual_consistency"], 'the system config lacks consistency = "eventual"'
    if guarantees.get("leaders") != "one-at-a-time":
        yield ["lease"], 'the system config lacks leaders = "one-at-a-time"'
    if not config.udp_ports:
        yield ["packet_loss"], 'no port is for datagrams; if nodes send any, mark it "peers over udp" in [ports]'
    if config.roles:
        yield ["identical_nodes", "join", "leave"], "the system config has roles"
    if any(role.count < 3 for role in config.roles.values()):
        yield ["damaged_file"], "a role with fewer than three nodes has no minority"
    if config.join_arguments is not None:
        yield ["running_spares"], "a node cannot run before it is a member"
    if "restart" in config.unsupported:
        need_restart = {*NEEDS_INTERCEPTOR, *STOPS, "upgrades"} - {"kill"}  # A killed node can stay down.
        yield need_restart, "the system config lists restart as unsupported"
    if "leader" in config.unsupported:
        yield ["terms", "join", "leave", "transfer"], "the system config lists leader as unsupported"
    yield ["traces"], "it writes no trace, so only black-box checks apply"
    yield ["seeded_bugs"], "only the bundled node has seeded bugs"
    yield ["deduplication"], "the system config does not cover idempotent retries"


def _find_omission(definition: CapabilitySource, need: str) -> MissingCapability | None:
    """Return what to add to the system config or client file for the capability `need`, or None if nothing."""
    if need in FUNCTIONS and need not in definition.config.http_requests and need not in definition.functions:
        table = f"[{need}] for HTTP, or " if hasattr(SystemConfig, need) else ""
        return _not_covered(need, f"add {table}a function {need} in a client file")
    if need in NEEDED_KEYS:
        subject, keys, change = NEEDED_KEYS[need]
        if not definition.defined_names.issuperset(keys):
            alternative = ', or unsupported = ["leader"] if there is none' if need == "leader" else ""
            return _not_covered(subject, change, alternative)
    if need in NEEDED_ACTIONS:
        subject, actions = NEEDED_ACTIONS[need]
        if missing := [action for action in actions if action not in definition.defined_names]:
            functions = f"the functions {listed(missing)}" if len(missing) > 1 else f"a function {missing[0]}"
            tables = listed([f"[{action}]" for action in missing])
            return _not_covered(subject, f"add {tables}, or {functions}")
    return None


def _not_covered(subject: str, change: str, alternative: str = "") -> MissingCapability:
    reason = f"the system config does not cover {subject}"
    return MissingCapability(f"{reason}; {change}{alternative}" if change else reason, change)


def _may_drop_peers(definition: CapabilitySource) -> bool:
    """Return whether nodes may evict unreachable peers. Leader-based stores usually have a fixed membership."""
    if definition.config.forgets_after:
        return bool(definition.defined_names & {"members", "leader"})
    has_workload = bool(definition.defined_names.intersection((*FUNCTIONS, "generator")))
    return "members" in definition.defined_names and not (has_workload and "leader" in definition.defined_names)
