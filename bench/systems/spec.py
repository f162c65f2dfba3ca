"""The name of a system, parsed.

Users type it, and cases and runs store it, as text: ``etcd`` (on PATH), ``etcd@3.5.2`` (a release),
``etcd@/path/to/etcd`` (a binary), ``nats@2.15.3@sync=always`` (with an option), ``etcd@3.5.17,etcd@3.6.14`` (two
versions), the path of a system config, or the encoded `--command` options.

Parsing runs no code. A definition may run any, so a name from a data file must be `is_shipped` before that is used.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from bench import option_name
from bench.core.secrets import of_settings, of_variables
from bench.systems.files import digest_of
from faults.errors import UserError

if TYPE_CHECKING:
    from bench.systems.protocol import System, SystemDefinition

BUNDLED = "konsul"
COMMAND = "command"
"""The source of a system that was described on the command line."""
SHIPPED = {file.parent.name: file.parent for file in sorted(Path(__file__).parent.glob("shipped/*/system.toml"))}
"""The folders of the system configs that come with the bench."""
NAMES = (BUNDLED, *SHIPPED)
WORKLOAD_OPTION = "workload="
NODE_ARGUMENTS = "node-arguments="
NODE_CONFIG = "node-config="
"""The variants that add node arguments or a config line. Neither is a `PLAIN_OPTION`."""
ESCAPES = {ord(character): f"%{ord(character):02X}" for character in "%@,\n"}
"""URL-style escapes for the characters that would otherwise split the name."""
RELEASE = r"[0-9]+(\.[0-9]+){1,3}(-?(alpha|beta|rc|RC)\.?[0-9]+)?"
"""A published version. It excludes Go's pseudo-versions, which can name a commit of anybody's fork."""
PLAIN_OPTION = "[a-z_]+=[a-z0-9]+(-[a-z0-9]+)*"
"""An option whose value is a single word, and so cannot inject anything into a command line or a file."""
CONFIG_SUFFIX = re.compile(r"\.toml$", re.IGNORECASE)

_definitions: dict[SystemSpec, SystemDefinition] = {}


@dataclass(frozen=True)
class SystemSpec:
    """A system under test, with its versions and options. `str` returns the text that `parse` accepts."""

    source: str = BUNDLED
    """One of `NAMES`, `COMMAND`, or the path of a system config or of its folder."""
    variants: tuple[tuple[str, ...], ...] = ((),)
    """For each version, the words after "@": a release, a program or its folder, and options."""

    @classmethod
    def parse(cls, text: str) -> SystemSpec:
        """Parse a system's name. The system need not exist; `definition` checks that."""
        source = _source_of(text)
        if source == COMMAND:
            return cls(source, ((text.partition("@")[2],),))
        words = [version.removeprefix(source).split("@") for version in _split_versions(text, source)]
        return cls(source, tuple(tuple(filter(None, version)) for version in words))

    @classmethod
    def of_command(cls, command: str, ready: str = "") -> SystemSpec:
        """Return a system that runs `command` in this folder. `ready` is an address, URL or log text to wait for."""
        options = {"command": command, "ready": ready, "folder": str(Path.cwd())}
        return cls(COMMAND, ((json.dumps(options),),))

    def __str__(self) -> str:
        return ",".join("@".join((self.source, *words)) for words in self.variants)

    @property
    def versions(self) -> list[SystemSpec]:
        """One single-version `SystemSpec` for each version that this spec lists."""
        return [replace(self, variants=(words,)) for words in self.variants]

    @property
    def options(self) -> dict[str, str]:
        """The options in the name, such as {"sync": "always"} for ``nats@sync=always``. The last value wins."""
        matches = (re.fullmatch(r"(\w+)=(.*)", word) for words in self.variants for word in words)
        return {match[1]: match[2] for match in matches if match}

    @property
    def is_shipped(self) -> bool:
        """Whether the spec names a system shipped with the bench, with no user-supplied path or command."""
        plain = f"{self.source}(@{RELEASE})?(@{PLAIN_OPTION})*"
        return self.source in NAMES and all(re.fullmatch(plain, str(version)) for version in self.versions)

    def is_trusted(self, chosen: SystemSpec | None) -> bool:
        """Return whether a spec from a stored case is safe to run: it is shipped, or the user has `chosen` it."""
        return self.is_shipped or (chosen is not None and self in chosen.versions)

    @property
    def is_path(self) -> bool:
        """Whether the source is the path of a user's system config, which need not exist."""
        return _is_path(self.source)

    @property
    def is_third_party(self) -> bool:
        """Whether the system is any other than the bundled node. Only then can users pick its version and workload."""
        return self.source != BUNDLED

    @property
    def why_not_simulated(self) -> str | None:
        """Why the simulator cannot run the system, or None if it can."""
        return f"cannot simulate {self}: only the bundled node can be simulated" if self.is_third_party else None

    @property
    def config_file(self) -> Path | None:
        """The TOML file that describes the system, if it has one."""
        path = Path(self.source) if self.is_path else SHIPPED.get(self.source)
        if path is None or (CONFIG_SUFFIX.search(path.name) and not os.path.isdir(path)):  # noqa: PTH112  See `_source_of`.
            return path
        return path / "system.toml"

    def title(self, version: str = "") -> str:
        """Return a display name without paths, such as "etcd 3.4.23 (reads=serializable)" or "mydb".

        `version`, if given, is shown instead of the first version number in the spec.
        """
        first, *others = self.versions
        words = [CONFIG_SUFFIX.sub("", Path(self.source.removesuffix("/system.toml")).name)]
        words.append(version or next((word for word in self.variants[0] if re.fullmatch(RELEASE, word)), ""))
        options = [f"{name}={Path(value).name}" for name, value in first.options.items()]
        if any(word.startswith((NODE_ARGUMENTS, NODE_CONFIG)) for word in self.variants[0]):
            options.append("with further settings")
        if options:
            words.append(f"({', '.join(options)})")
        return " and ".join([" ".join(filter(None, words)), *(other.title() for other in others)])

    def absolute(self) -> SystemSpec:
        """Return the system with absolute paths."""
        return self._with_paths(Path.absolute)  # Without a relative path, that works in a deleted folder too.

    def under(self, folder: Path) -> SystemSpec:
        """Return the system with `folder` before each relative path."""
        return self._with_paths(folder.joinpath)

    def _with_paths(self, locate: Callable[[Path], Path]) -> SystemSpec:
        if self.source == COMMAND:
            return self
        source = str(locate(Path(self.source))) if self.is_path else self.source
        return SystemSpec(source, tuple(_with_program_at(locate, words) for words in self.variants))

    def with_workload(self, workload: str | None) -> SystemSpec:
        """Return a copy that uses `workload`, or self for None. Raises UserError for a system without a config file."""
        if workload is None:
            return self
        if self.source in (BUNDLED, COMMAND):
            advice = f"name one with {option_name('system')}"
            raise UserError(f"cannot pick a workload: only a system config can have several; {advice}")
        return replace(self, variants=tuple((*words, WORKLOAD_OPTION + workload) for words in self.variants))

    def with_additions(self, arguments: Sequence[str], lines: Sequence[str]) -> SystemSpec:
        """Return a copy whose nodes get extra command-line `arguments` and config file `lines`.

        Raises UserError for a system without a config file.
        """
        added = [NODE_ARGUMENTS + text.translate(ESCAPES) for text in arguments]
        added += [NODE_CONFIG + line.translate(ESCAPES) for line in lines]
        if added and self.source in (BUNDLED, COMMAND):
            raise UserError("cannot add to the nodes' settings: that needs a system config; name one with --system")
        return replace(self, variants=tuple((*words, *added) for words in self.variants))

    @property
    def secrets(self) -> set[str]:
        """The secrets among the options and the additions in this name."""
        additions = (unquote(word.partition("=")[2]) for words in self.variants for word in words)
        return of_variables(self.options).union(*map(of_settings, additions))

    @property
    def definition(self) -> SystemDefinition:
        """The ports, capabilities and programs of the first listed version. Cached; raises UserError if invalid."""
        first = self.absolute().versions[0]
        if first not in _definitions or _definitions[first].has_changed():
            if first == DEFAULT_SYSTEM:
                _definitions[first] = _create("bundled.konsul:KonsulDefinition", BUNDLED)
            else:
                _definitions[first] = _create("config.definition:load", first)
        return _definitions[first]

    def create_adapter(self) -> System:
        """Return a new adapter for the nodes of one cluster. Raises UserError if the system is unknown or invalid."""
        factory = "config.system:ConfiguredSystem" if self.is_third_party else "bundled.konsul:KonsulSystem"
        adapter: System = _create(factory, self.definition)
        return adapter

    def digest(self) -> str:
        """Hash the system's options, config, client and programs. Moving the config's folder keeps the hash.

        Fetch the programs first. Raises UserError and OSError.
        """
        definitions = [version.definition for version in self.versions]
        name = replace(self, source="") if self.is_path else self
        texts = [str(name), *(definition.find_version() for definition in definitions)]
        return digest_of([file for definition in definitions for file in definition.files()], texts)


