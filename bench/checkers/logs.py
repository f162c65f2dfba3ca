"""The lines of a node's log that report a panic or corruption."""

import re
from collections.abc import Iterable, Sequence
from itertools import compress, count
from typing import NamedTuple

import msgspec

from bench.core.expected import require_pattern

MEMORY_BUGS = (
    r"WARNING: DATA RACE|(Thread|Address|Memory|Leak|UndefinedBehavior)Sanitizer:|\.[a-z]+:\d+:\d+: runtime error: "
)
GO_BUGS = r"(?<!fatal )runtime error: |fatal error: (concurrent|sync: |stack overflow|all goroutines)"
BUG_LINES = re.compile(rf"{MEMORY_BUGS}|{GO_BUGS}|SIGSEGV|SIGBUS|Segmentation fault")
"""Memory and runtime errors. Go and the JVM catch SIGSEGV and SIGBUS, and exit with another status."""
PROGRAMMING_ERROR = re.compile(
    r"\b(Type|Reference|Attribute|Name|Key|Index|UnboundLocal|ZeroDivision)Error\b"
    r"|IndexOutOfBoundsException|NullPointerException|nil pointer dereference"
)
"""Errors that are never a deliberate way to exit."""
FAILED_ASSERTION = re.compile(
    r"(?i)assertion (.{0,1000} )?fail|AssertionError|fatal assertion|failed ?\w*assert|assert fail|\] check failed: "
    r"|invariant (fail|violat)"
)
NO_SETTING = r"(?!(?i:true|false|on|off|yes|no|enabled|disabled)\s*($|[,;\"')}]|\s\w+[:=]))"
PANICS = (
    rf"(?<![\w/.-])(?<! on )(panic|PANIC)(: |\": ?\"(?!\")){NO_SETTING}",  # Go, PostgreSQL
    r"(?m)(^|[\"'])fatal error: |panic serving |panicked at ",  # Go, Rust
    r"(?i)(?<![\w-])(level|lvl|severity)\"?(=|: ?)\"?d?panic\b",  # JSON, logfmt
    r"[\t\[]D?PANIC[\t\]]|\bPANI\[",  # The level in zap's and logrus's text
    r"Assertion (.{0,1000} )?(?<!\b0 )(?<!\bnone )failed|ASSERTION FAILED",
    r"lang\.AssertionError|Fatal assertion|Invariant failure|\] Check failed: ",
    r"Exception in thread (\"|Thread\[)|Uncaught exception in thread ",  # Java
    r"SIG(SEGV|BUS)(: | \(0x)|signal 11: Segmentation fault|terminate called (after|without)|Fatal Python error: ",
    MEMORY_BUGS,
)
SUSPICIOUS = (
    r"(?i)(?<![\w/-])(?<!no )(?<!\b0 )corrupt(ed|ion)?(?![\w/=-]|\.[a-z]| check|\"?: ?(false|0)\b)",
    r"(?m)(^|\")AssertionError",
)
"""A node may repair corruption, and Python code may assert to reject a request, so these are only notes.
Options such as --corrupt-check do not match."""
KEYWORDS = (
    *("pani", "fatal", "assert", "invariant", "check failed", "exception in", "data race", "sanitizer"),
    *("runtime error", "corrupt", "sigsegv", "sigbus", "signal 11", "terminate called"),
)
"""Every built-in pattern contains one of these. Looking for them is far faster than the patterns."""
ERROR = re.compile(r"(?i)\b(fatal|cannot|failed|\w*error|\w*exception)\b")
CAUSE = re.compile(r"Caused by: |[\w.]+(Error|Exception)(: |$)")
"""The innermost exception of Java or Python says more than the errors that follow it."""
WRONG_SETTING = re.compile(r"(?i)\b(invalid|unknown|unrecognized|not defined|no such|denied|already in use)\b")
RUST_PANIC = re.compile(r"(panicked at \S+:)\n")
"""The first line of a Rust panic, whose message is on the next one."""
GO_FRAME = re.compile(r"\S+\(.*\)")
MAX_LAST_LINES = 5
"""The lines at the end of a process's output that may explain its exit. Earlier errors did not stop it."""
PATH = re.compile(r"(?<!\w)/[^\s\"':,]+")
COLOUR = re.compile(r"(\x1b|\\u001[bB]|\\x1b)\[[\d;]*[mK]")
MESSAGE_FIELD = re.compile(r'\b(?:msg|message)"?[:=] ?"(.+?)(?:"(?:, ?"|}| \w+=)|"?$)', re.MULTILINE)
ESCAPES = {r"\"": '"', r"\n": "\n", r"\t": "\t"}
VOLATILE = re.compile(r"0x[\da-f]+|\d+(?:[-:.,/T]\d+)+|\d{3,}")
"""The parts of a line that differ each time it is logged: addresses, times and process IDs."""
UUID = re.compile(r"[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}", re.IGNORECASE)
JSON_FIELD = re.compile(r'"([^"]+)": ?(?:"((?:[^"\\]|\\.)*)|([^,{}]+))"?')
"""A name and its value in a JSON log line. Also matches the last field of a line that was cut short."""
TIME_FIELDS = ("ts", "time", "timestamp", "$date")
MAIN_FIELDS = ("level", "msg", "message", "error")
NUMBER_OR_ID = re.compile(r"\b(?:0x)?[\da-f]{8,}\b|\d+(?:[-:.,/T]\d+)*")
MAX_SHOWN_CHARS = 300
MAX_PATTERN_CHARS = 80
"""The length of the part of a message from which its pattern is made. Users copy the pattern into a system config."""


