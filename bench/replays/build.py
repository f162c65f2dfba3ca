"""The build that a test ran: its project's commit and sources, and its programs. Passes on a failing build fix nothing.

All values are hashes, so a run reveals no source code.
"""

import contextlib
import hashlib
import os
import shlex
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen, TimeoutExpired  # A test may have mocked that module's names.

import msgspec

from bench.core.evidence import Evidence
from bench.core.timeline import ApplicationStarted
from bench.core.user_code.tracebacks import is_project_file
from bench.runs.manifest import Manifest
from bench.systems.files import digest_of, file_digest

GIT_TIMEOUT_S = 10.0
READ_ONLY = ("--no-optional-locks", "-c", "diff.autoRefreshIndex=false", "-c", "core.fsmonitor=false")
"""Otherwise `git diff` may start a daemon, and rewrites the index under a lock that stays if Git is killed."""


class Build(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The identity of everything that could make a test pass or fail, apart from timing."""

    commit: str = ""
    """Empty outside a Git repository."""
    changes: str = ""
    """A hash of the uncommitted changes to tracked files, or "" if there are none."""
    system: str = ""
    """The system's name without paths, with its seeded bug."""
    programs: dict[str, str] = {}
    """A hash of the system's options, and of each of its config, client and program files, by the file's name."""
    sources: dict[str, str] = {}
    """A hash of each of the project's modules that pytest has imported, and of each spawned application."""
    bench: str = ""
    """A hash of the bench, which includes the bundled node."""

    def differences(self, old: "Build") -> list[str]:
        """Return a phrase for each part that differs from `old`.

        Of the `sources`, only those in both count: a whole suite imports more modules than one of its tests.
        """
        phrases = []
        if self.commit != old.commit:
            phrases.append(f"the commit ({old.commit[:8] or 'none'} then, {self.commit[:8] or 'none'} now)")
        if self.changes != old.changes:
            phrases.append("the uncommitted changes")
        if self.system != old.system:
            phrases.append(f"the system ({old.system} then, {self.system} now)")
        else:
            names = sorted({*self.programs, *old.programs})
            phrases += [name for name in names if self.programs.get(name) != old.programs.get(name)]
        for name, digest in self.sources.items():
            if digest != old.sources.get(name, old.sources.get(digest_of([], [name]), digest)):
                phrases.append(name)
        if self.bench != old.bench:
            phrases.append("the bench's own code")
        return list(dict.fromkeys(phrases))

    def for_export(self) -> "Build":
        """Return a copy that has hashes in place of the names of the project's modules."""
        sources = {digest_of([], [name]): digest for name, digest in self.sources.items()}
        return msgspec.structs.replace(self, sources=sources)


class Project:
    """The project in `folder`. Its state in Git is read once, so that an edit during a replay changes no answer."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.commit = _git(folder, "rev-parse", "HEAD").decode().strip()
        changes = _git(folder, "diff", "--no-ext-diff", "--no-textconv", "--no-relative", "--binary", "HEAD")
        self.changes = hashlib.blake2b(changes, digest_size=8).hexdigest() if changes else ""


def build_of(project: Project, manifest: Manifest, evidence: Evidence) -> Build:
    """Return the build of a run that this process has just made for one of the project's tests."""
    system = manifest.system
    seeded_bug = manifest.plan.seeded_bug
    files = []
    with contextlib.suppress(OSError):  # The test may have deleted its config.
        files = [file for version in system.versions for file in version.definition.files()]
    folder = project.folder
    inside = (file for file in module_files() if file.startswith(f"{folder}{os.sep}") and is_project_file(file))
    modules = {os.path.relpath(file, folder): file_digest(Path(file)) for file in inside}
    return Build(
        commit=project.commit,
        changes=project.changes,
        system=manifest.system_title + (f" with {seeded_bug}" if seeded_bug else ""),
        programs={"the system's options": digest_of([], map(repr, system.options.items())), **_by_name(files)},
        sources=modules | _by_name(_application_files(evidence)),
        bench=manifest.machine.code,
    )


def _git(project: Path, *arguments: str) -> bytes:
    """Return the output of a Git command, or nothing if it fails."""
    command = ["git", *READ_ONLY, "-C", str(project), *arguments]
    with contextlib.suppress(OSError, TimeoutExpired), Popen(command, stdout=PIPE, stderr=DEVNULL) as git:
        try:
            output, _ = git.communicate(timeout=GIT_TIMEOUT_S)
            return b"" if git.returncode else output
        finally:
            git.kill()
    return b""


def module_files() -> list[str]:
    """Return the files of all imported modules."""
    # `getattr(module, "__file__")` would import a lazy module.
    files = (getattr(module, "__dict__", {}).get("__file__") for module in list(sys.modules.values()))
    return sorted({file for file in files if isinstance(file, str)})


def _application_files(evidence: Evidence) -> Iterator[Path]:
    """Yield each application's program, and the first file among its arguments, which is usually its script."""
    for started in evidence.records(ApplicationStarted):
        program, *arguments = shlex.split(started.command)
        yield Path(shutil.which(program) or program)
        yield from map(Path, [word for word in arguments if os.path.isfile(word)][:1])  # noqa: PTH113


def _by_name(files: Iterable[Path]) -> dict[str, str]:
    """Map each file's name, without its folder, to a hash. A program may be built in another folder each time."""
    digests = defaultdict(list)
    for file in dict.fromkeys(files):
        digests[file.name].append(file_digest(file))
    return {name: "+".join(parts) for name, parts in digests.items()}
