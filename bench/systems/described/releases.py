"""Installation of a system's versions into the bench's cache, by the `install` command of its description."""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
from pathlib import Path

from bench.systems.described.templates import fill_command
from faults.errors import UserError
from faults.go_build import Progress, ReportProgress, default_cache, run, try_installers


def install(command: str, version: str, progress: Progress) -> Path:
    """Return the version's folder, running the command there if it is not cached. Raises UserError."""
    release = default_cache() / "releases" / f"{version}-{hashlib.sha256(command.encode()).hexdigest()[:8]}"
    # Installers write the folder's path into scripts, so a marker shows completion instead of a rename.
    marker = release.with_name(f"{release.name}.installed")
    if marker.exists():
        if release.is_dir():
            return release
        marker.unlink(missing_ok=True)

    def installer(report: ReportProgress) -> None:
        if release.exists():  # Left by an installation that failed or was killed.
            shutil.rmtree(release)
        release.mkdir()
        argv = fill_command(command, {"version": version, "release": release, "python": sys.executable})
        run(argv, os.environ, release, lambda line: report(line.strip()))
        marker.touch()

    for _, error in list(try_installers(f"version {version}", marker, {"install": installer}, progress)):
        raise UserError(f"version {version} could not be installed: {error}")
    return release
