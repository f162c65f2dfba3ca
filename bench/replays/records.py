"""The plain values from which a replay's answer is decided: its attempts, and the stored failure."""

import msgspec

from bench.core.build import Build
from bench.core.case import Plan
from bench.core.verdict import CheckResult
from bench.core.violation import StoredViolation

Conditions = dict[str, str]
"""The settings outside the test itself that affect how often it fails, such as the backend. Defaults are left out."""


class Attempt(msgspec.Struct, frozen=True, kw_only=True):
    """One execution of a test or a case, with the results of all its clusters."""

    number: int
    """It selects the seeds of a simulated attempt. The number 0 has those of the failure."""
    results: tuple[CheckResult, ...]
    missed: str | None = None
    """Why it did not meet the failure's precondition, if so."""
    has_started: bool = True
    """False if the test or the case could not begin, as on a full disk."""
    is_cut_short: bool = False
    """Whether it has left out rounds or the recovery phase, or is still running."""
    build: Build | None = None
    written: tuple[str, ...] = ()
    """The files tracked by Git that were written meanwhile."""
    conditions: Conditions = {}
    plan: Plan | None = None
    seconds: float = 0.0


class Measurement(msgspec.Struct, frozen=True, kw_only=True):
    """How often a failure has recurred on one build, under some conditions."""

    test: str = ""
    conditions: Conditions = msgspec.field(name="options", default_factory=dict)
    violation: StoredViolation
    builds: tuple[Build, ...] = ()
    """The builds on which it has recurred. The rate is that of the first."""
    written: tuple[str, ...] = ()
    """The files tracked by Git that each recurrence has written."""
    next_number: int = 0
    """The lowest `Attempt.number` above those that were counted."""


class Progress(msgspec.Struct, frozen=True, kw_only=True):
    """The attempts of a measurement or a proof that has no answer yet. The next replay goes on from here."""

    test: str = ""
    conditions: Conditions = {}
    build: Build = msgspec.field(default_factory=Build)
    numbers: tuple[int, ...] = ()
    recurrences: int = 0
    passes: int = 0
    """The attempts that count towards a fix."""
    unmeasured: int = 0
    """The attempts that count towards the rate once the failure recurs."""
    longest_s: float = 0.0


class Failure(msgspec.Struct, frozen=True, kw_only=True):
    """A stored failure, with the results of its earlier replays."""

    violation: StoredViolation
    test: str = ""
    build: Build | None = None
    plan: Plan | None = None
    measurements: tuple[Measurement, ...] = ()
    unfinished: tuple[Progress, ...] = ()
