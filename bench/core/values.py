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
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import cache, cached_property
from typing import Any

import msgspec

MAX_CHARS = 40
"""Longer keys and values are cut, so that an operation fits on a line."""
PARTS = 4
"""Each part of a cut text, such as its beginning, has this fraction of the limit."""
MAX_DIFFERENCES = 3
"""The places between its ends that a cut text shows. If they do not identify it, it also gets a number."""
NO_VALUE = "no value"
NEEDS_QUOTES = re.compile(rf"""^$|^['" ]| $|  | = |\.\.\.|^{NO_VALUE}$""")
"""Texts that would look like another text, a cut one, or none."""
FURTHER_SPACE = re.compile("(?<= ) ")
BLANK_LETTERS = "\u115f\u1160\u2800"
"""The fillers of Hangul and Braille, which count as printable."""
AS_LATIN = str.maketrans(
    "аеорсухіјѕАВЕКМНОРСТХІЈЅΑΒΕΖΗΙΚΜΝΟΡΤΥΧο‐", "aeopcyxijsABEKMHOPCTXIJSABEZHIKMNOPTYXo-", BLANK_LETTERS
)
"""The Cyrillic and Greek letters, and the hyphen, that most fonts draw like a character of ASCII."""

Notation = Callable[[Any], str]


@dataclass(frozen=True)
class _Comparison:
    """The texts of one explanation. Other values count by their notation."""

    texts: Set[str] = frozenset()
    other_types: Set[str] = frozenset()
    """The notations of the values that are no text, such as "1" for a number."""
    background: "Callable[[], _Comparison] | None" = None
    """The texts of the whole run. They count only for a text that is like no other of its explanation."""

    def including(self, values: Iterable[object], notation: Notation) -> "_Comparison":
        whole = list(values)
        fields = [field for value in whole if isinstance(value, Mapping) for field in value.values()]
        arguments = [part for value in whole if isinstance(value, msgspec.Struct) for part in _parts(value)]
        other_types = {_written(value, notation) for value in (*whole, *fields) if type(value) is not str}
        texts = {*_texts_in(whole), *other_types, *(_written(value, notation) for value in arguments)}
        return _Comparison(self.texts | texts, self.other_types | other_types, self.background)

    def has_lookalike(self, text: str) -> bool:
        """Return whether the text needs escapes, because another one looks the same but has other code points."""
        return not text.isascii() and self._appearances[_appearance(text)] > (text in self.texts)

    def cut(self, text: str, limit: int) -> tuple[str, str]:
        """Return the characters to show of a text, and a remark on its length if it is cut."""
        if len(text) <= limit:
            return text, ""
        part = limit // PARTS
        ends = (text[:part], text[-part:])
        alike = self._alike(limit).get(ends, [])
        if self.background and alike in ([], [text]):
            return self.background().cut(text, limit)
        if text not in self.texts:
            return _cut_alike(sorted([text, *alike]), part)[text]
        if (text, limit) not in self._cuts:
            self._cuts.update(((other, limit), cut) for other, cut in _cut_alike(sorted(alike), part).items())
        return self._cuts[text, limit]

    def _alike(self, limit: int) -> dict[tuple[str, str], list[str]]:
        """Return the texts that are longer than `limit`, by their ends."""
        if limit not in self._by_ends:
            part = limit // PARTS
            groups = defaultdict(list)
            for text in self.texts:
                if len(text) > limit:
                    groups[text[:part], text[-part:]].append(text)
            self._by_ends[limit] = groups
        return self._by_ends[limit]

    @cached_property
    def _by_ends(self) -> dict[int, dict[tuple[str, str], list[str]]]:
        return {}

    @cached_property
    def _cuts(self) -> dict[tuple[str, int], tuple[str, str]]:
        return {}

    @cached_property
    def _appearances(self) -> Counter[str]:
        return Counter(map(_appearance, self.texts))


_comparison = ContextVar[_Comparison | None]("comparison", default=None)


def _current() -> _Comparison:
    return _comparison.get() or _Comparison()


@contextmanager
def _using(comparison: _Comparison) -> Iterator[None]:
    token = _comparison.set(comparison)
    try:
        yield
    finally:
        _comparison.reset(token)


def compared_with(values: Iterable[object], notation: Notation = repr) -> AbstractContextManager[None]:
    """Return a block in which each value shows how it differs from these, their texts, and those of outer blocks.

    This is no argument of `shown`, because it has to pass through a request's `describe`, which users write too.
    """
    return _using(_current().including(values, notation))


def with_background(values: Iterable[object]) -> AbstractContextManager[None]:
    """Return a block in which a cut text also differs from the texts in `values`, which are read only if one is cut."""
    background = cache(lambda: _Comparison(set(_texts_in(values))))
    return _using(replace(_current(), background=background))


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
    text = _written(value, notation)
    kept, remark = comparison.cut(text, limit)
    if type(value) is str:
        kept = notation(kept)
    if comparison.has_lookalike(text):
        kept = as_ascii(kept)
    return visible(kept) + remark


def as_ascii(text: str) -> str:
    return text.encode("ascii", "backslashreplace").decode()


def visible(text: str) -> str:
    """Escape the characters that cannot be printed, and each space that follows a space."""
    if not text.isprintable():
        text = "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)
    return FURTHER_SPACE.sub(r"\\x20", text)


def common_length(first: Sequence[object], second: Sequence[object]) -> int:
    """Return the number of characters or elements with which both begin."""
    return sum(itertools.takewhile(bool, map(operator.eq, first, second)))


def _written(value: object, notation: Notation) -> str:
    try:
        return value if type(value) is str else notation(value)
    except Exception as error:  # noqa: BLE001  A user's object can raise anything.
        return f"unprintable: {type(error).__name__}"


def _texts_in(values: Iterable[object]) -> Iterator[str]:
    seen = {}  # A user's state may contain itself. The reference keeps its ID from being reused.
    pending = list(values)
    while pending:
        value = pending.pop()
        if type(value) is str:
            yield value
        elif id(value) not in seen:
            seen[id(value)] = value
            pending += _parts(value)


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


def _cut_alike(alike: list[str], part: int) -> dict[str, tuple[str, str]]:
    """Return the characters to show and the remark for each of the sorted texts, which have the same ends."""
    by_look = defaultdict(list)
    for text, middle in _differences(alike, part, part, MAX_DIFFERENCES):
        by_look[f"{text[:part]}{middle}...{text[-part:]}", len(text)].append(text)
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
