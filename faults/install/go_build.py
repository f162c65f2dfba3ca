"""Builds Go programs into the bench's cache, without using Go's folders in the user's home.

Go comes from PATH. A lock and an atomic rename let concurrent benches share one build.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import platformdirs

from faults.errors import UserError
from faults.unpatched import time

TIMEOUT_S = 900
"""The time limit for each command of an installation."""
GO_TOOLCHAIN = "go1.27.3"
"""The toolchain that Toxiproxy needs. Any Go since 1.21 downloads it, and verifies it with Go's checksum database."""
COLOUR = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
ERROR_LINE = re.compile(r"\W*\w*error(\]|:| )", re.IGNORECASE)
"""The start of an error message, such as "[ERROR]" or "ImportError:". Many lines of general advice may follow it."""
QUOTED_LINES = 3


@dataclass(frozen=True)
class InstallStep:
    """A progress report from an installation attempt."""

    method: str
    message: str
    is_transient: bool = False
    """Whether the next report replaces this one."""

    def __str__(self) -> str:
        return f"{self.method}: {self.message}"


ReportStep = Callable[[InstallStep], None]
ReportProgress = Callable[[str], None]


class UnavailableError(Exception):
    """One method of locating or installing a program failed."""


def default_cache() -> Path:
    """Return the bench's cache folder. Raises UserError if the user has no home folder."""
    return user_folder(platformdirs.user_cache_path)


def user_folder(find: Callable[[str], Path]) -> Path:
    """Return the bench's cache or state folder, given its platformdirs function. Raises UserError without a home."""
    try:
        return find("raft-bench")
    except RuntimeError as error:
        raise UserError(
            f"cannot locate the cache and state folders: HOME is not set, and user {os.getuid()} is unknown; "
            "set HOME to a writable folder"
        ) from error


@dataclass(frozen=True)
class Recipe:
    """Build instructions for a Go program."""

    commands: Sequence[Sequence[str]]
    """Argument lists for `go`, run in order in a new folder. The module cache is ../path/mod."""
    binary: str
    """The name of the resulting binary in GOBIN."""
    files: Mapping[str, str] = field(default_factory=dict)
    """The files to create in the build folder: their text by name."""


Installer = Callable[[ReportProgress], None]
"""A function that installs a program or raises UnavailableError."""


def try_installers(
    program: str, target: Path, lock: Path, installers: Mapping[str, Installer], progress: ReportStep
) -> Iterator[tuple[str, UnavailableError]]:
    """Unless `target` exists, try the installers in order until one succeeds. Yield each failure's name and error.

    Failures are not reported to `progress`, because they matter only if no installer succeeds.
    """
    target.parent.mkdir(parents=True, exist_ok=True)
    with _install_lock(program, lock, progress):
        if target.exists():
            return
        progress(InstallStep("first use", f"installing {program} in {target.parent}"))
        for name, installer in installers.items():
            started_s = time.monotonic()
            progress(InstallStep(name, f"getting {program}", is_transient=True))
            try:
                installer(partial(_report_progress, progress, name))
            except UnavailableError as error:
                yield name, error
            else:
                took_s = time.monotonic() - started_s
                progress(InstallStep(name, f"{program} is in the cache after {took_s:.0f} s"))
                return


def _report_progress(progress: ReportStep, method: str, message: str) -> None:
    progress(InstallStep(method, message, is_transient=True))


def _install_lock(program: str, file: Path, progress: ReportStep) -> contextlib.AbstractContextManager[object]:
    import filelock  # Slow to import.

    lock = filelock.FileLock(file)
    try:
        return lock.acquire(blocking=False)
    except filelock.Timeout:
        progress(InstallStep("another bench", f"already installing {program}; waiting"))
        return lock.acquire()


def build_with_go(recipe: Recipe, target: Path, report: ReportProgress, toolchain: str | None = None) -> None:
    """Build the recipe's binary in a temporary folder, and move it to `target`. `report` gets Go's output lines.

    Without a `toolchain`, the user's settings for Go choose one. Raises UnavailableError if Go is missing or fails.
    """
    go = shutil.which("go")
    if go is None:
        raise UnavailableError("no go on PATH; install Go 1.21 or later")
    with tempfile.TemporaryDirectory(dir=target.parent) as folder:
        env = {
            **os.environ,
            "GOBIN": f"{folder}/bin",
            "GOPATH": f"{folder}/path",
            "GOCACHE": f"{folder}/cache",
            "GOTMPDIR": folder,
            "GOMODCACHE": f"{folder}/path/mod",
            "GOFLAGS": "-modcacherw -buildvcs=false",
        }
        if toolchain:
            env["GOTOOLCHAIN"] = toolchain
        sources = Path(folder, "sources")
        sources.mkdir()
        for name, text in recipe.files.items():
            (sources / name).write_text(text)
        for command in recipe.commands:
            run([go, *command], env, sources, report)
        install_binary(Path(folder, "bin", recipe.binary), target)


def install_binary(binary: Path, target: Path) -> None:
    binary.chmod(0o755)
    binary.rename(target)


def run(
    argv: list[str],
    env: Mapping[str, str],
    folder: Path,
    on_line: Callable[[str], None] = lambda _: None,
    *,
    timeout_s: float | None = None,
) -> str:
    """Run a command, pass each line to `on_line`, and return the output. An interruption kills its process group.

    Raises UnavailableError if it fails or exceeds `timeout_s` (default: TIMEOUT_S).
    """
    timeout_s = timeout_s or TIMEOUT_S
    program = Path(argv[0]).name
    try:
        child = subprocess.Popen(
            argv,
            env=env,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            start_new_session=True,
        )
    except OSError as error:
        raise UnavailableError(f"{program} could not be run: {error}") from error
    assert child.stdout is not None
    timer = threading.Timer(timeout_s, _kill, [child])
    timer.daemon = True
    lines = []
    try:
        timer.start()
        for raw_line in child.stdout:
            line = COLOUR.sub("", raw_line).strip()
            lines.append(line)
            on_line(line)
        child.wait()
    finally:
        timer.cancel()
        _kill(child)
        child.stdout.close()
    if child.returncode == -signal.SIGKILL:
        raise UnavailableError(f"{program} was killed (the time limit is {timeout_s:g} s): {_quote_error(lines)}")
    if child.returncode:
        raise UnavailableError(f"{program} failed: {_quote_error(lines)}")
    return "\n".join(lines)


def _quote_error(output: Sequence[str]) -> str:
    """Return the first error message in a command's output, or else its last lines, as one line."""
    lines = [line for line in output if line]
    start = next((number for number, line in enumerate(lines) if ERROR_LINE.match(line)), -QUOTED_LINES)
    return " / ".join(lines[start:][:QUOTED_LINES]) or "no output"


def _kill(child: subprocess.Popen[str]) -> None:
    if child.poll() is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        child.wait()
