"""The entry point of `python -m bench` and `raft-bench`."""

import os
import sys
from importlib.util import find_spec

from bench import PROGRAM


def main() -> None:
    if sys.version_info < (3, 11):  # noqa: UP036
        found = ".".join(map(str, sys.version_info[:2]))
        print(
            f"bench: needs Python 3.11 or newer, and this is {found}; see README.md for how to get it", file=sys.stderr
        )
        sys.exit(2)
    if os.name == "nt":
        print("bench: cannot run on Windows itself; use WSL 2 (see docs/guides/install.md)", file=sys.stderr)
        sys.exit(2)
    if PROGRAM == "raft-bench" and not sys.flags.safe_path:
        # The children of multiprocessing inherit -P. Without it they import any signal.py in the working folder.
        os.execv(sys.executable, [sys.executable, "-P", *sys.orig_argv[1:]])
    if find_spec("msgspec") is None:
        # A command pasted into a new terminal often runs outside the virtual environment.
        print(f"bench: {sys.executable} lacks the packages of requirements.txt", file=sys.stderr)
        print("  use the virtual environment from README.md: .venv/bin/python -m bench", file=sys.stderr)
        sys.exit(2)
    if sys.flags.optimize:
        # -O strips the assertions that rounds rely on, and -OO also their docstrings.
        print(
            "bench: cannot check anything: Python runs without assertions; unset PYTHONOPTIMIZE, and leave out -O",
            file=sys.stderr,
        )
        sys.exit(2)
    try:
        from bench.commands import main as commands  # Only now, because it needs the packages.

        commands.main()
    except KeyboardInterrupt:  # After its imports, the command handles Ctrl-C itself.
        print("bench: interrupted", file=sys.stderr)
        sys.exit(130)


if __name__ == "__main__":
    main()
