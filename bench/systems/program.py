"""Node processes that run an unmodified program under the syscall interceptor.

The program's output goes to the node's folder and, line by line, to the cluster log.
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
from faults.sockets import SentBytesCounter
from faults.syscalls import SyscallInterceptor

POLL_S = 0.05
TAIL_BYTES = 64 * 1024
MAX_LINE_CHARS = 2000
"""Longer lines are truncated in the cluster log, but not in the node's own file."""
MAX_BYTES_PER_POLL = 1 << 20
"""Keeps a program that floods its output from stalling the bench."""


class Line(NamedTuple):
    """A parsed log line."""

    text: str
    level: int = logging.INFO
    at_s: float | None = None
    """Wall-clock time. None means the time of reading."""


class ProgramProcess:
    """A `bench.systems.protocol.RunningNode` that runs a program.

    `read` parses its log lines. The files in `synced` keep their present content at a power loss.
    """

    def __init__(
        self,
        argv: Sequence[str],
        *,
        node: NodePlan,
        stream: logging.Handler,
        env: Mapping[str, str] | None = None,
        read: Callable[[str], Line] = Line,
        folder: Path | None = None,
        synced: Sequence[Path] = (),
    ) -> None:
        self._output = node.folder / "stdout.log"
        self._output.touch(mode=0o600)
        self._start_offset = self._output.stat().st_size
        """The size in bytes of earlier incarnations' output."""
        self._node, self._stream, self._parse_line = node.name, stream, read
        self._listeners = tuple(node.dial.values())
        self._sent = SentBytesCounter(self._listeners)
        self._trace, self._zero_s = node.trace, node.zero_s
        self._log(Line(f"runs as: {shlex.join(argv)}"))
        interceptor = SyscallInterceptor(node.dial, node.data)
        for path in synced:
            with path.open("rb") as file:
                interceptor.synced.record_sync(file.fileno())
        self.process: ManagedProcess = launch_program(
            argv,
            env=env or {},
            output=self._output,
            name=node.name,
            interceptor=interceptor,
            folder=folder,
        )
        self._record_launch()
        self._exited = threading.Event()
        self._reader = threading.Thread(target=self._forward_output, name=f"log-of-{node.name}", daemon=True)
        self._reader.start()

    def _record_launch(self) -> None:
        """Write the launch event, which the checkers need, since the program writes no trace itself."""
        now_s = time.monotonic()
        with self._trace.open("ab") as trace:
            record = {"event": LAUNCHED, "at_s": now_s - self._zero_s, "node": self._node, "monotonic_s": now_s}
            trace.write(msgspec.json.encode(record) + b"\n")

    def dump_stacks(self) -> None:
        """Do nothing: there is no general way to dump a program's stacks without killing it."""

    def sent(self) -> Mapping[Address, int]:
        """Return the bytes sent to each link, plus one per connection attempt so that refused attempts count."""
        sent, interceptor = self._sent.count(), self.process.interceptor
        assert interceptor is not None
        return {listener: sent.get(listener, 0) + interceptor.redirects[listener.port] for listener in self._listeners}

    def printed(self) -> str:
        """Return the tail of this incarnation's output."""
        with self._output.open("rb") as output:
            size = output.seek(0, os.SEEK_END)
            output.seek(max(self._start_offset, size - TAIL_BYTES))
            return output.read().decode(errors="replace")

    def drain_log(self) -> None:
        self._exited.set()
        self._reader.join()

    def _forward_output(self) -> None:
        with self._output.open("rb") as output:
            output.seek(self._start_offset)
            pending = b""
            exited = False
            while not exited:
                # Check before reading, so that the final output is not missed.
                exited = self._exited.wait(POLL_S)
                if skipped := skip_backlog(output, MAX_BYTES_PER_POLL):
                    self._log(Line(f"skipped {skipped} bytes of output; see {self._output}", logging.WARNING))
                    pending = b""
                for line in output:
                    pending = pending[:MAX_BYTES_PER_POLL] + line
                    if pending.endswith(b"\n"):
                        self._log(self._parse_line(pending.decode(errors="replace").rstrip()))
                        pending = b""
            if pending:
                self._log(self._parse_line(pending.decode(errors="replace")))

    def _log(self, line: Line) -> None:
        record = logging.LogRecord("log", line.level, __file__, 0, line.text[:MAX_LINE_CHARS], None, None)
        if line.at_s is not None and abs(line.at_s - record.created) < 1:  # The node's clock may have jumped.
            record.created = line.at_s
        record.node = self._node
        self._stream.handle(record)


def skip_backlog(output: BinaryIO, max_bytes: int) -> int:
    """Seek forward until at most `max_bytes` remain. Return the number of bytes skipped."""
    position = output.tell()
    skipped = max(0, output.seek(0, os.SEEK_END) - position - max_bytes)
    output.seek(position + skipped)
    return skipped
