"""Installation of a system's versions into the bench's cache, by the `install` command of its description."""

from __future__ import annotations

import hashlib
import os
import sys
import tempfile
from pathlib import Path

from bench.systems.described.templates import fill_command
from faults.errors import UserError
from faults.go_build import Progress, ReportProgress, default_cache, run, try_installers


def install(command: str, version: str, progress: Progress) -> Path:
    """Return the version's folder, running the command if it is not cached. Raises UserError."""
    release = default_cache() / "releases" / f"{version}-{hashlib.sha256(command.encode()).hexdigest()[:8]}"
    if release.exists():
        return release

    def installer(report: ReportProgress) -> None:
        with tempfile.TemporaryDirectory(dir=release.parent) as scratch:
            folder = Path(scratch, "release")
            folder.mkdir()
            argv = fill_command(command, {"version": version, "release": folder, "python": sys.executable})
            run(argv, os.environ, Path(scratch), lambda line: report(line.strip()))
            folder.rename(release)

    for _, error in list(try_installers(f"version {version}", release, {"install": installer}, progress)):
        raise UserError(f"version {version} could not be installed: {error}")
    return release
