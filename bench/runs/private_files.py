"""The files of a run that have a given secret. Only their owner may read them; all others keep the umask.

A mode that is restricted after the write comes too late, because a reader that has the file open goes on reading. So a
file that is replaced as a whole gets its mode before its content. A file that grows is private from the moment at which
the run has any secret, and gets the umask's mode at the end if it has none. A node's own files are restricted at the
end of the run.
"""

import contextlib
import json
import os
import stat
import threading
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import msgspec

from bench.core.files import MIB
from bench.core.secrets import Secrets
from faults import locks
from faults.disk.tracked_file import data_spans
from faults.errors import UserError

LIST = "secrets.json"
OTHERS = stat.S_IRWXG | stat.S_IRWXO
INTERVAL_S = 0.5
"""How often a live run updates its list of secrets, for an export while it runs or after the bench was killed."""
OVERLAP_BYTES = 8192
"""The blocks of a node's file overlap by this much, so that a secret at their boundary is found."""


def parse_list(content: bytes) -> list[str]:
    """Return the secrets in the content of a run's list. Raises UserError if it is damaged."""
    try:
        return msgspec.convert(json.loads(content), list[str])
    except (ValueError, RecursionError) as error:
        raise UserError(f"the run's list of secrets is damaged: {error}") from error


def write_atomically(file: Path, content: bytes, secrets: Secrets | None = None) -> None:
    """Replace the file atomically, with one that only its owner can read if it has one of the `secrets`.

    The default `secrets` are those that the run in the file's folder lists. Raises OSError and UserError.
    """
    if secrets is None:
        listed = file.with_name(LIST)
        secrets = Secrets(parse_list(listed.read_bytes()) if listed.is_file() else ())
    temporary = file.with_name(f"{file.name}.{os.getpid()}.new")
    try:
        temporary.unlink(missing_ok=True)  # In a run from elsewhere, it may be a link to any file.
        temporary.touch(0o600 if secrets.within(content) else 0o666)
        temporary.write_bytes(content)
        temporary.replace(file)
    finally:
        temporary.unlink(missing_ok=True)


class PrivateFiles:
    """The `secrets` of a run that is being recorded in `folder`, and the modes of its files. Thread-safe.

    The bench appends to the `growing` files, and replaces the `replaced` ones. Methods raise OSError if a write fails.
    """

    def __init__(self, folder: Path, given: Iterable[str], growing: Sequence[str], replaced: Sequence[str]) -> None:
        self._folder = folder
        self._growing = growing
        self._replaced = replaced
        self._umask_modes: dict[Path, int] = {}
        """The mode that each growing file had before it was made private."""
        self._found: dict[str, set[str]] = {name: set() for name in (*growing, *replaced)}
        self._listed: set[str] = set()
        self._searched_for: list[str] = []
        self._searched_bytes: dict[str, int] = {}
        self._lock = locks.Lock()
        self._is_closed = threading.Event()
        self.secrets = Secrets(paths=[str(folder.parent.parent)], on_first=self._hide_growing_files)
        self.secrets.add(given)

    def _hide_growing_files(self) -> None:
        for file in map(self._folder.joinpath, self._growing):
            file.touch()
            mode = self._umask_modes.setdefault(file, stat.S_IMODE(file.stat().st_mode))
            file.chmod(mode & ~OTHERS)

    def update_list(self) -> None:
        """List the secrets that have appeared in the run's files since the last call.

        A later export, in another environment, must know their values. A secret that no file has is never stored, so
        the list adds nothing to a folder that CI uploads.
        """
        with self._lock:
            if self._is_closed.is_set() or not any(self.secrets):
                return
            if (given := list(self.secrets)) != self._searched_for:  # A file may have had a secret before it was given.
                self._searched_for = given
                self._searched_bytes.clear()
            for name, found in self._found.items():
                with contextlib.suppress(FileNotFoundError), (self._folder / name).open("rb") as file:
                    file.seek(self._searched_bytes.get(name, 0) if name in self._growing else 0)
                    while lines := file.readlines(MIB):
                        found |= self.secrets.within(b"".join(lines))
                        self._searched_bytes[name] = file.tell() - len(lines[-1])  # That line may be unfinished.
            listed = set[str]().union(*self._found.values())
            if listed != self._listed:
                write_atomically(self._folder / LIST, json.dumps(sorted(listed)).encode(), self.secrets)
                self._listed = listed

    def keep_updating_list(self) -> None:
        """Call `update_list` regularly, until `close`."""
        while not self._is_closed.wait(INTERVAL_S):
            with contextlib.suppress(OSError):  # `set_final_modes` reports a lasting error.
                self.update_list()

    def set_final_modes(self) -> None:
        """Update the list, and make exactly those files private that have a secret. The nodes must have stopped."""
        self.update_list()
        if not any(self.secrets):
            return
        for folder, _, names in os.walk(self._folder):
            for file in map(Path(folder).joinpath, names):
                with contextlib.suppress(OSError):  # A node may have run as another user.
                    self._restrict_if_secret(file)
        for file, mode in self._umask_modes.items():
            if not self._found[file.name]:
                with contextlib.suppress(FileNotFoundError):
                    file.chmod(mode)

    def _restrict_if_secret(self, file: Path) -> None:
        status = file.lstat()
        is_own = stat.S_ISREG(status.st_mode) and status.st_nlink == 1  # A linked file is the user's.
        if is_own and status.st_mode & OTHERS and any(map(self._has_secret, _blocks(file, status.st_size))):
            file.chmod(stat.S_IMODE(status.st_mode) & ~OTHERS)

    def _has_secret(self, block: bytes) -> bool:
        # A node may have hundreds of megabytes of binary data, and each further spelling costs another pass over them.
        return bool(self.secrets.within(block, is_verbatim=0 in block))

    def close(self) -> None:
        with self._lock:
            self._is_closed.set()


def _blocks(file: Path, size: int) -> Iterator[bytes]:
    with file.open("rb", buffering=0) as stream:
        for offset, length in data_spans(stream.fileno(), size).items():
            yield os.pread(stream.fileno(), length + OVERLAP_BYTES, offset)
