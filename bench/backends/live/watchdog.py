"""Detection of failures in the bench or its machine."""

import errno
import os
import resource
import shutil
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

POLL_S = 0.05
"""The interval between checks. The probe also maintains the links, which need that every 50 ms."""
MIN_FREE_BYTES = 1 << 20
"""With less free space than this a node's next write may fail."""

Probe = Callable[[], Iterable[str]]


def out_of_descriptors() -> str:
    """Return the message for EMFILE."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return f"the bench ran out of file descriptors: the limit is {limit}; raise it with ulimit -n"


class Watchdog:
    """A thread, started at once, that checks for a full disk at `folder` and for a lack of file descriptors.

    `probe` runs at each check, and returns any further failures. `report` is called once per distinct failure.
    """

    def __init__(self, probe: Probe, report: Callable[[str], None], folder: Path) -> None:
        self._probe = probe
        self._report = report
        self._folder = folder
        self._reported = set[str]()
        self._stopping = threading.Event()
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name="watchdog", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Check once more and stop. Re-raises any error that ended the thread, such as a full disk."""
        self._stopping.set()
        self._thread.join()
        if self._error is not None:
            raise self._error

    def _run(self) -> None:
        try:
            stopping = False
            while not stopping:
                stopping = self._stopping.wait(POLL_S)
                for failure in self._failures():
                    if failure not in self._reported:
                        self._reported.add(failure)
                        self._report(failure)
        except BaseException as error:  # noqa: BLE001
            self._error = error

    def _failures(self) -> Iterator[str]:
        if shutil.disk_usage(self._folder).free < MIN_FREE_BYTES:
            yield f"the disk of {self._folder} is full"
        try:
            os.close(os.open(os.devnull, os.O_RDONLY))
            yield from self._probe()
        except OSError as error:
            if error.errno != errno.EMFILE:
                raise
            yield out_of_descriptors()
