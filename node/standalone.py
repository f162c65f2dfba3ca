"""The store without a cluster (KONSUL_RAFT_ENABLED=false): writes apply at once, and are kept in memory."""

from __future__ import annotations

import threading
from concurrent.futures import Future

from node.client_requests import ClientRequest, ClientResponse, Read, Write
from node.machine.kv import Command, KeyValueStore


class Standalone:
    """A stand-in for `Driver` that serves /kv without Raft."""

    def __init__(self, store: KeyValueStore) -> None:
        self._store = store
        self._index = 0
        self._lock = threading.Lock()

    def submit(self, request: ClientRequest) -> Future[ClientResponse]:
        future: Future[ClientResponse] = Future()
        with self._lock:
            future.set_result(ClientResponse(None, self._execute(request)))
        return future

    def _execute(self, request: ClientRequest) -> object:
        if isinstance(request, Write):
            self._index += 1
            return self._store.apply(self._index, Command.decode(request.command))
        assert isinstance(request, Read), "there is no cluster to change"
        return self._store.get_all(request.keys)
