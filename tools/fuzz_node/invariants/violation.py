"""Helpers for reporting violations."""

import inspect
from collections.abc import Callable, Iterable
from typing import NoReturn

from bench.core.errors import ViolationError


def violated(
    invariant: Callable[..., None], reason: str, nodes: Iterable[str], *indexes: int, **fields: object
) -> NoReturn:
    """Raise ViolationError for the invariant. List the offending node first; `indexes` are the log indexes involved."""
    first_paragraph, _, _ = (inspect.getdoc(invariant) or "").partition("\n\n")
    fields["notes"] = (f"the invariant: {' '.join(first_paragraph.split())}",)
    raise ViolationError(invariant.__name__, reason, nodes=tuple(dict.fromkeys(nodes)), indexes=indexes, **fields)


def listed(names: Iterable[str]) -> str:
    return ", ".join(sorted(names)) or "none"
