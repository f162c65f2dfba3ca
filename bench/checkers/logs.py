"""Errors in the nodes' logs, such as panics, as evidence."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from typing import NamedTuple

import msgspec

from bench.checkers import interference, stable_storage
from bench.core.events import fault_of
from bench.core.evidence import LOG_ERROR, NEEDS_OPERATOR, Evidence, Record
from bench.core.operations import removed_nodes
from bench.core.schedule import FullDisk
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
MAX_SHOWN_CHARS = 300
DAMAGE = ("full_disk", "failed_fsync", "no_memory", "damage_snapshot", "power_off")
"""Events after which a correct node may panic or report corruption."""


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
    files: tuple[str, ...] = ()
    """Log files to read besides a described node's output: paths or wildcards, relative to its folder."""

    def __post_init__(self) -> None:
        for pattern in (*self.ignore, *self.invalid, *self.unknown, *self.needs_operator):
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

    def asks_for_operator(self, line: str) -> bool:
        return _search(self.needs_operator, line) is not None


def _search(patterns: Iterable[str], *texts: str) -> re.Match[str] | None:
    return next((match for text in dict.fromkeys(texts) for each in patterns if (match := re.search(each, text))), None)


def errors_in_logs(evidence: Evidence) -> list[Finding]:
    """Report each node's first error of each verdict that its damage or removal, or a data loss, does not excuse."""
    findings: dict[tuple[str, str], Finding] = {}
    for record in evidence.timeline:
        if record["event"] == LOG_ERROR and not _is_expected(record, evidence):
            reason = f"{record['node']} logged: {record['line']}"
            if record.get("ignore"):
                entry = json.dumps([record["ignore"]], ensure_ascii=False)
                reason += f"; if that is harmless, add to the description: log.ignore = {entry}"
            finding = Finding(CHECK, Verdict(record["verdict"]), reason, record["at_s"], nodes=(record["node"],))
            findings.setdefault((record["node"], record["verdict"]), interference.excused(finding, evidence))
    return list(findings.values())


def operator_reason(evidence: Evidence, nodes: Collection[str] | None = None) -> str | None:
    """Return a reason for UNKNOWN if any node, or one of `nodes`, logged a line of `LogPatterns.needs_operator`."""
    for record in evidence.timeline:
        if record["event"] == NEEDS_OPERATOR and (nodes is None or record["node"] in nodes):
            return f"{record['node']} may need an operator: it logged {record['line']!r}"
    return None


def _is_expected(error: Record, evidence: Evidence) -> bool:
    node, at_s = error["node"], error["at_s"]
    return not re.search(MEMORY_BUGS, error["line"]) and (
        any(record["at_s"] <= at_s and _damages(record, node) for record in evidence.timeline)
        or any(loss.down_s <= at_s for loss in stable_storage.losses(evidence))
        or node in removed_nodes(evidence.history, at_s)
    )


def _damages(record: Record, node: str) -> bool:
    if "fault" in record and isinstance(fault := fault_of(record["fault"]), FullDisk):
        return fault.node in (node, "leader", "follower")
    return record["event"] in DAMAGE and record["node"] == node and record.get("lost_bytes") != 0
