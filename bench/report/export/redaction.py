"""The replacement of secrets and local folders with numbered placeholders, in any text or record of a run.

Equal texts stay equal, and different ones stay different, so the checks reach the same results. For that, each replaced
piece has a number of its own, and text that already looks like a placeholder is replaced too.
"""

import dataclasses
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from bench.checkers.logs import VOLATILE, literal_pattern, pattern_as_text
from bench.core import secrets
from bench.core.operations import Invoke
from bench.core.secrets import REDACTED, Finder, Span

T = TypeVar("T")

FOLDER = "/FOLDER"
PLACEHOLDER = re.compile(rf"(?:{REDACTED}|{FOLDER})-\d+")
LABEL = rf"""{secrets.SECRET_WORD}\\*["']?(?P<sign>=|: ?| = )\\*["']?"""
OPTION = rf"(?<![\w-])--[\w-]*{secrets.SECRET_WORD} (?!-)"
LABELLED = re.compile(rf"""(?i)(?:{LABEL}|{OPTION})([^\s"'\\]{{8,}})(?<![.,;)\]}}])""")
"""A value after a label such as ``token=``, in text that may be escaped."""
LABEL_PARTS = ("pass", "secret", "token", "credential", "auth", "key", "pw", "cookie", "://", "bearer")
"""Each match of a pattern for secrets has one of these. The search for them is many times faster."""
PRIVATE_KEY = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----")
KEY_BLOCK = re.compile(rf"(?s){PRIVATE_KEY.pattern}(.{{0,20000}}?)(?:-----END|\Z)")
KEY_LINE = re.compile(r"(?<!\\)[A-Za-z0-9+/=]{16,}")
PATH_START = r"(?:(?<![\w.~}])|(?<=\\[nt]))"
"""A position where an absolute path can begin: not within a URL or relative path, but after an escaped newline."""
PIECE_CHARS = 6
"""The shortest piece of a secret that is replaced anywhere in a shortened text, or in a crash's signature."""
EDGE_CHARS = 4
"""The shortest piece that is replaced directly beside a cut."""
ELLIPSES = (" ... ", "...", "…")
CUT_LINE_CHARS = 80
"""A text of this length may have lost its end without an ellipsis."""

DATA_FIELDS = frozenset({"arguments", "result", "keys", "key", "patterns"})
"""The fields with the clients' keys and values."""
NAME_FIELDS = frozenset(
    {"node", "nodes", "role", "function", "functions", "access", "check", "checks", "workload", "lacks", "needs"}
    | {"backend", "profile", "guarantees", "seeded_bug", "event", "kind", "verdict", "left_out", "modifier"}
    | {"fault", "faults", "until", "how", "mode", "requests", "during"}
)
"""The fields whose texts the checks or the decoders interpret. A password such as "test" must not change them."""


def map_texts(value: T, change: Callable[[str, str], str], field: str = "") -> T:
    """Return `value` with ``change(text, name of its field)`` for each text in it. Unchanged parts are not copied."""
    item: Any = value
    kind: type = type(item)
    result: Any = value
    if kind is str:
        result = change(item, field)
    elif kind is list or kind is tuple:
        items = [map_texts(part, change, field) for part in item]
        if any(new is not old for new, old in zip(items, item, strict=True)):
            result = kind(items)
    elif kind is dict:
        pairs = list(item.items())
        if field == "traces":  # The keys of a node's trace are the names of fields.
            changed = [(name, map_texts(part, change, name if name in NAME_FIELDS else field)) for name, part in pairs]
        else:
            changed = map_texts(pairs, change, field)
        result = value if changed == pairs else dict(changed)
    elif names := _fields_of(kind):
        olds = ((name, getattr(item, name)) for name in names)
        if changes := {name: new for name, old in olds if (new := map_texts(old, change, name)) is not old}:
            result = _with_fields(item, changes)
    return result  # type: ignore[no-any-return]


@cache
def _fields_of(kind: Any) -> tuple[str, ...]:
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    return tuple(getattr(kind, "__struct_fields__", ()) or getattr(kind, "_fields", ()))


