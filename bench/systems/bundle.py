"""A system's description by content, so that it means the same on every machine."""

from __future__ import annotations

import hashlib
import os
import re
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from bench.systems import description_path, versions_of

SOURCES = (".toml", ".py", ".sh")
"""The files that are searched for the names of more files."""


@dataclass(frozen=True)
class Bundle:
    """A system's name and, for a user's description, its file and the files in its folder that it mentions."""

    name: str = field(compare=False)
    files: dict[str, tuple[bytes, bool]]
    """Each file's content and whether it is executable, by relative path."""

    @classmethod
    def of(cls, name: str) -> Bundle:
        """Read the files of the system with this absolute name. Raises OSError."""
        path = description_path(name)
        if path is None:
            return cls(name, {})
        description = path / "system.toml" if os.path.isdir(path) else path  # noqa: PTH112
        folder = description.parent
        names = [description.name]
        for source in names:  # The list grows during the loop, so mentioned files are searched too.
            if source.endswith(SOURCES):
                mentioned = _possible_file_names(folder / source) - set(names)
                # Path.is_file raises for a name that is too long.
                names += sorted(file for file in mentioned if os.path.isfile(folder / file))  # noqa: PTH113
        files = {}
        for file in names:
            files[file] = (folder / file).read_bytes(), os.access(folder / file, os.X_OK)
        return cls(name, files)

    @property
    def digest(self) -> str:
        """A digest of the files, the versions and the options, but not of the description's folder."""
        contents = {file: content for file, (content, _) in self.files.items()}
        identity = msgspec.json.encode((self.name_at(Path()), contents), order="deterministic")
        return hashlib.blake2b(identity, digest_size=8).hexdigest()

    def unpack(self, folder: Path) -> str:
        """Return the system's name on this machine. Write the files to `folder`, unless they are in place."""
        path = description_path(self.name)
        if path is None or (path.exists() and Bundle.of(self.name) == self):
            return self.name
        for name, (content, is_executable) in self.files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)
            (folder / name).chmod(0o700 if is_executable else 0o600)
        return self.name_at(folder)

    def name_at(self, folder: Path) -> str:
        """Return the name that the system has if its files are in `folder`."""
        path = description_path(self.name)
        if path is None:
            return self.name
        description = folder / next(iter(self.files))
        return ",".join(f"{description}{version.removeprefix(str(path))}" for version in versions_of(self.name))


def _possible_file_names(source: Path) -> set[str]:
    """Return each word of a file that could be a relative path, also with ".py" for a module that it imports."""
    names = set()
    for word in re.findall(r"[\w.-]+(?:/[\w.-]+)*", source.read_text(errors="replace")):
        if ".." not in word:
            names.add(os.path.normpath(word))
            names.add(os.path.normpath(f"{word}.py"))
    return names
