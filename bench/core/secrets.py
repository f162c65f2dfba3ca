"""The secrets that the bench was given, and their places in a text.

A value is a secret if its name says so: that of a variable, an option or a setting. It is then found by its value, so
it does not matter how a program labels it in a log.
"""

import base64
import html
import json
import re
import shlex
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple
from urllib.parse import quote, quote_plus, unquote

from bench.core.values import as_ascii, visible

REDACTED = "REDACTED"
MIN_CHARS = 3
WORD_CHARS = 8
"""A shorter secret counts only as a whole word, because it occurs inside other words by chance."""
KEY_CHARS = 16
"""The length from which any key is taken for a secret. A shorter one is more likely a key of the store."""

SECRET_WORD = (
    r"(?:password|passwd|passphrase|(?<!by)(?<!com)(?<!sur)pass|pgpass|secret|token|credentials?|masterauth"
    r"|(?:api|access|secret|private|signing|encrypt(?:ion)?|master|licen[cs]e|auth|unseal|account)[_. -]?key"
    r"|(?<=\w)[_.-](?:pwd?|auth|cookie))"
)
SECRET_NAME = re.compile(rf"(?i){SECRET_WORD}$")
SECRET_PART = re.compile(rf"(?i){SECRET_WORD}s?[_.-](?!.*(?:file|path|dir|sock|url|method|encryption|type|name)s?$)")
"""A name such as SECRET_KEY_BASE or TOKEN_PROD, but not PASSWORD_FILE."""
NO_SECRET = re.compile(rf"(?i)true|false|yes|off|none|null|trust|{REDACTED}|{SECRET_WORD}")
"""Switches, and a password such as "password", whose replacement would garble every setting of that name."""
WELL_KNOWN = re.compile(
    "(?i)admin|bench|client|cluster|default|example|guest|localhost|pytest|python|root|server|tests?|user"
    "|consul|etcd|galera|kafka|mariadb|mongo(?:db?)?|mysql|nats|nomad|patroni|postgres(?:ql)?|rabbitmq|redis"
    "|valkey|vault|zookeeper"
)
"""Default passwords. They also name programs and users, so their replacement would garble paths and commands."""
CREDENTIALS = (
    re.compile(r"""://[^\s/:]*:(?!\d+[,;])([^\s/"\\]+)(?=@)"""),  # Not the port in n1@http://a:7001,n2@http://b:7002.
    re.compile(r"(?i)authorization.{1,16}?basic ([\w+/=]+)"),
    re.compile(r"Bearer ([\w.~+/=-]{8,})"),
)
"""Patterns whose first group is a secret, whatever the name of the text."""
QUOTED = r"""(?P<quote>["'])(?P<quoted>(?:\\.|(?!(?P=quote))[^\\\n])*)(?P=quote)"""
BARE = r"""(?P<bare>[^\s"'][^\s"',;]{0,4096})"""  # Without a bound, a line such as a=1&b=2&... takes quadratic time.
NAME = r"(?<![\w.-])(?P<name>[\w.-]+)"
SETTINGS = (
    re.compile(rf"""(?={NAME}["']?[ \t]*[=:][ \t]*b?{QUOTED})"""),
    re.compile(rf"(?={NAME}[ \t]*=[ \t]*{BARE})"),
    re.compile(rf"(?m)(?={NAME}: +{BARE}(?<!\}})[ \t]*(?:$|[,}}]))"),
    re.compile(rf"(?m)^[ \t]*{NAME}[ \t]+(?:{QUOTED}|{BARE})[ \t]*$"),
    re.compile(rf"(?=(?<![\w-])(?P<name>--?[\w.-]+)[ \t]+(?!-)(?:{QUOTED}|{BARE}))"),
)
"""A name with its value, in a configuration file or a command line. Only the first pattern applies to a program."""
REFERENCE = re.compile(r"^\$[\w({]|^`|\{[\w.:-]*\}|^%s$|^\{[\w.]+[\[(](?:'\w+'|[\w.]*)[\])]\}$")
"""A value of a setting that only refers to a secret: a field, a shell's variable, or a lookup in an f-string."""
ENDS_WITH_ESCAPE = re.compile(r"(?:\\[nrt]|\\u[\da-fA-F]{4}|\\x[\da-f]{2}|%[\dA-F]{2}|\[[\d;]*m)\Z")
"""An escaped character or a terminal's colour code. It ends with a letter or a digit, but is no part of a word."""
MAX_ESCAPE_CHARS = 24
ELLIPSIS = "..."
SHORTENED_DIFF = re.compile(r"Skipping \d+ identical \w+ characters in diff|is contained here:")
"""The heading of a comparison in which pytest has cut both ends of two texts, without an ellipsis."""
DIFF_LINE = re.compile(r"(?m)^(?:E(?= ))? *(?:[-+] )?(.*)")


