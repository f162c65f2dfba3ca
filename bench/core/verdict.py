"""Verdicts: VALID, INVALID or UNKNOWN, which is an answer too; SKIPPED means that nothing was tried. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import NamedTuple

from bench.core.evidence import Evidence
from bench.core.operations import Cas, Delete, Get, Operation, Put, key_by_key


class Verdict(StrEnum):
    """The worst first."""

    INVALID = "INVALID"
    UNKNOWN = "UNKNOWN"
    VALID = "VALID"
    SKIPPED = "SKIPPED"
    """It cannot be played in this world; the reason is known beforehand, so this is no failure."""

    @property
    def exit_status(self) -> int:
        return {Verdict.INVALID: 1, Verdict.UNKNOWN: 2}.get(self, 0)


class Visibility(StrEnum):
    """How far into the nodes the judges of a case see. Who sees further sees all that the next one does."""

    WHITE_BOX = "white-box"
    """Each node's core, after every event, as can be done in virtual time."""
    TRACES = "traces"
    """What nodes trace, which is all that real processes leave behind."""
    BLACK_BOX = "black-box"
    """What clients were told, what nodes say of themselves when asked, and when each was started and stopped: what
    anybody has who tests a system in the wild."""

    @property
    def description(self) -> str:
        return {
            Visibility.WHITE_BOX: "inside, by an invariant of the core",
            Visibility.TRACES: "inside, by the nodes' traces",
            Visibility.BLACK_BOX: "outside, by responses to clients and status requests",
        }[self]


class Fingerprint(NamedTuple):
    """By what one broken promise is told from another, whoever broke it and when."""

    check: str
    rule: str = ""
    """Which kind of breach, where the check knows several."""

    def __str__(self) -> str:
        return f"{self.check} ({self.rule})" if self.rule else self.check


class Cited(NamedTuple):
    """A reference from a finding to an operation of the history."""

    client: int
    invoked_s: float
    note: str = ""


def cite(operations: Iterable[Operation]) -> tuple[Cited, ...]:
    """Return references to these operations."""
    return tuple(Cited(operation.client, operation.invoked_s) for operation in operations)


@dataclass(frozen=True)
class Finding:
    """What one check found, with the evidence in words."""

    check: str
    verdict: Verdict
    reason: str
    """In one line."""
    at_s: float | None = None
    """When the promise was seen to be broken."""
    details: tuple[str, ...] = ()
    """What shows it, a line each: the author's code with its values, what each node said, or the operations and records
    that contradict one another."""
    detected_by: Visibility | None = field(default=None, compare=False)
    """None for what an author's own story or check says."""
    rule: str = field(default="", compare=False)
    """Which kind of breach it is, where the check knows several."""

    # What the violation is about. An explanation selects its events by these fields, never by the text above.
    nodes: tuple[str, ...] = field(default=(), compare=False)
    """The nodes involved, starting with the one that showed the violation."""
    terms: tuple[int, ...] = field(default=(), compare=False)
    indexes: tuple[int, ...] = field(default=(), compare=False)
    """Log indexes."""
    keys: tuple[str, ...] = field(default=(), compare=False)
    """The keys for which the first node gave a wrong response."""
    since_s: float | None = field(default=None, compare=False)
    """For a liveness violation, the time from which progress was due."""
    operations: tuple[Cited, ...] = field(default=(), compare=False)
    """The operations that show the violation; the HTML page gives each a lane."""

    def about(self, *operations: Operation) -> Finding:
        """Return a copy with the nodes, indexes and keys of these operations; the last one got the wrong response."""
        parts = (part.request for last in operations[-1:] for part in key_by_key(last))
        return replace(
            self,
            operations=cite(operations),
            nodes=tuple(dict.fromkeys(one.node for one in reversed(operations))),
            indexes=tuple(one.modify_index for one in operations if one.modify_index),
            keys=tuple(part.key for part in parts if isinstance(part, Get | Put | Cas | Delete)),
        )

    @property
    def fingerprint(self) -> Fingerprint:
        return Fingerprint(self.check, self.rule)


def first_violation(findings: Iterable[Finding], promise: Fingerprint | None = None) -> Finding | None:
    """The first of these by which a promise is broken; this one, if it is named."""
    broken = (finding for finding in findings if finding.verdict is Verdict.INVALID)
    return next((finding for finding in broken if promise in (None, finding.fingerprint)), None)


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """The worst of these. Without any, nothing was checked, which is UNKNOWN."""
    found = set(verdicts)
    return next((verdict for verdict in Verdict if verdict in found), Verdict.UNKNOWN)


Check = Callable[[Evidence], Finding]
"""A function that judges evidence; `bench.checkers` has ours."""


def combined(findings: Iterable[Finding]) -> Verdict:
    """The verdict of all these together."""
    return worst(finding.verdict for finding in findings)
