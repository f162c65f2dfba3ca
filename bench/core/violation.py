"""Failure signatures, preconditions, and the violation that a stored case reproduces."""

import re
from collections.abc import Collection, Iterable
from typing import Annotated, Literal, NamedTuple

import msgspec

from faults.arguments import convert_fields
from faults.errors import UserError
from faults.phrases import listed

REGRESSION_MISS_CHANCE = 0.05
"""A regression test adds attempts until the estimated chance that all miss the bug is this low."""
MAX_REGRESSION_ATTEMPTS = 40
"""Enough for a violation that reproduces in one run of ten."""
MAX_MEASURED_ATTEMPTS = 1000
MAX_STATEMENT_CHARS = 70

MAX_DISTINCT_FAULTS = 2
"""A signature with at most this many faults is always its own finding: many rounds test one fault by means of a cut."""

ISOLATED = "on an isolated node"
CONNECTED = "on a connected node"
"""The two values of `FailureSignature.place` for a stale read."""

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
    """A violation's symptom and the faults before it, without nodes and times. `str` returns the name that users see.

    Two bugs can have one symptom, so "lost write after kill" and "lost write after power_loss" are two findings. Of
    several kinds of faults, none is known to be the cause, so the name lists all: "lost write (faults: cut, kill)".
    """

    symptom: str
    """The anomaly, the kind of crash, or what an outage lacked, as in "no writes"."""
    place: str = ""
    """A phrase such as "on an isolated node", which replaces the faults in the signature's name. Often ""."""
    faults: tuple[str, ...] = ()
    """The kinds of the faults since the cluster last passed its checks, the most severe first."""

    def __str__(self) -> str:
        if self.place:
            return f"{self.symptom} {self.place}"
        if len(self.faults) > 1:
            return f"{self.symptom} (faults: {', '.join(sorted(self.faults))})"
        return f"{self.symptom} after {self.faults[0]}" if self.faults else self.symptom


SPLIT_VIEWS = FailureSignature("split views")


class Place(msgspec.Struct, frozen=True):
    """The statement of the user's code at which an exception has ended a test, like Hypothesis's InterestingOrigin."""

    file: str
    """The file's name without its folder, or "" for an error outside the user's code."""
    line: int
    """0 if any line may have the statement, because the file has been edited."""
    statement: str
    """The first line of the statement, or the start of the message for an error outside the user's code."""
    kind: str = ""
    """The type of an unexpected exception, or "timeout" or "hang"."""

    def includes(self, other: "Place") -> bool:
        return other == msgspec.structs.replace(self, line=self.line or other.line)

    def __str__(self) -> str:
        where = f"{self.file}:{self.line}" if self.line else self.file
        return " ".join(filter(None, (self.kind and f"{self.kind} at", where, self.statement[:MAX_STATEMENT_CHARS])))


def _parse_name(name: str) -> tuple[str, set[str]]:
    """Split a signature's name, as `--ignore` takes it, into the symptom with its place, and the kinds of faults."""
    match = re.fullmatch(r"(.+) after (\w+)", name) or re.fullmatch(r"(.+) \(faults: ([\w, ]+)\)", name)
    if match is None:
        return name, set()
    return match[1], set(re.findall(r"\w+", match[2]))


def is_covered(name: str, known: Iterable[str]) -> bool:
    """Return whether one of the `known` signatures has the symptom of `name`, and only faults that `name` has too.

    A bug that needs a kill also appears after a kill and a cut.
    """
    symptom, faults = _parse_name(name)
    return any(other == symptom and needed <= faults for other, needed in map(_parse_name, known))


def finding_of(name: str, found: Collection[str]) -> str:
    """Return the signature under which a search counts `name`: a simpler one that it has `found`, or else `name`.

    Otherwise each random mix of faults would report the same bug again.
    """
    _, faults = _parse_name(name)
    if name in found or len(faults) <= MAX_DISTINCT_FAULTS:
        return name
    return min((other for other in found if is_covered(name, [other])), default=name)


