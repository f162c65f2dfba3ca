"""The versions that nodes run, and the evidence that an upgrade changed anything.

The system config alone cannot show that: a wrapper script may find the new program on PATH, or start the old one. So
the files that the node's processes use are compared too, by content, because a copy or link is not a new version.
"""

from __future__ import annotations

import contextlib
import filecmp
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import psutil

from bench.systems.protocol import NodeLaunch, SystemDefinition
from bench.systems.spec import SystemSpec
from faults.errors import UserError

WORD = re.compile(r"""[^\s:;,='"*]+""")
"""A possible path within an argument, a variable or a file, as in ``-cp lib/*:other``."""
SHELL = re.compile(r"(ba|da|z)?sh|busybox")


def first_versions(system: SystemSpec, nodes: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield each node with the version that it starts with, if the system has several.

    With as many versions as nodes, each node gets its own, in order. Otherwise all get the first.
    """
    versions = system.versions
    if len(versions) < 2:
        return
    for position, node in enumerate(nodes):
        yield node, str(versions[position if len(versions) == len(nodes) else 0])


def fetch_version(system: SystemSpec, name: str | None) -> SystemDefinition:
    """Install and return the version `name`, or the last one listed. Raises UserError if it is not of `system`."""
    version = (SystemSpec.parse(name) if name else system.versions[-1]).absolute()
    definition = version.definition
    if not version.is_third_party or version.source != system.absolute().source:
        raise UserError(f"cannot switch to {version}: it is not another version of {system}")
    definition.fetch(lambda _: None)
    return definition


class Footprint:
    """The command and program files of one node version, used to verify an upgrade. Files in `folder` are ignored."""

    def __init__(self, launch: NodeLaunch, folder: Path) -> None:
        self.version = launch.version
        self._folder = folder.resolve()
        self._release = launch.release
        self._texts = {name: text.replace(str(launch.release), "{release}") for name, text in launch.texts.items()}
        self._paths = {program.resolve() for program in launch.programs}
        for text in launch.texts.values():
            self._paths |= self._in_release(text)

    def observe(self, pids: Iterable[int]) -> None:
        """Collect the executables and scripts of these processes, and the files they use in the version's folder."""
        for pid in pids:
            with contextlib.suppress(OSError, psutil.Error):
                self._observe_process(psutil.Process(pid))

    def _observe_process(self, process: psutil.Process) -> None:
        program = Path(process.exe())
        arguments = process.cmdline()[1:]
        folder = process.cwd()
        candidates = [Path(folder, word) for word in arguments]
        named = {path.resolve() for path in candidates if os.path.isfile(path)}  # noqa: PTH113
        self._paths |= {path for path in (program, *named) if not path.is_relative_to(self._folder)}
        if not SHELL.fullmatch(program.name):  # An interpreter also loads the files beside its script.
            self._paths |= {path.parent for path in named if path.is_relative_to(self._release.resolve())}
        variables = [value for name, value in process.environ().items() if name != "PATH"]
        mapped_files = Path(f"/proc/{process.pid}/maps").read_text()
        self._paths |= self._in_release(" ".join((*arguments, *variables, mapped_files)))

    def _in_release(self, text: str) -> set[Path]:
        """Return the existing paths in `text` that are inside the folder where this version is installed."""
        folders = "|".join(re.escape(str(folder)) for folder in (self._release, self._release.resolve()))
        # The folder is followed by a path within it, or by nothing that would make it a longer name.
        pattern = rf"({folders})(/({WORD.pattern})?|(?![\w.-]))"
        paths = [Path(match[0]).resolve() for match in re.finditer(pattern, text)]
        return {path for path in paths if os.path.exists(path) and not path.is_relative_to(self._folder)}  # noqa: PTH110

    def changes_since(self, old: Footprint) -> tuple[str, ...]:
        """Return the names of the launch settings that differ from `old`, or else the first changed file, or ()."""
        texts = tuple(name for name, text in self._texts.items() if text != old._texts.get(name))
        if texts:
            return texts
        for path in sorted(self._paths - old._paths):
            if not any(_has_same_content(path, other) for other in old._paths):
                return (str(path),)
        return ()


def _has_same_content(one: Path, other: Path) -> bool:
    try:
        if one.samefile(other):
            return True
        if not (one.is_dir() and other.is_dir()):
            return filecmp.cmp(one, other, shallow=False)
        names = _names_in(one)
        return names == _names_in(other) and all(_has_same_content(one / name, other / name) for name in names)
    except OSError:
        return False


def _names_in(folder: Path) -> set[str]:
    return {path.name for path in folder.iterdir()} - {"__pycache__"}
