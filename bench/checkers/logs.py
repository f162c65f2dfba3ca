"""Errors in the nodes' logs, such as panics, as evidence."""

from __future__ import annotations

import re
from collections.abc import Collection

import msgspec

from bench.checkers import interference, stable_storage
from bench.core.events import fault_of
from bench.core.evidence import LOG_ERROR, NEEDS_OPERATOR, Evidence, Record
from bench.core.operations import removed_nodes
from bench.core.schedule import FullDisk
from bench.core.verdict import Finding, Verdict
from faults.errors import UserError

CHECK = "no_errors_in_logs"
MEMORY_BUGS = r"WARNING: DATA RACE|(Thread|Address)Sanitizer: "
"""No fault excuses these."""
INVALID = (
    r"(^|\s)(panic|PANIC): |^fatal error: |panic serving |panicked at ",  # Go, PostgreSQL, Rust
    r"Assertion (.* )?failed|ASSERTION FAILED|lang\.AssertionError|Fatal assertion|Invariant failure|\] Check failed: ",
    MEMORY_BUGS,
)
UNKNOWN = (r"(?<![\w/-])(?<!no )(?i:corrupt(ed|ion)?)(?![\w/=-]|\.[a-z]| check)", "^AssertionError")
"""A node may repair corruption, and Python code may assert to reject a request. Options such as --corrupt-check do not
match."""
DAMAGE = ("full_disk", "failed_fsync", "no_memory", "damage_snapshot", "power_off")
"""Events after which a correct node may panic or report corruption."""


class LogPatterns(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A system's own regular expressions, which take precedence over the built-in ones. Raises UserError."""

    ignore: tuple[str, ...] = ()
    invalid: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()
    needs_operator: tuple[str, ...] = ()
    """Lines after which a node may, by design, exit or stay unavailable until an operator steps in."""

    def __post_init__(self) -> None:
        for pattern in (*self.ignore, *self.invalid, *self.unknown, *self.needs_operator):
            try:
                re.compile(pattern)
            except re.error as error:
                raise UserError(f"`{pattern}` is not a regular expression: {error}") from None

    def verdict_of(self, line: str) -> Verdict:
        for patterns, verdict in (
            (self.ignore, Verdict.VALID),
            (self.invalid, Verdict.INVALID),
            (self.unknown, Verdict.UNKNOWN),
            (INVALID, Verdict.INVALID),
            (UNKNOWN, Verdict.UNKNOWN),
        ):
            if any(re.search(pattern, line) for pattern in patterns):
                return verdict
        return Verdict.VALID

    def asks_for_operator(self, line: str) -> bool:
        return any(re.search(pattern, line) for pattern in self.needs_operator)


def errors_in_logs(evidence: Evidence) -> list[Finding]:
    """Report each error line, unless its node's damage or removal, or any node's data loss, excuses it."""
    findings = []
    for record in evidence.timeline:
        if record["event"] == LOG_ERROR and not _is_expected(record, evidence):
            reason = f"{record['node']} logged: {record['line']}"
            finding = Finding(CHECK, Verdict(record["verdict"]), reason, record["at_s"], nodes=(record["node"],))
            findings.append(interference.excused(finding, evidence))
    return findings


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
