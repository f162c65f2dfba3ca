"""A Prometheus server that the bench configures, starts and queries."""

import contextlib
import json
import os
import re
import shutil
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from faults import freezes
from faults.background import background_thread
from faults.errors import UserError, require_known
from faults.links import Address
from faults.network.http_client import HttpClient, HttpResponse
from faults.processes import managed

BINARY_VARIABLE = "PROMETHEUS"
INSTALL_HINT = f"install it on PATH (Debian: apt install prometheus), or set {BINARY_VARIABLE} to its path"

START_DEADLINE_S = 30.0
RESPONSE_TIMEOUT_S = 10.0
POLL_TIMEOUT_S = 1.0
"""Short, because the dashboard polls twice a second and can use the previous result."""
TARGET_REFRESH_S = 1.0

FILES = Path(__file__).parent / "konsul"
CONFIGURATION = "prometheus.yml"
ALERTS = "konsul-alerts.yml"
TARGETS = "targets.json"

DURATION = re.compile(r"\b(\d+)(ms|s|m|h)\b")
UNITS_MS = {"h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
MAX_SPEEDUP = 60
"""At this speed-up, Prometheus scrapes four times per second."""

GetTargets = Callable[[], Mapping[str, Address]]


class Alert(NamedTuple):
    name: str
    severity: str
    description: str


def find_prometheus() -> Path:
    """Return the binary that $PROMETHEUS names or, without it, the one on PATH. Raises UserError if it is missing."""
    configured = os.environ.get(BINARY_VARIABLE)
    binary = shutil.which(configured or "prometheus")
    if binary is None:
        missing = (
            f"{BINARY_VARIABLE} is {configured}, which is not executable" if configured else "Prometheus was not found"
        )
        raise UserError(f"{missing}; {INSTALL_HINT}")
    return Path(binary).absolute()


def divide_durations(text: str, times: int) -> str:
    """Divide every duration in `text`, such as 30s or 5m, by `times`."""

    def divide(match: re.Match[str]) -> str:
        milliseconds = round(int(match[1]) * UNITS_MS[match[2]] / times)
        unit = next(unit for unit, size in UNITS_MS.items() if milliseconds % size == 0)
        return f"{milliseconds // UNITS_MS[unit]}{unit}"

    return text if times == 1 else DURATION.sub(divide, text)


def write_configuration(folder: Path, speedup: int) -> None:
    """Copy Prometheus's configuration and alert rules to `folder`, with all durations divided by `speedup`."""
    folder.mkdir(parents=True, exist_ok=True)
    for file in filter(Path.is_file, FILES.iterdir()):
        (folder / file.name).write_text(divide_durations(file.read_text(), speedup))


def write_targets(folder: Path, targets: Mapping[str, Address]) -> None:
    """Write the nodes' addresses for `file_sd_configs`: atomically, because Prometheus reloads them on every change."""
    text = json.dumps([{"targets": [str(address)], "labels": {"instance": node}} for node, address in targets.items()])
    if text != (folder / TARGETS).read_text():
        draft = folder / f".{TARGETS}.new"
        draft.write_text(text)
        draft.replace(folder / TARGETS)


class Prometheus:
    """A Prometheus process at `address`, whose output goes to `log`."""

    def __init__(self, process: managed.ManagedProcess, address: Address, log: Path) -> None:
        self.url = f"http://{address}"
        self._process = process
        self._address = address
        self._log = log
        self._last_alerts: list[Alert] = []

    def __str__(self) -> str:
        return self.url if self._process.alive else self.describe_exit()

    def wait_until_ready(self) -> None:
        if not freezes.poll(self._is_ready, START_DEADLINE_S):
            raise UserError(f"Prometheus did not start within {START_DEADLINE_S:g} s; see {self._log}")

    def _is_ready(self) -> bool:
        self._require_alive()
        with contextlib.suppress(UserError):
            self._get("/-/ready", POLL_TIMEOUT_S)
            return True
        return False

    def _require_alive(self) -> None:
        if not self._process.alive:
            raise UserError(f"Prometheus {self.describe_exit()}")

    def describe_exit(self) -> str:
        lines = self._log.read_text(errors="replace").splitlines()
        last_line = lines[-1] if lines else ""
        _, _, message = last_line.partition("msg=")
        return f"exited with status {self._process.exit_code}; {message or last_line or 'no output'}"

    def alerts(self, timeout_s: float = RESPONSE_TIMEOUT_S) -> list[Alert]:
        """Return the firing alerts. Raises UserError if the server has exited or does not respond in time."""
        alerts = self._get("/api/v1/alerts", timeout_s).json()["data"]["alerts"]
        return [
            Alert(alert["labels"]["alertname"], alert["labels"]["severity"], alert["annotations"]["description"])
            for alert in alerts
            if alert["state"] == "firing"
        ]

    def poll_alerts(self) -> list[Alert]:
        """Return the firing alerts, the previous result if the request fails, or [] if the server has exited."""
        with contextlib.suppress(UserError):
            self._last_alerts = self.alerts(POLL_TIMEOUT_S)
        return self._last_alerts if self._process.alive else []

    def fires(self, name: str) -> bool:
        """Return whether the alert `name` is firing for any node. Raises UserError if the server does not respond."""
        require_known("alert", name, re.findall(r"- alert: (\w+)", (FILES / ALERTS).read_text()))
        return any(alert.name == name for alert in self.alerts())

    def _get(self, path: str, timeout_s: float) -> HttpResponse:
        self._require_alive()
        with contextlib.suppress(OSError), contextlib.closing(HttpClient(self._address, timeout_s)) as client:
            response = client.request("GET", path)
            if response.status_code == 200:
                return response
        raise UserError(f"Prometheus at {self.url} does not respond; see {self._log}")


@contextlib.contextmanager
def running_prometheus(
    address: Address, folder: Path, log: Path, get_targets: GetTargets, warn: Callable[[str], None], speedup: int
) -> Iterator[Prometheus]:
    """Run a server until the block ends, and then delete its `folder`. Raises UserError if it cannot start.

    `get_targets` is polled for the nodes' addresses. `warn` gets the reason if the process exits unexpectedly.
    `speedup` divides all durations in the configuration and the alert rules.
    """

    def refresh_targets(stopping: threading.Event) -> None:
        while not stopping.wait(TARGET_REFRESH_S):
            if not process.alive:
                warn(f"monitoring stopped: Prometheus {server.describe_exit()}")
                return
            write_targets(folder, get_targets())

    url = f"http://{address}"
    argv = [
        str(find_prometheus()),
        f"--config.file={folder / CONFIGURATION}",
        f"--storage.tsdb.path={folder / 'data'}",
        f"--web.listen-address={address}",
        # By default, any website could read its API.
        f"--web.cors.origin={re.escape(url)}",
        "--log.level=warn",
    ]
    with contextlib.ExitStack() as exits:
        exits.callback(managed.wipe, folder, folder.parent)
        write_configuration(folder, speedup)
        write_targets(folder, get_targets())
        log.touch()
        process = managed.launch_program(argv, env={}, output=log, name="prometheus")
        exits.callback(process.kill)
        server = Prometheus(process, address, log)
        server.wait_until_ready()
        with background_thread("prometheus", refresh_targets):
            yield server
