"""Node statuses, and the cluster's leader, members and convergence derived from them."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from bench.core.timeline import Status, View
from faults.phrases import in_term, listed

DEFAULT_KEY = "x"
"""In a sharded system, the key whose leader is "the leader" unless a call names another."""
UNKNOWN_ROLE = "Unknown"


@dataclass(frozen=True, repr=False)
class NodeStatus:
    """The state that a node reports about itself. Immutable.

    The bench fetches it on a path that bypasses the faults on links, so a partitioned node still has a status. That
    status is the node's own view: a deposed leader may still report the role ``Leader``. Fields that a system does not
    report keep their defaults.
    """

    name: str
    role: str = UNKNOWN_ROLE
    """``Follower``, ``Candidate``, ``Leader``, a system-specific role, or `UNKNOWN_ROLE`."""
    term: int = 0
    """0 if unknown; term 0 never has a leader."""
    leader: str | None = None
    """The name of the leader according to this node, or None."""
    last_index: int = 0
    """The index of the last entry in the node's log."""
    commit_index: int = 0
    applied_index: int = 0
    log_digest: str = ""
    """Hash chain over the applied entries. Correct nodes have the same digest at the same ``applied_index``."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    """The address of each member in the node's configuration, by name."""
    learners: tuple[str, ...] = ()
    """The members that do not vote."""
    snapshot_index: int = 0
    """The last index in the newest snapshot, taken or installed; 0 if there is none."""
    inferred: tuple[str, ...] = ()
    """The fields that the adapter filled in without a report from the node. They are never shown."""
    unknown_leader: str = ""
    """The address or ID that the node reports as its leader, if that belongs to no node. `leader` is then None."""
    advertised_leader: str | None = None
    """The node to which this node directs clients, or the raw value if that matches no node.

    None if the system config has no ``advertised_leader`` action.
    """
    replicas: tuple[str, ...] = ()
    """In a sharded system, the nodes that follow `leader` for the requested key, according to this node."""

    def __post_init__(self) -> None:
        """Treat an empty role, and a missing or negative term, as unknown."""
        object.__setattr__(self, "role", self.role or UNKNOWN_ROLE)
        object.__setattr__(self, "term", max(self.term or 0, 0))

    @property
    def has_log(self) -> bool:
        """Whether the node has an applied index. False for a role that is never queried, such as a Redis Sentinel."""
        return "applied_index" not in self.inferred

    @property
    def members(self) -> tuple[str, ...]:
        """The names of the voters and learners in the node's configuration. Empty if it has none yet."""
        return tuple(self.addresses)

    @property
    def voters(self) -> tuple[str, ...]:
        """The names of the members that vote."""
        return tuple(node for node in self.addresses if node not in self.learners)

    def __repr__(self) -> str:
        return f"<{self.name}: {self}>"

    def __str__(self) -> str:
        if self.role == UNKNOWN_ROLE:
            return "responding, role unknown"
        text = f"{self.role}{in_term(self.term)}"
        if self.role != "Leader" and "leader" not in self.inferred:
            text += f", led by {self.leader or self.unknown_leader or 'nobody'}"
        if self.last_index:
            text += f", has committed {self.commit_index} and applied {self.applied_index} of {self.last_index}"
        return text


def leader_among(statuses: Iterable[NodeStatus | None]) -> NodeStatus | None:
    """Return the leader's status, or None if no node reports itself leader.

    A partitioned leader may still report itself leader alongside its successor. The highest term wins, and any term
    beats an unknown one. Ties go to the node that most nodes name as their leader.
    """
    responding = [status for status in statuses if status is not None]
    leaders = [status for status in responding if status.role == "Leader"]
    if len(leaders) < 2:
        return leaders[0] if leaders else None
    followers = Counter(status.leader for status in responding)
    return max(leaders, key=lambda leader: (leader.term, followers[leader.name]))


def elected_leader(statuses: Iterable[NodeStatus | None]) -> str | None:
    """Return the leader's name if a majority of the members report it as their leader in the same term, else None."""
    responding = [status for status in statuses if status is not None]
    leader = leader_among(responding)
    if leader is None:
        return None
    # A follower with an empty log has no configuration. If the bootstrap node were killed before a majority had one,
    # the remaining nodes could never elect a leader.
    followers = [status for status in responding if status.leader == leader.name and status.members]
    same_term = [status for status in followers if leader.term in (0, status.term) or not status.term]
    return leader.name if len(same_term) * 2 > len(leader.members) else None