class Span(NamedTuple):
    start: int
    end: int


def is_secret(name: str, value: str) -> bool:
    """Return whether the name of a variable, an option or a setting says that its value is a secret."""
    if len(value) < _min_chars(name) or value.isspace():
        return False
    return not (NO_SECRET.fullmatch(value) or WELL_KNOWN.fullmatch(value))


@lru_cache(maxsize=4096)
def _min_chars(name: str) -> float:
    if SECRET_NAME.search(name):
        return MIN_CHARS
    if SECRET_PART.search(name):
        return WORD_CHARS
    return KEY_CHARS if name.lower().endswith(("_key", "-key")) and not name.startswith("--") else float("inf")


def of_variables(variables: Mapping[str, str]) -> set[str]:
    """Return the values of the secret variables, and the credentials within the others, such as a URL's password."""
    found = {value for name, value in variables.items() if is_secret(name, value)}
    return found.union(*map(of_settings, variables.values()))


def of_arguments(arguments: Sequence[str]) -> set[str]:
    """Return the secrets in a command line, as in ``--requirepass X``, ``--token=X`` or a URL's password."""
    pairs = [(name, value) for name, value in pairwise(arguments) if name.startswith("-") and not value.startswith("-")]
    pairs += [(argument.partition("=")[0], argument.partition("=")[2]) for argument in arguments]
    found = {value for name, value in pairs if " " not in name and is_secret(name, value)}
    return found.union(*map(of_settings, arguments))


@lru_cache(maxsize=1024)  # Each start of a node passes the same variables.
def of_settings(text: str, *, is_program: bool = False) -> frozenset[str]:
    """Return the literal secrets in the text of a configuration file, a script or a connection string."""
    found = {match[1] for pattern in CREDENTIALS for match in pattern.finditer(text)}
    found |= set(map(unquote, found))
    for pattern in SETTINGS[:1] if is_program else SETTINGS:
        for match in pattern.finditer(text):
            groups = match.groupdict()
            value = groups.get("quoted") or groups.get("bare") or ""
            if is_secret(match["name"], value):
                found.add(value)
    return frozenset(value for value in found if not REFERENCE.search(value) and is_secret("password", value))


