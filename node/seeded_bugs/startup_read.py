"""consul#2644, etcd#3879, redisraft#18: a read is served before the state machine catches up, as after a restart."""

from __future__ import annotations

from typing import Any

from node.client_requests import Read
from node.pending import Pending


class Buggy(Pending):
    def await_applied(self, index: int, read: Read, to: Any) -> None:
        super().await_applied(0, read, to)
