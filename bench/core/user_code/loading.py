"""Execution of a user's file. Like a script, it can import modules from its own directory."""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

from bench.core.user_code.asserts import compile_with_asserts
from bench.core.user_code.timeouts import TimeLimitError, time_limit
from bench.core.user_code.tracebacks import user_traceback
from faults.errors import UserCodeError, UserError

LOAD_TIMEOUT_S = 60.0
"""The limit for a file's top-level code, which could otherwise block the bench for ever."""


def execute_file(path: Path) -> ModuleType:
    """Execute the file and return it as a module. Raises UserError and UserCodeError."""
    if not path.is_file():
        problem = "is not a file" if path.exists() else "does not exist"
        raise UserError(f"{path} {problem}")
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
