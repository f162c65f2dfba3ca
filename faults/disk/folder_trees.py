"""Reading and rebuilding of directory trees, so that a power loss can undo unsynced changes to folders."""

import contextlib
import os
import shutil
import stat
from collections.abc import Mapping
from pathlib import Path

from faults.disk.tracked_file import TrackedFile, writable

Inode = tuple[int, int]
"""Device and inode number."""
Tree = dict[Path, Inode]
"""The inode of each regular file and folder in a directory tree, each folder before its content."""
Listings = Mapping[Inode, Mapping[str, Inode]]
"""The entries of each folder at its last sync."""


def inode_of(info: os.stat_result) -> Inode:
    return info.st_dev, info.st_ino


def list_folder(folder: Path) -> dict[str, os.stat_result]:
    """Return the stat results of the folder's regular files and subfolders. Tolerates concurrent changes."""
    found = {}
    with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
        for path in sorted(folder.iterdir()):
            with contextlib.suppress(FileNotFoundError):
                found[path.name] = path.lstat()
    return {name: info for name, info in found.items() if stat.S_ISREG(info.st_mode) or stat.S_ISDIR(info.st_mode)}


def walk(root: Path) -> dict[Path, os.stat_result]:
    """Return the stat results of `root` and of the files and folders below it, each folder before its content."""
    try:
        found = {root: root.stat()}
    except FileNotFoundError:
        return {}
    for name, info in list_folder(root).items():
        if stat.S_ISDIR(info.st_mode):
            found |= walk(root / name)
        else:
            found[root / name] = info
    return found


def synced_tree(current: Tree, listings: Listings) -> Tree:
    """Return the paths that survive a power loss: each folder's entries at its last fsync, given as `listings`."""
    listed: Tree = {}

    def descend(path: Path, inode: Inode) -> None:
        if inode not in map(listed.get, path.parents):  # Listings from different times can form a cycle.
            listed[path] = inode
            for name, child in listings.get(inode, {}).items():
                descend(path / name, child)

    if current:
        root = next(iter(current))
        descend(root, current[root])
    # A rename is atomic: once the new name is durable, the old one does not return, even in another folder.
    settled = {inode for path, inode in listed.items() if current.get(path) == inode}
    old_names = {path for path, inode in listed.items() if inode in settled and current.get(path) != inode}
    return {path: inode for path, inode in listed.items() if old_names.isdisjoint((path, *path.parents))}


def differences(first: Tree, second: Tree) -> list[Path]:
    """Return the paths that are in only one of the trees, or lead to different files."""
    return sorted(path for path in first.keys() | second.keys() if first.get(path) != second.get(path))


def rebuild(current: Tree, wanted: Tree, files: Mapping[Inode, TrackedFile]) -> None:
    """Delete and restore files on disk, so that the tree `current` becomes `wanted`. `files` has their content."""
    for path in differences(current, wanted):
        remove(path)
    for path, inode in wanted.items():
        if not os.path.lexists(path) and inode in files:
            files[inode].restore(path)


def remove(path: Path) -> None:
    if not os.path.lexists(path):
        return
    with writable(path.parent):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
