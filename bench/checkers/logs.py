"""Errors in the nodes' logs, such as panics, as evidence."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

import msgspec

from bench.checkers.assumptions import excused, find_lapse
from bench.core.evidence import Evidence
from bench.core.faults import Assumption
from bench.core.timeline import LoggedError
from bench.core.verdict import Finding, Verdict
from faults.errors import UserError

CHECK = "no_errors_in_logs"
MEMORY_BUGS = (
    r"WARNING: DATA RACE|(Thread|Address|Memory|Leak|UndefinedBehavior)Sanitizer:|\.[a-z]+:\d+:\d+: runtime error: "
)
"""No fault excuses these."""
NO_SETTING = r"(?!(?i:true|false|on|off|yes|no|enabled|disabled)\s*($|[,;\"')}]|\s\w+[:=]))"
INVALID = (
    rf"(?<![\w/.-])(?<! on )(panic|PANIC)(: |\": ?\"(?!\")){NO_SETTING}",  # Go, PostgreSQL
    r"(?m)(^|[\"'])fatal error: |panic serving |panicked at ",  # Go, Rust
    r"(?i)(?<![\w-])(level|lvl|severity)\"?(=|: ?)\"?d?panic\b",  # JSON, logfmt
    r"[\t\[]D?PANIC[\t\]]|\bPANI\[",  # The level in zap's and logrus's text
    r"Assertion (.{0,1000} )?(?<!\b0 )(?<!\bnone )failed|ASSERTION FAILED",
    r"lang\.AssertionError|Fatal assertion|Invariant failure|\] Check failed: ",
    r"Exception in thread (\"|Thread\[)|Uncaught exception in thread ",  # Java
    MEMORY_BUGS,
)
UNKNOWN = (
    r"(?i)(?<![\w/-])(?<!no )(?<!\b0 )corrupt(ed|ion)?(?![\w/=-]|\.[a-z]| check|\"?: ?(false|0)\b)",
    r"(?m)(^|\")AssertionError",
)
"""A node may repair corruption, and Python code may assert to reject a request. Options such as --corrupt-check do not
match."""
KEYWORDS = ("pani", "fatal", "assert", "invariant", "failed", "exception", "race", "sanitizer", "runtime", "corrupt")
"""Every built-in pattern contains one of these. Looking for them is far faster than the patterns."""
COLOUR = re.compile(r"(\x1b|\\u001[bB]|\\x1b)\[[\d;]*[mK]")
ESCAPES = {r"\"": '"', r"\n": "\n", r"\t": "\t"}
VOLATILE = re.compile(r"0x[\da-f]+|\d+(?:[-:.,/T]\d+)+|\d{3,}")
"""The parts of a line that differ each time it is logged: addresses, times and process IDs."""
MAX_SHOWN_CHARS, MAX_SHOWN_LINES = 300, 10
EXPECTED_WITHOUT = (Assumption.WORKING_RESOURCES, Assumption.STABLE_STORAGE, Assumption.MEMBERSHIP)
"""While one of these does not hold, a correct node may panic or report corruption."""


class LogMatch(NamedTuple):
    """A line that means `verdict`. The `match` is in the line without colours and escapes."""

    verdict: Verdict
    match: re.Match[str]

    @property
    def excerpt(self) -> str:
        """The part of the line around the match."""
        text, start = self.match.string, self.match.start()
        first = 0 if start < MAX_SHOWN_CHARS * 2 // 3 else start - MAX_SHOWN_CHARS // 3
        return ("..." if first else "") + text[first : first + MAX_SHOWN_CHARS].replace("\n", " ")

    @property
    def message(self) -> str:
        """The line without the parts that differ each time it is logged."""
        return VOLATILE.sub("#", self.match.string)

    @property
    def ignore(self) -> str:
        """A pattern for `LogPatterns.ignore` that silences this message."""
        start = self.match.start()
        parts = VOLATILE.split(self.match.string[max(0, start - 30) : start + 60].strip("0123456789-:.,/ "))
        return ".*".join(re.escape(part).replace("\\ ", " ") for part in parts)


class LogPatterns(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A system's own regular expressions, which take precedence over the built-in ones. Raises UserError."""

    ignore: tuple[str, ...] = ()
    invalid: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()
    needs_operator: tuple[str, ...] = ()
    """Lines after which a node may, by design, exit or stay unavailable until an operator steps in."""
    recovered: tuple[str, ...] = ()
    """Lines after which the node no longer needs an operator."""
    files: tuple[str, ...] = ()
    """Log files to read besides a described node's output: paths or wildcards, relative to its folder."""

    def __post_init__(self) -> None:
        for pattern in (*self.ignore, *self.invalid, *self.unknown, *self.needs_operator, *self.recovered):
            try:
                re.compile(pattern)
            except re.error as error:
                raise UserError(f"`{pattern}` is not a regular expression: {error}") from None

    def search(self, line: str) -> LogMatch | None:
        """Return the error that the line reports, or None. Looks through colours and the quoting of JSON and logfmt."""
        text = COLOUR.sub("", line) if "\x1b" in line or "\\" in line else line
        for escape, character in ESCAPES.items():
            text = text.replace(escape, character)
        lower = text.lower()
        rules = [(self.invalid, Verdict.INVALID), (self.unknown, Verdict.UNKNOWN)]
        if any(word in lower for word in KEYWORDS):
            rules += [(INVALID, Verdict.INVALID), (UNKNOWN, Verdict.UNKNOWN)]
        for patterns, verdict in rules:
            if match := _search(patterns, text, line):
                return None if _search(self.ignore, text, line) else LogMatch(verdict, match)
        return None

    def changes_need_for_operator(self, line: str, *, has_asked: bool) -> bool:
        return _search(self.recovered if has_asked else self.needs_operator, line) is not None


def _search(patterns: Iterable[str], *texts: str) -> re.Match[str] | None:
    return next((match for text in dict.fromkeys(texts) for each in patterns if (match := re.search(each, text))), None)


def errors_in_logs(evidence: Evidence) -> list[Finding]:
    """Check every logged error. A finding has a node's first unexpected one of a verdict, and lists the later ones."""
    findings: dict[tuple[str, Verdict], Finding] = {}
    lines = defaultdict[tuple[str, Verdict], dict[str, str]](dict)
    for error in evidence.records(LoggedError):
        reason = f"{error.node} logged: {error.line}"
        if error.ignore:
            entry = json.dumps([error.ignore], ensure_ascii=False)
            reason += f"; if that is harmless, add to the description: log.ignore = {entry}"
        verdict = Verdict.INVALID if error.is_violation else Verdict.UNKNOWN
        finding = Finding(CHECK, verdict, reason, error.at_s, nodes=(error.node,))
        lapse = None if error.is_memory_bug else find_lapse(finding, evidence, EXPECTED_WITHOUT)
        if lapse is None or lapse.objects:  # Another node's damage is only a possible cause.
            assumed = lapse.assumption if lapse else Assumption.WORKING_BENCH
            findings.setdefault((error.node, verdict), excused(finding, evidence, [assumed]))
            message = VOLATILE.sub("#", error.line)
            lines[error.node, verdict].setdefault(message, f"then at {error.at_s:.4f}: {error.line}")
    return [replace(first, details=tuple(lines[key].values())[1:MAX_SHOWN_LINES]) for key, first in findings.items()]
