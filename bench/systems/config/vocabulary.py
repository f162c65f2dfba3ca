"""The names and notations that have a fixed meaning in a system config."""

import re
from collections.abc import Iterable

from bench.workloads.transactions.workload import RUN_LEVELS

LISTS = ("nodes", "peers", "members", "peers...", "members...")
"""The template fields that list several nodes."""
GUARANTEES = {
    "isolation": RUN_LEVELS,
    "delivery": ("at-least-once", "at-most-once", "exactly-once"),
    "served_by": ("all", "leader", "own-copy"),
    "member_lists": ("all", "leader"),
    "consistency": ("linearizable", "linearizable-writes", "eventual"),
    "deletes": ("idempotent", "strict"),
    "monotonic_reads": ("none", "stale", "all"),
    "leaders": ("one-per-term", "one-at-a-time"),
    "role_and_term": ("separate", "atomic"),
    "persisted_terms": ("led", "all"),
    "removed_nodes": ("may-exit", "keep-running"),
    "synchronous_replication": ("true", "false"),
    "by_design": ("undecided", "nothing-else"),
}
"""The keys by which a system config states its claims, with their values. A key may also name an option: "{level}"."""
WITHOUT_LOCAL_READS = "local_reads:"
"""The beginning of an entry of `unsupported` that excludes one node or role from the comparison of copies."""
ACTIONS = (
    *("init", "started", "ready", "leader", "advertised_leader", "members", "status"),
    *("join", "leave", "transfer", "snapshot", "stop", "stacks"),
)
QUERIES = ("leader", "members", "status")
"""The actions that make up a status, in the order in which they run."""
NUMBERS = ("term", "last_index", "commit_index", "applied_index", "snapshot_index")
"""The fields of `NodeStatus` that are integers."""


def as_list(value: str | Iterable[str]) -> list[str]:
    """Return the items of a key that takes one string or several."""
    if isinstance(value, str):
        return [value] if value else []
    return list(value)


def to_jmespath(path: str) -> str:
    """Convert a plain path such as ``kvs.0.mod-revision`` to JMESPath. Any other path is JMESPath already."""
    if not re.fullmatch(r"[\w-]+(\.[\w-]+)*", path):
        return path
    return "".join(f"[{part}]" if part.isdigit() else f'."{part}"' for part in path.split(".")).removeprefix(".")
