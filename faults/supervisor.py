"""A script that runs several programs as one node. It exits with the status of the first one that exits.

SIGTERM goes to the whole process group, so after a SIGTERM the script waits for all programs.
"""

import os
import shlex
import signal
import sys
from collections.abc import Sequence


def command_for(commands: Sequence[Sequence[str]]) -> list[str]:
    """Return the command that runs these commands side by side."""
    return [sys.executable, "-I", "-S", __file__, *map(shlex.join, commands)]


def main() -> None:
    terminating: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: terminating.append(number))
    running = {os.posix_spawn(argv[0], argv, os.environ): argv[0] for argv in map(shlex.split, sys.argv[1:])}
    pid, status = os.wait()
    if terminating:
        for other in running.keys() - {pid}:
            os.waitpid(other, 0)
    code = os.waitstatus_to_exitcode(status)
    print(f"{running[pid]} exited with status {code}", flush=True)
    if code == -signal.SIGKILL:  # The bench distinguishes a kill from a crash.
        os.kill(os.getpid(), signal.SIGKILL)
    sys.exit(code if code >= 0 else 128 - code)


if __name__ == "__main__":
    main()
