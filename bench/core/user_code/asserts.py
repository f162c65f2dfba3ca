"""Assertion rewriting for a user's files, so that a failed assertion shows its operands as under pytest.

The values cannot be recomputed after the failure, because the cluster's state has changed by then.
"""

import ast
from functools import lru_cache
from types import CodeType


@lru_cache(maxsize=16)  # A search loads its file of rounds for each case.
def compile_with_asserts(source: bytes, path: str) -> CodeType:
    """Compile source with rewritten assertions. Raises SyntaxError, and ValueError for a null byte.

    Written for pytest 9.2, whose private `rewrite_asserts` has not changed since 5.0.
    """
    from _pytest.assertion.rewrite import rewrite_asserts  # Slow to import, and most commands load no user's file.

    tree = compile(source, path, "exec", ast.PyCF_ONLY_AST, dont_inherit=True)
    assert isinstance(tree, ast.Module)
    rewrite_asserts(tree, source, path)
    return compile(tree, path, "exec", dont_inherit=True)
