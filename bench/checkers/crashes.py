"""CRASH: a node exited by itself, hung at a stop, or logged a panic or a sanitizer's report.

Every exit and every such line is in the timeline. Each is a crash unless an entry of the description's `expected`
or a default rule covers it. An exit that the user's own tools may have caused is UNKNOWN or an ERROR.
"""

import re
from dataclasses import replace
from typing import Literal, NamedTuple

from bench.analysis.periods import Period, fault_periods
from bench.analysis.roster import Roster, operator_requests
from bench.checkers.logs import (
    MAX_LAST_LINES,
    MEMORY_BUGS,
    LogPatterns,
    error_pattern,
    last_error,
    message_of,
)
from bench.checkers.notes import aftermath_s, is_announced, recent_faults, with_suggestion
from bench.core.capabilities import NOT_LIVE
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.timeline import Commanded, Evicted, Exit, Exited, Logged, PortTaken, ShutDown, Started, Stopped
from bench.core.verdict import Finding, Verdict, passed
from faults.kinds import DamagedFile, DiskLoss, FailedFsync, FullDisk
from faults.phrases import counted

PROGRAMMING_ERROR = re.compile(r"\b(Type|Reference|Attribute|Name)Error\b|NullPointerException|nil pointer dereference")
"""No design ends a process with one of these, so the bench does not suggest declaring it expected."""
CHECK = "no_node_crashes"
SIGNALS = {-4: "SIGILL", -6: "SIGABRT", -7: "SIGBUS", -8: "SIGFPE", -9: "SIGKILL", -11: "SIGSEGV"}
SHELL_OFFSET = 128
"""A shell reports a signal as this plus the signal's number."""
BUG_STATUSES = (None, -7, -11, SHELL_OFFSET + 7, SHELL_OFFSET + 11)
"""An exception in a simulated node, SIGBUS and SIGSEGV."""
GO_BUGS = r"(?<!fatal )runtime error: |fatal error: (concurrent|sync: |stack overflow|all goroutines)"
BUG_LINES = re.compile(rf"{MEMORY_BUGS}|{GO_BUGS}|SIGSEGV|SIGBUS|Segmentation fault")
"""Go and the JVM catch those signals, and exit with another status."""
MAX_DETAILS_OF_REPEATS = 10
"""The lines that later crashes of the same kind may add to the first one's finding."""
LATE_LINES_S = 1.0
"""The last lines of a process may reach the bench this long after its exit."""
LATE_STATUS_S = 1.0
"""The polls of the statuses may show a removal this long after the exit that it causes."""
UNSEEN_SIGNAL_STATUSES = (0, SHELL_OFFSET + 9)
"""The statuses of a node that handles SIGTERM silently, and of a shell whose child got SIGKILL."""
USE_THE_BENCH = "stop or remove nodes through the bench, which records that"


class _Summary(NamedTuple):
    """The words for one crash."""

    kind: str
    """The finding's rule, which is the same whenever the crash repeats."""
    phrase: str
    """The reason, worded to follow the node's name."""
    details: tuple[str, ...] = ()
    pattern: str = ""
    """A regular expression for the line that names the crash, if there is one."""


def no_node_crashes(evidence: Evidence) -> list[Finding]:
    """Check that a node runs until it is stopped, or until its disk fails.

    Returns a finding for each kind of crash, or else one that passes. The first has the matches of `expected`.
    """
    expected: list[str] = []
    found: dict[str, list[Finding]] = {}
    for panics, end in _incidents(evidence):
        panics.sort(key=lambda panic: not BUG_LINES.search(panic.line))  # The first one names the crash.
        events: list[Logged | Exit] = list(panics)
        if isinstance(end, Exit):
            events.append(end)
        rules = {event: _matching_rule(event, end, panics, evidence) for event in events}
        expected += [rule for rule in dict.fromkeys(rules.values()) if rule]
        if unexpected := [event for event, rule in rules.items() if not rule]:
            doubt = _caused_by_user(end, evidence) if isinstance(end, Exited) and not panics else None
            finding = doubt or _crash(unexpected, evidence)
            if panics and _follows_removal(panics, end, evidence):
                reason = f"{finding.reason}; another client's request had probably removed it; {USE_THE_BENCH}"
                finding = replace(finding, verdict=Verdict.ERROR, reason=reason)
            found.setdefault(finding.rule, []).append(finding)
    findings = [_with_repeats(*alike) for alike in found.values()]
    if not findings:
        starts = len(list(evidence.records(Started)))
        reason = f"no crash in {counted(starts, 'process', 'processes')}"
        findings.append(passed(CHECK, starts, reason, "no node was started"))
    first, *others = findings
    return [replace(first, expected=tuple(expected)), *others]


