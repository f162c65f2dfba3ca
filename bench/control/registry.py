"""The registry of running clusters: one 0600 file per cluster in the user's state folder.

Each cluster's process also holds a lock file, which the kernel releases when the process dies. An entry whose lock is
free is stale, even if its pid has been reused. A test's cluster gets a random name, so that a command that comes
too late cannot reach the next test.
"""

import contextlib
import fcntl
import os
import re
import secrets
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec
import platformdirs

from bench import PROGRAM
from bench.runs.folders import require_writable
from faults.errors import UserError
from faults.install.go_build import user_folder

STATE_DIR_VARIABLE = "BENCH_STATE_DIR"
DEFAULT_NAME = "default"
LOCK_TIMEOUT_S = 0.5
"""Not zero, because `is_taken` holds the lock briefly."""
NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,31}")
TEST_PREFIX = "pytest-"
TEST_LOCKS = f"{TEST_PREFIX}{'[0-9a-f]' * 4}.lock"


@dataclass(frozen=True)
class RegistryEntry:
    url: str
    token: str
    pid: int
    folder: str
    test: str = ""
    """The test or module that runs the cluster, or "" for a cluster of `up` or `--keep`."""

    def page(self, key: str = "") -> str:
        """Return the dashboard URL. Its fragment, which browsers never send, has a single-use `key` or the token."""
        return f"{self.url}/#{key or self.token}"


def state_folder() -> Path:
    """Return BENCH_STATE_DIR, or the user's default state folder. Raises UserError if that needs an unknown home."""
    return Path(os.environ.get(STATE_DIR_VARIABLE) or user_folder(platformdirs.user_state_path))


def require_state_folder() -> Path:
    """Create and return the `state_folder`. Raises UserError if it is not writable."""
    return require_writable(state_folder(), STATE_DIR_VARIABLE)


def name_suffix(name: str) -> str:
    """Return the " --name NAME" suffix for a suggested command, or "" for the default cluster."""
    return "" if name == DEFAULT_NAME else f" --name {name}"


def marked_as_starting(name: str) -> contextlib.AbstractContextManager[None]:
    """Show other commands that this cluster is starting, until it is registered or the block ends."""
    return _marked(_file(name, ".starting"))


@contextlib.contextmanager
def marked_as_checking(name: str) -> Iterator[None]:
    """Show `down` during the block that this cluster has stopped, and that its process only checks the run."""
    file = _file(name, ".checking")
    with _marked(file):
        try:
            yield
        finally:
            file.unlink(missing_ok=True)


@contextlib.contextmanager
def _marked(file: Path) -> Iterator[None]:
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("w+b") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)  # Both processes of `up --detach` mark their cluster as starting.
        yield


@contextlib.contextmanager
def reserved(name: str) -> Iterator[None]:
    """Lock the cluster name for the duration of the block. Raises UserError if another process holds it."""
    import filelock  # Slow to import.

    file = _file(name, ".lock")
    file.parent.mkdir(parents=True, exist_ok=True)
    try:
        lock = filelock.FileLock(file).acquire(LOCK_TIMEOUT_S)
    except filelock.Timeout as error:
        check_free(name)
        raise UserError(f"a cluster named {name} is starting or ending; choose another --name") from error
    with lock:
        yield


def register(name: str, entry: RegistryEntry) -> None:
    """Write the cluster's entry. Call this inside `reserved`."""
    # A dead bench may have left a file behind, perhaps with other permissions.
    unregister(name)
    _write(_file(name), entry)
    _file(name, ".starting").unlink(missing_ok=True)


def _write(file: Path, entry: RegistryEntry) -> None:
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as stream:
        stream.write(msgspec.json.encode(entry))


