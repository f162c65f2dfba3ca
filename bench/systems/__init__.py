"""Adapters for the systems under test, and their lookup by name.

Code that drives live clusters depends only on `protocol.System`.

* `konsul`, `konsul_http`: the bundled node, the only one that can be simulated.
* `described`: any other program, described by a TOML file or `--command`.
* `shipped`: such descriptions of etcd, ZooKeeper, Redis and others, a folder each.
* `program`, `module`, `forkserver`: node processes. `http_request`, `sessions`: shared HTTP code.
* `direct_traffic`: clients that bypass their link.

A case stores only the system's name: ``etcd`` (on PATH), ``etcd@3.5.2`` (a release), ``etcd@/path/to/etcd`` (a binary),
``nats@2.15.3@sync=always`` (with an option), an absolute path, or the encoded `--command` options.
`find_system` may run any code, so a name from a data file must pass `is_shipped` first.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING

from faults.errors import UserError

if TYPE_CHECKING:
    from bench.systems.protocol import System

BUILT_IN = "konsul"
COMMAND = "command"
"""The name of a system that was described on the command line."""
PICKS_WORKLOAD = "workload="
CANNOT_SIMULATE = "cannot simulate {}: only the bundled node can be simulated; add --world live"

SHIPPED = {file.parent.name: file.parent for file in sorted(Path(__file__).parent.glob("shipped/*/system.toml"))}
"""The folders of the descriptions that come with the bench."""
NAMES = (BUILT_IN, *SHIPPED)
RELEASE = r"[0-9]+(\.[0-9]+){1,3}(-?(alpha|beta|rc|RC)\.?[0-9]+)?"
"""A published version. It excludes Go's pseudo-versions, which can name a commit of anybody's fork."""
PLAIN_OPTION = "[a-z_]+=[a-z0-9]+(-[a-z0-9]+)*"
"""An option whose value is a single word, and so cannot inject anything into a command line or a file."""


def is_shipped(name: str) -> bool:
    """Return whether the name has only a shipped system, its releases and plain options, and no path or command."""
    kinds = "|".join(NAMES)
    return all(re.fullmatch(f"({kinds})(@{RELEASE})?(@{PLAIN_OPTION})*", version) for version in versions_of(name))


def is_path(name: str) -> bool:
    """Return whether the system name is the path of a file or folder, which need not exist."""
    kind = versions_of(name)[0].partition("@")[0]
    looks_like_one = "/" in kind or Path(kind).suffix == ".toml" or Path(kind, "system.toml").exists()
    return looks_like_one and kind not in (COMMAND, *NAMES)


def find_system(name: str) -> System:
    """Return the system with this name; of several versions, the first. Raises UserError."""
    kind, variants = _parse(versions_of(name)[0])
    if kind == COMMAND:
        system = _create("described.system:inline_system", "@".join(variants))
    elif kind == BUILT_IN and not variants:
        system = _create("konsul:KonsulSystem")
    elif kind in SHIPPED or is_path(kind):
        system = _create("described.system:load_system", SHIPPED.get(kind, Path(kind)), *variants)
    else:
        raise UserError(f"there is no system {name!r}; use {', '.join(NAMES)}, a *.toml file, or a folder")
    system.name = absolute_name(name)
    return system


def with_workload(name: str | None, workload: str | None) -> str | None:
    """Return the name of the system with a workload picked. Raises UserError for the bundled node."""
    if workload is None:
        return name
    if name is None or _parse(name)[0] in (BUILT_IN, COMMAND):
        raise UserError("cannot pick a workload: only a description can have several; name one with --system")
    return ",".join(f"{version}@{PICKS_WORKLOAD}{workload}" for version in versions_of(name))


def description_path(name: str) -> Path | None:
    """Return the file or folder of a user's description, or None for another kind of system."""
    return Path(_parse(versions_of(name)[0])[0]) if is_path(name) else None


def absolute_name(name: str) -> str:
    """Return the name with its paths made absolute."""
    return ",".join("@".join((kind, *variants)) for kind, variants in map(_parse, versions_of(name)))


def versions_of(name: str) -> list[str]:
    """Split ``etcd@3.5.17,etcd@3.6.14``. A comma separates versions only before a repetition of the system's name."""
    kind = re.split("[@,]", name)[0]
    return re.split(f",(?={re.escape(kind)}(?:[@,]|$))", name)


def title_of(name: str, version: str = "") -> str:
    """Return one system's name, version and options for display. The version defaults to the release in the name."""
    kind, variants = (COMMAND, []) if name.startswith(f"{COMMAND}@") else _parse(name)
    kind = Path(kind.removesuffix("/system.toml")).name.removesuffix(".toml")
    if not version:
        version = next((variant for variant in variants if re.fullmatch(RELEASE, variant)), "")
    options = [variant for variant in variants if re.match(r"\w+=", variant)]
    words = [kind, version]
    if options:
        # Of a value that is a path, only the last part is shown.
        shortened = ", ".join(re.sub("=.*/", "=", option.rstrip("/")) for option in options)
        words.append(f"({shortened})")
    return " ".join(word for word in words if word)


def is_same_system(name: str, other: str) -> bool:
    """Return whether two names differ at most in their versions and options."""
    return _parse(versions_of(name)[0])[0] == _parse(versions_of(other)[0])[0]


def _parse(name: str) -> tuple[str, list[str]]:
    """Split a name at "@", and make its paths absolute."""
    kind, *variants = name.split("@")
    if is_path(name):
        # The path may itself contain "@", as Jenkins's workspaces do.
        for count in range(len(variants), 0, -1):
            longer = "@".join((kind, *variants[:count]))
            if Path(longer).exists():
                kind = longer
                variants = variants[count:]
                break
        kind = str(Path(kind).absolute())
    if kind == COMMAND:
        return kind, variants
    if variants and "/" in variants[0].partition("=")[0]:  # A program or its folder, and not an option.
        variants[0] = str(Path(variants[0]).absolute())
    return kind, [variant for variant in variants if variant]


def _create(factory: str, *arguments: str | Path) -> System:
    """Import and call a factory of this package. The late import lets the forkserver start early."""
    system: System = resolve_name(f"{__name__}.{factory}")(*arguments)
    return system


def command_system_name(command: str, ready: str = "") -> str:
    """Encode a node's command, its readiness condition and the current folder as a system name."""
    options = {"command": command, "ready": ready, "folder": str(Path.cwd())}
    return f"{COMMAND}@{json.dumps(options)}"
