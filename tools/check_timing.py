"""Times the `check` command on a generated history in Jepsen's format."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

FORMATS = ("json", "edn")


class Event(NamedTuple):
    """The invocation or the completion of an operation, with Jepsen's fields."""

    type: str
    process: int
    f: str
    value: Any


def format_event(file_format: str, index: int, event: Event) -> str:
    """Return the event's line in a history file. Its index is also its time."""
    fields = {"index": index, "time": index, **event._asdict()}
    if file_format == "json":
        return json.dumps(fields)
    pairs = [f":{name} {_as_edn(value)}" for name, value in fields.items()]
    return "{" + ", ".join(pairs) + "}"


def _as_edn(value: object) -> str:
    if value is None:
        return "nil"
    if isinstance(value, str):
        return f":{value}"
    if isinstance(value, list | tuple):
        return "[" + " ".join(map(_as_edn, value)) + "]"
    return str(value)


def time_check(events: Iterable[Event], file_format: str, options: Sequence[str]) -> str:
    """Run `check` with these options on the history, and describe its exit status, CPU time and peak memory."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, f"history.{file_format}")
        with file.open("w") as history:
            for index, event in enumerate(events):
                print(format_event(file_format, index, event), file=history)
        check = subprocess.Popen([sys.executable, "-m", "bench", "check", file, *options], stdout=subprocess.DEVNULL)
        _, status, usage = os.wait4(check.pid, 0)
    cpu_s = usage.ru_utime + usage.ru_stime
    memory_mb = usage.ru_maxrss // 1024
    return f"exit status {os.waitstatus_to_exitcode(status)}: {cpu_s:.1f} s, {memory_mb} MB"