def is_crash(exited: Exit, evidence: Evidence) -> bool:
    """Return whether the exit is expected neither by default nor by the description."""
    return not _matching_rule(exited, exited, [], evidence)


def may_be_requested(exited: Exited, evidence: Evidence) -> bool:
    """Return whether the request of another client may have caused the exit, which is then no crash."""
    return _caused_by_request(exited, evidence) is not None


def _caused_by_user(exited: Exited, evidence: Evidence) -> Finding | None:
    """Return a finding for an exit that the user's request or signal may have caused, and otherwise None."""
    if finding := _caused_by_request(exited, evidence):
        return finding
    is_by_hand = any(evidence.records(Commanded))
    if is_by_hand and exited.exit_code in UNSEEN_SIGNAL_STATUSES and not exited.at_first_start:
        return _doubt(exited, "and the bench cannot tell whether it got a signal from outside", Verdict.ERROR)
    return None


def _caused_by_request(exited: Exited, evidence: Evidence) -> Finding | None:
    """Return a finding for the exit of a node that another client may have removed or shut down, and otherwise None.

    No request justifies an error. Only a removed node may exit with a status other than 0.
    """
    if exited.exit_code in SIGNALS or _is_always_a_bug(exited, []):
        return None
    is_clean = exited.exit_code == 0
    started_s = _started_s(exited, evidence)
    requests = [request for request in operator_requests(evidence.timeline, exited.at_s) if request.at_s >= started_s]
    # The polls see a removal late, and only after an election if the leader was removed.
    noticed_by_s = exited.at_s + (aftermath_s(evidence) if is_clean and requests else LATE_STATUS_S)
    if _was_removed_by_request(exited.node, noticed_by_s, evidence):
        if evidence.guarantees.get("removed_nodes") == "keep-running":
            return None
        return _doubt(exited, "after another client's request had probably removed it", Verdict.UNKNOWN)
    if not is_clean or not requests:
        return None
    if own := [request for request in requests if request.node == exited.node]:
        return _doubt(exited, f"as another client may have requested at {own[-1].at_s:.4f}", Verdict.UNKNOWN)
    last = requests[-1]
    return _doubt(exited, f"after another client's request to {last.node} at {last.at_s:.4f}", Verdict.ERROR)


def _follows_removal(panics: list[Logged], end: Stopped | None, evidence: Evidence) -> bool:
    """Return whether the panics ended a node that another client may have removed. A memory error is still a crash."""
    if not isinstance(end, Exited) or _is_always_a_bug(end, panics):
        return False
    return _was_removed_by_request(end.node, end.at_s + LATE_STATUS_S, evidence)


def _was_removed_by_request(node: str, at_s: float, evidence: Evidence) -> bool:
    evictions = [record for record in evidence.records(Evicted) if record.node == node and record.at_s <= at_s]
    return bool(evictions) and evictions[-1] in Roster.of(evidence).unrecorded_removals


def _doubt(exited: Exited, circumstance: str, verdict: Verdict) -> Finding:
    reason = f"{exited.node} {exited.phrase}, {circumstance}; {USE_THE_BENCH}"
    rule = "an unexplained exit" if verdict is Verdict.ERROR else "an exit on request"
    return Finding(CHECK, verdict, reason, exited.at_s, rule=rule, nodes=(exited.node,))


def _incidents(evidence: Evidence) -> list[tuple[list[Logged], Stopped | None]]:
    """Return each exit or kill with the panics that its process never recovered from, and every other panic alone."""
    panics = [logged for logged in evidence.records(Logged) if logged.panic]
    incidents: list[tuple[list[Logged], Stopped | None]] = []
    for end in evidence.records(Stopped):
        if isinstance(end, ShutDown) and end.is_clean:
            continue
        own = [panic for panic in panics if _belongs_to(panic, end, evidence)]
        own = [panic for panic in own if panic.at_s >= own[-1].at_s - aftermath_s(evidence)]  # It survived the others.
        panics = [panic for panic in panics if panic not in own]
        if own or isinstance(end, Exit):
            incidents.append((own, end))
    incidents += [([panic], None) for panic in panics]
    return incidents


def _belongs_to(panic: Logged, end: Stopped, evidence: Evidence) -> bool:
    """Return whether the process that ended logged the panic, and served no client well after it."""
    if panic.node != end.node or _started_s(panic, evidence) != _started_s(end, evidence):
        return False
    return not _has_served(end.node, panic.at_s + aftermath_s(evidence), end.at_s, evidence)


def _has_served(node: str, since_s: float, until_s: float, evidence: Evidence) -> bool:
    return any(op.ok and op.node == node and since_s < op.invoked_s < until_s for op in evidence.history)


def _started_s(event: Stopped | Logged, evidence: Evidence) -> float:
    """Return the time at which the event's process started."""
    starts_s = (start.at_s for start in evidence.records(Started) if start.node == event.node)
    return max((at_s for at_s in starts_s if at_s <= event.at_s), default=0.0)