@contextlib.contextmanager
def registered_for_test(entry: RegistryEntry) -> Iterator[str]:
    """Register a test's cluster under a new name during the block, and yield that name. No file outlasts the block.

    Raises OSError or UserError if the state folder is unusable.
    """
    folder = (state_folder() / "clusters").absolute()  # The test may change the environment and the working folder.
    folder.mkdir(parents=True, exist_ok=True)
    _remove_killed_tests(folder)
    while True:
        file = folder / f"{TEST_PREFIX}{secrets.token_hex(2)}.lock"
        try:
            lock = file.open("xb")
        except FileExistsError:
            continue
        with lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX)
                if os.fstat(lock.fileno()).st_nlink:  # Otherwise another process has just taken it for a leftover.
                    _write(file.with_suffix(".json"), entry)
                    yield file.stem
                    return
            finally:
                _remove(file)


def _remove_killed_tests(folder: Path) -> None:
    for file in folder.glob(TEST_LOCKS):
        with contextlib.suppress(OSError), file.open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            _remove(file)


def _remove(lock_file: Path) -> None:
    with contextlib.suppress(OSError):
        lock_file.with_suffix(".json").unlink(missing_ok=True)
        lock_file.unlink()


def check_free(name: str) -> None:
    """Raise UserError if the name is invalid or belongs to a running cluster."""
    if look_up(name) is not None:
        raise UserError(f"a cluster named {name} is running; choose another --name, or: {PROGRAM} down --name {name}")


def unregister(name: str) -> None:
    file = _file(name)
    if file.is_dir() and not file.is_symlink():
        # Docker creates a directory when asked to mount a missing file.
        shutil.rmtree(file)
    else:
        file.unlink(missing_ok=True)


def look_up(name: str) -> RegistryEntry | None:
    """Return a running cluster's entry, or None if it is missing, stale, damaged or another user's."""
    try:
        entry = msgspec.json.decode(_file(name).read_bytes(), type=RegistryEntry)
    except (OSError, msgspec.MsgspecError, ValueError):
        return None
    return entry if is_taken(name) else None


def is_taken(name: str) -> bool:
    """Return whether a live process has reserved this cluster name."""
    return _would_block(_file(name, ".lock"), fcntl.LOCK_SH)


def is_checking(name: str) -> bool:
    """Return whether a live process is in `marked_as_checking` for this cluster."""
    return _would_block(_file(name, ".checking"), fcntl.LOCK_EX)


def starting() -> list[str]:
    """Return the sorted names of the clusters whose `up` is running, but does not accept commands yet."""
    files = (state_folder() / "clusters").glob("*.starting")
    return sorted(file.stem for file in files if _would_block(file, fcntl.LOCK_EX))


def _would_block(file: Path, operation: int) -> bool:
    with contextlib.suppress(OSError), file.open("rb") as lock:
        try:
            fcntl.flock(lock, operation | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def running() -> dict[str, RegistryEntry]:
    """Return the running clusters, sorted by name. Removes the files that killed tests have left."""
    _remove_killed_tests(state_folder() / "clusters")
    names = sorted(file.stem for file in (state_folder() / "clusters").glob("*.json"))
    entries = {name: look_up(name) for name in names if NAME.fullmatch(name)}
    return {name: entry for name, entry in entries.items() if entry is not None}


def name_to_observe() -> str:
    """Return the cluster of a read-only command without --name: that of a test if it is the only one, or the default.

    Raises UserError, which lists the tests, if only tests have clusters and there are several.
    """
    clusters = running()
    if not clusters or starting() or not all(entry.test for entry in clusters.values()):
        return DEFAULT_NAME
    if len(clusters) > 1:
        lines = [f"  --name {name}  {entry.test}" for name, entry in clusters.items()]
        raise UserError("\n".join(["several clusters of tests are running; choose one:", *lines]))
    (name,) = clusters
    return name


def _file(name: str, suffix: str = ".json") -> Path:
    if not NAME.fullmatch(name):
        raise UserError(
            f"{name!r} cannot name a cluster; use 1 to 32 of a-z, 0-9 and '-', starting with a letter or digit"
        )
    return state_folder() / "clusters" / f"{name}{suffix}"
