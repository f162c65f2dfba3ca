"""The senders from which a server accepts messages, and their addresses."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from node.raft import FROM_LEADERS, Configuration, Raft
from node.raft.messages import AnyMessage
from node.status import admits


class Origin(NamedTuple):
    sender: str
    cluster_id: str
    """Empty until the sender has joined a cluster."""
    raft_address: str
    http_address: str


def has_configured_address(configuration: Configuration, origin: Origin) -> bool:
    member = configuration.get(origin.sender)
    return member is not None and member.address == origin.raft_address


class Peers:
    """The senders that one server accepts, with their Raft and HTTP addresses. It never modifies `raft`."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._learned_cluster_id = ""
        self._origins: dict[str, Origin] = {}
        """The latest origin of each sender."""
        self.member_origins: dict[str, Origin] = {}
        """For each member, the latest origin whose Raft address matches the configuration."""
        self._unlisted_leader: Origin | None = None
        """The latest sender outside `member_origins` that acted as leader of the current term."""
        self.admitted: dict[str, Origin] = {}
        """Senders admitted since the last configuration change."""
        self.http_addresses: Mapping[str, str] = {}
        self.addresses: Mapping[str, str] = {}
        """Raft addresses by recipient. Other recipients are unreachable."""
        self._configuration = raft.configuration
        self._origins_changed = True

    def admit(self, origin: Origin) -> bool:
        """Return whether this sender's cluster ID lets us accept its Raft messages. If so, record its addresses."""
        known = self.cluster_id()
        if not admits(self._raft.configuration, known, origin.sender, origin.cluster_id):
            return False
        if not known and origin.cluster_id:
            # Recheck the senders admitted before the cluster ID was known.
            self._learned_cluster_id, self.admitted = origin.cluster_id, {}
        self._origins[origin.sender] = self.admitted[origin.sender] = origin
        if has_configured_address(self._raft.configuration, origin):
            self.member_origins[origin.sender] = origin
        self._origins_changed = True
        return True

    def note_unlisted_leader(self, origin: Origin, messages: Iterable[AnyMessage]) -> bool:
        """Record a sender's addresses if `messages` show that it is the current leader. Return whether they are new.

        This is for senders that do not match our configuration: the address may be spelled differently, or our log may
        predate the join. Winning the election proves the sender's identity.
        """
        term = self._raft.current_term
        if origin != self._unlisted_leader and any(type(m) in FROM_LEADERS and m.term == term for m in messages):
            self._unlisted_leader = origin
            self._origins_changed = True
            return True
        return False

    def update_addresses(self, *, leader_changed: bool) -> None:
        """Rebuild the Raft and HTTP address tables. A new configuration also resets the admitted senders.

        Raft messages go to a member's configured address, or to a non-member's advertised one. Clients are redirected
        only to the leader or to members at their configured address: any other sender could be a second process running
        on a copy of a member's data.
        """
        if not (self._origins_changed or leader_changed) and self._configuration is self._raft.configuration:
            return
        if self._configuration is not self._raft.configuration:
            self._configuration, self.admitted = self._raft.configuration, {}
            known = (*self._origins.items(), *self.member_origins.items())
            self.member_origins = {
                name: origin for name, origin in known if has_configured_address(self._configuration, origin)
            }
        self._origins_changed = False
        members = {server.id: server.address for server in self._configuration.servers}
        self.addresses = {name: origin.raft_address for name, origin in self._origins.items()} | members
        leader, trusted = self._unlisted_leader, self.member_origins
        if leader is not None and leader.sender == self._raft.leader:
            trusted = {leader.sender: leader} | trusted
        self.http_addresses = {name: origin.http_address for name, origin in trusted.items()}

    def cluster_id(self) -> str:
        """Return the cluster ID from the Raft configuration or, until there is one, the first ID that a peer sent."""
        return self._raft.configuration.cluster_id or self._learned_cluster_id
