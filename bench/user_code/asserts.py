"""Assertion rewriting for scenarios, so that a failed assertion shows its operands as under pytest.

The values cannot be recomputed after the failure, because the cluster's state has changed by then.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Sequence
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import CodeType, ModuleType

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
    def get_code(self, fullname: str) -> CodeType:
        """Compile from source, because cached bytecode has plain assertions."""
        path = self.get_filename(fullname)
        return compile_with_asserts(self.get_data(path), path)
