"""Assertion rewriting for scenarios, so that a failed assertion shows its operands as under pytest.

The values cannot be recomputed after the failure, because the cluster's state has changed by then.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Sequence
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import CodeType, ModuleType
from typing import Any

from _pytest import __version__ as pytest_version
from _pytest.assertion.rewrite import rewrite_asserts


def compile_with_asserts(source: bytes, path: str) -> CodeType:
    """Compile source with rewritten assertions. Raises SyntaxError, and ValueError for a null byte.

    Written for pytest 9.2, whose private `rewrite_asserts` has not changed since 5.0.
    """
    tree = compile(source, path, "exec", ast.PyCF_ONLY_AST, dont_inherit=True)
    assert isinstance(tree, ast.Module)
    rewrite_asserts(tree, source, path)
    return compile(tree, path, "exec", dont_inherit=True)


def rewrite_asserts_in(package: str) -> None:
    """Rewrite the assertions in modules of `package` that are imported from now on."""
    sys.meta_path.insert(0, _Finder(f"{package}."))


class _Finder(MetaPathFinder):
    def __init__(self, prefix: str) -> None:
        self._prefix = prefix

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(fullname, path, target) if fullname.startswith(self._prefix) else None
        if spec is not None and spec.origin is not None:
            spec.loader = _Loader(fullname, spec.origin)
        return spec


class _Loader(SourceFileLoader):
    """Caches bytecode under a name of its own, because the usual file has plain assertions."""

    def source_to_code(self, data: Any, path: Any, **_: object) -> CodeType:  # type: ignore[override]
        return compile_with_asserts(data, path)

    def get_data(self, path: str) -> bytes:
        return super().get_data(_with_own_cache(path))

    def set_data(self, path: str, data: Any, **options: Any) -> None:
        super().set_data(_with_own_cache(path), data, **options)


def _with_own_cache(path: str) -> str:
    return re.sub(r"\.pyc$", f"-asserts-{pytest_version}.pyc", path)
