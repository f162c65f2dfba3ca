"""Reads the `Build` of a test or a case from the project's files."""

import contextlib
import os
import re
import shlex
import shutil
import sys
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path

from msgspec.structs import replace

from bench.core.build import ABSENT, LABEL_VARIABLE, LINE_HASH_CHARS, Build
from bench.core.evidence import Evidence
from bench.core.secrets import SECRET_WORD
from bench.core.timeline import ApplicationStarted
from bench.core.user_code.tracebacks import is_project_file
from bench.replays.project import Project
from bench.runs.manifest import Manifest, code_digest
from bench.systems.files import digest_of, file_digest, with_referenced_files
from bench.systems.spec import SystemSpec

MAX_SOURCE_BYTES = 256 * 1024
"""A larger file is not written by hand, so its lines are not recorded."""
MAY_HAVE_SECRET = re.compile(f"(?i){SECRET_WORD}|://[^/]*@".encode())

Files = Mapping[str, list[Path]]


def build_of_test(project: Project, manifest: Manifest, evidence: Evidence) -> Build:
    """Return the build of a run that this process has made for one of the project's tests."""
    folder = project.folder
    inside = (file for file in module_files() if file.startswith(f"{folder}{os.sep}") and is_project_file(file))
    modules = {os.path.relpath(file, folder): [Path(file)] for file in inside}
    build = _build_of(project, manifest.system, manifest.version, modules | _by_name(_application_files(evidence)))
    # Only files in both builds are compared, and a new conftest.py takes effect although no other file has changed.
    conftests = {str(parent / "conftest.py") for name in modules for parent in Path(name).parents}
    absent = {name: ABSENT for name in sorted(conftests) if not os.path.lexists(f"{folder}{os.sep}{name}")}
    return replace(build, sources=absent | build.sources).with_seeded_bug(manifest.plan.seeded_bug)


def project_of(system: SystemSpec, failed: Build | None = None) -> Project:
    """Return the project of a case, which is the folder of its system config. `failed` is the case's own build."""
    config = system.absolute().config_file if system.is_path else None
    return Project(config and config.parent, failed.commit if failed else "")


def build_of_cases(project: Project, system: SystemSpec, round_file: Path | None) -> Build:
    """Return the build on which cases of this system run, without a seeded bug. Fetch its programs first."""
    rounds: list[Path] = []
    with contextlib.suppress(OSError):  # The run reports a missing file.
        rounds = with_referenced_files(round_file) if round_file else []
    return _build_of(project, system, system.definition.find_version(), _by_name(rounds)).without_lines()


def _build_of(project: Project, system: SystemSpec, version: str, sources: Files) -> Build:
    programs: Files = {}
    with contextlib.suppress(OSError):  # The test may have deleted its config.
        programs = _by_name(file for each in system.versions for file in each.definition.files())
    lines = {name: _line_hashes(file, file_digest(file)) for name, (file, *_) in {**programs, **sources}.items()}
    return Build(
        commit=project.commit,
        base=project.base,
        changes=project.changes,
        git_error=project.error,
        system=system.title(version),
        programs={"the system's options": digest_of([], map(repr, system.options.items())), **_digests(programs)},
        sources=_digests(sources),
        lines={name: hashes for name, hashes in lines.items() if hashes},
        bench=code_digest(),
        label=os.environ.get(LABEL_VARIABLE, ""),
    )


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


def _by_name(files: Iterable[Path]) -> dict[str, list[Path]]:
    """Group the files by their names, without the folder. A program may be built in another folder each time."""
    named = defaultdict(list)
    for file in dict.fromkeys(files):
        named[file.name].append(file)
    return named


def _digests(files: Files) -> dict[str, str]:
    return {name: "+".join(map(file_digest, paths)) for name, paths in files.items()}


@cache
def _line_hashes(file: Path, digest: str) -> str:
    """Return `Build.lines` for a text file with this digest, or "" for any other. A line with a secret is left out."""
    content = b""
    with contextlib.suppress(OSError):
        content = file.read_bytes() if file.stat().st_size <= MAX_SOURCE_BYTES else b""
    lines = set() if 0 in content else {line.strip() for line in content.splitlines()}
    hashes = {
        f"{zlib.crc32(line):08x}"[:LINE_HASH_CHARS] for line in lines if line and not MAY_HAVE_SECRET.search(line)
    }
    return "".join(sorted(hashes))
