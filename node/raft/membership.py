"""Cluster membership: single-server changes (thesis 4.1), with new servers starting as learners (4.2.1).

A configuration is an ordinary log entry. It is in force on each server as soon as it is in that server's log, committed
or not. Each configuration also carries the cluster's id, derived from the first configuration, and a message must name
that id to be accepted.

The sender need not be in the receiver's configuration (thesis 4.1). For example, n5 joins n1 to n4. Its promotion and a
write reach only n1, n2 and n5, and then n1 and n2 crash. Only n5 has the write, so n3 and n4 must vote for it, even if
their configurations lack it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from enum import StrEnum
from functools import cached_property

import msgspec

from node.raft.messages import Entry, EntryKind, Name


class Suffrage(StrEnum):
    VOTER = "Voter"
    NONVOTER = "Nonvoter"
    STAGING = "Staging"
    """A learner, promoted to voter as soon as it has caught up."""


class Member(msgspec.Struct, frozen=True):
    id: Name
    address: Name
    """Advertised Raft address, as host:port."""
    suffrage: Suffrage = Suffrage.VOTER


class Configuration(msgspec.Struct, frozen=True, dict=True):
    """The servers of a cluster, with unique ids and addresses. The empty configuration has no cluster id."""

    cluster_id: str = ""
    servers: tuple[Member, ...] = ()

    @classmethod
    def first(cls, members: Iterable[tuple[str, str]]) -> Configuration:
        """Build a cluster's initial configuration from (id, address) pairs.

        The same pairs give the same bytes: nodes that all bootstrap with one list write the same entry, so their logs
        cannot differ at index 1.
        """
        servers = tuple(Member(id, address) for id, address in sorted(members))
        digest = hashlib.blake2b(msgspec.json.encode(servers), digest_size=8)
        return cls(digest.hexdigest(), servers)

    @classmethod
    def from_entry(cls, entry: Entry) -> Configuration:
        assert entry.kind is EntryKind.CONFIGURATION
        return cls.decode(entry.data)

    @classmethod
    def decode(cls, data: bytes) -> Configuration:
        """Parse an encoded configuration. Raises msgspec.MsgspecError."""
        return msgspec.json.decode(data, type=cls)

    def encode(self) -> bytes:
        return msgspec.json.encode(self)

    @cached_property
    def voters(self) -> tuple[str, ...]:
        return tuple(server.id for server in self.servers if server.suffrage is Suffrage.VOTER)

    @cached_property
    def learners(self) -> tuple[str, ...]:
        return tuple(server.id for server in self.servers if server.suffrage is not Suffrage.VOTER)

    @cached_property
    def names(self) -> tuple[str, ...]:
        return tuple(server.id for server in self.servers)

    def get(self, id: str) -> Member | None:
        return next((server for server in self.servers if server.id == id), None)

    def owner_of(self, address: str) -> Member | None:
        return next((server for server in self.servers if server.address == address), None)

    def with_server(self, server: Member) -> Configuration:
        """Return a copy with `server` added, or replacing the member with the same id."""
        if self.get(server.id) is None:
            return msgspec.structs.replace(self, servers=(*self.servers, server))
        return msgspec.structs.replace(self, servers=tuple(server if s.id == server.id else s for s in self.servers))

    def without_server(self, id: str) -> Configuration:
        return msgspec.structs.replace(self, servers=tuple(server for server in self.servers if server.id != id))


class Memberships:
    """The configurations in one log and in the snapshot before it, oldest first.

    The last of them, `current`, is in force; `index` is its place in the log.
    """

    def __init__(self, base: tuple[int, Configuration] = (0, Configuration()), entries: Iterable[Entry] = ()) -> None:
        """Start from `base`, the (index, configuration) in force before `entries`."""
        self._by_index: list[tuple[int, Configuration]] = [base]
        self._refresh()
        for entry in entries:
            self.note(entry)

    def _refresh(self) -> None:
        """Cache the latest configuration with its index, voters and learners, which Raft reads at every step."""
        self.index, self.current = self._by_index[-1]
        self.voters = self.current.voters
        self.promotable = tuple(server for server in self.current.servers if server.suffrage is Suffrage.STAGING)

    def at(self, index: int) -> tuple[int, Configuration]:
        """Return the (index, configuration) in force at `index`."""
        return next(pair for pair in reversed(self._by_index) if pair[0] <= index)

    def since(self, index: int) -> list[Configuration]:
        """Return the configuration in force at `index` and all later ones, oldest first."""
        start, _ = self.at(index)
        return [configuration for entry_index, configuration in self._by_index if entry_index >= start]

    def names_since(self, index: int) -> list[str]:
        """Return the names of all servers that are members at log index `index` or in any later configuration."""
        return list(dict.fromkeys(name for configuration in self.since(index) for name in configuration.names))

    def may_vote(self, name: str, committed: int) -> bool:
        """Return whether `name` is a voter in any configuration that may still be in force."""
        return any(name in configuration.voters for configuration in self.since(committed))

    def note(self, entry: Entry) -> bool:
        """Adopt the configuration in a newly appended log entry, if it has one, and return whether it does."""
        if entry.kind is not EntryKind.CONFIGURATION:
            return False
        self._by_index.append((entry.index, Configuration.from_entry(entry)))
        self._refresh()
        return True

    def truncate_from(self, index: int) -> bool:
        """Revert to the configuration in force before `index`, and return whether it changed."""
        before = len(self._by_index)
        self._by_index = [pair for pair in self._by_index if pair[0] < index]
        self._refresh()
        return len(self._by_index) != before

    def compact_to(self, index: int) -> None:
        """Discard the configurations already superseded at `index`."""
        base = self.at(index)
        self._by_index = [base, *(pair for pair in self._by_index if pair[0] > base[0])]
