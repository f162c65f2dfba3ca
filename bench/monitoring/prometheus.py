"""A real Prometheus of our own: where it is found, how it is run, and what it is asked."""

from __future__ import annotations

import os
import re
import shutil
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

import requests

from bench.monitoring import files
from faults import processes
from faults.errors import UserError
from faults.links import Address
from faults.processes import ManagedProcess, launch_program

VARIABLE = "PROMETHEUS"
WAY_OUT = f"install it (Debian: apt install prometheus) so that it is on PATH, or set {VARIABLE} to it"

START_DEADLINE_S = 30.0
RESPONSE_TIMEOUT_S = 10.0
GLANCE_TIMEOUT_S = 1.0
"""For who asks twice a second, and can do without."""
LOOK_S = 1.0
"""How often it is looked whom to watch."""


class Alert(NamedTuple):
    """A firing alert."""

    name: str
    severity: str
    words: str


def find_prometheus() -> Path:
    """Return the binary that PROMETHEUS names, or the one on PATH. Raises UserError."""
    named = os.environ.get(VARIABLE)
    found = shutil.which(named or "prometheus")
    if found is None:
        missing = f"{VARIABLE} is {named}, which is no executable file" if named else "there is no Prometheus"
        raise UserError(f"{missing}; {WAY_OUT}")
    return Path(found).absolute()


class Prometheus:
    """A Prometheus at `address`, with all that it reads and writes in `folder`, which is gone once it is stopped.

    `watched` says where each node is, and is asked again and again. `lost` is told if it ends by itself, in words.
    """

    def __init__(
        self,
        binary: Path,
        address: Address,
        folder: Path,
        log: Path,
        *,
        watched: Callable[[], Mapping[str, Address]],
        lost: Callable[[str], None],
        times_faster: int = 1,
    ) -> None:
        self.url = f"http://{address}"
        self.times_faster = times_faster
        self._argv = [
            str(binary),
            f"--config.file={folder / files.CONFIGURATION}",
            f"--storage.tsdb.path={folder / 'data'}",
            f"--web.listen-address={address}",
            # Any website could read what it says otherwise.
            f"--web.cors.origin={re.escape(self.url)}",
            "--log.level=warn",
        ]
        self._folder = folder
        self._log = log
        self._watched = watched
        self._targets: dict[str, Address] = {}
        """Those that it has been told of."""
        self._lost = lost
        self._glimpsed: list[Alert] = []
        self._process: ManagedProcess | None = None
        self._over = threading.Event()
        self._follower = threading.Thread(target=self._follow, name="prometheus", daemon=True)

    def __str__(self) -> str:
        """Where it is, or that it has ended, and why."""
        return self.url if self._is_alive else self._end_in_words()

    @property
    def _is_alive(self) -> bool:
        return self._process is not None and self._process.alive

    # From beginning to end

    def start(self) -> None:
        """Returns once it answers. Raises UserError."""
        self._targets = dict(self._watched())
        files.write(files.contents(self._folder, targets=self._targets, times_faster=self.times_faster, url=self.url))
        self._log.touch()
        self._process = launch_program(self._argv, env={}, output=self._log, name="prometheus")
        deadline_s = time.monotonic() + START_DEADLINE_S
        while not self._is_ready():
            if not self._is_alive:
                raise UserError(f"Prometheus {self._end_in_words()}")
            if time.monotonic() > deadline_s:
                raise UserError(f"Prometheus did not start within {START_DEADLINE_S:g} s; see {self._log}")
            time.sleep(0.02)
        self._follower.start()

    def stop(self) -> None:
        self._over.set()
        if self._follower.is_alive():
            self._follower.join()
        if self._process is not None:
            self._process.kill()
        processes.wipe(self._folder, self._folder.parent)

    def _is_ready(self) -> bool:
        try:
            return self._get("/-/ready", GLANCE_TIMEOUT_S).ok
        except UserError:
            return False

    def _follow(self) -> None:
        """Have it watch whoever is to be watched now, until it ends."""
        while not self._over.wait(LOOK_S):
            if not self._is_alive:
                self._lost(f"Prometheus {self._end_in_words()}")
                return
            targets = dict(self._watched())
            if targets != self._targets:
                files.write({self._folder / files.TARGETS: files.targets_text(targets)})
                self._targets = targets

    def _end_in_words(self) -> str:
        status = self._process.exit_code if self._process is not None else None
        *_, last = "", *self._log.read_text(errors="replace").splitlines()
        return f"has ended, with exit status {status}; {last.partition('msg=')[2] or last or 'it said nothing'}"

    # What it is asked

    def alerts(self, timeout_s: float = RESPONSE_TIMEOUT_S) -> list[Alert]:
        """Those that are firing. Raises UserError."""
        alerts = self._get("/api/v1/alerts", timeout_s).json()["data"]["alerts"]
        return [
            Alert(alert["labels"]["alertname"], alert["labels"]["severity"], alert["annotations"]["description"])
            for alert in alerts
            if alert["state"] == "firing"
        ]

    def glance(self) -> list[Alert]:
        """Those that were firing when it last answered in time; none once it has ended."""
        try:
            self._glimpsed = self.alerts(GLANCE_TIMEOUT_S)
        except UserError:
            return self._glimpsed if self._is_alive else []
        return self._glimpsed

    def fires(self, name: str) -> bool:
        """Whether the alert of this name does, for whatever node. Raises UserError."""
        return any(alert.name == name for alert in self.alerts())

    def _get(self, path: str, timeout_s: float) -> requests.Response:
        if not self._is_alive:
            raise UserError(f"Prometheus {self._end_in_words()}")
        with requests.Session() as session:
            session.trust_env = False
            try:
                response = session.get(self.url + path, timeout=timeout_s)
                response.raise_for_status()
                return response
            except requests.RequestException as error:
                raise UserError(f"Prometheus at {self.url} does not answer ({type(error).__name__})") from error
