"""The values of a Jepsen history, and their text in EDN.

Equality follows Clojure's `=`: `1` equals `1N`, but neither `1.0` nor `true`, and `:a` differs from `":a"`.
Integers, strings, nil, vectors and sets map to `int`, `str`, `None`, `tuple` and `frozenset`. Other values use the
classes in this module. All values are hashable.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from bench.core.operations import Item


class Symbol(str):
    """The text of an EDN value without a Python type, such as `:a`, `1/2` or `#inst "2026"`. Never equals a `str`."""

    __slots__ = ()
    __hash__ = str.__hash__
    __ne__ = object.__ne__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Symbol) and str.__eq__(self, other)

    def __repr__(self) -> str:
        return str(self)


class Double(float):
    """A float that never equals an integer."""

    __slots__ = ()
    __hash__ = float.__hash__
    __ne__ = object.__ne__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, float) and float.__eq__(self, other)


class Boolean:
    """A boolean that equals `True` or `False`, but never a number."""

    __slots__ = ("_is_true",)

    def __init__(self, is_true: bool) -> None:
        self._is_true = is_true

    def __bool__(self) -> bool:
        return self._is_true

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Boolean | bool) and bool(other) is self._is_true

    def __hash__(self) -> int:
        return hash(self._is_true)

    def __repr__(self) -> str:
        return "true" if self else "false"


class Map(dict[Any, Any]):
    """A hashable map. It must not be modified."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))


def text(value: Any) -> str:
    """Format a value as EDN, falling back to `repr`."""
    if value is None or isinstance(value, bool):
        return {None: "nil", True: "true", False: "false"}[value]
    if type(value) is str:
        return json.dumps(value, ensure_ascii=False)
    if isinstance(value, Item):
        return text((value.key, value.value, value.expected_index))
    if isinstance(value, Mapping):
        return f"{{{', '.join(sorted(f'{text(key)} {text(item)}' for key, item in value.items()))}}}"
    if isinstance(value, frozenset | set):
        return f"#{{{' '.join(sorted(map(text, value)))}}}"
    if type(value) in (tuple, list):
        return f"[{' '.join(map(text, value))}]"
    return repr(value)
