"""One incarnation of a node that is a program of its own, unmodified: behind a door, with its output in its folder.

What it connects to at a peer's address is led over the link to that peer (`faults.syscalls`). What it prints is its
log, and goes line by line into the cluster's one stream too.
"""

from __future__ import annotations

import logging
import os
import shlex
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec

from bench.core.evidence import LAUNCHED
from bench.systems.protocol import NodePlan
from faults.links import Address
from faults.processes import ManagedProcess, launch_program
from faults.sockets import Sent
from faults.syscalls import SyscallInterceptor

LOOK_S = 0.05
"""Between two looks for new lines."""
END_BYTES = 64 * 1024
LONGEST = 2000
"""No more of a line is told in the stream; the node's own file has all of it."""
MOST_AT_ONCE = 1 << 20
"""No more bytes are read between two looks, so that one that prints without end holds nobody up."""


class Line(NamedTuple):
    """What a line of a program's log says."""

    words: str
    level: int = logging.INFO
    at_s: float | None = None
    """The time of the day; None means when it was read."""


class ProgramProcess:
    """A `bench.systems.protocol.RunningNode`; `read` makes of a line what it says."""

    def __init__(
        self,
        argv: Sequence[str],
        *,
        node: NodePlan,
        stream: logging.Handler,
        env: Mapping[str, str] | None = None,
        read: Callable[[str], Line] = Line,
        folder: Path | None = None,
    ) -> None:
        self._output = node.folder / "stdout.log"
        self._output.touch(mode=0o600)
        self._printed_before = self._output.stat().st_size
        """How many bytes earlier incarnations printed."""
        self._node, self._stream, self._read = node.name, stream, read
        self._listeners = tuple(node.dial.values())
        self._sent = Sent(self._listeners)
        self._trace, self._zero_s = node.trace, node.zero_s
        self._tell(Line(f"runs as: {shlex.join(argv)}"))
        self.process: ManagedProcess = launch_program(
            argv,
            env=env or {},
            output=self._output,
            name=node.name,
            door=SyscallInterceptor(node.dial, node.data),
            folder=folder,
        )
        self._note_start()
        self._over = threading.Event()
        self._reader = threading.Thread(target=self._pass_on, name=f"log-of-{node.name}", daemon=True)
        self._reader.start()

    def _note_start(self) -> None:
        """It has no trace, so the bench writes there when it was started, which every judge goes by."""
        now_s = time.monotonic()
        with self._trace.open("ab") as trace:
            record = {"event": LAUNCHED, "at_s": now_s - self._zero_s, "node": self._node, "monotonic_s": now_s}
            trace.write(msgspec.json.encode(record) + b"\n")

    def dump_stacks(self) -> None:
        """Nobody knows how to ask a program for them without ending it."""

    def sent(self) -> Mapping[Address, int]:
        """How many bytes it has sent to the listener of each of its links. A connection counts as one more: it may have
        been refused."""
        sent, door = self._sent.count(), self.process.door
        assert door is not None
        return {listener: sent.get(listener, 0) + door.led[listener.port] for listener in self._listeners}

    def printed(self) -> str:
        """The end of it, where a program says why it ends."""
        with self._output.open("rb") as output:
            size = output.seek(0, os.SEEK_END)
            output.seek(max(self._printed_before, size - END_BYTES))
            return output.read().decode(errors="replace")

    def ended(self) -> None:
        self._over.set()
        self._reader.join()

    def _pass_on(self) -> None:
        with self._output.open("rb") as output:
            output.seek(self._printed_before)
            begun = b""
            while True:
                # Before reading: what is printed in between is read in the next round.
                is_over = self._over.wait(LOOK_S)
                if skipped := skip(output, MOST_AT_ONCE):
                    self._tell(Line(f"printed {skipped} bytes that are in {self._output} alone", logging.WARNING))
                    begun = b""
                for line in output:
                    begun = begun[:MOST_AT_ONCE] + line
                    if begun.endswith(b"\n"):
                        self._tell(self._read(begun.decode(errors="replace").rstrip()))
                        begun = b""
                if is_over:
                    return

    def _tell(self, line: Line) -> None:
        record = logging.LogRecord("log", line.level, __file__, 0, line.words[:LONGEST], None, None)
        record.created = record.created if line.at_s is None else line.at_s
        record.node = self._node
        self._stream.handle(record)


def skip(output: BinaryIO, most: int) -> int:
    """Go on in `output` so that no more than `most` bytes are left to be read; returns how many bytes that leaves
    out."""
    here = output.tell()
    left_out = max(0, output.seek(0, os.SEEK_END) - here - most)
    output.seek(here + left_out)
    return left_out
