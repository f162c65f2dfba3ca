"""Protection from a project's own modules that are called `bench`, `faults` or `node`.

Pip also installs this module and `plugin` in the package `raft_bench`, where pytest and the `raft-bench` script find
them. Both import the bench only inside functions. An editable installation has copies: install again after a change.
"""

import sys
from importlib.machinery import PathFinder
from importlib.util import find_spec
from pathlib import Path

PACKAGES = ("bench", "faults", "node")


def run_command_line() -> None:
    """Run the command line. Folders of PYTHONPATH that would hide one of the bench's packages are searched last."""
    sys.path.sort(key=_hides_a_package)
    from bench.__main__ import main

    main()


def conflict() -> str | None:
    """Return a message if a module of the user's hides one of the bench's packages."""
    for name in PACKAGES:
        spec = getattr(sys.modules[name], "__spec__", None) if name in sys.modules else find_spec(name)
        if file := _hiding_file(spec):
            return f"cannot start a cluster: {file} hides raft-bench's package `{name}`; rename your module"
    return None


def _hides_a_package(folder: str) -> bool:
    return any(_hiding_file(PathFinder.find_spec(name, [folder])) for name in PACKAGES)


def _hiding_file(spec: object) -> Path | None:
    """Return the file of the module with this spec, unless the module is missing or belongs to the bench."""
    origin = getattr(spec, "origin", None)
    if origin is None:
        return None
    file = Path(origin)
    is_ours = file.stem == "__init__" and (file.parents[1] / "faults/network/toxiproxy.py").exists()
    return None if is_ours else file
