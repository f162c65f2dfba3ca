"""A class in a user's own file, for what a file like ``mydb.toml`` cannot say of a system. It is loaded as a user's
scenarios are."""

from __future__ import annotations

import inspect
from pathlib import Path

from bench.systems.protocol import System
from faults.errors import UserError


def system_of(file: Path) -> System:
    """The one system whose class the file has. Raises UserError, and UserCodeError for a mistake in it."""
    # Only now: it takes a moment to import, and few have a system of their own.
    from bench.scenarios.files import execute_file

    try:
        module = execute_file(file)
    except UserError as error:
        raise UserError(f"{error}; --system names another file, also for a case") from error
    defined = [one for one in vars(module).values() if inspect.isclass(one) and one.__module__ == module.__name__]
    found = [one for one in defined if issubclass(one, System)]
    if len(found) != 1:
        names = f": {', '.join(one.__name__ for one in found)}" if found else ""
        raise UserError(f"{file} has {len(found)} classes of a System of bench.systems.protocol{names}; write one")
    untold = sorted(found[0].__abstractmethods__)
    if untold:
        raise UserError(f"{file}: {found[0].__name__} does not say {', '.join(untold)}")
    system: System = found[0]()
    system.name = str(file)
    return system
