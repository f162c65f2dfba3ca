"""etcd#22442: entries that were overwritten stay on disk behind the new ones, and are back after a restart."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from node.raft import Effects
from node.rounds import Item
from node.server import Server


class Buggy(Server):
    def step(self, items: Iterable[Item], now: float) -> Effects:
        log = self.raft.log
        before = log.between(log.first_index, log.last_index)
        effects = super().step(items, now)
        if not effects.entries or effects.snapshot is not None:
            return effects
        tail = [entry for entry in before if entry.index > effects.entries[-1].index]
        return msgspec.structs.replace(effects, entries=(*effects.entries, *tail))
