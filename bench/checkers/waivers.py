"""The table of waivers: the only reasons for which a crash, an outage or a changed key does not fail a run.

A waiver needs positive evidence: a declaration by the user, a fault that the bench injected, or a recorded request that
can cause exactly this symptom. Each predicate returns the evidence that it has found, for the reports, or else "".
docs/reference/waivers.md lists the waivers for users.
"""

import itertools
import math
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from bench.checkers.logs import (
    BUG_LINES,
    FAILED_ASSERTION,
    PROGRAMMING_ERROR,
    LogPatterns,
    last_error,
    message_of,
)
from bench.checkers.notes import has_expected_log_line, recent_faults, recent_window_s
from bench.core.analysis.membership import Membership
from bench.core.analysis.other_clients import unrecorded_writes, was_asked_to_stop
from bench.core.analysis.periods import Period, after_awake, fault_periods, periods_of, process_start_s
from bench.core.evidence import Evidence
from bench.core.expected import LEADER_DISK_HANG, Expected
from bench.core.timeline import (
    DiskFailed,
    Exit,
    Logged,
    PortTaken,
    RecoveryFinished,
    RecoveryOutcome,
    ShutDown,
    Started,
    Stopped,
)
from bench.core.verdict import CheckResult
from bench.core.workload import KeyState
from faults.kinds import Fault, Pause

LAST_ERROR = "; its last error: "
LATE_LINES_S = 1.0
"""The last lines of a process may reach the bench this long after its exit."""
SIGNALS = {-4: "SIGILL", -6: "SIGABRT", -7: "SIGBUS", -8: "SIGFPE", -9: "SIGKILL", -11: "SIGSEGV"}
SHELL_OFFSET = 128
"""A shell reports a signal as this plus the signal's number."""
BUG_STATUSES = ("hang", None, -7, -11, SHELL_OFFSET + 7, SHELL_OFFSET + 11)
"""A hang, an exception in a simulated node, SIGBUS and SIGSEGV."""
HANG_S = 20.0
"""A process that still exists this long after its panic has hung. Multiplied by the timeout scale."""


class CrashEvent(NamedTuple):
    """A panic in a node's log, or the exit of its process."""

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
        return min(record.at_s for record in (self.record, *self.panics))

    @property
    def output(self) -> str:
        printed = self.end.printed if isinstance(self.end, Exit) else ""
        return "\n".join([*(panic.line for panic in self.panics), printed])

    @property
    def last_error(self) -> str:
        """The last panic, else the last error in the output, else the last line. Empty for a silent process."""
        if self.panics:
            return self.panics[-1].line
        return last_error(self.output) or self.output.strip().rpartition("\n")[2]


class Outage(NamedTuple):
    """A failure of the cluster to serve or converge within its deadline."""

    result: CheckResult
    lasted_s: float
    """Infinite if it did not end by itself."""
    recovery: RecoveryFinished | None = None
    """The recovery phase that failed because of this outage, if any."""
    is_leader_disk_hang: bool = False
    """Whether the leader's disk hung, and the outage outlasted that hang by one deadline at most."""

    @property
    def since_s(self) -> float:
        return self.result.since_s or 0.0

    @property
    def due_s(self) -> float:
        """The time at which the deadline expired."""
        return self.result.at_s or 0.0


Symptom = CrashEvent | Outage | KeyState


class Waiver(NamedTuple):
    name: str
    kind: type[Symptom]
    predicate: Callable[[Any, Evidence], str]


def waive(symptom: Symptom, evidence: Evidence) -> str:
    """Return the excuse for a crash, outage or changed key, such as "removed node: n3", or "" if it has none."""
    for waiver in WAIVERS:
        if isinstance(symptom, waiver.kind) and (found := waiver.predicate(symptom, evidence)):
            return f"{waiver.name}: {found}"
    return ""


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


# Injected faults


def _disk_error(crash: CrashEvent, evidence: Evidence) -> str:
    """Return the excuse for a process that stopped just after the bench gave it an error or a short write, or "".

    The node must still return: an exit of its next process is a crash, and a failed recovery check is an outage.
    """
    error = _recent_disk_error(crash, evidence)
    if error is None or not _stops_in_order(crash, evidence):
        return ""
    if PROGRAMMING_ERROR.search(crash.last_error):  # The code that handles the disk error has a bug.
        return ""
    excuse = f"{crash.node} stopped after {error.kind}"
    if not _has_recovered(crash, evidence):
        excuse += ", but no recovery phase has shown that it returns"
    if line := crash.last_error:
        excuse += LAST_ERROR + message_of(line)
    return excuse


