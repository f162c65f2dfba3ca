"""The record of a check: its function, and the properties that decide when it runs and on which evidence."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum, auto

from bench.core.evidence import Evidence
from bench.core.timeline import Killed
from bench.core.verdict import CheckResult

AnyCheck = Callable[[Evidence], CheckResult | list[CheckResult]]
"""A built-in check may return a list of results, such as one for each kind of crash. A user's check returns one."""


class Reads(Enum):
    """The evidence that a check's result depends on."""

    TIMELINE = auto()
    """The timeline, and perhaps the requests. The check applies to every system, and its result is never cached."""
    SERVICE = auto()
    """The timeline, and when reads and writes succeeded. A system without data omits the check."""
    VALUES = auto()
    """The values that clients wrote and read. A system without data omits the check.

    A pass holds until the history grows. During a run, the check first gets only the objects that are in use.
    """
    TRACES = auto()
    """The nodes' traces. A black-box run omits the check, and so do the checks during a run.

    A pass holds until the history or a trace grows.
    """


class Scope(Enum):
    """The part of a run that a check examines if several tests share the cluster."""

    RUN = auto()
    """Everything since the start."""
    TEST = auto()
    """The faults and requests of the last test. Choose this if the check asks whether that test did enough."""


class Final(Enum):
    """The results of a check that are final before the recovery phase."""

    ALL = auto()
    """Neither a pass nor a violation needs the recovery phase."""
    VIOLATIONS = auto()
    """A pass needs the recovery phase. In a run without one, an UNKNOWN about `Reads.VALUES` counts as skipped."""
    NONE = auto()
    """Later evidence can change any result, even a violation. So the checks during a run omit this one."""


class Use(Enum):
    """The runs that get a check."""

    ALWAYS = auto()
    IN_TESTS = auto()
    """Only those of pytest tests."""
    ON_REQUEST = auto()
    """Only those that list it in their `checks`."""
    NOTICE = auto()
    """All runs, even stored ones that do not name it. It only lists what a run has skipped, after all other checks."""


@dataclass(frozen=True)
class Checker:
    """A check with its properties. As in Jepsen's `Checker`, its only behaviour is one function of the evidence."""

    check: AnyCheck
    reads: Reads
    scope: Scope
    final: Final
    use: Use = Use.ALWAYS
    examines: Callable[[Evidence], Evidence] | None = None
    """Returns the part of the evidence that the check gets, such as the keys that no other client has written."""

    def results(self, evidence: Evidence) -> list[CheckResult]:
        result = self.check(evidence)
        return result if isinstance(result, list) else [result]


def of_user(check: AnyCheck) -> Checker:
    """Return the record of a user's check, which may read anything."""
    return Checker(check, Reads.TIMELINE, Scope.RUN, Final.ALL, examines=_without_final_kills)


def _without_final_kills(evidence: Evidence) -> Evidence:
    """Leave out the kills by which the bench stops a live cluster. A check would take them for faults."""
    kept = (record for record in evidence.timeline if not (isinstance(record, Killed) and record.at_s > evidence.end_s))
    return replace(evidence, timeline=tuple(kept))