def _matching_rule(event: Logged | Exit, end: Stopped | None, panics: list[Logged], evidence: Evidence) -> str:
    """Return the default rule or the description's entry by which one event of an incident is expected, or ""."""
    if end is None:
        return _matching_entry(event, evidence)
    return _default_rule(event, end, panics, evidence) or _matching_entry(event, evidence)


def _default_rule(event: Logged | Exit, end: Stopped, panics: list[Logged], evidence: Evidence) -> str:
    """Return the rule by which any system may exit like this, even with a panic as its last output, or ""."""
    # The bench may kill a process between its panic and its exit. The panic must then fall within the fault.
    exited = end if isinstance(end, Exit) else Exit(event.at_s, end.node, exit_code=1)
    if _is_always_a_bug(exited, panics):
        return ""
    refused_to_start = exited.at_first_start and not panics and exited.exit_code not in SIGNALS
    if refused_to_start or _lost_its_port(exited, evidence):
        return "a start that failed"  # That makes the run an ERROR: the description or the machine needs a change.
    if isinstance(end, Exit) and not panics and evidence.guarantees.get("removed_nodes") != "keep-running":
        roster = Roster.of(evidence)
        if roster.was_removed(exited.node, exited.at_s):
            return "an exit of a node that was removed"
        if exited.exit_code == 0 and roster.was_asked_to_leave(exited.node, exited.at_s):
            return "a clean exit of a node that was asked to leave"
    own_faults = _faults_that_hit(exited.node, event.at_s, evidence)
    failed_s = min([exited.at_s, *(panic.at_s for panic in panics)]) if event is end else event.at_s
    if _is_during_disk_fault(exited, failed_s, own_faults, evidence):
        return "an exit during the node's own disk fault"
    if _has_unusable_files(exited, own_faults, evidence):
        return "an exit of a node with damaged or missing files"
    return ""


def _is_always_a_bug(exited: Exit, panics: list[Logged]) -> bool:
    """Return whether the process hung or had an error, such as a segmentation fault, that no fault justifies."""
    if exited.exit_code in BUG_STATUSES or _status(exited) == "hang":
        return True
    output = "\n".join([exited.printed, *(panic.line for panic in panics)])
    return BUG_LINES.search(output) is not None


def _faults_that_hit(node: str, until_s: float, evidence: Evidence) -> list[Period]:
    """Return the periods of the node's faults that had begun by then, except those that are known to have missed."""
    own = [period for period in fault_periods(evidence.timeline) if period.target == node]
    return [period for period in own if period.since_s <= until_s and (period.hits is None or period.hits.amount)]


def _is_during_disk_fault(exited: Exit, failed_s: float, own_faults: list[Period], evidence: Evidence) -> bool:
    """Return whether the node's panic or exit at `failed_s` came while its disk was full or failing.

    A process that was already running when the fault began may also fail shortly after its end.
    """
    for period in own_faults:
        if not isinstance(period.fault, FullDisk | FailedFsync):
            continue
        until_s = period.until_s
        if _started_s(exited, evidence) <= period.since_s:
            until_s += aftermath_s(evidence)
        if failed_s <= until_s:
            return True
    return False


def _has_unusable_files(exited: Exit, own_faults: list[Period], evidence: Evidence) -> bool:
    """Return whether the node's last loss of data left damaged or partial files, and its process never settled.

    A process has settled once it has served a client well after its start.
    """
    losses = [period.fault for period in own_faults if isinstance(period.fault, DamagedFile | DiskLoss)]
    if not losses:
        return False
    last = losses[-1]
    if isinstance(last, DiskLoss) and not last.without:
        return False
    settled_s = _started_s(exited, evidence) + aftermath_s(evidence)
    return not _has_served(exited.node, settled_s, exited.at_s, evidence)


def _lost_its_port(exited: Exit, evidence: Evidence) -> bool:
    """Return whether another program had a port of the node when this process started."""
    taken = False
    for record in evidence.timeline:
        if record is exited:
            break
        if isinstance(record, PortTaken | Stopped) and record.node == exited.node:
            taken = isinstance(record, PortTaken)
    return taken


def _matching_entry(event: Exit | Logged, evidence: Evidence) -> str:
    """Return the first entry of the description that matches, or ""."""
    for entry in evidence.expected:
        if isinstance(event, Logged):
            matches = entry.exit is None and entry.outage is None and entry.log in event.matches
        else:
            matches = entry.exit == _status(event) and _has_logged(entry, event, evidence)
        if matches and (not entry.fault or entry.fault in _fault_kinds(event, evidence)):
            return str(entry)
    return ""


