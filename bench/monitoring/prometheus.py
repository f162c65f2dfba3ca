"""A real Prometheus of our own: where it is found, how it is run, and what it is asked."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import TypeVar

import msgspec
import requests

from bench.monitoring import files
from faults import processes
from faults.errors import UserError
from faults.links import Address
from faults.processes import ManagedProcess, launch_program

VARIABLE = "PROMETHEUS"
USUAL = "/usr/bin/prometheus"
"""Where Debian has it, which a PATH may leave out."""
OLDEST = (2, 7)
"""The first that can look back over what a query gives, as the rules do."""
WAY_OUT = f"install it (Debian: apt install prometheus) so that it is on PATH, or set {VARIABLE} to it"

START_DEADLINE_S = 30.0
ANSWER_TIMEOUT_S = 10.0
GLANCE_TIMEOUT_S = 1.0
"""For who asks twice a second, and can do without."""
LOOK_S = 1.0
"""How often it is looked whom to watch."""

T = TypeVar("T")


class Alert(msgspec.Struct, frozen=True):
    """One that Prometheus knows of."""

    state: str
    """``pending`` until its time is over, then ``firing``."""
    labels: dict[str, str]
    annotations: dict[str, str]

    @property
    def name(self) -> str:
        return self.labels["alertname"]

    @property
    def severity(self) -> str:
        return self.labels.get("severity", "")

    @property
    def words(self) -> str:
        return self.annotations.get("description", "")


class Sample(msgspec.Struct, frozen=True):
    metric: dict[str, str]
    """Its labels."""
    value: tuple[float, str]
    """When, and what as text."""

    @property
    def number(self) -> float:
        return float(self.value[1])


class _Alerts(msgspec.Struct):
    alerts: list[Alert]


class _Samples(msgspec.Struct):
    result: list[Sample]


class _AlertsAnswer(msgspec.Struct):
    data: _Alerts


class _SamplesAnswer(msgspec.Struct):
    data: _Samples


# Made before any thread: msgspec prepares a type at its first use, and crashes if two threads do that at once.
ALERTS = msgspec.json.Decoder(_AlertsAnswer)
SAMPLES = msgspec.json.Decoder(_SamplesAnswer)


def find_prometheus() -> Path:
    """The one that PROMETHEUS names, or that is on PATH, or Debian's. Raises UserError if there is none, or if it
    is too old."""
    named = os.environ.get(VARIABLE)
    found = shutil.which(named or "prometheus") or (None if named else shutil.which(USUAL))
    if found is None:
        missing = f"{VARIABLE} is {named}, which is no executable file" if named else "there is no Prometheus"
        raise UserError(f"{missing}; {WAY_OUT}")
    version = version_of(found)
    if version < OLDEST:
        wanted, has = (".".join(map(str, numbers)) for numbers in (OLDEST, version))
        raise UserError(f"{found} is Prometheus {has}, and {wanted} or newer is needed; {WAY_OUT}")
    return Path(found).absolute()


@cache
def version_of(binary: str) -> tuple[int, ...]:
    """Its first two numbers. Raises UserError."""
    try:
        # The first ones said it on stderr.
        said = subprocess.run([binary, "--version"], capture_output=True, text=True, errors="replace", timeout=30)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise UserError(f"{binary} cannot be run ({error}); {WAY_OUT}") from error
    found = re.search(r"prometheus, version (\d+)\.(\d+)", said.stdout + said.stderr)
    if found is None:
        raise UserError(f"{binary} does not say which Prometheus it is; {WAY_OUT}")
    return int(found[1]), int(found[2])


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

    def __repr__(self) -> str:
        """Short, as a failed assertion shows it."""
        return f"<Prometheus at {self.url}>"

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

    def alerts(self, timeout_s: float = ANSWER_TIMEOUT_S) -> list[Alert]:
        """Those that are firing. Raises UserError."""
        told = _read(ALERTS, self._get("/api/v1/alerts", timeout_s))
        return [alert for alert in told.data.alerts if alert.state == "firing"]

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

    def ask(self, query: str) -> list[Sample]:
        """What a query gives now, its times divided as those of the rules are. Raises UserError."""
        asked = files.faster(query, self.times_faster)
        return _read(SAMPLES, self._get("/api/v1/query", ANSWER_TIMEOUT_S, query=asked)).data.result

    def _get(self, path: str, timeout_s: float, **asked: str) -> requests.Response:
        if not self._is_alive:
            raise UserError(f"Prometheus {self._end_in_words()}")
        with requests.Session() as session:
            session.trust_env = False
            try:
                return session.get(self.url + path, params=asked, timeout=timeout_s)
            except requests.RequestException as error:
                raise UserError(f"Prometheus at {self.url} does not answer ({type(error).__name__})") from error


def _read(decoder: msgspec.json.Decoder[T], answer: requests.Response) -> T:
    if not answer.ok:
        raise UserError(f"Prometheus refuses: {answer.text.strip()}")
    return decoder.decode(answer.content)
