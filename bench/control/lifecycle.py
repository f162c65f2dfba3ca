"""The lifecycle of a cluster that `up` starts: setup checks, the background process, and shutdown."""

import contextlib
import math
import queue
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from bench.backends.live.waiting import wait_until
from bench.control import registry
from bench.control.client import send_command
from bench.core.errors import WaitTimeoutError
from bench.core.timeline import Bypassed, NoPacketDrops, select
from bench.runs import store
from bench.runs.manifest import RunKind
from bench.runs.store import RunState
from faults import freezes
from faults.errors import UserError
from faults.unpatched import time

if TYPE_CHECKING:
    from bench.backends.live.backend import LiveCluster

FIRST_WRITE_KEY = "bench-first"
REPLICATION_DEADLINE_S = 5.0
"""The time limit for the first write to reach another node, after which `up` warns and continues."""
DETACH_DEADLINE_S = 600
"""The time limit for the background process to register its cluster, after which it is terminated."""
DETACH_POLL_S = 0.02
DOWN_DEADLINE_S = 30
SIGNALS = {signal.SIGINT: "Ctrl-C", signal.SIGTERM: "SIGTERM", signal.SIGHUP: "SIGHUP"}
"""The signals that stop the cluster gracefully."""


class StopRequests(queue.SimpleQueue[str]):
    """A queue of requests to stop a cluster, each a reason such as "ended by Ctrl-C".

    Not an Event: set() in a signal handler can deadlock with the wait() that it interrupted.
    """

    signal_number: int | None = None
    """The last signal that was handled."""

    def on_signal(self, number: int, _: object) -> None:
        self.signal_number = number
        freezes.abandon_holds()
        self.put(f"ended by {SIGNALS[signal.Signals(number)]}")

    def wait(self, meanwhile: Callable[[], None] = lambda: None) -> str:
        """Block until shutdown is requested, and return the reason. Calls `meanwhile` ten times a second."""
        while True:
            meanwhile()
            # A signal that arrives just before the main thread blocks on a lock does not wake it.
            with contextlib.suppress(queue.Empty):
                reason = self.get(timeout=0.1)
                freezes.abandon_holds()
                return reason


def setup_problems(cluster: "LiveCluster", writer: str) -> Iterator[str]:
    """Yield warnings for a new cluster: faults cannot drop packets, a write is not replicated, or nodes avoid proxies.

    `writer` is the node that acknowledged the first write.
    """
    yield from (record.effect for record in select(cluster.timeline, NoPacketDrops))
    others = [node for node in cluster.plan.members if node not in (writer, *cluster.backend.without_clients)]
    if others and cluster.backend.supports("put") and cluster.backend.supports("one_leader"):
        reader = cluster.client(others[0])
        try:
            cluster.wait_until(lambda: reader.get(FIRST_WRITE_KEY).value, "replication", REPLICATION_DEADLINE_S)
        except WaitTimeoutError:
            read = reader.get(FIRST_WRITE_KEY)
            if not read.ok:
                yield f"replication was not verified: {read.node} serves no reads ({read.reason})"
            elif not read.value:
                problem = f"the cluster does not replicate: {read.node} lacks the write that {writer} acknowledged"
                yield f"{problem}; check how nodes get their peers ({{peers}} is one argument, {{peers...}} several)"
    cluster.backend.links.scan_bypasses()
    if bypasses := list(select(cluster.timeline, Bypassed)):
        bypassed = ", ".join(sorted({str(bypass.link) for bypass in bypasses}))
        yield f"traffic bypasses the links {bypassed}, so faults miss it; {bypasses[0].link} uses {bypasses[0].detail}"


def start_detached(argv: Sequence[str], name: str) -> tuple[registry.RegistryEntry | None, str]:
    """Run `argv` in the background, and wait until it registers the cluster `name`.

    Returns (registry entry, output). If the process exits first, the entry is None; a silent exit raises UserError.
    """
    # An unlinked file needs no cleanup, however the processes end.
    with tempfile.TemporaryFile() as output:
        child = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
        try:
            entry = _wait_until_registered(child, name)
        except BaseException:
            child.terminate()
            child.wait()
            raise
        output.seek(0)
        text = output.read().decode(errors="replace").strip()
    if entry is None and not text:
        raise UserError(f"the background process ended with exit status {child.wait()}")
    return entry, text


def _wait_until_registered(child: subprocess.Popen[bytes], name: str) -> registry.RegistryEntry | None:
    deadline_s = time.monotonic() + DETACH_DEADLINE_S
    while child.poll() is None:
        entry = registry.look_up(name)
        # Another cluster may have taken the name meanwhile.
        if entry is not None and entry.pid == child.pid:
            return entry
        if time.monotonic() > deadline_s:
            child.terminate()
        time.sleep(DETACH_POLL_S)
    return None


def stop_cluster(name: str, by: str) -> tuple[store.StoredRun, list[str]]:
    """Stop the cluster and wait. Return its run and the names of the nodes and applications that were stopped.

    `by` names the caller. A large run is still being checked afterwards: see `wait_for_check`.
    Raises UserError if the request fails, and WaitTimeoutError after `DOWN_DEADLINE_S`.
    """
    entry = registry.look_up(name)
    response = send_command(name, "down", by=by)
    run = store.read(Path(response["folder"]))

    def has_stopped() -> bool:
        if run.manifest.kind is not RunKind.UP:
            # The process of `replay --keep` outlives its cluster.
            return run.state is not RunState.RUNNING
        if registry.is_checking(name) or not registry.is_taken(name):
            return True
        return registry.look_up(name) not in (entry, None)  # A new cluster has taken the name.

    wait_until(has_stopped, f"{name} has stopped (it is safe to kill -9 its process)", DOWN_DEADLINE_S)
    return run, response["nodes"]


def wait_for_check(name: str) -> None:
    """Wait until the process of a stopped cluster has checked its run, or has died. Each check has its own limit."""
    wait_until(lambda: not registry.is_checking(name), f"{name} has checked its run", math.inf)
