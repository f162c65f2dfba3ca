"""The files of a run's system config and rounds. A run records their hashes, because they may hold secrets."""

import contextlib
from enum import StrEnum
from pathlib import Path

from bench.runs.manifest import Manifest
from bench.systems.files import file_digest, with_referenced_files

SYSTEM = Path("system")
OWN = Path("own")
"""The folder of the rounds, in the names of these files and in an export."""


class Change(StrEnum):
    EDITED = "has changed since the run began, so a replay may behave differently"
    NEW = "was not among the run's files when it began"
    GONE = "was among the run's files, but is gone or no longer mentioned"


def first_files(manifest: Manifest) -> dict[Path, Path]:
    """Return the file of rounds under `OWN` and the system config under `SYSTEM`, if the run has them."""
    files = {OWN: manifest.file, SYSTEM: manifest.system.config_file}
    return {part: Path(file).absolute() for part, file in files.items() if file}


def digests(manifest: Manifest) -> dict[str, str] | None:
    """Return the present hash of each file, by a name such as "system/client.py", or None if one is unreadable.

    The config and the file of rounds go by "system" and "own", because a Dask worker has them under other names.
    """
    with contextlib.suppress(OSError):
        return {
            str(part if file == first else part / file.relative_to(first.parent)): file_digest(file)
            for part, first in first_files(manifest).items()
            for file in with_referenced_files(first)
        }
    return None


def changes_since(manifest: Manifest) -> dict[str, Change] | None:
    """Return the files that differ from those at the run's start, by name, or None if that is not known."""
    then = manifest.sources
    now = digests(manifest)
    if then is None or now is None:
        return None if first_files(manifest) else {}
    changes = {name: Change.EDITED if name in then else Change.NEW for name in now if now[name] != then.get(name)}
    changes |= {name: Change.GONE for name in then if name not in now}
    full_names = {str(part): str(part / first.name) for part, first in first_files(manifest).items()}
    return {full_names.get(name, name): change for name, change in changes.items()}
