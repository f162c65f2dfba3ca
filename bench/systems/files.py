"""Discovery and hashing of the files that a system config, script or rounds file depends on."""

import hashlib
import os
import re
from collections.abc import Iterable
from functools import cache
from pathlib import Path

SOURCES = (".toml", ".py", ".sh")
"""The files that are searched for the names of more files."""


def with_referenced_files(first: Path) -> list[Path]:
    """Return `first` and, recursively, the files below its folder that it names. Raises OSError on a read error."""
    folder = first.parent
    files = [first]
    for source in files:  # The list grows during the loop.
        if source.suffix.lower() in SOURCES:
            # Few words name a file, and a Path for each would be slow. Path.is_file also raises for a long name.
            paths = (f"{folder}/{name}" for name in _possible_file_names(source))
            mentioned = set(map(Path, filter(os.path.isfile, paths)))
            if source.name == "__init__.py":
                mentioned.update(filter(os.path.isfile, source.parent.rglob("*.py")))
            files += sorted(mentioned - set(files))
    return files


def digest_of(files: Iterable[Path], texts: Iterable[str] = ()) -> str:
    """Return a digest of the texts and of the files' contents, but not of their paths. Raises OSError."""
    parts = list(texts)
    for file in dict.fromkeys(files):
        with file.open("rb") as stream:
            parts.append(hashlib.file_digest(stream, "sha256").hexdigest())
    return hashlib.blake2b(repr(parts).encode(), digest_size=8).hexdigest()


def file_digest(file: Path) -> str:
    """Return a digest of the file, or "unreadable". An unchanged file is read only once."""
    try:
        status = file.stat()
        return _cached_digest(file.absolute(), status.st_ctime_ns, status.st_size)
    except OSError:
        return "unreadable"


@cache
def _cached_digest(file: Path, changed_ns: int, size: int) -> str:
    return digest_of([file])


def _possible_file_names(source: Path) -> set[str]:
    """Return the relative paths that words in `source` may refer to, such as "util.py" for ``import util``."""
    names: set[str] = set()
    for word in set(re.findall(r"[\w.-]+(?:/[\w.-]+)*", source.read_text(errors="replace"))):
        if ".." not in word:
            package = word.partition(".")[0]
            module = word.replace(".", "/").lstrip("/")
            names.update(map(os.path.normpath, (word, f"{module}.py", f"./{package}/__init__.py")))
    return names
