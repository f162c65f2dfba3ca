"""The state of the user's project in Git. Only plumbing commands read it, which never write to the repository."""

import contextlib
import os
import re
import signal
from collections.abc import Iterable
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen, TimeoutExpired  # A test may have mocked that module's names.

GIT_TIMEOUT_S = 10.0
LOCATING_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR", "GIT_PREFIX")
"""Git sets these for its hooks and for `git bisect run`. They are wrong in any other folder, such as a submodule's."""
SUBMODULE_MODE = "160000"
DELETED = "deleted"
FILES_PER_COMMAND = 1000


class _GitError(Exception):
    """A Git command has failed or timed out."""


class Project:
    """The project in `folder`, compared with the commit `base` if its repository has that, or else with its own.

    The state is read once, so that an edit during a replay changes no answer. For the attributes, see `Build`.
    """

    def __init__(self, folder: Path | None, base: str = "") -> None:
        self.folder = folder
        self.commit = ""
        self.base = ""
        self.changes: dict[str, str] = {}
        self.error = ""
        self._tracked: list[Path] = []
        self._root = folder.resolve() if folder else Path()
        folders = (self._root, *self._root.parents) if folder else ()
        if top := next(filter(_is_repository, folders), None):
            try:
                commit = _commit_of(top, "HEAD")
                base = _commit_of(top, base) if re.fullmatch("[0-9a-f]+", base) else ""
                self.changes = self._changes_in(top, base or commit)
            except _GitError as error:
                self.error = str(error)
            else:
                self.commit = commit
                self.base = "" if base == commit else base
        self._stamps = list(map(_stamp_of, self._tracked))

    def take_written(self) -> tuple[str, ...]:
        """Return the tracked files that were written since the last call, even if their content is the same."""
        before = self._stamps
        self._stamps = list(map(_stamp_of, self._tracked))
        files = zip(self._tracked, before, self._stamps, strict=True)
        return tuple(self._name_of(file) for file, then, now in files if then != now)

    def _name_of(self, file: Path) -> str:
        return os.fsencode(os.path.relpath(file, self._root)).decode(errors="backslashreplace")

    def _changes_in(self, repository: Path, base: str) -> dict[str, str]:
        """Return the ID of each tracked file that differs from the commit `base`, also within submodules."""
        tree = _entries(repository, "ls-tree", "-r", "-z", base) if base else []
        index = _entries(repository, "ls-files", "--stage", "-z")
        then = {path: object_id for (_, _, object_id), path in tree}
        now = {path: object_id for (_, object_id, _), path in index}
        submodules = [path for (mode, _, _), path in index if mode == SUBMODULE_MODE]
        modified = set(_split(_git(repository, "ls-files", "--modified", "-z"))).difference(submodules)
        now |= dict.fromkeys(modified, DELETED)
        now |= _ids_of(repository, [path for path in modified if os.path.isfile(repository / path)])  # noqa: PTH113
        changes: dict[str, str] = {}
        for path in submodules:
            folder = repository / path
            if _is_repository(folder):
                known = path in then and _commit_of(folder, then[path])
                now[path] = known or _commit_of(folder, "HEAD")
                changes |= self._changes_in(folder, now[path])
        self._tracked += map(repository.joinpath, now.keys() - submodules)
        for path in {*then, *now}:
            if now.get(path, DELETED) != then.get(path, DELETED):
                changes[self._name_of(repository / path)] = now.get(path, DELETED)
        return dict(sorted(changes.items()))


def _is_repository(folder: Path) -> bool:
    return os.path.exists(folder / ".git")  # noqa: PTH110  Path.exists raises for a folder without permission.


def _stamp_of(file: Path) -> tuple[int, int] | None:
    with contextlib.suppress(OSError):
        status = os.lstat(file)
        return status.st_ctime_ns, status.st_size
    return None


def _commit_of(repository: Path, revision: str) -> str:
    """Return the ID of a commit, or "" if the repository does not have it."""
    return _git(repository, "rev-parse", "--verify", "--quiet", f"{revision}^{{commit}}", may_fail=True).strip()


def _ids_of(repository: Path, paths: list[str]) -> dict[str, str]:
    ids = []
    for start in range(0, len(paths), FILES_PER_COMMAND):
        ids += _git(repository, "hash-object", "--", *paths[start : start + FILES_PER_COMMAND]).split()
    return dict(zip(paths, ids, strict=True))


def _entries(repository: Path, *arguments: str) -> list[tuple[list[str], str]]:
    """Return the fields and the path of each file that a Git command lists."""
    entries = (entry.partition("\t") for entry in _split(_git(repository, *arguments)))
    return [(fields.split(), path) for fields, _, path in entries]


def _split(output: str) -> Iterable[str]:
    return filter(None, output.split("\0"))


def _git(repository: Path, *arguments: str, may_fail: bool = False) -> str:
    """Return the output of a Git command. Raises _GitError if it fails, unless it `may_fail` with the status 1."""
    command = ["git", "-c", "core.fsmonitor=false", "-C", str(repository), *arguments]  # That would start a daemon.
    variables = {name: value for name, value in os.environ.items() if name not in LOCATING_VARIABLES}
    try:
        with Popen(command, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, env=variables, process_group=0) as git:
            try:
                output, errors = git.communicate(timeout=GIT_TIMEOUT_S)
            finally:
                if git.poll() is None:
                    os.killpg(git.pid, signal.SIGKILL)  # The group has the repository's filters too.
    except TimeoutExpired:
        raise _GitError(f"`git {arguments[0]}` did not end within {GIT_TIMEOUT_S:g} s") from None
    except OSError as error:
        raise _GitError(f"cannot run git: {error.strerror}") from None
    if git.returncode and not (may_fail and git.returncode == 1):
        problem, _, _ = errors.decode(errors="replace").strip().partition("\n")
        raise _GitError(f"`git {arguments[0]}` failed: {problem or f'status {git.returncode}'}")
    return os.fsdecode(output)