def _recent_disk_error(crash: CrashEvent, evidence: Evidence) -> DiskFailed | None:
    """Return the last injected disk error of the crashed process, or None if it had none just before the crash."""
    record = crash.record
    started_s = process_start_s(record, evidence)
    of_node = (error for error in evidence.records(DiskFailed) if error.node == crash.node)
    errors = [error for error in of_node if started_s <= error.at_s <= record.at_s]
    if not errors:
        return None
    failed_s = crash.began_s if isinstance(record, Exit) else record.at_s  # A crash report can take seconds.
    due_s = after_running(crash.node, errors[-1].at_s, recent_window_s(evidence), evidence)
    return errors[-1] if failed_s <= due_s else None


def after_running(node: str, since_s: float, seconds: float, evidence: Evidence) -> float:
    """Return the time by which the node has had `seconds` to act, despite pauses and a slow disk."""
    due_s = after_awake(evidence.timeline, since_s, seconds)
    for period in fault_periods(evidence.timeline):
        is_delay = isinstance(period.fault, Pause) or period.facts.is_latency
        if is_delay and period.target == node and period.overlaps(since_s, due_s):
            lasted_s = period.until_s - max(since_s, period.since_s)
            due_s += lasted_s if isinstance(period.fault, Pause) else min(lasted_s, period.delay_s)
    return due_s


def _stops_in_order(crash: CrashEvent, evidence: Evidence) -> bool:
    """Return whether the process has ended without a hang or a memory error, or may yet turn out to have done so."""
    ended_s = crash.end.at_s if crash.end else math.inf
    if any(crash.began_s < recovery.at_s <= ended_s for recovery in evidence.records(RecoveryFinished)):
        return False  # It has outlived its panic.
    if crash.end is not None:
        hung_s = after_running(crash.node, crash.began_s, HANG_S * evidence.settings.wait_factor, evidence)
        return ended_s <= hung_s and _is_deliberate_exit(crash)
    # An exit during a disk fault is recorded only when that fault ends, so a run in progress has just the panic.
    has_ended = any(stop.node == crash.node and stop.at_s >= crash.began_s for stop in evidence.records(Stopped))
    has_survived = has_ended or has_served(crash.node, crash.began_s + recent_window_s(evidence), math.inf, evidence)
    return not has_survived and not BUG_LINES.search(crash.output)


def _has_recovered(crash: CrashEvent, evidence: Evidence) -> bool:
    """Return whether the node has restarted since the crash, and a recovery phase has then passed."""
    passed_s = max((ended.at_s for ended in evidence.records(RecoveryFinished) if not ended.failure), default=0.0)
    return any(
        start.node == crash.node and crash.began_s <= start.at_s < passed_s for start in evidence.records(Started)
    )


def _damaged_files(crash: CrashEvent, evidence: Evidence) -> str:
    """Return the excuse for the exit of a node that has not served since the bench damaged its files, or ""."""
    losses = [period for period in _faults_that_hit(crash, evidence) if period.facts.damages_files]
    if not losses or not _is_deliberate_exit(crash):
        return ""
    last = losses[-1]
    settled_s = process_start_s(crash.record, evidence) + recent_window_s(evidence)
    if not last.facts.breaks_files or has_served(crash.node, settled_s, crash.record.at_s, evidence):
        return ""
    return f"{crash.node} exited after {last.kind}"


def _damaged_node(outage: Outage, evidence: Evidence) -> str:
    """Return the names of the nodes with damaged files if the outage ended once they were killed, or else ""."""
    if outage.recovery is None or outage.recovery.outcome is not RecoveryOutcome.SERVED_WITHOUT_DAMAGED_NODES:
        return ""
    return ", ".join(sorted(Membership.of(evidence).damaged))


def _faults_that_hit(crash: CrashEvent, evidence: Evidence) -> list[Period]:
    """Return the periods of the node's faults that began before the crash, except those known to have had no effect."""
    own = periods_of(evidence, Fault, node=crash.node)
    return [period for period in own if period.since_s <= crash.record.at_s and not period.has_missed]


def _is_deliberate_exit(crash: CrashEvent) -> bool:
    """Return whether the process may have chosen to stop: it has ended, and without a hang or a memory error."""
    has_bug_status = isinstance(crash.end, Exit) and exit_status(crash.end) in BUG_STATUSES
    return crash.end is not None and not has_bug_status and not BUG_LINES.search(crash.output)


# Recorded requests