class LogMatch(NamedTuple):
    """A log line that reports a panic or another problem, or matches a failure that the system config expects."""

    is_panic: bool
    expected: tuple[str, ...]
    """The patterns of the system config's `expected` that the line matches."""
    match: re.Match[str]

    @property
    def excerpt(self) -> str:
        """The part of the line around the match, of about `MAX_SHOWN_CHARS` at most."""
        start = self.match.start()
        # A match in the last third of the excerpt, or beyond, moves to the end of the first third.
        first = 0 if start < MAX_SHOWN_CHARS * 2 // 3 else start - MAX_SHOWN_CHARS // 3
        shown = self.match.string[first : first + MAX_SHOWN_CHARS].replace("\n", " ")
        return f"...{shown}" if first else shown

    @property
    def message(self) -> str:
        """The line with "#" for each address, time or long number, so that repeats of a message are equal."""
        return VOLATILE.sub("#", self.match.string)

    @property
    def pattern(self) -> str:
        """A regular expression for this message, on any node and at any time."""
        return _pattern_of(self.match.string[self.match.start() :])


class LogPatterns(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The logs of a node, which the bench searches for panics."""

    invalid: tuple[str, ...] = ()
    """Regular expressions for further lines that count as a panic, as in `["invariant violated"]`."""
    files: tuple[str, ...] = ()
    """Log files to read besides the node's output: paths or wildcards in `{folder}`, as in `["{data}/logs/*.log"]`."""

    def __post_init__(self) -> None:
        for pattern in self.invalid:
            require_pattern(pattern)

    def search(self, line: str, expected: Sequence[str] = ()) -> LogMatch | None:
        """Return a match if the log line reports a panic or another problem, or fits an `expected` pattern, else None.

        Colour codes and the escapes of JSON and logfmt do not prevent a match.
        """
        text = plain(line)
        panics = self.invalid
        others = tuple(expected)
        if any(map(text.lower().__contains__, KEYWORDS)):
            panics = (*panics, *PANICS)
            others = (*others, *SUSPICIOUS)
        panic = _search(panics, text, line)
        match = panic or _search(others, text, line)
        if match is None:
            return None
        matched = tuple(pattern for pattern in expected if _search([pattern], text, line))
        return LogMatch(panic is not None, matched, match)

    def candidates(self, lines: Sequence[str], expected: Sequence[str] = ()) -> list[str]:
        """Return the lines that `search` may match, in order. This is far faster than a search of each line."""
        texts = list(map(plain, lines)) if _has_escapes("".join(lines)) else lines
        positions = set(positions_with(KEYWORDS, texts))
        for pattern in map(re.compile, (*self.invalid, *expected)):
            positions.update(compress(count(), map(pattern.search, lines)))
            if texts is not lines:
                positions.update(compress(count(), map(pattern.search, texts)))
        return [lines[position] for position in sorted(positions)]


def positions_with(keywords: Iterable[str], lines: Sequence[str]) -> list[int]:
    """Return the positions of the lines that contain any of the lower-case `keywords`, in any case."""
    whole = "\n".join(lines).lower()
    present = [keyword for keyword in keywords if keyword in whole]
    if not present:
        return []
    lowered = list(enumerate(map(str.lower, lines)))
    return sorted({position for keyword in present for position, line in lowered if keyword in line})


def readable(line: str) -> str:
    """Return a log line without colours. JSON becomes text: the message first, no time, a stack trace on more lines."""
    line = COLOUR.sub("", line)
    if not line.startswith('{"'):
        return line
    fields = {name: text or other for name, text, other in JSON_FIELD.findall(line) if name not in TIME_FIELDS}
    message = ": ".join(fields.pop(name) for name in MAIN_FIELDS if name in fields)
    stack = fields.pop("stacktrace", "")
    if fields:
        others = " ".join(f"{name}={value}" for name, value in fields.items())
        message += f" [{others}]"
    return _unescaped(f"{message}\n{stack}".strip())


def message_of(line: str) -> str:
    """Return a log line's message as one line of plain text, cut to `MAX_SHOWN_CHARS`."""
    return readable(line).partition("\n")[0][:MAX_SHOWN_CHARS]


def last_error(output: str) -> str:
    """Return the line near the end of a program's output that best explains its exit, or ""."""
    lines = [line.strip() for line in output.splitlines()]
    errors = [line for line in lines[-MAX_LAST_LINES:] if ERROR.search(message_of(line))]
    errors += [line for line in lines if CAUSE.match(message_of(line))]
    return errors[-1] if errors else ""


def startup_error(output: str) -> str:
    """Return the line that best explains why a program did not start, or "".

    It can be far from the end, above a stack trace or a usage text. Most of their lines are indented.
    """
    output = RUST_PANIC.sub(r"\1 ", output)
    lines = [message_of(line) for line in output.splitlines() if not line.startswith((" ", "\t"))]
    lines = [line for line in lines if not GO_FRAME.fullmatch(line)]
    fatal = [line for line in lines if CAUSE.match(line) or _search(PANICS, line)]
    errors = [line for line in lines if ERROR.search(line) or WRONG_SETTING.search(line)]
    return (fatal or errors or [""])[-1]


def error_pattern(line: str) -> str:
    """Return a regular expression for the message of an error line, on any node and in any run."""
    text = PATH.sub("0", _unescaped(COLOUR.sub("", line)))
    keyword = ERROR.search(text)
    # A time and a thread precede the keyword, unless it ends the message, as in "opening the log failed".
    if keyword and text[keyword.end() :].strip(" .!") and not MESSAGE_FIELD.search(text):
        text = text[keyword.start() :]
    return _pattern_of(text)


def exception_pattern(line: str) -> str:
    """Return a regular expression for an exception's class and message, on any node and in any run."""
    return literal_pattern(UUID.sub("0", PATH.sub("0", line))[:MAX_PATTERN_CHARS])


def _pattern_of(text: str) -> str:
    """Return a regular expression for the start of a log message, with a wildcard for each number or UUID."""
    text = UUID.sub("0", text)
    if field := MESSAGE_FIELD.search(text):
        text = field[1]
    text = text.strip()[:MAX_PATTERN_CHARS].partition("\n")[0]
    return literal_pattern(text)


def literal_pattern(text: str) -> str:
    """Return a regular expression for the text, with a wildcard for each number in it."""
    literals = [_escaped(part) for part in NUMBER_OR_ID.split(text) if part]
    return ".*".join(literals) or re.escape(text)


def pattern_as_text(pattern: str) -> str:
    """Return a log pattern as plain text, with "#" for each wildcard."""
    return pattern.replace(".*", "#").replace("\\", "").strip()


def _escaped(text: str) -> str:
    """Escape the text for a regular expression, but leave spaces and hyphens readable."""
    return re.sub(r"\\([ -])", r"\1", re.escape(text))


def _has_escapes(text: str) -> bool:
    return "\x1b" in text or "\\" in text


def plain(line: str) -> str:
    """Return a log line without colours, and with the escapes of JSON and logfmt resolved."""
    return _unescaped(COLOUR.sub("", line)) if _has_escapes(line) else line


def _unescaped(text: str) -> str:
    for escape, character in ESCAPES.items():
        text = text.replace(escape, character)
    return text


def _search(patterns: Sequence[str], *texts: str) -> re.Match[str] | None:
    for text in dict.fromkeys(texts):
        for pattern in patterns:
            if match := re.search(pattern, text):
                return match
    return None
