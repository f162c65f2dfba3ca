"""The pattern and severity of a log message, from words that are specific to no system.

A message's pattern is its words, without numbers, IDs and paths. Messages with the same pattern are of one kind.
"""

import re
from enum import IntEnum
from functools import lru_cache

from bench.checkers.logs import COLOUR, LogPatterns
from bench.core.analysis.errors import WORD

MAX_COMPARED_CHARS = 500
DIGITS_TO_ONE = bytes.maketrans(b"0123456789", b"1111111111")
JSON_MESSAGE = re.compile(r'"@?(?:level|msg|message|err|error|reason)": ?"([^"\\]*(?:\\.[^"\\]*)*)')
STACK_FRAME = re.compile(r"\t|\s\s+[a-zF]|Traceback |goroutine \d+ |created by |\S+\((\W*0x.*|\.\.\.)?\)$")
"""The lines of a stack trace in Java, Node.js, Python or Go, except for its error."""
ERROR = re.compile(r"(?i)fatal|erro|\berr\b|exception")
WARNING = re.compile(
    r"(?i)warn|\bwrn\b|fail(?!over)|cannot|can t|could ?n|unable|invalid|unexpected|mismatch|missing|reject|giving up"
    r"|truncat|discard|roll(ing )?back|abort|refus|denied|exceed|conflict|diverg|\bforc(ed|ing)"
)
NEGATION = re.compile(r"(?i)\b(not?|never|\w+n t)\b")
NETWORK = re.compile(r"(?i)connect|dial|socket|stream|time(d )?out|deadline|handshake|\b(tls|ssl)\b")
LOST_PEER = re.compile(
    r"(?i)connection ?(refused|reset|timed out)|broken ?pipe|unreachable|no route|\bEOF|\bdial\b"
    r"|\b(lost|closed|broken)\b.{0,30}connection|connection\b.{0,30}\b(lost|closed|broken)\b|disconnected$"
    r"|\b(to|not|cannot|t) (re)?(connect|contact|reach)\b|(re)?connecting to|(connect|socket) ?(timeout|exception)"
    r"|\bmark(ed|ing)?\b.{0,30}\b(fail(ed|ing)|down|dead|suspect)\b|\b(is|became) (down|dead|inactive|offline)\b"
)
"""The ways in which operating systems, runtimes and failure detectors say that a peer does not respond."""
RULE = re.compile(
    r"(?i)\b(allowed|permitted|denied|limit|quota|option|setting|configured|specified|too (large|big|many|old))\b"
)
"""The words with which a complaint names the limit or setting that stands in the way."""


class Severity(IntEnum):
    PLAIN = 0
    NEGATION = 2
    """A line without a level that says what does not happen, as in "not ready to vote"."""
    WARNING = 3
    ERROR = 4
    PANIC = 8
    """Also corruption."""


def pattern_of(message: str) -> str:
    """Reduce a log message to its words, so that similar lines compare equal.

    For a JSON line, only the level, message, error and reason are used. A stack frame has the pattern "".
    """
    if "0x" in message or "\\" in message:  # In an address or an escaped colour, the digits matter.
        return _pattern(message)
    return _cached_pattern(message.encode(errors="replace").translate(DIGITS_TO_ONE))


@lru_cache(maxsize=4096)
def _cached_pattern(message: bytes) -> str:
    return _pattern(message.decode())


def _pattern(message: str) -> str:
    if STACK_FRAME.match(message):
        return ""
    text = COLOUR.sub("", message[:MAX_COMPARED_CHARS])
    if text.startswith("{") and ('msg"' in text or 'message"' in text):
        text = " ".join(JSON_MESSAGE.findall(text))
    words = WORD.findall(f" {text}".replace(" -", " "))  # A leading hyphen does not make a word an ID.
    # A lone capital is a tag, as for a role.
    return " ".join(word for word in words if len(word) > 1 or word.islower())


def severity_of(message: str, pattern: str) -> Severity:
    """Return how bad a log message sounds. `pattern` is its `pattern_of`."""
    if LogPatterns().search(message):
        return Severity.PANIC
    if ERROR.search(pattern):
        return Severity.ERROR
    if WARNING.search(pattern):
        return Severity.WARNING
    return Severity.NEGATION if NEGATION.search(pattern) else Severity.PLAIN
