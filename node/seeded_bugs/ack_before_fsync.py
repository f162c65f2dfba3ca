"""NATS JetStream 2.12.1 (nats-server#7564): entries are acknowledged immediately but persisted only periodically."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from node.raft import Effects, Entry
from node.rounds import Item
from node.server import Server

INTERVAL_S = 1.0


class Buggy(Server):
    _unsaved: tuple[Entry, ...] = ()
    _due_to_save_s = 0.0

    def step(self, items: Iterable[Item], now: float) -> Effects:
        effects = super().step(items, now)
        entries, snapshot = effects.entries, self.raft.snapshot
        if effects.snapshot is None:
            first = entries[0].index if entries else self.raft.log.last_index + 1
            entries = (*(entry for entry in self._unsaved if entry.index < first), *entries)
        compacts = snapshot is not None and entries and entries[0].index <= snapshot.meta.index
        if now >= self._due_to_save_s or compacts:
            self._unsaved, self._due_to_save_s = (), now + INTERVAL_S
        else:
            self._unsaved, entries = entries, ()
        return msgspec.structs.replace(effects, entries=entries, has_changes=effects.has_changes or bool(entries))
