"""Crashes and outages as data. Checks report them, and `waivers` decides whether they fail the run."""

from typing import Literal, NamedTuple

from bench.checkers.logs import last_error
from bench.checkers.notes import recent_faults
from bench.core.analysis.periods import process_start_s
from bench.core.evidence import Evidence
from bench.core.timeline import Exit, Logged, ShutDown, StallOutcome, Stopped
from bench.core.verdict import CheckResult
from bench.core.workload import KeyState

LATE_LINES_S = 1.0
"""The last lines of a process may reach the bench this long after its exit."""
SIGNALS = {-4: "SIGILL", -6: "SIGABRT", -7: "SIGBUS", -8: "SIGFPE", -9: "SIGKILL", -11: "SIGSEGV"}
SHELL_OFFSET = 128
"""A shell reports a signal as this plus the signal's number."""


class CrashEvent(NamedTuple):
    """A panic or an exit."""

    record: Logged | Exit
    end: Stopped | None
    """The exit or the kill of its process. None for a panic that the process survived."""
    panics: tuple[Logged, ...]
    """All panics that led to this end."""

    @property
    def node(self) -> str:
        return self.record.node

    @property
    def began_s(self) -> float:
        """The time of the first panic, or else of the exit."""
        return min(record.at_s for record in (self.record, *self.panics))

    @property
    def output(self) -> str:
        """The panics and the last lines of the process."""
        printed = self.end.printed if isinstance(self.end, Exit) else ""
        return "\n".join([*(panic.line for panic in self.panics), printed])


class Outage(NamedTuple):
    """A failure of the cluster to serve or converge within its deadline."""

    result: CheckResult
    lasted_s: float
    """Infinite if it did not end by itself."""
    given_up_s: float = 0.0
    """The time at which the recovery phase finished, if the outage outlasted a restart of all nodes."""
    outcome: StallOutcome | None = None
    """The outcome of the recovery phase's attempts to end it."""

    @property
    def interval(self) -> tuple[float, float]:
        """The time at which the outage began, and the time at which its deadline expired."""
        return self.result.since_s or 0.0, self.result.at_s or 0.0


Symptom = CrashEvent | Outage | KeyState


def exit_status(exited: Exit) -> int | Literal["hang"] | None:
    """Return the exit code, "hang" if a shutdown had to be forced, or None for an exception in a simulated node."""
    return "hang" if isinstance(exited, ShutDown) and exited.forced else exited.exit_code


def exit_error(exited: Exit) -> str:
    """Return the output line that best explains the exit, or "". Always "" for a hang, whose errors are unrelated."""
    return "" if exit_status(exited) == "hang" else last_error(exited.printed)


def has_served(node: str, since_s: float, until_s: float, evidence: Evidence) -> bool:
    return any(op.ok and op.node == node and since_s < op.invoked_s < until_s for op in evidence.history)


def recent_fault_kinds(record: Exit | Logged, evidence: Evidence) -> list[str]:
    """Return the kinds of the faults on the record's node just before it, except shutdowns of earlier processes."""
    started_s = process_start_s(record, evidence)
    recent = recent_faults(evidence, [record.node], record.at_s, record.at_s)
    kinds = [period.kind for period in recent if period.kind != "shutdown" or started_s <= period.since_s]
    return sorted(kinds, key=lambda kind: kind == "cut")  # Most rounds cut links, so another fault says more.
