"""The location of the runs folder. Unlike `store`, this module is quick to import."""

import os
import tempfile
from pathlib import Path

from faults.errors import UserError, require_utf8

RUNS = "BENCH_RUNS"


def runs_folder() -> Path:
    """Create and return the runs folder: BENCH_RUNS, or ./runs. Raises UserError if it is not writable."""
    return require_writable(runs_path(), RUNS)


def runs_path() -> Path:
    return Path(os.environ.get(RUNS) or "runs")


def require_writable(folder: Path, variable: str) -> Path:
    """Create and return the folder. If a test write fails, raise UserError with the advice to set `variable`.

    Checking permissions is not enough: writes to a read-only disk or /proc fail despite them.
    """
    require_utf8(folder.absolute())
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=folder) as file:
            file.write(b"?")
    except OSError as error:
        reason = "not a folder" if folder.exists() and not folder.is_dir() else error.strerror
        raise UserError(
            f"cannot write to {folder.absolute()} ({reason}); set {variable} to a writable folder"
        ) from error
    return folder
