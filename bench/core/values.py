"""Keys and values for display, such that two that differ never look the same.

A terminal, a browser and Markdown each hide some characters or merge spaces, so those are escaped. A long text is cut
to its ends and its length. That can remove the very difference that a violation is about, so a text is compared with
the others of its explanation, and keeps the places at which it differs from them.
"""

import itertools
import operator
import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cached_property
from typing import Any

import msgspec

MAX_CHARS = 40
"""Longer keys and values are cut, so that an operation fits on a line."""
PARTS = 4
"""Each part of a cut text, such as its beginning, has this fraction of the limit."""
MAX_DIFFERENCES = 3
"""The places between its ends that a cut text shows. If they do not identify it, it also gets a number."""
NO_VALUE = "no value"
NEEDS_QUOTES = re.compile(rf"""^$|^['" ]| $|  |\.\.\.|^{NO_VALUE}$""")
"""Texts that would look like another text, a cut one, or none."""
FURTHER_SPACE = re.compile("(?<= ) ")
AS_LATIN = str.maketrans("аеорсухіјѕАВЕКМНОРСТХІЈЅΑΒΕΖΗΙΚΜΝΟΡΤΥΧο‐", "aeopcyxijsABEKMHOPCTXIJSABEZHIKMNOPTYXo-")
"""The Cyrillic and Greek letters, and the hyphen, that most fonts draw like a character of ASCII."""

Notation = Callable[[Any], str]


class _Comparison:
    """The texts of one explanation. Other values count by their notation."""

    def __init__(self, texts: Set[str] = frozenset(), other_types: Set[str] = frozenset()) -> None:
        self._texts = texts
        self.other_types = other_types
        """The notations of the whole values that are no text, such as "1" for a number."""
        self._cuts: dict[int, dict[str, tuple[str, str]]] = {}

    def including(self, values: Sequence[object], notation: Notation) -> "_Comparison":
        texts = set(self._texts)
        seen = set()  # A user's state may contain itself.
        pending = list(values)
        while pending:
            value = pending.pop()
            if id(value) not in seen:
                seen.add(id(value))
                texts.add(value if type(value) is str else notation(value))
                pending += _parts(value)
        return _Comparison(texts, self.other_types | {notation(value) for value in values if type(value) is not str})

    @cached_property
    def _appearances(self) -> Counter[str]:
        return Counter(map(_appearance, self._texts))

    def has_lookalike(self, text: str) -> bool:
        """Return whether the text needs escapes, because another one looks the same but has other code points."""
        return not text.isascii() and self._appearances[_appearance(text)] > (text in self._texts)

    def cut(self, text: str, limit: int) -> tuple[str, str]:
        """Return the characters to show of a text, and a remark on its length if it is cut."""
        if len(text) <= limit:
            return text, ""
        if limit not in self._cuts:
            self._cuts[limit] = _cut_all([other for other in self._texts if len(other) > limit], limit // PARTS)
        known = self._cuts[limit]
        return known.get(text) or _cut_all([text, *known], limit // PARTS)[text]


_comparison = ContextVar[_Comparison | None]("comparison", default=None)


def _current() -> _Comparison:
    return _comparison.get() or _Comparison()


@contextmanager
def compared_with(values: Iterable[object], notation: Notation = repr) -> Iterator[None]:
    """Within the block, show how each value differs from these, from their parts, and from those of outer blocks.

    This is no argument of `shown`, because it has to pass through a request's `describe`, which users write too.
    """
    token = _comparison.set(_current().including(list(values), notation))
    try:
        yield
    finally:
        _comparison.reset(token)


def shown(value: object) -> str:
    """Return a key or a value for a phrase, as in "put k = v". It has quotes only if it needs them."""
    if type(value) is not str:
        return formatted(value)
    comparison = _current()
    is_misleading = NEEDS_QUOTES.search(value) or value in comparison.other_types or comparison.has_lookalike(value)
    return formatted(value, repr if is_misleading or not value.isprintable() else str)


def quoted(value: object, *others: object) -> str:
    """Return a value for a sentence, in quotes if it is a text, and compared with the `others`."""
    with compared_with(others):
        return NO_VALUE if value is None else formatted(value)


def formatted(value: object, notation: Notation = repr, limit: int = MAX_CHARS) -> str:
    """Return the value in a notation, such as `repr`. It is cut if it has more than `limit` characters."""
    comparison = _current()
    text = value if type(value) is str else notation(value)
    kept, remark = comparison.cut(text, limit)
    if type(value) is str:
        kept = notation(kept)
    if comparison.has_lookalike(text):
        kept = kept.encode("ascii", "backslashreplace").decode()
    return visible(kept) + remark


def visible(text: str) -> str:
    """Escape the characters that cannot be printed, and each space that follows a space."""
    if not text.isprintable():
        text = "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)
    return FURTHER_SPACE.sub(r"\\x20", text)


def common_length(first: Sequence[object], second: Sequence[object]) -> int:
    """Return the number of characters or elements with which both begin."""
    return sum(itertools.takewhile(bool, map(operator.eq, first, second)))


def _parts(value: object) -> Iterable[object]:
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.astuple(value)
    if isinstance(value, Mapping):
        return [*value, *value.values()]
    return value if isinstance(value, list | tuple | set | frozenset) else ()


def _appearance(text: str) -> str:
    """Return the text without accents and invisible marks, and with the ASCII form of each character that has one."""
    if text.isascii():
        return text
    letters = (char for char in unicodedata.normalize("NFKD", text) if unicodedata.category(char) != "Mn")
    return "".join(letters).translate(AS_LATIN)


def _cut_all(texts: Iterable[str], part: int) -> dict[str, tuple[str, str]]:
    """Return the characters to show of each text, and its remark. No two texts get the same."""
    by_ends = defaultdict(list)
    for text in sorted(texts):
        by_ends[text[:part], text[-part:]].append(text)
    by_look = defaultdict(list)
    for (first, last), alike in by_ends.items():
        for text, middle in _differences(alike, part, part, MAX_DIFFERENCES):
            by_look[f"{first}{middle}...{last}", len(text)].append(text)
    cuts = {}
    for (kept, length), same in by_look.items():
        for number, text in enumerate(same, 1):
            variant = f", variant {number}" if len(same) > 1 else ""
            cuts[text] = kept, f" ({length} characters{variant})"
    return cuts


def _differences(alike: list[str], end: int, part: int, places: int) -> Iterator[tuple[str, str]]:
    """Yield each of the sorted texts with its first `places` that differ from the others. All are equal up to `end`."""
    if len(alike) == 1 or not places:
        yield from ((text, "") for text in alike)
        return
    start = max(end, common_length(alike[0], alike[-1]) - part // 2)
    gap = "..." if start > end else ""
    for place, group in itertools.groupby(alike, key=lambda text: text[start : start + part]):
        for text, further in _differences(list(group), start + part, part, places - 1):
            yield text, f"{gap}{place}{further}"