class Precondition(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The events that a run needs to reproduce a given failure. Immutable; all arguments are keywords.

    The bench derives it from the failure, and writes it into the case and into the generated test. A run
    that misses it is inconclusive (docs/reference/replays.md). Raises UserError for a field of the wrong type.
    """

    faults: tuple[str, ...] = ()
    """The kinds of faults that must take effect, the most severe first."""
    requests: Requests = ""
    """The kind of requests that the run must include."""
    during: tuple[str, ...] = ()
    """The kinds of faults that must be active at the write, or under the load."""
    deadline_s: float = 0.0
    """For an outage, the exceeded deadline in seconds."""

    def __post_init__(self) -> None:
        convert_fields(self)

    def __str__(self) -> str:
        clauses = [f"{listed(self.faults)} took effect"] if self.faults else []
        if self.requests:
            clauses.append(
                PHRASES[self.requests].format(during=f" during {listed(self.during)}" if self.during else "")
            )
        return ", and ".join(clauses) or "the run finished"


class Causes(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The evidence that separates violations with the same symptom. Immutable; all arguments are keywords.

    The bench derives it from a failure, to match known findings (docs/reference/search.md). Texts are stored as hashes.
    Raises UserError for a field of the wrong type.
    """

    message: str = ""
    """A crash's message, the error that clients got during an outage, or a failed assertion."""
    frame: str = ""
    """The innermost functions of a crash."""
    stacks: tuple[str, ...] = ()
    """The stacks at which the nodes of an outage or a hung shutdown were stuck."""
    logged: tuple[str, ...] = ()
    """The errors that the nodes kept logging during an outage."""
    scope: str = ""
    """Whether an outage had "one node" or "several nodes". It is no hash."""
    step: str = ""
    """The activity and the step of the sweep that caused the violation, if any. It is no hash."""

    def __post_init__(self) -> None:
        convert_fields(self)


class StoredViolation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The violation that a case or a generated test looks for, and how often it has reproduced.

    Immutable; all arguments are keywords. Raises UserError for a field of the wrong type.
    """

    verdict: Literal["INVALID", "CRASH", "OUTAGE", "FAILED"]
    signature: FailureSignature
    reason: str = ""
    """The one-line summary from one run. Informational only."""
    precondition: Precondition | None = None
    """If the case file has none, the bench infers one when loading it."""
    cause_hash: str = ""
    """For an outage, a hash of the nodes' error or stack. An outage without a fault is the same one if it has that."""
    causes: Causes = Causes()
    """The causes by which a search recognizes a known finding. The bench sets them."""
    round: str = ""
    """The round whose precondition an attempt must meet, if the case has rounds."""
    needs_precondition: bool = True
    """False if the violation also reproduced when that round completed without meeting its precondition."""
    ignored: tuple[str, ...] = ()
    """The failure signatures that the search ignored. They never count as this violation, however similar."""
    reproduced: Annotated[int, msgspec.Meta(ge=0, le=MAX_MEASURED_ATTEMPTS)] = 0
    """The number of replays that had this violation. With 0, no replay can confirm a fix."""
    attempts: Annotated[int, msgspec.Meta(ge=0, le=MAX_MEASURED_ATTEMPTS)] = 0
    """The number of replays with the bug present, including the `reproduced` ones. The original run does not count."""

    def __post_init__(self) -> None:
        convert_fields(self)
        if self.reproduced > self.attempts:
            raise UserError("`reproduced` must not exceed `attempts`; count the reproductions among the attempts")

    @property
    def attempts_needed(self) -> int | None:
        """The number of attempts that a regression test must pass, or None if the violation never reproduced.

        The stored rate is only an estimate. So each pass also lowers the rate that is assumed for the next attempt, by
        Laplace's rule of succession. The command `replay` needs more passes to confirm a fix.
        """
        if not self.reproduced:
            return None
        chance = 1.0
        passes = 0
        while chance > REGRESSION_MISS_CHANCE and passes < MAX_REGRESSION_ATTEMPTS:
            chance *= (self.attempts - self.reproduced + passes + 1) / (self.attempts + passes + 2)
            passes += 1
        return passes
