"""EDN (github.com/edn-format/edn), the notation of Jepsen's histories, with the extensions of Clojure's printer.

Equality follows Clojure's `=`: `1` equals `1N`, but neither `1.0` nor `true`, and `:a` differs from `":a"`.
Integers, strings, nil, vectors and sets map to `int`, `str`, `None`, `tuple` and `frozenset`. Other values use the
classes in this module. All values are hashable.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from decimal import Context, Decimal
from typing import Any

import msgspec

from faults.errors import error_at_line

MAX_DEPTH = 32
"""The limit for nested brackets. It keeps the recursive parser far from Python's recursion limit."""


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


def from_json(value: Any) -> Any:
    """Convert a JSON value to hashable EDN types that compare as in Clojure, where `1`, `1.0` and `true` differ."""
    if type(value) is dict:
        return Map({key: from_json(item) for key, item in value.items()})
    if type(value) is list:
        return tuple(from_json(item) for item in value)
    if type(value) is bool:
        return Boolean(value)
    if type(value) is float:
        return Double(value)
    return value


def text(value: Any) -> str:
    """Format a value as EDN, falling back to `repr`."""
    if value is None or isinstance(value, bool):
        return {None: "nil", True: "true", False: "false"}[value]
    if type(value) is str:
        return json.dumps(value, ensure_ascii=False)
    if isinstance(value, msgspec.Struct):
        return text(msgspec.structs.astuple(value))
    if isinstance(value, Mapping):
        entries = sorted(f"{text(key)} {text(item)}" for key, item in value.items())
        return "{" + ", ".join(entries) + "}"
    if isinstance(value, frozenset | set):
        return "#{" + " ".join(sorted(map(text, value))) + "}"
    if type(value) in (tuple, list):
        return f"[{' '.join(map(text, value))}]"
    return repr(value)


_TOKEN = re.compile(r"""[\s,]+|;.*|(\#?"(?:[^"\\]|\\.)*+"?|\\(?:\w+|.)|\#[{_]|\#<[^>]*>|[^\s,;()\[\]{}"^\\]+|.)""")
_CLOSING = {"{": "}", "[": "]", "(": ")", "#{": "}"}
_CONSTANTS = {"nil": None, "true": Boolean(True), "false": Boolean(False)}
_INTEGER = re.compile(r"[+-]?\d{1,999}N?")
_DECIMAL = re.compile(r"[+-]?\d{1,99}(\.\d{0,99})?([eE][+-]?\d{1,4})?M?")
_DECIMAL_DIGITS = 200
"""More digits than `_DECIMAL` accepts, so that no decimal is rounded."""
_TAG = re.compile(r"#:?[A-Za-z].*")
_SYMBOL = re.compile(r"""[:\\].+|\#["<'#].+|\d+/\d+|0x[\da-f]+|[^\d:#@`~)\]}][^@`~]*""")


def parse_edn(lines: Iterable[tuple[int, str]], *, unwrap: bool = False) -> Iterator[tuple[int, Any]]:
    """Yield (line number, value) for each value in the numbered `lines`. Raises UserError for malformed EDN.

    With `unwrap`, yield the items of a top-level vector or list instead of the whole.
    """
    tokens = ((number, token) for number, line in lines for token in _TOKEN.findall(line) if token)
    return _values(tokens, 0, "", depth=0 if unwrap else 1)


def _values(tokens: Iterator[tuple[int, str]], opened_at: int, bracket: str, depth: int) -> Iterator[tuple[int, Any]]:
    """Yield (line number, value) until `bracket`, from line `opened_at`, is closed or, if it is "", the text ends."""
    if depth > MAX_DEPTH:
        raise error_at_line(opened_at, f"more than {MAX_DEPTH} brackets are open")
    for line, token in tokens:
        if token == _CLOSING.get(bracket):
            return
        if token in ("#_", "^"):  # A discarded value, or metadata.
            _operand(tokens, line, token, depth)
        elif depth == 0 and token in ("[", "("):
            yield from _values(tokens, line, token, depth + 1)
        elif token in _CLOSING:
            items = [item for _, item in _values(tokens, line, token, depth + 1)]
            yield line, _collection(line, token, items)
        elif _TAG.fullmatch(token):
            yield line, _tagged(token, _operand(tokens, line, token, depth))
        else:
            yield line, _atom(line, token)
    if bracket:
        raise error_at_line(opened_at, f"{bracket} is not closed")


def _operand(tokens: Iterator[tuple[int, str]], line: int, prefix: str, depth: int) -> Any:
    for _, value in _values(tokens, line, "", depth + 1):
        return value
    raise error_at_line(line, f"the history ends after {prefix}")


def _collection(line: int, bracket: str, items: list[Any]) -> Any:
    if bracket != "{":
        return frozenset(items) if bracket == "#{" else tuple(items)
    pairs = Map(zip(items[::2], items[1::2], strict=False))
    if 2 * len(pairs) != len(items):
        raise error_at_line(line, "a map has a duplicate key or a key without a value")
    return pairs


def _tagged(tag: str, value: Any) -> Any:
    """Expand `#:a{:b 1}` to `{:a/b 1}` and unwrap Jepsen's records. Other tagged values compare by their text."""

    def qualified(key: Any) -> Any:
        is_bare_keyword = isinstance(key, Symbol) and key[0] == ":" and "/" not in key
        return Symbol(f"{tag[1:]}/{key[1:]}") if is_bare_keyword else key

    if tag.startswith("#:") and isinstance(value, Map):
        return Map({qualified(key): item for key, item in value.items()})
    return value if tag.startswith("#jepsen.") else Symbol(f"{tag} {text(value)}")


def _atom(line: int, token: str) -> Any:
    if token in _CONSTANTS:
        return _CONSTANTS[token]
    if token.startswith('"'):
        try:
            return json.loads(token, strict=False)
        except ValueError:
            raise error_at_line(line, f"invalid string: {token}") from None
    if _INTEGER.fullmatch(token):
        return int(token.rstrip("N"))
    if _DECIMAL.fullmatch(token):
        if not token.endswith("M"):
            return Double(token)
        exact = Decimal(token[:-1]).normalize(Context(prec=_DECIMAL_DIGITS))
        return Symbol(f"{exact}M")
    if _SYMBOL.fullmatch(token):
        return Symbol(token)
    raise error_at_line(line, f"unexpected {token}")