def _with_fields(record: Any, changes: Mapping[str, object]) -> Any:
    if isinstance(record, msgspec.Struct):
        return msgspec.structs.replace(record, **changes)
    return record._replace(**changes) if hasattr(record, "_replace") else dataclasses.replace(record, **changes)


class Redactor:
    """The placeholders of one export.

    `given` are the secrets that the bench knows by their value. Patterns find further ones in `data`, which is all that
    will be cleaned, and those are then replaced by their value too. `folders` describes local folders, and `renamed`
    has whole texts that get a fixed replacement, such as the name of the system.
    """

    def __init__(
        self, data: object, given: Collection[str], folders: Mapping[Path, str], renamed: Mapping[str, str]
    ) -> None:
        self._renamed = renamed
        self._names: set[str] = set()
        self._data_folders: set[str] = set()
        """The folders in keys and values. They belong to the finding, so they stay unless they are among `folders`."""
        self._folders = {str(folder): what for folder, what in folders.items() if folder != folder.parent}
        longest_first = "|".join(map(re.escape, sorted(self._folders, reverse=True)))
        self._local_folder = re.compile(rf"{PATH_START}(?:{longest_first})(?![\w-])")
        roots = "|".join(re.escape(folder.name) for folder in Path("/").iterdir())
        self._any_folder = re.compile(rf"{PATH_START}/(?:Users|{roots})(?:/[\w.@+-]+)+(?=/)")
        known = {secret for secret in (*given, *self._examine(data)) if not secrets.WELL_KNOWN.fullmatch(secret)}
        self._given = {form for secret in given for form in _spellings(secret)}
        self._finder = Finder(form for secret in known for form in _spellings(secret))
        self._suspects = Finder(())
        self._edges = _edges_of(known)
        self._placeholders: dict[str, dict[str, str]] = {REDACTED: {}, FOLDER: {}}
        self._cleaned: dict[str, str] = {}

    def _examine(self, data: object) -> set[str]:
        """Note the names and the clients' folders in `data`, and return the secrets that the patterns find in it."""
        texts = set()

        def note(text: str, field: str) -> str:
            texts.add(text)
            if field in NAME_FIELDS:
                self._names.add(text)
            elif field in DATA_FIELDS and "/" in text:
                self._data_folders.update(self._any_folder.findall(text))
            return text

        map_texts(data, note)
        return set().union(*map(_found_by_patterns, filter(_may_have_label, texts)))

    def suspect(self, values: Collection[str]) -> None:
        """Make `clean` replace these values too. `clean_source` keeps them: a wrong guess would break a program."""
        self._suspects = Finder(form for value in values for form in _spellings(value))
        self._edges |= _edges_of(values)
        self._cleaned.clear()

    def clean(self, value: T) -> T:
        """Return a text, or a record with all its texts, without secrets and local folders."""
        return map_texts(value, self._clean_text)

    def _clean_text(self, text: str, field: str) -> str:
        if text in self._renamed:
            return self._renamed[text]
        if text in self._names and not PLACEHOLDER.search(text):
            return text
        is_excerpt = field == "details"  # Pytest's comparison of two values begins in their middle.
        cleaned = None if is_excerpt else self._cleaned.get(text)
        if cleaned is None:
            hidden = [*self._finder.spans(text), *self._suspects.spans(text)]
            hidden += [*self._pieces(text, is_excerpt), *_labelled_spans(text)]
            cleaned = self._replace(text, hidden, self._folder_spans(text))
            if not is_excerpt:
                self._cleaned[text] = cleaned
        return text if cleaned == text else cleaned

    def _pieces(self, text: str, is_excerpt: bool) -> Iterator[Span]:
        """Yield the pieces of secrets in a text that was shortened before the export, such as an assertion's values."""
        first = len(text) - EDGE_CHARS + 1
        if is_excerpt or any(ellipsis in text for ellipsis in ELLIPSES):
            first = 0
        elif len(text) >= CUT_LINE_CHARS:
            while first and text[first - 1 : first - 1 + EDGE_CHARS] in self._edges:
                first -= 1
        windows = (Span(start, start + EDGE_CHARS) for start in range(first, len(text) - EDGE_CHARS + 1))
        for start, end in secrets.merged(span for span in windows if text[span.start : span.end] in self._edges):
            is_at_cut = text.endswith(ELLIPSES, 0, start) or text.startswith(ELLIPSES, end) or end == len(text)
            if is_at_cut or end - start >= PIECE_CHARS:
                yield Span(start, end)

    def _folder_spans(self, text: str) -> list[Span]:
        if "/" not in text:
            return []
        local = {match.start(): Span(*match.span()) for match in self._local_folder.finditer(text)}
        others = (match for match in self._any_folder.finditer(text) if match[0] not in self._data_folders)
        return [*local.values(), *(Span(*match.span()) for match in others if match.start() not in local)]

    def clean_source(self, text: str) -> str:
        """Return the text of a config or a program without secrets and local folders. Other paths and labels stay."""
        folders = [Span(*match.span()) for match in self._local_folder.finditer(text)]
        return self._replace(text, list(self._finder.spans(text)), folders)

    def _replace(self, text: str, hidden: list[Span], folders: list[Span]) -> str:
        hidden += (Span(*match.span()) for match in PLACEHOLDER.finditer(text))
        whole_folders = set(folders)
        parts = []
        position = 0
        for span in secrets.merged([*hidden, *folders]):
            kind = FOLDER if span in whole_folders else REDACTED
            known = self._placeholders[kind]
            placeholder = known.setdefault(text[span.start : span.end], f"{kind}-{len(known) + 1}")
            is_ambiguous = re.match(r"[\d_]", text[span.end : span.end + 1])  # A digit would change the number.
            parts += [text[position : span.start], placeholder, "_" if is_ambiguous else ""]
            position = span.end
        return "".join([*parts, text[position:]])

    def replacements(self, text: str) -> Iterator[tuple[str, str]]:
        """Yield each placeholder that `text` has, with a description of what it stands for."""
        used = set(PLACEHOLDER.findall(text))
        for kind, known in self._placeholders.items():
            for original, placeholder in known.items():
                if placeholder not in used:
                    continue
                if kind == FOLDER:
                    yield placeholder, self._folders.get(original, "another folder of the sender")
                elif original in self._given:
                    yield placeholder, "a secret variable, argument or setting"
                else:
                    yield placeholder, "text that looks like a secret, or a piece of one"


