"""The client of a running cluster's control API."""

import json
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from typing import Any, cast
from urllib.parse import urlsplit

from bench import PROGRAM
from bench.control import registry
from bench.control.registry import RegistryEntry
from bench.core.cluster_status import ClusterStatus
from faults.errors import UserError
from faults.links import Address
from faults.network.http_client import HttpClient, HttpResponse

TIMEOUT_S = 30
"""The timeout of the liveness probe. A command may take longer, and the bench enforces its deadline."""
NOTICE_AFTER_S = 5.0
STILL_WAITING = "bench: still waiting for the test's process; if a debugger has suspended all its threads, resume them"


def find(cluster: str) -> RegistryEntry:
    """Return the registry entry of the cluster with this name. Raises UserError if it is not running yet, or at all."""
    entry = registry.look_up(cluster)
    if entry is None:
        if cluster in registry.starting():
            raise UserError(f"the cluster {cluster} is starting; try again when `up` shows its nodes")
        others = ", ".join(registry.running())
        hint = f"running: {others}; choose with --name" if others else f"start one with: {PROGRAM} up 3"
        raise UserError(f"no cluster named {cluster} is running ({hint})")
    return entry


def send_command(cluster: str, command: str, /, **arguments: object) -> dict[str, Any]:
    """Send a command to the cluster with this name, and return its JSON result. Prints its warnings to stderr.

    Raises UserError if the cluster is not running, does not respond, or reports an error.
    """
    entry = find(cluster)
    try:
        with _explaining_delay(entry):
            _post(entry, "nodes", {}, TIMEOUT_S)  # The kernel accepts connections even for a frozen process.
            response = _post(entry, command, arguments, timeout_s=None)
        body = response.json()
    except OSError as error:
        raise UserError(
            f"the bench process of cluster {cluster} (pid {entry.pid}) does not respond: {error}"
        ) from error
    if response.status_code != HTTPStatus.OK:
        raise UserError(str(body.get("error")))
    for warning in body.pop("warnings", ()):
        print(f"bench: {warning}", file=sys.stderr)
    return dict(body)


@contextmanager
def _explaining_delay(entry: RegistryEntry) -> Iterator[None]:
    """Print a notice if a test's cluster is slow to respond. A suspended thread may hold a lock that commands need."""
    notice = threading.Timer(NOTICE_AFTER_S, print, [STILL_WAITING], {"file": sys.stderr})
    if entry.test:
        notice.start()
    try:
        yield
    finally:
        notice.cancel()


def _post(entry: RegistryEntry, command: str, arguments: object, timeout_s: float | None) -> HttpResponse:
    headers = {"Authorization": f"Bearer {entry.token}", "Content-Type": "application/json"}
    url = urlsplit(f"{entry.url}/{command}")
    with closing(HttpClient(Address.parse(url.netloc), timeout_s)) as client:
        return client.request("POST", url.path, json.dumps(arguments).encode(), headers)


def request_status(name: str) -> ClusterStatus:
    """Return the status of the cluster with this name. Raises UserError as `send_command` does."""
    return cast("ClusterStatus", send_command(name, "status"))