def spellings(secret: str) -> set[str]:
    """Return the forms in which a program may print the secret: plain, escaped, encoded, or line by line."""
    data = secret.encode(errors="backslashreplace")
    found = {secret, " ".join(secret.split()), quote(data), quote(data, safe=""), quote_plus(data), repr(data)[2:-1]}
    found.add(re.sub("[\udc80-\udcff]", "\ufffd", secret))  # A log has this character for a byte that is not UTF-8.
    found |= {html.escape(secret), shlex.quote(secret + " ")[1:-2], repr(secret)[1:-1], repr(f'{secret}"')[1:-2]}
    for is_ascii in True, False:
        once = json.dumps(secret, ensure_ascii=is_ascii)[1:-1]
        in_go = re.sub("[<>&]", lambda match: f"\\u{ord(match[0]):04x}", once)
        found |= {once, in_go, json.dumps(once, ensure_ascii=is_ascii)[1:-1]}
    found |= {*map(visible, found), *(visible(as_ascii(form)) for form in found)}  # As the bench shows a value.
    parts = {*secret.splitlines(), data.hex(), base64.b64encode(data).decode()}
    for offset in range(3):  # Within a longer text, the characters at both ends also depend on their neighbours.
        encoded = base64.b64encode(bytes(offset) + data).decode()
        own = encoded[(offset * 4 + 2) // 3 : (offset + len(data)) * 4 // 3]
        parts |= {own, own.replace("+", "-").replace("/", "_")}
    return {form for form in found if len(form) >= MIN_CHARS} | {part for part in parts if len(part) >= WORD_CHARS}


class Finder:
    """An immutable index that finds any of `words` in a text. A search takes no longer for more words."""

    def __init__(self, words: Iterable[str]) -> None:
        self._words = frozenset(words)
        self._lengths: dict[str, set[int]] = defaultdict(set)
        for word in self._words:
            self._lengths[word[:MIN_CHARS]].add(len(word))
        classes = (re.escape("".join(set(column))) for column in zip(*self._lengths, strict=True))
        self._start = re.compile("(?=" + "".join(f"[{characters}]" for characters in classes) + ")")

    def spans(self, text: str) -> Iterator[Span]:
        """Yield each place of a word. The places may overlap."""
        for match in self._start.finditer(text) if self._words else ():
            start = match.start()
            for length in self._lengths.get(text[start : start + MIN_CHARS], ()):
                span = Span(start, start + length)
                is_word = span.end <= len(text) and text[start : span.end] in self._words
                if is_word and (length >= WORD_CHARS or _is_whole_word(text, span)):
                    yield span


def _is_whole_word(text: str, span: Span) -> bool:
    if re.match(r"\w", text[span.end : span.end + 1]):
        return False
    before = text[max(0, span.start - MAX_ESCAPE_CHARS) : span.start]
    return not re.match(r"\w", before[-1:]) or bool(ENDS_WITH_ESCAPE.search(before))


def merged(spans: Iterable[Span]) -> list[Span]:
    """Return the spans in order, with overlapping ones joined."""
    result: list[Span] = []
    for span in sorted(spans):
        if result and span.start < result[-1].end:
            result[-1] = Span(result[-1].start, max(result[-1].end, span.end))
        else:
            result.append(span)
    return result


def _cuts(text: str) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each place where pytest may have left out a part of a value."""
    yield from (match.span() for match in re.finditer(re.escape(ELLIPSIS), text))
    if heading := SHORTENED_DIFF.search(text):
        for line in DIFF_LINE.finditer(text, heading.end()):
            yield from ((edge, edge) for edge in line.span(1))


def _cut_places(text: str, words: Iterable[str]) -> Iterator[Span]:
    """Yield each place where a cut follows the beginning of one of the words, or precedes its end."""
    cuts = list(_cuts(text))
    for word in words if cuts else ():
        for start, end in cuts:
            head = text.find(word[:MIN_CHARS], max(0, start - len(word)), start)
            while head >= 0 and not word.startswith(text[head:start]):
                head = text.find(word[:MIN_CHARS], head + 1, start)
            if head >= 0:
                yield Span(head, start)
            tail = text.rfind(word[-MIN_CHARS:], end, end + len(word))
            while tail >= 0 and not word.endswith(text[end : tail + MIN_CHARS]):
                tail = text.rfind(word[-MIN_CHARS:], end, tail + MIN_CHARS - 1)
            if tail >= 0:
                yield Span(end, tail + MIN_CHARS)


class Secrets:
    """The secrets of one run. One thread may add some while others use them.

    The absolute `paths` and their parents stay whole in a text, because a local password is often the project's name.
    `on_first` is called before the first secret is added.
    """

    def __init__(
        self, values: Iterable[str] = (), *, paths: Sequence[str] = (), on_first: Callable[[], None] = lambda: None
    ) -> None:
        self.paths = paths
        self._on_first = on_first
        self._spellings: dict[str, set[str]] = {}
        self._finders: list[Finder] = []
        self.add(values)

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._spellings))

    def add(self, values: Iterable[str]) -> None:
        if new := {value: spellings(value) for value in values if value not in self._spellings}:
            if not self._spellings:
                self._on_first()
            self._finders.append(Finder(set().union(*new.values())))
            self._spellings.update(new)

    def hide(self, text: str, also: Iterable[Span] = ()) -> str:
        """Return the output of a node or an application with `REDACTED` for each secret, and for the spans `also`."""
        spans = merged([*also, *(span for finder in self._finders for span in finder.spans(text))])
        spans = [span for span in spans if not self._is_in_path(text, span)]
        kept = zip((0, *(span.end for span in spans)), (*(span.start for span in spans), len(text)), strict=True)
        return REDACTED.join(text[start:end] for start, end in kept)

    def hide_abbreviated(self, text: str) -> str:
        """Like `hide`, and also hide the rest of a secret that pytest has cut. Pass a whole message, not its lines."""
        return self.hide(text, _cut_places(text, set[str]().union(*self._spellings.copy().values())))

    def _is_in_path(self, text: str, span: Span) -> bool:
        """Return whether the text up to the end of the span is the beginning of one of the `paths`."""
        word = text[span.start : span.end]
        heads = (path[: match.end()] for path in self.paths for match in re.finditer(re.escape(word), path))
        return any(text.endswith(head, 0, span.end) for head in heads)

    def within(self, content: bytes, *, is_verbatim: bool = False) -> set[str]:
        """Return the secrets that the content of a file has in any spelling, or with `is_verbatim` only as they are."""
        found = set()
        for value, forms in self._spellings.copy().items():
            candidates = [value] if is_verbatim else forms
            present = [form for form in candidates if form.encode(errors="backslashreplace") in content]
            is_long = any(len(form) >= WORD_CHARS for form in present)
            if is_long or (present and any(Finder(present).spans(content.decode(errors="replace")))):
                found.add(value)
        return found
