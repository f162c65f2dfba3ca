"""Adapters for the systems under test, and their lookup by name.

Code that drives live clusters depends only on `protocol.System`. A built-in system needs a module here and an entry in
`SYSTEMS`.

* `konsul`, `konsul_http`: the built-in node, the only one that can be simulated.
* `konsul_go`: the original Konsul binary, which the built-in node imitates.
* `etcd`, `etcd_api`, `etcd_http`: unmodified etcd.
* `command`, `description`, `described_http`, `templates`: any program, described by a TOML file or `--command`.
* `user_class`: a `System` subclass in a user's Python file.
* `program`, `module`, `forkserver`: node processes. `sessions`: HTTP sessions.

A case stores only the system's name: ``etcd`` (on PATH), ``etcd@3.5.2`` (a release), ``etcd@/path/to/etcd`` (a binary),
a file's absolute path, or the encoded `--command` options.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from faults.errors import UserError

if TYPE_CHECKING:
    from bench.systems.protocol import System

BUILT_IN = "konsul"
VARIANT_SEPARATOR = "@"
"""The separator between a system's name and its release or binary."""
COMMAND = "command"
"""The name of a system that was described on the command line."""
CANNOT_SIMULATE = "cannot simulate {}: only the built-in node can be simulated; add --world live"


def _konsul(variant: str) -> System:
    from bench.systems.konsul import KonsulSystem

    return KonsulSystem(variant)


def _konsul_go(variant: str) -> System:
    from bench.systems.konsul_go import KonsulGoSystem

    return KonsulGoSystem(variant)


def _etcd(variant: str) -> System:
    from bench.systems.etcd import EtcdSystem

    return EtcdSystem(variant)


def _from_command_line(variant: str) -> System:
    from bench.systems.command import CommandSystem
    from bench.systems.description import decode_inline

    description = decode_inline(variant)
    return CommandSystem(f"{COMMAND}{VARIANT_SEPARATOR}{variant}", description, Path(description.folder))


def _from_toml(file: Path) -> System:
    from bench.systems.command import CommandSystem
    from bench.systems.description import read

    return CommandSystem(str(file), read(file), file.parent)


def _from_python(file: Path) -> System:
    from bench.systems.user_class import load_system

    return load_system(file)


SYSTEMS: dict[str, Callable[[str], System]] = {BUILT_IN: _konsul, "konsul-go": _konsul_go, "etcd": _etcd}
"""Factories that take the part of the name after "@". They import lazily, so that the forkserver can start early."""


LOADERS: dict[str, Callable[[Path], System]] = {".toml": _from_toml, ".py": _from_python}


def is_file(name: str) -> bool:
    """Return whether the system name is a file path. The file need not exist."""
    return Path(name).suffix in LOADERS and name.partition(VARIANT_SEPARATOR)[0] not in (COMMAND, *SYSTEMS)


def find_system(name: str) -> System:
    """Return the system with this name. Raises UserError."""
    if is_file(name):
        return LOADERS[Path(name).suffix](Path(name).absolute())
    kind, _, variant = name.partition(VARIANT_SEPARATOR)
    if kind == COMMAND:
        return _from_command_line(variant)
    if kind not in SYSTEMS:
        files = " or ".join(f"*{suffix}" for suffix in LOADERS)
        raise UserError(f"there is no system {kind!r}; use {', '.join(SYSTEMS)}, or a {files} file")
    return SYSTEMS[kind](str(Path(variant).absolute()) if "/" in variant else variant)