def have_converged(statuses: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether there is a leader, and all members in `statuses` follow it and have applied its whole log.

    Equal commit indexes are not enough: after an election, an acknowledged write may lie beyond all of them.
    """
    leader = leader_among(statuses.values())
    return leader is not None and leader.applied_index >= leader.last_index and lagging(statuses) == (leader.name,)


def have_applied(statuses: Mapping[str, NodeStatus | None], leader: NodeStatus, index: int) -> bool:
    """Return whether all members in `statuses` follow `leader` and have applied `index`, with no digest conflict."""
    digests: dict[int, str] = {}
    for name in set(leader.members).intersection(statuses):
        status = statuses[name]
        if status is None:
            return False
        if not status.has_log:
            continue
        has_same_log = digests.setdefault(status.applied_index, status.log_digest) == status.log_digest
        if status.leader != leader.name or status.applied_index < index or not has_same_log:
            return False
    return True


def lagging(statuses: Mapping[str, NodeStatus | None]) -> tuple[str, ...]:
    """Return the leader's name, then the members that differ from it in leader, log indexes or digest.

    Without a leader, return all nodes.
    """
    leader = leader_among(statuses.values())
    if leader is None:
        return tuple(statuses)
    views = {
        name: _view(status)
        for name, status in statuses.items()
        if name in leader.members and (status is None or status.has_log)
    }
    # If the leader has no log or is not a member, the first member stands in for it.
    reference = views[leader.name] if leader.name in views else next(iter(views.values()), None)
    behind = [name for name, view in views.items() if reference is None or view != reference]
    return (leader.name, *behind)


def _view(status: NodeStatus | None) -> tuple[object, ...] | None:
    """Return the fields that are equal on all nodes of a converged cluster."""
    if status is None:
        return None
    return status.leader, status.last_index, status.commit_index, status.applied_index, status.log_digest


def divergence(statuses: Iterable[NodeStatus | None]) -> str:
    """Explain in one sentence why the nodes have not converged."""
    responding = [status for status in statuses if status is not None]
    digests: dict[int, set[str]] = defaultdict(set)
    for status in responding:
        digests[status.applied_index].add(status.log_digest)
    diverged_at = min((index for index, distinct in digests.items() if len(distinct) > 1), default=None)
    if diverged_at is not None:
        return f"different logs are applied up to index {diverged_at}"
    claimants = sorted(status.name for status in responding if status.role == "Leader")
    if len(claimants) > 1:
        quantifier = "both" if len(claimants) == 2 else "all"
        return f"{listed(claimants)} {quantifier} claim to lead"
    leader = leader_among(responding)
    if leader is None:
        return "there is no leader, although no fault is active"
    for status in responding:
        named = status.leader or status.unknown_leader
        if status.name in leader.members and named not in ("", leader.name):
            return f"{leader.name} leads, but {status.name} names {named} as the leader"
    _, *behind = lagging({status.name: status for status in responding})
    if behind:
        return f"{listed(behind)} did not catch up with leader {leader.name}"
    return f"a member does not respond at its configured address, or leader {leader.name} has not applied its whole log"


def members_of(statuses: Iterable[NodeStatus | None]) -> dict[str, str]:
    """Map each member to ``voter`` or ``learner`` (non-voter).

    Uses the leader's configuration or, without a leader, that of the node with the highest term and longest log.
    """
    configured = [status for status in statuses if status is not None and status.members]
    if not configured:
        return {}
    newest = leader_among(configured) or max(configured, key=lambda status: (status.term, status.last_index))
    return {node: "learner" if node in newest.learners else "voter" for node in newest.members}


def view_of(status: NodeStatus, *, has_leader: bool, member_lists: str) -> View:
    """Return the member list and the leader that a node reports, for comparison with the other nodes.

    `has_leader` says whether the system has a leader, and `member_lists` whose list counts: "all", "leader" or "none".
    """
    counts = member_lists == "all" or (member_lists == "leader" and status.role == "Leader")
    has_members = counts and "addresses" not in status.inferred
    names_leader = has_leader and "leader" not in status.inferred
    leader = status.leader or status.unknown_leader
    return View(status.name, tuple(sorted(status.members)) if has_members else None, leader if names_leader else None)


def to_record(node: str, status: NodeStatus, since_s: float, at_s: float, *, always_has_term: bool) -> Status:
    """Return the timeline record of a status poll. Term 0 is stored as unknown (None) unless `always_has_term`."""
    term = status.term if status.term or always_has_term else None
    return Status(
        at_s, node, since_s, status.role, term, status.applied_index, status.log_digest, status.voters, status.learners
    )
