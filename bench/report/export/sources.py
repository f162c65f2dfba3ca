"""The copies of a system config and a file of rounds in an export, with the files that they mention."""

import os
import re
import stat
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from bench.core import secrets
from bench.report.export.literals import named_literals, programs
from bench.report.export.literals.values import Literal, looks_random
from bench.report.export.redaction import PATH_START, PRIVATE_KEY, Redactor
from bench.systems.config.definition import SEPARATORS
from bench.systems.config.schema import SystemConfig
from bench.systems.files import with_referenced_files

OTHER_READERS = stat.S_IRGRP | stat.S_IROTH
INSTALLED = ("/usr", "/bin", "/sbin", "/lib", "/etc", "/dev", "/proc", "/sys")
"""The folders whose files a receiver gets from the operating system's packages."""


class Source(NamedTuple):
    """A file of the user's, read for an export."""

    name: Path
    """Its path in the export."""
    folder: Path
    """The folder of the config or the file of rounds that has led to it."""
    content: bytes
    mode: int
    """The most permissions that its copy may have."""
    why_left_out: str = ""
    why_suspect: str = ""
    """Why its copy may still have a secret."""

    @property
    def text(self) -> str:
        """The content, in which bytes that are not UTF-8 survive as lone surrogates."""
        return self.content.decode(errors="surrogateescape")

    @property
    def is_quotable(self) -> bool:
        """Whether ISSUE.md, which may become public, can quote this copy."""
        return not (self.why_left_out or self.why_suspect)

    @property
    def is_binary(self) -> bool:
        return b"\0" in self.content

    def secrets(self) -> frozenset[str]:
        """Return the values that the file gives to settings with a secret's name."""
        is_program = self.name.suffix in programs.SUFFIXES
        return frozenset() if self.is_binary else secrets.of_settings(self.text, is_program=is_program)

    def literals(self) -> list[Literal]:
        """Return the values that stand beside a secret's name, in any form."""
        return list(named_literals(self.content, self.name.suffix))

    def cleaned(self, redactor: Redactor) -> "Source":
        """Return the copy without secrets. A binary file is left out instead, because a replacement would break it."""
        copy = self._replace(name=Path(self.name.parts[0], *map(redactor.clean_source, self.name.parts[1:])))
        if self.is_binary:
            text = self.text.replace("\0", "")  # UTF-16 has a zero between any two letters.
            has_secret = secrets.REDACTED in redactor.clean_source(text.replace(secrets.REDACTED, ""))
            return copy._replace(why_left_out=self.why_left_out or "it is binary, and has a secret" * has_secret)
        relative = re.sub(rf"{PATH_START}{re.escape(str(self.folder))}(?![\w-])", ".", self.text)
        return copy._replace(content=redactor.clean_source(relative).encode(errors="surrogateescape"))


def with_suspicions(copies: Sequence[Source]) -> tuple[list[Source], set[str]]:
    """Return the cleaned copies with their `why_suspect`, and the literals that may be secrets."""
    literals = [copy.literals() for copy in copies]
    values = {literal.value for found in literals for literal in found}
    finder = secrets.Finder(value for value in values if looks_random(value))
    marked = []
    for copy, found in zip(copies, literals, strict=True):
        why = ""
        if found:
            why = f"line {min(found).line} has a secret's name beside a literal"
        elif any(finder.spans(copy.text.replace("\0", ""))):
            why = "it has a literal that stands beside a secret's name in another file"
        marked.append(copy._replace(why_suspect=why))
    return marked, values


def read_sources(first: Path, part: Path) -> Iterator[Source]:
    """Yield `first` and the files that it mentions, for the folder `part` of an export. Raises OSError."""
    folder = first.parent
    for file in with_referenced_files(first):
        relative = file.relative_to(folder)
        mode = copy_mode(file, folder)
        why = ""
        if file != first and any(name.startswith(".") for name in (*relative.parts, file.resolve().name)):
            why = "it is hidden"
        elif copy_mode(first, folder) & OTHER_READERS & ~mode:
            why = f"it has fewer readers than {first.name}"
        content = file.read_bytes() if not why or os.access(file, os.R_OK) else b""
        if PRIVATE_KEY.search(content.decode(errors="replace")):
            why = "it has a private key"
        yield Source(part / relative, folder, content, mode, why)


def paths_not_copied(config: SystemConfig, options: Mapping[str, str], file: Path) -> list[str]:
    """Return the paths in the config's commands that an export lacks: those outside its folder, and whole folders.

    `file` is the config's own. A path within its folder is relative to that.
    """
    folder = file.parent
    fields = {**config.options, **options}
    copied = with_referenced_files(file)
    paths = []
    for command in (*config.commands, *config.helpers):
        filled = re.sub(r"\{(\w+)\}", lambda field: str(fields.get(field[1], field[0])), command)
        for word in SEPARATORS.split(filled):
            name = re.sub(r"[^/]*\*.*", "", word)  # Of "lib/*.jar", the folder is missing.
            path = Path(os.path.normpath(folder / name))
            is_there = any(each.is_relative_to(path) for each in copied) or any(map(path.is_relative_to, INSTALLED))
            is_scratch = os.path.isdir(path) and len(path.parts) <= 2  # noqa: PTH112  Such as /tmp.
            is_path = bool(re.search(r"[/.]", name))  # A subcommand may have the name of a folder.
            if is_path and os.path.exists(path) and not (is_there or is_scratch):  # noqa: PTH110  That raises for a long name.
                is_inside = path.is_relative_to(folder) or not word.startswith("/")
                paths.append(os.path.relpath(path, folder) if is_inside else str(path))
    return list(dict.fromkeys(paths))


def copy_mode(file: Path, folder: Path) -> int:
    """Return the permissions that give a new copy no more readers than `file`, for a user who can enter `folder`."""
    status = file.stat()
    mode = stat.S_IMODE(status.st_mode) & 0o755 | 0o600
    target = file.resolve()
    for parent in set(target.parents) - {folder.resolve(), *folder.resolve().parents}:
        entered = parent.stat().st_mode
        mode &= 0o700 | (0o070 if entered & stat.S_IXGRP else 0) | (0o007 if entered & stat.S_IXOTH else 0)
    is_other_group = status.st_gid != os.getegid()
    return mode & 0o700 if is_other_group and not mode & stat.S_IROTH else mode
