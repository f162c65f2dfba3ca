"""The threads of a HotSpot JVM, through the socket that `jcmd` uses. A runtime without that tool has the socket too."""

import os
import re
import signal
import socket
from pathlib import Path

from bench.systems.stacks.threads import TIMEOUT_S, Frame, NoStacksError, Thread
from faults import freezes
from faults.processes import proc

FOLDER = Path("/tmp")
"""The folder of the JVM's attach socket, regardless of TMPDIR."""
REQUEST = b"1\0threaddump\0\0\0\0"
"""The protocol's version, the command, and three empty arguments."""
THREAD = re.compile(r'^"(.*)" #.*\n((?:[ \t]+\S.*\n)*)', re.MULTILINE)
FRAME = re.compile(r"\tat (\S+?\.)??([^.(]+\.[^.(]+)\((?:[^/)]*/)?([^:)]*):?(\d*)\)")
"""The package, the class with the method, the file and the line."""
STANDARD = re.compile(r"(java|javax|jdk|sun|com\.sun|kotlin|scala)\b")


def java_threads(pid: int) -> list[Thread]:
    """Return the Java threads of the JVM `pid`. Raises NoStacksError if it refuses, or OSError if its socket fails."""
    address = FOLDER / f".java_pid{pid}"
    is_new = not address.exists()
    if is_new:
        _request_socket(pid, address)
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(TIMEOUT_S)
            connection.connect(str(address))
            connection.sendall(REQUEST)
            with connection.makefile(errors="replace") as response:
                dump = response.read()
    finally:
        if is_new:  # A JVM that is killed would leave it behind. It makes a new one on request.
            address.unlink(missing_ok=True)
    return [Thread(name, list(map(_frame, body.splitlines()[1:]))) for name, body in THREAD.findall(dump)]


def _request_socket(pid: int, address: Path) -> None:
    if not proc.handles(pid, signal.SIGQUIT):
        raise NoStacksError("this JVM does not handle SIGQUIT; remove its option -Xrs")
    trigger = FOLDER / f".attach_pid{pid}"
    trigger.touch()
    try:
        os.kill(pid, signal.SIGQUIT)
        if not freezes.poll(address.exists, TIMEOUT_S):
            raise NoStacksError("the JVM refused the request, and may have printed its threads into its log")
    finally:
        trigger.unlink(missing_ok=True)


def _frame(line: str) -> Frame:
    """Parse one line of a stack. Other lines than frames, such as "- locked <0x...>", are kept for the full dump."""
    found = FRAME.match(line)
    if found is None:
        return Frame(line.strip(), is_own=False)
    package, method, file, number = found.groups()
    is_own = not STANDARD.match(package or "") and "$$Lambda" not in method
    return Frame(method, file, int(number or 0), is_own)
