"""One version of a configured system: its options and programs, and their installation into the bench's cache."""

import hashlib
import os
import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from bench.systems.config.schema import SystemConfig
from bench.systems.config.templates import Fields, fields_in, fill, fill_command
from bench.systems.spec import RELEASE
from faults.errors import UserError, require_known
from faults.install import go_build
from faults.install.go_build import Recipe, ReportProgress, ReportStep, UnavailableError

GO_TOOLCHAINS = {"go build": None, f"go build with {go_build.GO_TOOLCHAIN}": go_build.GO_TOOLCHAIN}
"""The toolchain of each attempt. The second is for a release that needs a newer Go than the installed one."""
VERSION_TIMEOUT_S = 10
"""The time limit of the command that prints the version. A run can do without the version."""
TIME_OF_DAY = re.compile(r"\d\d:\d\d:\d\d\.\d+")
"""A timestamp, whose seconds look like a version. On arm64, etcd logs a warning before it prints its version."""


class Release:
    """The executables of one version of a system, whose config is in `folder`.

    `variants` are the parts after "@" in the system's name: a version, a program, its folder, or ``option=value``.
    Raises UserError for an unknown option.
    """

    def __init__(self, config: SystemConfig, folder: Path, variants: Sequence[str]) -> None:
        self._config = config
        self._folder = folder
        self.commands = config.commands
        self.fields = {**config.options, "release": str(folder), "python": sys.executable}
        """The template fields that are the same for all nodes of this version."""
        self._is_probed = False
        for variant in variants:
            if option := re.fullmatch(r"(\w+)=(.*)", variant):
                name, value = option.groups()
                require_known("option", name, config.options)
                self.fields[name] = value
            elif "/" in variant and Path(variant).is_file():
                arguments = self.commands[0].lstrip().removeprefix(config.program)
                self.commands = [shlex.quote(variant) + arguments, *self.commands[1:]]
                self.fields["release"] = str(Path(variant).parent)
            else:
                self.fields["release"] = variant
        self._named_version = "" if "/" in self.fields["release"] else self.fields["release"]

    def install(self, progress: ReportStep) -> None:
        """Install the version after "@" in the system's name, unless it is cached. Raises UserError on failure."""
        if self._named_version:
            self.fields["release"] = str(_install(self._config, self._named_version, progress))
        if not Path(self.fields["release"]).is_dir():
            raise UserError(f"{self.fields['release']} is not there; after @, name the program or its folder")

    def programs(self) -> list[str]:
        """Return the paths of the nodes' executables, unless they vary by node. Raises UserError if one is missing."""
        programs = self._fill_common({command: shlex.split(command)[0] for command in self.commands})
        return [_find_program(program, self._folder, self.fields) for program in programs.values()]

    def probe(self) -> None:
        """Check once that the system is installed, with the config's `probe` command. Raises UnavailableError."""
        if self._config.probe and not self._is_probed:
            self._run(fill_command(self._config.probe, self.fields))
            self._is_probed = True

    def find_version(self) -> str:
        """Return the requested version (as in etcd@3.5.17), or else the one from the config's `version` key, or ""."""
        if self._named_version:
            return self._named_version
        source = self._config.version.strip()
        if not source or source[0].isdigit():  # It is not a command.
            return source
        program, *arguments = fill_command(source, self.fields)
        if program == self._config.program:  # The system's name may replace it with another binary.
            program = shlex.split(self.commands[0])[0]
        try:
            output = self._run([program, *arguments], timeout_s=VERSION_TIMEOUT_S)
        except UnavailableError:
            return ""
        found = re.search(RELEASE, TIME_OF_DAY.sub("", output))
        return found[0] if found else ""

    def _run(self, argv: list[str], timeout_s: float | None = None) -> str:
        env = {**os.environ, "PATH": search_path(self.fields), **self._fill_common(self._config.env)}
        return go_build.run(argv, env, self._folder, timeout_s=timeout_s)

    def _fill_common(self, templates: Fields) -> Fields:
        """Fill in `templates`, and omit any that uses a per-node field such as ``{data}``."""
        common = set(self.fields)
        return {name: fill(text, self.fields) for name, text in templates.items() if fields_in(text) <= common}


def search_path(fields: Fields) -> str:
    """Return a node's PATH: the release's folder, the bench's PATH, and then the bench's virtual environment."""
    return os.pathsep.join((fields["release"], *os.get_exec_path(), str(Path(sys.executable).parent)))


def _find_program(program: str, folder: Path, fields: Fields) -> str:
    """Find `program` in `folder` if it has a slash, or else on `search_path`. Return its path, or raise UserError."""
    is_path = "/" in program
    executable = shutil.which(folder / program if is_path else program, path=search_path(fields))
    if executable is not None:
        return str(Path(executable).absolute())
    if not is_path:
        raise UserError(f"there is no program {program} on PATH")
    problem = "is not executable" if (folder / program).exists() else "is not there"
    raise UserError(f"{folder / program} {problem}")


def build_argv(command: str, folder: Path, fields: Fields) -> list[str]:
    """Fill in a command's template, and return its words with the program's full path. Raises UserError."""
    program, *arguments = fill_command(command, fields)
    return [_find_program(program, folder, fields), *arguments]


def _install(config: SystemConfig, version: str, progress: ReportStep) -> Path:
    """Return the version's folder in the cache, installing it if necessary. Raises UserError if that fails."""
    source = config.install or config.go_package
    if not source:
        raise UserError(f"cannot install version {version}: the system config has no `install`; name a path after @")
    source_digest = hashlib.sha256(source.encode()).hexdigest()[:8]
    release = go_build.default_cache() / "releases" / f"{version}-{source_digest}"
    # Installers write the folder's path into scripts, so a marker shows completion instead of a rename.
    marker = release.with_name(f"{release.name}.installed")
    if marker.exists():
        if release.is_dir():
            return release
        marker.unlink(missing_ok=True)

    def installer(method: str, report: ReportProgress) -> None:
        if release.exists():  # Left by an installation that failed or was killed.
            shutil.rmtree(release)
        release.mkdir()
        if method in GO_TOOLCHAINS:
            name = Path(config.program).name
            build = ["build", "-v", "-o", f"../bin/{name}", source]
            steps = [["mod", "init", "built"], ["get", f"{source}@v{version}"], build]
            go_build.build_with_go(Recipe(steps, binary=name), release / name, report, GO_TOOLCHAINS[method])
        else:
            argv = fill_command(source, {"version": version, "release": release, "python": sys.executable})
            go_build.run(argv, os.environ, release, report)
        marker.touch()

    methods = ["install"] if config.install else GO_TOOLCHAINS
    installers = {method: partial(installer, method) for method in methods}
    errors = [str(error) for _, error in go_build.try_installers(f"version {version}", marker, installers, progress)]
    if not marker.exists():
        raise UserError(f"version {version} could not be installed: {'; '.join(dict.fromkeys(errors))}")
    return release
