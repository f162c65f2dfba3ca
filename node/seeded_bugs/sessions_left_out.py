"""Thesis 6.3 violated: snapshots omit client sessions, so a write retried after a restore takes effect twice."""

from __future__ import annotations

from node.machine.kv import KeyValueStore


class Buggy(KeyValueStore):
    def copy(self) -> KeyValueStore:
        return KeyValueStore(self._values)