def _removed_node(crash: CrashEvent, evidence: Evidence) -> str:
    """Return the node's name if it exited without a panic after its removal from the cluster, or else ""."""
    exited = _plain_exit(crash)
    if exited is None or evidence.guarantees.get("removed_nodes") == "keep-running":
        return ""
    if PROGRAMMING_ERROR.search(exit_error(exited)):
        return ""
    membership = Membership.of(evidence)
    is_leaving = exited.exit_code == 0 and membership.was_asked_to_leave(crash.node, exited.at_s)
    return crash.node if is_leaving or membership.was_removed(crash.node, exited.at_s) else ""


def _requested_stop(crash: CrashEvent, evidence: Evidence) -> str:
    """Return the node's name if it exited with status 0 after a shutdown request that the test recorded, or ""."""
    exited = _plain_exit(crash)
    if exited is None or exited.exit_code != 0:
        return ""
    return crash.node if was_asked_to_stop(exited, evidence) else ""


def _plain_exit(crash: CrashEvent) -> Exit | None:
    """Return the exit record if the process quit in an orderly way: no panic, failed assertion, hang or signal."""
    if crash.panics or not _is_deliberate_exit(crash) or FAILED_ASSERTION.search(crash.output):
        return None
    assert isinstance(crash.end, Exit)
    return None if crash.end.exit_code in SIGNALS else crash.end


# Failures that the run reports as ERROR


def _failed_start(crash: CrashEvent, evidence: Evidence) -> str:
    """Return the excuse for an exit before the cluster was first ready, or while its port was taken, or else ""."""
    exited = _plain_exit(crash)
    if exited is not None and exited.at_first_start:
        return f"the first start of {crash.node}"
    if not _is_deliberate_exit(crash):
        return ""
    own = [
        record for record in evidence.timeline if isinstance(record, PortTaken | Stopped) and record.node == crash.node
    ]
    for previous, record in itertools.pairwise(own):
        if record is crash.end and isinstance(previous, PortTaken):
            return f"{crash.node} {previous.phrase}"
    return ""


# Declarations


def _declared_crash(crash: CrashEvent, evidence: Evidence) -> str:
    record = crash.record
    for entry in evidence.expected:
        if isinstance(record, Logged):
            matches = entry.exit is None and entry.outage is None and entry.log in record.matches
        else:
            matches = (
                entry.exit is not None and entry.exit == exit_status(record) and _has_logged(entry, record, evidence)
            )
        if matches and (not entry.fault or entry.fault in recent_fault_kinds(record, evidence)):
            return str(entry)
    return ""


def _has_logged(entry: Expected, exited: Exit, evidence: Evidence) -> bool:
    """Return whether an exited process logged the line that `entry`, a failure declared as expected, requires."""
    error = LogPatterns().search(exit_error(exited), [entry.log])
    if error and error.expected:
        return True
    return has_expected_log_line(entry, evidence, [exited.node], exited.at_s, exited.at_s + LATE_LINES_S)


def _declared_outage(outage: Outage, evidence: Evidence) -> str:
    kinds = [period.kind for period in recent_faults(evidence, (), outage.since_s, outage.due_s)]
    if outage.is_leader_disk_hang:
        kinds.append(LEADER_DISK_HANG)
    recovery = outage.recovery
    for entry in evidence.expected:
        if entry.outage != "any" and outage.lasted_s > (entry.outage or 0):
            continue
        if entry.fault and entry.fault not in kinds:
            continue
        interval = (outage.since_s, outage.due_s)
        if entry.until == "restart" and recovery and recovery.outcome is RecoveryOutcome.RESTART_DID_NOT_HELP:
            interval = (recovery.at_s, recovery.at_s)  # The restart has voided the earlier lines.
        if has_expected_log_line(entry, evidence, outage.result.nodes, *interval):
            return str(entry)
    return ""


def _shared_key(state: KeyState, evidence: Evidence) -> str:
    return ", ".join(map(repr, unrecorded_writes(evidence).shared_patterns(state.key)))


WAIVERS = (
    Waiver("disk error", CrashEvent, _disk_error),
    Waiver("damaged files", CrashEvent, _damaged_files),
    Waiver("damaged node", Outage, _damaged_node),
    Waiver("removed node", CrashEvent, _removed_node),
    Waiver("requested stop", CrashEvent, _requested_stop),
    Waiver("failed start", CrashEvent, _failed_start),
    Waiver("declared crash", CrashEvent, _declared_crash),
    Waiver("declared outage", Outage, _declared_outage),
    Waiver("shared key", KeyState, _shared_key),
)
"""Declarations come last, so that their counts show whether a system config still needs them."""
