"""The versions that nodes run, and the evidence that an upgrade changed anything.

The description alone cannot show that: a wrapper script may find the new program on PATH, or start the old one. So the
files that the node's processes use are compared too, by content, because a copy or a link is no new version.
"""

from __future__ import annotations

import contextlib
import filecmp
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import psutil

from bench.core.case import Plan
from bench.systems import BUILT_IN, find_system, is_same_system, versions_of
from bench.systems.protocol import Launch, System
from faults.errors import UserError

WORD = re.compile(r"""[^\s:;,='"*]+""")
"""A possible path within an argument, a variable or a file, as in ``-cp lib/*:other``."""
SHELL = re.compile(r"(ba|da|z)?sh|busybox")


def first_versions(plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield each node with its version: from a list with one per node in order, and else the first."""
    versions = versions_of(plan.system)
    for position, node in enumerate(plan.nodes if versions[1:] else ()):
        yield node, versions[position if len(versions) == len(plan.nodes) else 0]


def fetch_version(system: str, name: str | None) -> System:
    """Install and return a version of `system`, by default the last one that it lists. Raises UserError."""
    version = find_system(name or versions_of(system)[-1])
    if is_same_system(version.name, BUILT_IN) or not is_same_system(version.name, system):
        raise UserError(f"cannot switch to {version.name}: it is not another version of {system}")
    version.fetch(lambda _: None)
    return version


class Footprint:
    """The texts and files with which one node has run one version. Files in its own `folder` do not count."""

    def __init__(self, launch: Launch, folder: Path) -> None:
        self.version, self._folder, self._release = launch.version, folder.resolve(), launch.release
        self._texts = {name: text.replace(str(launch.release), "{release}") for name, text in launch.texts.items()}
        self._paths = {program.resolve() for program in launch.programs}
        for text in launch.texts.values():
            self._paths |= self._in_release(text)

    def observe(self, pids: Iterable[int]) -> None:
        """Add the programs and scripts of these processes, and all that they use of the version's folder."""
        for pid in pids:
            with contextlib.suppress(OSError, psutil.Error):
                process = psutil.Process(pid)
                program, arguments, folder = Path(process.exe()), process.cmdline()[1:], process.cwd()
                named = {Path(folder, word).resolve() for word in arguments if os.path.isfile(Path(folder, word))}  # noqa: PTH113
                self._paths |= {path for path in (program, *named) if not path.is_relative_to(self._folder)}
                if not SHELL.fullmatch(program.name):  # An interpreter also loads the files beside its script.
                    self._paths |= {path.parent for path in named if path.is_relative_to(self._release.resolve())}
                variables = [value for name, value in process.environ().items() if name != "PATH"]
                self._paths |= self._in_release(
                    " ".join((*arguments, *variables, Path(f"/proc/{pid}/maps").read_text()))
                )

    def _in_release(self, text: str) -> set[Path]:
        """Return the paths within the version's folder that the text names."""
        folders = "|".join(re.escape(str(folder)) for folder in (self._release, self._release.resolve()))
        paths = (
            Path(match[0]).resolve() for match in re.finditer(f"({folders})(/({WORD.pattern})?|(?![\\w.-]))", text)
        )
        return {path for path in paths if os.path.exists(path) and not path.is_relative_to(self._folder)}  # noqa: PTH110

    def changes_since(self, old: Footprint) -> tuple[str, ...]:
        """Return the names of the texts that differ, or else the first file that is new."""
        if texts := tuple(name for name, text in self._texts.items() if text != old._texts.get(name)):
            return texts
        for path in sorted(self._paths - old._paths):
            if not any(_has_same_content(path, other) for other in old._paths):
                return (str(path),)
        return ()


def _has_same_content(one: Path, other: Path) -> bool:
    try:
        if one.samefile(other) or not (one.is_dir() and other.is_dir()):
            return one.samefile(other) or filecmp.cmp(one, other, shallow=False)
        names, others = ({path.name for path in folder.iterdir()} - {"__pycache__"} for folder in (one, other))
        return names == others and all(_has_same_content(one / name, other / name) for name in names)
    except OSError:
        return False
