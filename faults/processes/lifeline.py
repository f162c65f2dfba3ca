"""Termination of a child when its parent dies, even by kill -9."""

import os
import signal
from multiprocessing import forkserver
from typing import Any

from faults.host import host
from faults.processes.private_api import written_for
from faults.processes.signals import handled


def release_forkserver() -> None:
    """In a child of the forkserver, close the inherited pipe that would make the forkserver outlive the bench."""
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
    with handled([signal.SIGINT], signal.SIG_IGN):  # This discards a Ctrl-C that was blocked during the start.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
    release_forkserver()
    host.die_with_parent()
