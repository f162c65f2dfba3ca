"""jetcd 0.8.2, redisraft#13: a retried write takes effect twice."""

from __future__ import annotations

from node.machine.kv import Command, KeyValueStore, Result


class Buggy(KeyValueStore):
    def apply(self, index: int, command: Command) -> Result:
        return self._perform(index, command.operation)
