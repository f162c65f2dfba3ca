"""The files that a fault may change: those that have all their names in the node's folder.

A node's folder may contain symbolic links to the user's files, and hard links, as after `cp -al`.
"""

import contextlib
import os
import shutil
import stat
import tempfile
from collections import defaultdict
from functools import cached_property
from pathlib import Path

from faults.disk.folder_trees import Inode, inode_of, walk
from faults.disk.tracked_file import writable
from faults.errors import UserError


def is_inside(path: Path, folder: Path) -> bool:
    """Return whether `path` is `folder` or below it, once all symbolic links are followed."""
    return Path(os.path.realpath(path)).is_relative_to(folder.resolve())


def require_inside(path: Path, folder: Path) -> None:
    """Raise UserError if `path` leads out of the node's `folder`."""
    if not is_inside(path, folder):
        raise UserError(
            f"cannot change {path}: it leads to {os.path.realpath(path)}, outside the node's folder; "
            "copy the files instead of linking them"
        )


def data_files(data: Path) -> dict[Path, os.stat_result]:
    """Return the regular files in a data folder, and in the folders next to it that it links to, such as pg_wal."""
    if not is_inside(data, data.parent):
        return {}
    found = walk(data)
    for link in filter(Path.is_symlink, data.rglob("*")):
        if link.is_dir() and is_inside(link, data.parent) and not is_inside(link, data) and not is_inside(data, link):
            found |= walk(link)
    return {path: info for path, info in found.items() if stat.S_ISREG(info.st_mode)}


class OwnFiles:
    """The files that have no name outside a node's `folder`. It lists the folder once, so do not keep it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @cached_property
    def _names(self) -> dict[Inode, list[Path]]:
        names = defaultdict(list)
        for path, info in walk(self._folder).items():
            names[inode_of(info)].append(path)
        return names

    def __contains__(self, path: Path) -> bool:
        """Return whether a change to the file or folder at `path` affects only the node. Raises OSError."""
        info = path.stat()
        if stat.S_ISDIR(info.st_mode):
            return is_inside(path, self._folder)
        return info.st_nlink <= len(self._names[inode_of(info)])

    def replace_with_copy(self, path: Path) -> None:
        """Make all of a file's names in the folder lead to one new copy, with the same owner and mode."""
        info = path.stat()
        first, *others = self._names[inode_of(info)]
        with tempfile.TemporaryDirectory(dir=self._folder) as scratch:
            copy = Path(shutil.copy2(first, scratch))
            with contextlib.suppress(PermissionError):  # Only root can give a file away.
                os.chown(copy, info.st_uid, info.st_gid)
            with writable(first.parent):
                copy.replace(first)
        for name in others:
            with writable(name.parent):
                name.unlink()
                name.hardlink_to(first)
