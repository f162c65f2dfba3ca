"""What can be put on the bench, by the name that a user gives it.

A *system* (`protocol.System`) is what the bench knows of a kind of node: how one is started and where it listens, what
it can be asked and what its answers mean to a client, what it says of itself, and what cannot be done with it. Code
that drives real processes uses that and nothing else. Whoever has a database of their own writes a small file, which
`--system` names; of what the bench itself comes with, each takes one file here, and a line in `SYSTEMS`.

* `konsul`: our own node, `python -m node`. Virtual time plays no other. It dials its links by itself; as
  ``konsul@led`` it knows nothing of them, and is led over them by its system calls as a stranger's program is. As
  ``konsul@bare`` none of its system calls is watched, so that its disk cannot be broken.
* `konsul_go`: Konsul itself, which our node imitates, from a binary that the user names.
* `etcd`: a stock etcd, of any release.
* `command`: any program, by a command that starts a node. A file like ``mydb.toml`` says so (`description`), or
  `--command`. Its texts have fields such as ``{peer}`` (`templates`), and what clients ask is a few HTTP requests
  (`described_http`).
* `user_class`: a Python class in a user's own file, for what such a file cannot say. The end of `protocol` shows a
  whole one.
* `program`: starting a node that is a program of its own, whoever wrote it.
* `module`, `forkserver`: starting a node that is a Python module, in a child of a forkserver that has imported it
  already.

A name is all that a case keeps of its system: ``etcd`` is the one at hand, ``etcd@3.5.2`` a release, and
``etcd@/path/to/etcd`` a binary. Which of them a system has, it says itself. A file is kept by its whole path, so that
its cases can be played from any folder of this machine; elsewhere `--system` says where it is. What was typed with
`--command` is its own name.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from faults.errors import UserError

if TYPE_CHECKING:
    from bench.systems.protocol import System

OURS = "konsul"
"""The name of our own node."""
WHICH = "@"
"""Stands between the name of a system and which release or binary of it is meant."""
COMMAND = "command"
"""The name of a system that was described on the command line."""
ONLY_OURS = "virtual time plays only our own node, and {} is none; add --world live"


def _konsul(which: str) -> System:
    from bench.systems.konsul import KonsulSystem

    return KonsulSystem(which)


def _konsul_go(which: str) -> System:
    from bench.systems.konsul_go import KonsulGoSystem

    return KonsulGoSystem(which)


def _etcd(which: str) -> System:
    from bench.systems.etcd import EtcdSystem

    return EtcdSystem(which)


def _typed(which: str) -> System:
    from bench.systems.command import CommandSystem
    from bench.systems.description import typed

    described = typed(which)
    return CommandSystem(f"{COMMAND}{WHICH}{which}", described, Path(described.folder))


def _described(file: Path) -> System:
    from bench.systems.command import CommandSystem
    from bench.systems.description import read

    return CommandSystem(str(file), read(file), file.parent)


def _own(file: Path) -> System:
    from bench.systems.user_class import system_of

    return system_of(file)


SYSTEMS: dict[str, Callable[[str], System]] = {OURS: _konsul, "konsul-go": _konsul_go, "etcd": _etcd}
"""Each makes a system of what stands behind the `WHICH` of its name. Each is imported when asked for: `forkserver` must
be imported before anything heavy, and this package comes with it."""


FILES: dict[str, Callable[[Path], System]] = {".toml": _described, ".py": _own}
"""Each makes a system of a user's file that ends so."""


def is_file(name: str) -> bool:
    """Whether a system of this name stands in a file, which may have moved."""
    return Path(name).suffix in FILES and name.partition(WHICH)[0] not in (COMMAND, *SYSTEMS)


def find_system(name: str) -> System:
    """The system that a user means by this name. Raises UserError."""
    if is_file(name):
        return FILES[Path(name).suffix](Path(name).absolute())
    kind, _, which = name.partition(WHICH)
    if kind == COMMAND:
        return _typed(which)
    if kind not in SYSTEMS:
        files = " and ".join(f"*{suffix}" for suffix in FILES)
        raise UserError(f"there is no system {kind!r}; there are {', '.join(SYSTEMS)}, and files {files}")
    return SYSTEMS[kind](str(Path(which).absolute()) if "/" in which else which)
