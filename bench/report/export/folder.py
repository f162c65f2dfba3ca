"""The folder of an export, which gets all of its files or none."""

import os
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from faults.errors import UserError

UNFINISHED = ".unfinished-export-"
"""The prefix of the folder in which the files are written first. Only a killed bench leaves one behind."""


class File(NamedTuple):
    name: Path
    content: bytes
    mode: int
    """The most permissions that it may have."""


def require_empty(folder: Path) -> None:
    """Raise UserError if the folder has any file, apart from the remains of a killed export."""
    if folder.exists() and any(not entry.name.startswith(UNFINISHED) for entry in folder.iterdir()):
        raise UserError(f"cannot export to {folder}: it is not empty; name a new folder")


def write_whole(folder: Path, files: Iterable[File]) -> None:
    """Write the files into a new or empty folder. Raises UserError, and leaves none of them, if a write fails.

    A new folder appears by one rename. An existing one is filled instead, because it may be a mount point or a shell's
    working folder, and its permissions must stay.
    """
    exists = folder.exists()
    try:
        for remains in folder.glob(f"{UNFINISHED}*"):
            shutil.rmtree(remains)
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=UNFINISHED, dir=folder if exists else folder.parent) as scratch:
            whole = Path(scratch, "export")  # Unlike `scratch`, it has the permissions of the umask.
            for file in files:
                _create(whole / file.name, file.content, file.mode)
            if exists:
                _move_entries(whole, folder)
            else:
                whole.rename(folder)
    except OSError as error:
        raise UserError(f"cannot export to {folder}: {error.strerror}; correct that, or name another folder") from error


def _create(file: Path, content: bytes, mode: int) -> None:
    """Write a new file whose permissions are at most `mode` from the start."""
    file.parent.mkdir(parents=True, exist_ok=True)
    with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as stream:
        stream.write(content)


def _move_entries(source: Path, target: Path) -> None:
    moved = []
    try:
        for entry in list(source.iterdir()):
            moved.append(entry.rename(target / entry.name))
    except BaseException:
        for entry in moved:
            entry.rename(source / entry.name)
        raise
