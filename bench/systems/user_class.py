"""The loader for a `System` subclass in a user's Python file."""

from __future__ import annotations

import inspect
from pathlib import Path

from bench.systems.protocol import System
from faults.errors import UserError


def load_system(file: Path) -> System:
    """Instantiate the file's only `System` subclass. Raises UserError, or UserCodeError if the file raises."""
    # Imported lazily: it is slow and rarely needed.
    from bench.user_code.loading import execute_file

    try:
        module = execute_file(file)
    except UserError as error:
        raise UserError(f"{error}; use --system to select another file") from error
    defined = [cls for cls in vars(module).values() if inspect.isclass(cls) and cls.__module__ == module.__name__]
    subclasses = [cls for cls in defined if issubclass(cls, System)]
    if len(subclasses) != 1:
        names = f": {', '.join(cls.__name__ for cls in subclasses)}" if subclasses else ""
        raise UserError(
            f"{file} has {len(subclasses)} subclasses of bench.systems.protocol.System{names}; define exactly one"
        )
    missing = sorted(subclasses[0].__abstractmethods__)
    if missing:
        raise UserError(f"{file}: {subclasses[0].__name__} does not implement {', '.join(missing)}")
    system: System = subclasses[0]()
    system.name = str(file)
    return system
