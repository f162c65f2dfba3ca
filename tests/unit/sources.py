"""The syntax of the repository's Python files."""

import ast
from collections.abc import Iterator


def statements(parent: ast.AST) -> Iterator[ast.AST]:
    """Yield all nested statements and their clauses. `ast.walk` takes far longer, because it visits expressions too."""
    for block in ("body", "orelse", "finalbody", "handlers", "cases"):
        for child in getattr(parent, block, ()):
            yield child
            yield from statements(child)
