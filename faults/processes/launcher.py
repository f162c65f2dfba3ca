"""A script that runs several programs as one node. It exits with the status of the first one that exits."""

import os
import shlex
import signal
import sys
from collections.abc import Sequence

SIGNAL_STATUS_BASE = 128
"""A shell reports a death by signal N as the status 128 + N."""


def command_for(commands: Sequence[Sequence[str]]) -> list[str]:
    """Return a command that runs all `commands` in parallel as one node, and exits as soon as one of them does."""
    return [sys.executable, "-I", "-S", __file__, *map(shlex.join, commands)]


def main() -> None:
    for number in signal.SIGPIPE, signal.SIGXFSZ:  # Python ignores them, and the programs would inherit that.
        signal.signal(number, signal.SIG_DFL)
    running = {}
    for command in sys.argv[1:]:
        argv = shlex.split(command)
        pid = os.spawnv(os.P_NOWAIT, argv[0], argv)
        running[pid] = argv[0]
    pid, status = os.wait()
    code = os.waitstatus_to_exitcode(status)
    print(f"{running[pid]} exited with status {code}", flush=True)
    if code == -signal.SIGKILL:  # The bench distinguishes a kill from a crash.
        os.kill(os.getpid(), signal.SIGKILL)
    sys.exit(code if code >= 0 else SIGNAL_STATUS_BASE + abs(code))


if __name__ == "__main__":
    main()
