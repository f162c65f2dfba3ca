"""The parent-death signal, by which Linux kills a child when its parent dies, even by kill -9."""

import ctypes
import os
import signal
import threading
from multiprocessing import forkserver, parent_process
from typing import Any

from faults.processes.linux import why_not_linux
from faults.processes.private_api import written_for

PR_SET_PDEATHSIG = 1


def prctl(option: int, value: int) -> None:
    """Set an attribute of this process. Raises OSError."""
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_long(value), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")


def release_forkserver() -> None:
    """In a child of the forkserver, close the pipe end that keeps the forkserver alive. For Python 3.11 to 3.14."""
    with written_for("the forkserver of Python 3.11 to 3.14"):
        inherited: Any = forkserver._forkserver
        alive_fd: int | None = inherited._forkserver_alive_fd
    if alive_fd is not None:
        os.close(alive_fd)
        inherited._forkserver_alive_fd = None


def die_with_parent() -> None:
    """Make this process die with its parent, and shield it from signals to the process group, such as Ctrl-C.

    A worker killed while it holds a queue's lock would block its parent forever.
    """
    os.setpgid(0, 0)
    release_forkserver()
    if why_not_linux():  # The simulator's workers run there too.
        threading.Thread(target=_exit_after_parent, name="lifeline", daemon=True).start()
        return
    parent = os.getppid()
    prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        os._exit(1)


def _exit_after_parent() -> None:
    parent = parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