def _has_logged(entry: Expected, exited: Exit, evidence: Evidence) -> bool:
    """Return whether the entry's line is the error that names the exit, or has announced it."""
    error = LogPatterns().search(_error_of(exited), [entry.log])
    if error and error.expected:
        return True
    return is_announced(entry, evidence, [exited.node], exited.at_s, exited.at_s + LATE_LINES_S)


def _status(exited: Exit) -> int | Literal["hang"] | None:
    return "hang" if isinstance(exited, ShutDown) and exited.forced else exited.exit_code


def _fault_kinds(event: Exit | Logged, evidence: Evidence) -> list[str]:
    """Return the kinds of the node's recent faults. A shutdown concerns only the process that it stops."""
    started_s = _started_s(event, evidence)
    recent = recent_faults(evidence, [event.node], event.at_s, event.at_s)
    kinds = [fault.kind for fault, period in recent if fault.kind != "shutdown" or started_s <= period.since_s]
    return sorted(kinds, key=lambda kind: kind == "cut")  # Most rounds cut links, so another fault says more.


def _crash(events: list[Logged | Exit], evidence: Evidence) -> Finding:
    """Return the finding for a panic, an exit, or panics and then an exit."""
    panics = [event for event in events if isinstance(event, Logged)]
    last = events[-1]
    exited = last if isinstance(last, Exit) else None
    if panics:
        summary = _summarize_panics(panics, exited)
    else:
        assert exited is not None
        summary = _summarize_exit(exited)
    entries = [Expected(log=panic.panic) for panic in panics]
    if exited is not None and _status(exited) is not None:
        fault = next((kind for kind in _fault_kinds(exited, evidence) if kind not in NOT_LIVE), "")
        entries.append(Expected(exit=_status(exited), log=summary.pattern, fault=fault))
    reason = f"{last.node} {summary.phrase}"
    finding = Finding(CHECK, Verdict.CRASH, reason, last.at_s, summary.details, rule=summary.kind, nodes=(last.node,))
    if PROGRAMMING_ERROR.search(reason):
        return finding
    return with_suggestion(finding, evidence, *dict.fromkeys(entries))


def _summarize_panics(panics: list[Logged], exited: Exit | None) -> _Summary:
    """Describe a crash by its first panic."""
    first, *others = [message_of(panic.line) for panic in panics]
    phrase = f"logged: {first}"
    if exited is not None:
        _, how = _describe(exited)
        phrase = f"{how} after it {phrase}"
    details = tuple(f"logged: {message}" for message in others if message not in first)
    pattern = panics[0].panic
    return _Summary(_as_name(pattern), phrase, details, pattern)


def _summarize_exit(exited: Exit) -> _Summary:
    """Describe an exit without a panic by its status, and by its last error if it logged one."""
    kind, phrase = _describe(exited)
    if _status(exited) is None:  # The phrase already has the exception of a simulated node.
        return _Summary(kind, phrase)
    if error := _error_of(exited):
        pattern = error_pattern(error)
        phrase += f" after it logged: {message_of(error)}"
        return _Summary(f"{kind}, {_as_name(pattern)}", phrase, pattern=pattern)
    output = exited.printed.splitlines()[-MAX_LAST_LINES:]
    return _Summary(kind, phrase, tuple(f"last output: {message_of(line.strip())}" for line in output))


def _error_of(exited: Exit) -> str:
    """Return the line that best explains the exit, or "". A process that hangs logs unrelated errors."""
    return "" if _status(exited) == "hang" else last_error(exited.printed)


def _as_name(pattern: str) -> str:
    return pattern.replace(".*", "#").replace("\\", "").strip()


def _describe(exited: Exit) -> tuple[str, str]:
    """Return the kind of an exit, for its situation, and its phrase."""
    if isinstance(exited, ShutDown) and exited.forced:
        return "hang at a stop", f"hung at a graceful stop, and was killed after {exited.at_s - exited.since_s:.0f} s"
    code = exited.exit_code
    if code is None:
        return exited.printed.partition(",")[0], f"crashed: {exited.printed}"
    kind = SIGNALS.get(code, f"status {code}")
    if signal := SIGNALS.get(SHELL_OFFSET - code):
        kind += f" ({signal}, as a shell reports it)"
    if isinstance(exited, ShutDown):
        kind += " at a graceful stop"
    how = "died of" if code in SIGNALS else "exited with"
    return kind, f"{how} {kind}"


def _with_repeats(first: Finding, *repeats: Finding) -> Finding:
    if not repeats:
        return first
    note = f"{counted(len(repeats), 'more time')}, last on {repeats[-1].nodes[0]} at {repeats[-1].at_s:.4f}"
    further = dict.fromkeys(line for repeat in repeats for line in repeat.details if line not in first.details)
    details = (*first.details, *list(further)[:MAX_DETAILS_OF_REPEATS])
    return replace(first, details=details, notes=(note, *first.notes))
