"""The evidence that nodes keep their state outside {data}.

Nodes that share a folder overwrite each other's files, which the later steps would report as the system's bug. Logs,
pid files and temporary files may be anywhere. So a file counts as state only if a node has synced it, and it has
changed during writes that changed no data folder.
"""

import os
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from bench.backends.live.backend import LiveBackend
from bench.systems.config.system import ConfiguredSystem
from faults.phrases import listed
from faults.syscalls.breakpoints import Breakpoint, FileWatcher
from faults.syscalls.seccomp import O_DSYNC, UNREADABLE, Syscall
from faults.syscalls.syscall_files import kind_and_paths

MAX_SHOWN_FILES = 3
KERNEL_FOLDERS = (Path("/proc"), Path("/sys"))

Writers = Mapping[Path, list[str]]
"""The nodes that write each file."""


class _WrittenFiles(FileWatcher):
    """A record of the files that one node opens for writing, or syncs. The interceptor's thread adds to it."""

    def __init__(self, data: Path) -> None:
        super().__init__(data)
        self.is_synced: dict[Path, bool] = {}

    def breakpoint_at(self, call: Syscall) -> Breakpoint | None:
        with suppress(*UNREADABLE):
            self._record(call)
        return None

    def _record(self, call: Syscall) -> None:
        if call.name.startswith("open") or call.name == "creat":
            flags = call.open_flags()
            if flags & (os.O_WRONLY | os.O_RDWR):
                path = Path(os.path.realpath(call.named_paths()[0]))
                self.is_synced[path] = self.is_synced.get(path, False) or bool(flags & O_DSYNC)
            return
        match kind_and_paths(call):
            case "sync", [path]:
                self.is_synced[path] = True
            case "rename", [old, new]:
                self.is_synced[new] = self.is_synced.pop(old, False)
            case "remove", [path]:
                self.is_synced.pop(path, None)


class DataFolders:
    """The files that a cluster's nodes write, in {data} and elsewhere. Create it before the nodes start."""

    def __init__(self, backend: LiveBackend, system: ConfiguredSystem) -> None:
        self._backend = backend
        self._system = system
        self._written = {}
        for name in backend.nodes:
            node = backend.processes[name]
            self._written[name] = _WrittenFiles(node.plan.data)
            node.plan = replace(node.plan, watcher=self._written[name])
        self._data_before: list[dict[object, tuple[int, int]]] = []
        self._outside_before: dict[Path, tuple[int, int] | None] | None = None

    def data(self) -> list[dict[object, tuple[int, int]]]:
        """Return the size and the time of each file in each node's {data}."""
        return [self._backend.disks.state(node) for node in self._written]

    def begin_writes(self) -> None:
        self._data_before = self.data()
        self._outside_before = {path: _stamp(path) for path in self._outside()}

    def has_data_changed(self) -> bool:
        """Return whether any node's {data} has changed since `begin_writes`."""
        return self.data() != self._data_before

    def state_outside(self) -> Writers:
        """Return the synced files outside {data} that have changed since `begin_writes`."""
        return {path: nodes for path, nodes in self._outside().items() if self._is_synced(path) and self._is_new(path)}

    def suspects(self) -> Writers:
        """Return the files that may hold the state if every {data} is empty: they are synced, or have changed."""
        if any(self.data()):
            return {}
        return {path: nodes for path, nodes in self._outside().items() if self._is_synced(path) or self._is_new(path)}

    def _is_synced(self, path: Path) -> bool:
        return any(written.is_synced.get(path) for written in self._written.values())

    def _is_new(self, path: Path) -> bool:
        return self._outside_before is not None and self._outside_before.get(path) != _stamp(path)

    def _outside(self) -> Writers:
        """Return the existing files that nodes write outside {data}, except those that the system config names."""
        writers: dict[Path, list[str]] = {}
        for node, running in self._system.started_nodes.items():
            ignored = [running.plan.data, *running.logs_and_config_files(), *KERNEL_FOLDERS]
            roots = [os.path.realpath(path) for path in ignored]
            for path in self._written[node].is_synced.copy():
                if _stamp(path) and "__pycache__" not in path.parts and not any(map(path.is_relative_to, roots)):
                    writers.setdefault(path, []).append(node)
        return writers


def _stamp(path: Path) -> tuple[int, int] | None:
    """Return the size and the time of a regular file, or else None."""
    with suppress(OSError):
        info = path.stat()
        if stat.S_ISREG(info.st_mode):
            return info.st_size, info.st_mtime_ns
    return None


def shared_folder(files: Writers) -> tuple[Path, list[str]] | None:
    """Return a folder in which several nodes write these files, and those nodes."""
    for folder in sorted({path.parent for path in files}):
        nodes = _union(nodes for path, nodes in files.items() if path.parent == folder)
        if len(nodes) > 1:
            return folder, nodes
    return None


def _union(groups: Iterable[list[str]]) -> list[str]:
    return sorted({node for group in groups for node in group})


def describe(files: Writers) -> list[str]:
    """Return a line for each of the first files, beginning with those that most nodes write."""
    ordered = sorted(files, key=lambda path: (-len(files[path]), path))
    lines = []
    for path in ordered[:MAX_SHOWN_FILES]:
        nodes = files[path]
        lines.append(f"{listed(nodes)} {'writes' if len(nodes) == 1 else 'write the same file,'} {path}")
    return lines
