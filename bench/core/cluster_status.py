"""The response of the control command `status`, as the terminal, `status --json` and the live page get it."""

from collections.abc import Sequence
from typing import NotRequired, TypedDict


class ProgramRow(TypedDict):
    pid: int | None
    state: str
    faults: list[str]
    is_held: bool
    """Whether a debugger has stopped the program."""
    is_restarting: bool


class NodeRow(ProgramRow):
    """A node. A value that it has not reported is None."""

    node: str
    version: str | None
    member: str | None
    """Its kind: "voter", "learner", or "yes" if that is unknown."""
    why_no_member: str | None
    members: list[str] | None
    role: str | None
    term: int | None
    leader: str | None
    commit_index: int | None
    applied_index: int | None
    http: str | None
    address: str
    other_addresses: dict[str, str]
    """The addresses of its further client ports, by name."""
    folder: str


class ApplicationRow(ProgramRow):
    name: str
    exit_code: int | None


class DisagreementRow(TypedDict):
    words: str
    since_s: float
    for_s: int


class ProxyRow(TypedDict):
    link: str
    server: str
    name: str


class AlertRow(TypedDict):
    alert: str
    severity: str
    words: str


class ClientsRow(TypedDict):
    """The background clients."""

    workload: str | None
    clients: int
    has_died: bool
    error: str | None
    acknowledged_per_s: int


class ClusterStatus(TypedDict):
    test: NotRequired[str]
    """The name of the test to which the cluster belongs."""
    nodes: list[NodeRow]
    applications: list[ApplicationRow]
    leader: str | None
    reports_leader: bool
    has_one_leader: bool
    shards: dict[str, str | None]
    """The leader of each shard, by a sample key."""
    disagreements: list[DisagreementRow]
    links: dict[str, str]
    """The state of each faulty link."""
    link_labels: dict[str, list[str]]
    proxies: list[ProxyRow]
    waiting: list[str]
    """The faults that wait for their trigger."""
    groups: Sequence[Sequence[str]]
    prometheus: str | None
    alerts: list[AlertRow]
    clients: ClientsRow
    workloads: list[str]
    why_no_workloads: str | None
    events: list[tuple[float, str, str]]
    """The time, the source and the text of the latest events."""
    folder: str
    log: str
