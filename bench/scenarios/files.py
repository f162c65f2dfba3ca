"""The loader for user scenario files: ``my_scenarios.py`` or ``my_scenarios.py::name``.

Like a script, a file can import modules from its own directory. Tracebacks show only the user's frames.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from types import ModuleType

from bench import PROGRAM
from bench.core.timeouts import TimeLimitError, time_limit
from bench.runs.tracebacks import user_traceback
from bench.scenarios import SCENARIOS
from bench.scenarios.asserts import compile_with_asserts
from bench.scenarios.registry import Scenario, find, gather
from faults.errors import UserCodeError, UserError

LOAD_TIMEOUT_S = 60.0


def select_scenarios(arguments: Iterable[str]) -> list[Scenario]:
    """Resolve command-line arguments to scenarios, in order and without duplicates.

    An argument is a built-in name or pattern (see `find`), a file, or ``file.py::name``. Each file is loaded once.
    Raises UserError and UserCodeError.
    """
    files: dict[Path, Mapping[str, Scenario]] = {}
    scenarios: list[Scenario] = []
    for argument in arguments:
        path, separator, name = argument.partition("::")
        if not path.endswith(".py"):
            scenarios += find(argument, SCENARIOS)
            continue
        file = Path(path).resolve()
        if file not in files:
            files[file] = load(Path(path).absolute())
        scenarios += find(name, files[file], f"{PROGRAM} list {path}") if separator else files[file].values()
    return list({(scenario.file, scenario.name): scenario for scenario in scenarios}.values())


def load(path: Path) -> dict[str, Scenario]:
    """Return the file's scenarios by name, in definition order. Raises UserError and UserCodeError."""
    module = execute_file(path)
    return {name: replace(scenario, file=path) for name, scenario in _require_scenarios(module, path).items()}


def execute_file(path: Path) -> ModuleType:
    """Execute the file and return it as a module. Raises UserError and UserCodeError."""
    if not path.is_file():
        raise UserError(f"{path} {'is not a file' if path.exists() else 'does not exist'}")
    try:
        source = path.read_bytes()
    except OSError as error:
        raise UserError(f"{path} cannot be read: {error.strerror}") from error
    module = ModuleType(str(path.with_suffix("")).replace(".", "_"))
    module.__file__ = str(path)
    try:
        with time_limit(LOAD_TIMEOUT_S), _script_imports(module, path.parent):
            exec(compile_with_asserts(source, str(path)), vars(module))
    except (Exception, SystemExit, TimeLimitError) as error:
        raise UserCodeError(user_traceback(error)) from error
    return module


@contextlib.contextmanager
def _script_imports(module: ModuleType, folder: Path) -> Iterator[None]:
    """Put `folder` on the import path during the block. The module stays in `sys.modules`, which dataclasses need."""
    sys.path.insert(0, str(folder))
    sys.modules[module.__name__] = module
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):
            sys.path.remove(str(folder))


def _require_scenarios(module: ModuleType, path: Path) -> dict[str, Scenario]:
    try:
        scenarios = gather(module)
    except UserError as error:
        raise UserError(f"{path}: {error}") from error
    if not scenarios:
        raise UserError(f"{path} has no scenario; decorate a function with @scenario from bench.scenarios")
    return scenarios
