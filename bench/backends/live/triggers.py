"""Fault triggers on the nodes' file syscalls and log lines."""

import contextlib
import threading
from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from bench.backends.live.node import LiveNode
from bench.cluster.backend.protocol import Watch
from bench.core.timeline import Timeline, Triggered
from faults import locks
from faults.active import ActiveFaults
from faults.disk.file_syscalls import FileSyscall
from faults.nodes import NodeState
from faults.syscalls.breakpoints import Breakpoint

MAX_EVENT_LENGTH = 300


class Triggers:
    """A dispatcher that runs a callback, such as a kill, when a node makes a given file syscall or logs a given line.

    Each subscription (`Watch`) fires at most once, in its own thread. Thread-safe.
    """

    def __init__(self, nodes: Mapping[str, LiveNode], faults: ActiveFaults[str, NodeState], timeline: Timeline) -> None:
        self._nodes = nodes
        self._faults = faults
        self._timeline = timeline
        self._armed: list[Watch] = []
        self._firing: dict[Watch, threading.Thread] = {}
        self._errors: dict[Watch, BaseException] = {}
        self._lock = locks.Lock()

    @contextlib.contextmanager
    def armed(self, watch: Watch) -> Iterator[None]:
        """During the block, let a syscall or log line fire `watch`. Then await its callback, and re-raise any error."""
        with self._lock:
            self._armed.append(watch)
            self._connect()
        try:
            yield
        finally:
            with self._lock:
                self._armed.remove(watch)
                self._connect()
            if firing := self._firing.pop(watch, None):
                firing.join()
        if error := self._errors.pop(watch, None):
            raise error

    @property
    def may_fire(self) -> bool:
        """Whether a callback waits for its event."""
        with self._lock:
            return any(watch.fire and watch not in self._firing for watch in self._armed)

    def _connect(self) -> None:
        is_needed = any(watch.trigger.call for watch in self._armed)
        for name, node in self._nodes.items():
            node.watcher.on_call = partial(self.on_event, name) if is_needed else None

    def on_lines(self, node: str, lines: Iterable[str]) -> None:
        """Pass the node's log lines to `on_event`, if any subscription is waiting for a line."""
        with self._lock:
            is_needed = any(watch.trigger.log for watch in self._armed if watch not in self._firing)
        if is_needed:
            for line in lines:
                self.on_event(node, line)

    def on_event(self, node: str, event: FileSyscall | str) -> Breakpoint | None:
        """Start the callback of the first subscription (`Watch`) that is waiting for this syscall or log line.

        For a matching syscall, returns the `Breakpoint` at which the node is to stop, and otherwise None.
        """
        with self._lock:
            waiting = (watch for watch in self._armed if watch not in self._firing)
            watch = next((watch for watch in waiting if watch.accepts(node, event)), None)
            if watch is None:
                return None
            point = None if isinstance(event, str) else Breakpoint(after=watch.trigger.after, holds=watch.holds)
            self._firing[watch] = threading.Thread(
                target=self._fire, args=(watch, node, str(event), point), name="trigger", daemon=True
            )
            self._firing[watch].start()
            return point

    def _fire(self, watch: Watch, node: str, event: str, point: Breakpoint | None) -> None:
        if point and not point.wait():
            self._firing.pop(watch, None)  # Another fault was faster, so the watch waits for the next event.
            return
        try:
            shown = self._nodes[node].hide(event)[:MAX_EVENT_LENGTH]
            self._timeline.record(Triggered(self._timeline.clock(), node, watch.trigger, shown))
            if watch.fire:
                watch.fire(node)
        except BaseException as error:  # noqa: BLE001
            self._errors[watch] = error
        finally:
            with self._faults.lock:
                incarnation = self._nodes[node].incarnation
                if point and incarnation and not self._faults.states[node].paused:
                    incarnation.process.resume()
