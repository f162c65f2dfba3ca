"""The identity of a violation across runs, and the violation for which a case was kept."""

from typing import Annotated, Literal, NamedTuple

import msgspec

from faults.arguments import convert_fields
from faults.phrases import listed

DOUBT = 0.05
"""The accepted chance that a bug is still there although it has not shown."""
MAX_ATTEMPTS = 40
"""The most attempts that a replay needs. That is enough for a violation that showed in one of ten."""

ISOLATED = "on an isolated node"
CONNECTED = "on a connected node"
"""The two places of a stale read."""

Requests = Literal["", "write", "isolated write", "read", "isolated read", "write load", "read load"]
PHRASES: dict[Requests, str] = {
    "write": "a write was acknowledged{during} in time to be affected",
    "isolated write": "a write was sent to an isolated node{during}",
    "read": "a write was acknowledged{during} before a read of it began",
    "isolated read": "a write was acknowledged{during} before a read of it began on an isolated node",
    "write load": "a healthy majority got writes{during} until it served them or the deadline passed",
    "read load": "a healthy majority got reads{during} until it served them or the deadline passed",
}


class FailureSignature(NamedTuple):
    """A violation's symptom and circumstances, without nodes and times. Its text is the name that users see.

    Two bugs can have one symptom, so "lost write after kill" and "lost write after power_loss" are two findings.
    """

    symptom: str
    """The anomaly, the kind of crash, or what an outage lacked, as in "no writes"."""
    place: str = ""
    """The state of the node that showed it, if that says more than the faults."""
    faults: tuple[str, ...] = ()
    """The kinds of the faults around it, the likeliest cause first."""

    def __str__(self) -> str:
        if self.place:
            return f"{self.symptom} {self.place}"
        return f"{self.symptom} after {self.faults[0]}" if self.faults else self.symptom


class Precondition(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The events without which a run cannot show a given failure. Immutable; all arguments are keywords.

    The bench derives it from the failure, and writes it into the case and into the marker of the generated test. A run
    that misses it is inconclusive (docs/guides/fixing.md). Raises UserError for a field of the wrong type.
    """

    faults: tuple[str, ...] = ()
    """The kinds of faults that must take effect, the likeliest cause first."""
    requests: Requests = ""
    """The requests that must put the system to the test."""
    during: tuple[str, ...] = ()
    """The kinds of faults that must be active at the write, or under the load."""
    deadline_s: float = 0.0
    """For an outage, the deadline in seconds that it has exceeded."""

    def __post_init__(self) -> None:
        convert_fields(self)

    def __str__(self) -> str:
        clauses = [f"{listed(self.faults)} took effect"] if self.faults else []
        if self.requests:
            clauses.append(
                PHRASES[self.requests].format(during=f" during {listed(self.during)}" if self.during else "")
            )
        return ", and ".join(clauses) or "the run finished"


class StoredViolation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The violation that a live case has shown, and how often it recurred."""

    verdict: Literal["INVALID", "CRASH", "OUTAGE", "FAILED"]
    signature: FailureSignature
    reason: str = ""
    """Its headline in one run, for readers."""
    precondition: Precondition | None = None
    """If a file has none, the bench assumes one when it reads the case."""
    round: str = ""
    """The round whose state an attempt must reach, if the case has rounds."""
    needs_precondition: bool = True
    """False if the violation also showed when that round had merely completed."""
    ignored: tuple[str, ...] = ()
    """The names that its search had ignored. They are other violations, however similar."""
    reproduced: Annotated[int, msgspec.Meta(ge=0, le=1000)] = 0
    attempts: Annotated[int, msgspec.Meta(ge=0, le=1000)] = 0
    """The replays of the case with the bug, of which `reproduced` have shown it. The run that has found it is none."""

    def __post_init__(self) -> None:
        if self.reproduced > self.attempts:
            raise ValueError("a violation cannot show in more attempts than there were")

    @property
    def attempts_needed(self) -> int | None:
        """The attempts without the violation after which it counts as fixed, or None if it has never recurred.

        The rate is only an estimate. So each miss also lowers the rate that is assumed for the next attempt, by
        Laplace's rule of succession.
        """
        if not self.reproduced:
            return None
        chance = 1.0
        for misses in range(MAX_ATTEMPTS):
            chance *= (self.attempts - self.reproduced + misses + 1) / (self.attempts + misses + 2)
            if chance <= DOUBT:
                return misses + 1
        return MAX_ATTEMPTS