DEFAULT_SYSTEM = SystemSpec()
"""The system of a command, a marker or a case that names none: the bundled node."""


def _split_versions(text: str, start: str) -> list[str]:
    """Split a list like ``etcd@3.5,etcd@3.6`` only at commas followed by the system's name, `start`."""
    return re.split(f",(?={re.escape(start)}(?:[@,]|$))", text)


def _source_of(text: str) -> str:
    first_version = _split_versions(text, re.split("[@,]", text)[0])[0]
    parts = first_version.split("@")
    if _is_path(parts[0]):  # It may itself contain "@", as Jenkins's workspaces do.
        for count in range(len(parts), 1, -1):
            longer = "@".join(parts[:count])
            if os.path.exists(longer):  # noqa: PTH110  # Path.exists raises for a name that is too long.
                return longer
    return parts[0]


def _is_path(source: str) -> bool:
    if source in (COMMAND, *NAMES):
        return False
    if "/" in source or CONFIG_SUFFIX.search(source):
        return True
    return os.path.exists(Path(source, "system.toml"))  # noqa: PTH110


def _with_program_at(locate: Callable[[Path], Path], words: tuple[str, ...]) -> tuple[str, ...]:
    # Only the first path: any later one is the rest of a path that has an "@" in it.
    program = next((word for word in words if "/" in word.partition("=")[0]), None)
    return tuple(str(locate(Path(word))) if word == program else word for word in words)


def _create(factory: str, *arguments: object) -> Any:
    """Import and call `factory`, a "module:name" in this package. Importing it late keeps this module quick to load."""
    return resolve_name(f"bench.systems.{factory}")(*arguments)
