"""A node's log and exit status, for a test that waits for them."""

import signal
from collections.abc import Sequence
from pathlib import Path

from bench.backends.live.log import parse_line
from bench.backends.live.node import LiveNode
from bench.core.timeline import Exit, Stopped, Timeline, select


class NodeOutput:
    """A `RunningProgram` that reads the node's lines from the merged `log` on demand."""

    def __init__(self, node: LiveNode, log: Path, timeline: Timeline) -> None:
        self._node = node
        self._log = log
        self._timeline = timeline
        self._offset = 0
        self._lines: list[str] = []

    @property
    def pid(self) -> int | None:
        return self._node.pid

    @property
    def exit_code(self) -> int | None:
        if incarnation := self._node.incarnation:
            return incarnation.process.exit_code
        stops = [stop for stop in select(self._timeline, Stopped) if stop.node == self._node.name]
        if not stops:
            return None
        return stops[-1].exit_code if isinstance(stops[-1], Exit) else -signal.SIGKILL

    def lines(self) -> Sequence[str]:
        if incarnation := self._node.incarnation:
            incarnation.printed()  # Reads what is waiting in its pipe.
        with self._log.open("rb") as log:
            log.seek(self._offset)
            whole, newline, _ = log.read().rpartition(b"\n")
        self._offset += len(whole + newline)
        parsed = map(parse_line, whole.decode(errors="replace").split("\n"))
        self._lines += [line.message for line in parsed if line and line.node == self._node.name]
        return self._lines

    def describe(self) -> str:
        lines = self.lines()
        return f"{self._node.state}; last output: {lines[-1] if lines else 'nothing'}"

    def accept_exit(self) -> None:
        """Do nothing: a node's exit is a crash unless the system config lists it in `expected`."""

    def check(self) -> None:
        """Do nothing: the checks report a node's exit."""
