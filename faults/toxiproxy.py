"""One Toxiproxy server of our own, and how to speak to it through toxiproxy-python.

The library keeps host and port on a class, has no timeout and takes a 5xx for a success. All three are mended here and
nowhere else. `faults.batched_http`, which times out and raises, replaces the library's module-level `requests`. A lock
ties the class to one server during a call. Written for toxiproxy-python 0.1.1.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import psutil
import toxiproxy.api
from toxiproxy import Toxiproxy
from toxiproxy.api import APIConsumer

from faults.batched_http import NO_RESPONSE, Requests
from faults.errors import UserError
from faults.install import describe_sources, find_server
from faults.links import Address, Route
from faults.listening import DiscardServer
from faults.private_api import replace
from faults.processes import ManagedProcess, launch_program

__all__ = ["ToxiproxyError", "ToxiproxyServer", "describe_sources", "find_server"]

START_DEADLINE_S = 15.0

T = TypeVar("T")


class ToxiproxyError(UserError):
    """The server does not answer, or refuses what it is asked."""


_ADDRESSING = threading.RLock()
_REQUESTS = Requests()
replace(toxiproxy.api, "requests", _REQUESTS, version="toxiproxy-python 0.1.1")


class ToxiproxyServer:
    """A server process on `api` with a proxy for each route. Raises ToxiproxyError when it cannot be started."""

    def __init__(
        self,
        binary: Path,
        api: Address,
        routes: Collection[Route],
        log: Path,
        *,
        start_deadline_s: float = START_DEADLINE_S,
    ) -> None:
        self._binary = binary
        self._api = api
        self._routes = tuple(routes)
        self._log = log
        self._start_deadline_s = start_deadline_s
        self._process: ManagedProcess | None = None
        self._discard: DiscardServer | None = None
        self._read_bytes = 0
        """Up to there `ran_out_of_files` has read the log."""
        self._over = False

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process is not None else None

    @property
    def is_over(self) -> bool:
        """Whether it was stopped for good."""
        return self._over

    @property
    def has_ended(self) -> bool:
        """Whether its process has, although nobody stopped it."""
        return self._process is not None and not self._process.alive and not self._over

    def ran_out_of_files(self) -> bool:
        """Whether it has logged that since this was last called. A link that could not accept for that never does
        again, and its proxy still counts as enabled."""
        if self._log.stat().st_size == self._read_bytes:
            return False
        with self._log.open("rb") as log:
            log.seek(self._read_bytes)
            said = log.read()
            self._read_bytes = log.tell()
        return b"too many open files" in said

    @property
    def nowhere(self) -> Address:
        """An upstream that accepts connections and drops what it is sent, in place of a node that is down."""
        self._discard = self._discard or DiscardServer()
        return self._discard.address

    def start(self) -> None:
        argv = [str(self._binary), "-host", self._api.host, "-port", str(self._api.port)]
        self._process = launch_program(argv, env={"LOG_LEVEL": "warn"}, output=self._log, name="toxiproxy")
        self._wait_until_ours_answers(self._process)
        self._populate(self._routes)
        missing = {str(route.link) for route in self._routes} - set(self.proxies())
        if missing:
            raise ToxiproxyError(f"Toxiproxy did not create {', '.join(sorted(missing))}; see {self._log}")

    def stop(self) -> None:
        """Stop for good: healing a link afterwards does not bring the server back."""
        self._over = True
        self._kill()
        if self._discard is not None:
            self._discard.close()

    def restart(self) -> None:
        """A new process on the same port with the same routes and no toxics."""
        if self._over:
            raise ToxiproxyError(f"Toxiproxy at {self._api} was stopped")
        self._kill()
        self.start()

    def _kill(self) -> None:
        if self._process is not None:
            self._process.kill()

    def call(self, request: Callable[[], T]) -> T:
        """Make one of the library's calls to this server. Raises ToxiproxyError."""
        if self.has_ended:
            assert self._process is not None
            raise ToxiproxyError(f"Toxiproxy at {self._api} has ended with exit status {self._process.exit_code}")
        if self.is_suspended():
            raise ToxiproxyError(f"Toxiproxy at {self._api} does not answer: its process is stopped")
        with self._addressed():
            try:
                return request()
            except NO_RESPONSE as error:
                why = str(error).partition("\n")[0]
                raise ToxiproxyError(f"Toxiproxy at {self._api} does not answer as it should: {why}") from error

    def call_ahead(self, requests: Iterable[Callable[[], object]]) -> None:
        """Make these calls in order, without waiting for the answers in between. Raises ToxiproxyError."""

        def together() -> None:
            with _REQUESTS.together(self._api):
                for request in requests:
                    request()

        self.call(together)

    def proxies(self) -> dict[str, dict[str, Any]]:
        """Every proxy with its toxics, as the server has them now."""
        return dict(self.call(lambda: APIConsumer.get("/proxies").json()))

    def reset(self) -> None:
        """Enable every proxy and take away all toxics, in one call."""
        self.call(Toxiproxy().reset)

    def renew(self, routes: Collection[Route]) -> None:
        """Replace the proxies of these links by new ones, which have no toxics and refuse connections."""
        self.call_ahead(partial(APIConsumer.delete, f"/proxies/{route.link}") for route in routes)
        self._populate(routes, enabled=False)

    def _populate(self, routes: Iterable[Route], *, enabled: bool = True) -> None:
        # Never without `listen`: the server would then bind every interface.
        proxies = [
            {"name": str(route.link), "listen": str(route.listen), "upstream": str(route.upstream), "enabled": enabled}
            for route in routes
        ]
        self.call(lambda: APIConsumer.post("/populate", json=proxies))

    def is_suspended(self) -> bool:
        """Whether a signal such as SIGSTOP has suspended the process."""
        try:
            return self.pid is not None and psutil.Process(self.pid).status() == psutil.STATUS_STOPPED
        except psutil.Error:
            return False

    def _wait_until_ours_answers(self, process: ManagedProcess) -> None:
        """A server whose API port is taken only logs that and lives on, so an answer may come from another process."""
        deadline = time.monotonic() + self._start_deadline_s
        while process.alive and time.monotonic() < deadline:
            if self._listens(process):
                return
            time.sleep(0.002)
        process.kill()
        said = self._log.read_text(errors="replace").splitlines()[-1:] if self._log.exists() else []
        why = "".join(said) or "it printed nothing"
        raise ToxiproxyError(f"{self._binary} did not start on {self._api}: {why}; see {self._log}")

    def _listens(self, process: ManagedProcess) -> bool:
        try:
            connections = psutil.Process(process.pid).net_connections("tcp")
        except psutil.Error:
            return False
        return any(c.status == psutil.CONN_LISTEN and c.laddr == tuple(self._api) for c in connections)

    @contextlib.contextmanager
    def _addressed(self) -> Iterator[None]:
        with _ADDRESSING:
            Toxiproxy().update_api_consumer(*self._api)
            yield