def _edges_of(values: Iterable[str]) -> set[str]:
    return {value[start : start + EDGE_CHARS] for value in values for start in range(len(value))}


def _spellings(secret: str) -> set[str]:
    pattern = literal_pattern(secret)
    in_signatures = {pattern, pattern_as_text(pattern), VOLATILE.sub("#", secret)}
    return secrets.spellings(secret) | {form for form in in_signatures if len(form.strip("#")) >= PIECE_CHARS}


def _may_have_label(text: str) -> bool:
    return any(map(text.lower().__contains__, LABEL_PARTS))


def _labelled_spans(text: str) -> Iterator[Span]:
    for pattern in (*secrets.CREDENTIALS, LABELLED) if _may_have_label(text) else ():
        for match in pattern.finditer(text):
            if match[pattern.groups] != REDACTED:  # The run has already hidden that.
                yield Span(*match.span(pattern.groups))


def _found_by_patterns(text: str) -> set[str]:
    """Return the secrets in the text that are worth replacing everywhere. The word after "token: " may be prose."""
    found = {match[1] for pattern in secrets.CREDENTIALS for match in pattern.finditer(text)}
    for match in LABELLED.finditer(text):
        if not ((match["sign"] or "").startswith(":") and re.fullmatch("[A-Z]?[a-z]+", match[2])):
            found.add(match[2])
    for block in KEY_BLOCK.findall(text):
        found.update(KEY_LINE.findall(block.replace("\\n", "\n")))
    return {value for value in found if secrets.is_secret("password", value)}


def stored_secrets(requests: Iterable[Invoke]) -> set[str]:
    """Return the values that clients have written under a secret's name, as in ``put("db_password", VALUE)``."""
    pairs = (request.arguments[:2] for request in requests if len(request.arguments) > 1)
    texts = ((key, value) for key, value in pairs if isinstance(key, str) and isinstance(value, str))
    return {value for key, value in texts if len(value) >= secrets.WORD_CHARS and secrets.is_secret(key, value)}
