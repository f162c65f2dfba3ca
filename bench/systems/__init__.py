"""Adapters for the systems under test, and their lookup by name.

Code that drives live clusters depends only on `protocol.System`. A built-in system needs a module here and an entry in
`SYSTEMS`.

* `konsul`, `konsul_http`: the bundled node, the only one that can be simulated.
* `konsul_go`: the original Konsul binary, which the bundled node imitates.
* `etcd`, `etcd_api`, `etcd_http`: unmodified etcd.
* `described`: any program, described by a TOML file or `--command`.
* `user_class`: a `System` subclass in a user's Python file.
* `program`, `module`, `forkserver`: node processes. `http_request`, `sessions`: shared HTTP code.

A case stores only the system's name: ``etcd`` (on PATH), ``etcd@3.5.2`` (a release), ``etcd@/path/to/etcd`` (a binary),
a file's absolute path, or the encoded `--command` options.
"""

from __future__ import annotations

import json
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING

from faults.errors import UserError

if TYPE_CHECKING:
    from bench.systems.protocol import System

BUILT_IN = "konsul"
COMMAND = "command"
"""The name of a system that was described on the command line."""
CANNOT_SIMULATE = "cannot simulate {}: only the bundled node can be simulated; add --world live"

SYSTEMS = {BUILT_IN: "konsul:KonsulSystem", "konsul-go": "konsul_go:KonsulGoSystem", "etcd": "etcd:EtcdSystem"}
"""Adapters, which take the part of the name after "@"."""
LOADERS = {".toml": "described.system:load_system", ".py": "user_class:load_system"}


def is_path(name: str) -> bool:
    """Return whether the system name is a file path. The file need not exist."""
    return Path(name).suffix in LOADERS and name.partition("@")[0] not in (COMMAND, *SYSTEMS)


def find_system(name: str) -> System:
    """Return the system with this name. Raises UserError."""
    if is_path(name):
        return _create(LOADERS[Path(name).suffix], Path(name).absolute())
    kind, _, variant = name.partition("@")
    if kind == COMMAND:
        system = _create("described.system:inline_system", variant)
    elif kind in SYSTEMS:
        variant = str(Path(variant).absolute()) if "/" in variant else variant
        system = _create(SYSTEMS[kind], variant)
    else:
        files = " or ".join(f"*{suffix}" for suffix in LOADERS)
        raise UserError(f"there is no system {kind!r}; use {', '.join(SYSTEMS)}, or a {files} file")
    system.name = f"{kind}@{variant}" if variant else kind
    return system


def _create(factory: str, argument: str | Path) -> System:
    """Import and call a factory of this package. The late import lets the forkserver start early."""
    system: System = resolve_name(f"{__name__}.{factory}")(argument)
    return system


def command_system_name(command: str, ready: str = "") -> str:
    """Encode a node's command, its readiness condition and the current folder as a system name."""
    options = {"command": command, "ready": ready, "folder": str(Path.cwd())}
    return f"{COMMAND}@{json.dumps(options)}"
