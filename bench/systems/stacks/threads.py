"""The threads of a process, and the form in which a run stores them."""

import re
import subprocess
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import PurePath
from typing import NamedTuple

from bench.core.analysis.stacks import OWN_FRAMES
from bench.core.timeline import Stack

TIMEOUT_S = 10.0
"""The time for the dump of one process."""
MAX_DEPTH = 64
VOLATILE = re.compile(r"0x[0-9a-f]+\??")
"""Addresses, which differ between equal stacks."""


class NoStacksError(Exception):
    """A failed stack dump. The message says why, and what to do."""


class Frame(NamedTuple):
    function: str
    file: str = ""
    line: int = 0
    is_own: bool = True
    """False for the language's runtime and standard library."""

    def __str__(self) -> str:
        return f"{self.function} ({self.file}:{self.line})" if self.file else self.function

    @property
    def short(self) -> str:
        """The frame without the folders of its package and its file."""
        return str(self._replace(function=self.function.rpartition("/")[2], file=PurePath(self.file).name))


class Thread(NamedTuple):
    """A thread or a goroutine."""

    name: str
    frames: Sequence[Frame]
    """Innermost first."""


def as_text(threads: Iterable[Thread]) -> str:
    """Format a stack dump as text, with a paragraph for each thread."""
    paragraphs = ("\n    ".join([thread.name, *map(str, thread.frames)]) for thread in threads)
    return "\n\n".join(paragraphs) + "\n"


def from_text(text: str) -> list[Thread]:
    """Parse a dump of unknown format, in which each paragraph is a thread and begins with its name."""
    threads = []
    for paragraph in re.split(r"\n\s*\n", VOLATILE.sub("", text).strip()):
        name, *lines = (line.strip() for line in paragraph.splitlines() or [""])
        threads.append(Thread(name, [Frame(line) for line in lines or [name]]))
    return threads


def counted_stacks(threads: Iterable[Thread]) -> tuple[Stack, ...]:
    """Count identical stacks, most common first, skipping threads wholly in the runtime or standard library."""
    counts = Counter[tuple[tuple[str, ...], str]]()
    for thread in threads:
        own = [frame for frame in thread.frames if frame.is_own]
        if own:
            called = [frame for frame in thread.frames[: thread.frames.index(own[0])] if frame.file]
            inside = called[-1].function.rpartition("/")[2] if called else ""
            counts[tuple(frame.short for frame in own[:OWN_FRAMES]), inside] += 1
    return tuple(Stack(frames, inside, count) for (frames, inside), count in counts.most_common())


def output_of(argv: Sequence[str]) -> str:
    """Run a tool such as gdb, and return its stdout. Raises NoStacksError if it fails or exceeds `TIMEOUT_S`."""
    tool = PurePath(argv[0]).name
    try:
        # In a session of its own, the tool gets no Ctrl-C from the terminal.
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT_S, check=False, start_new_session=True
        )
    except subprocess.TimeoutExpired:
        raise NoStacksError(f"{tool} did not finish within {TIMEOUT_S:g} s") from None
    if done.returncode:
        errors = done.stderr.decode(errors="replace").strip().splitlines() or [f"status {done.returncode}"]
        raise NoStacksError(f"{tool} failed: {errors[0]}")
    return done.stdout.decode(errors="replace")
