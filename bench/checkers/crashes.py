"""CRASH: a node exited by itself, hung at a stop, or logged a panic or a sanitizer's report.

Every exit and every such line is in the timeline. Each is a crash unless the description expects it, or `_by_default`
does.
"""

import re
from dataclasses import replace
from typing import Literal

from bench.checkers.circumstances import aftermath_s, is_announced, recent_faults, with_suggestion
from bench.checkers.logs import ERROR, MEMORY_BUGS, LogPatterns, error_pattern, readable
from bench.core.evidence import Evidence
from bench.core.expected import FAULT_KINDS, Expected
from bench.core.periods import fault_periods
from bench.core.phrases import counted
from bench.core.roster import Roster
from bench.core.timeline import Exit, Logged, PortTaken, ShutDown, Started, Stopped
from bench.core.verdict import Finding, Verdict, passed
from faults.kinds import DamagedFile, DiskLoss, FailedFsync, FullDisk, NoMemory

CHECK = "no_node_crashes"
SIGNALS = {-4: "SIGILL", -6: "SIGABRT", -7: "SIGBUS", -8: "SIGFPE", -9: "SIGKILL", -11: "SIGSEGV"}
BUG_STATUSES = (None, -7, -11, 128 + 7, 128 + 11)
"""An exception in a simulated node, SIGBUS and SIGSEGV. A shell reports a signal as 128 plus its number."""
GO_BUGS = r"(?<!fatal )runtime error: |fatal error: (concurrent|sync: |stack overflow|all goroutines)"
BUG_LINES = re.compile(rf"{MEMORY_BUGS}|{GO_BUGS}|SIGSEGV|SIGBUS|Segmentation fault")
"""Go and the JVM catch those signals, and exit with another status."""
MAX_LAST_LINES = 5
MAX_DETAILS_OF_REPEATS = 10
CAUSE = re.compile(r"Caused by: |[\w.]+(Error|Exception)(: |$)")
"""The innermost exception of Java or Python says more than the errors that follow it."""


def crashes(evidence: Evidence) -> list[Finding]:
    """Return a finding for each kind of crash, or else one that passes. The first has the matches of `expected`."""
    expected: list[str] = []
    found: dict[str, list[Finding]] = {}
    for panics, end in _incidents(evidence):
        panics.sort(key=lambda it: not BUG_LINES.search(it.line))  # The first one names the crash.
        events: list[Logged | Exit] = [*panics, end] if isinstance(end, Exit) else [*panics]
        rules = {it: (end and _by_default(it, end, panics, evidence)) or _declared(it, evidence) for it in events}
        expected += filter(None, dict.fromkeys(rules.values()))
        if unexpected := [event for event, rule in rules.items() if not rule]:
            finding = _crash(unexpected, evidence)
            found.setdefault(finding.rule, []).append(finding)
    starts = len(list(evidence.records(Started)))
    none = passed(CHECK, starts, f"no crash in {counted(starts, 'process', 'processes')}", "no node was started")
    first, *others = [_with_repeats(*alike) for alike in found.values()] or [none]
    return [replace(first, expected=tuple(expected)), *others]


def is_crash(exited: Exit, evidence: Evidence) -> bool:
    """Return whether the exit is expected neither by default nor by the description."""
    return not (_by_default(exited, exited, [], evidence) or _declared(exited, evidence))


def _incidents(evidence: Evidence) -> list[tuple[list[Logged], Stopped | None]]:
    """Return each exit or kill with the panics that its process logged just before, and every other panic by itself."""
    panics, incidents = [it for it in evidence.records(Logged) if it.panic], []
    for end in evidence.records(Stopped):
        if not (isinstance(end, ShutDown) and end.is_clean):
            recent = (it for it in panics if it.node == end.node and it.at_s >= end.at_s - aftermath_s(evidence))
            own = [it for it in recent if _started_s(it, evidence) == _started_s(end, evidence)]
            panics = [it for it in panics if it not in own]
            if own or isinstance(end, Exit):
                incidents.append((own, end))
    return [*incidents, *(([panic], None) for panic in panics)]


def _started_s(event: Stopped | Logged, evidence: Evidence) -> float:
    starts_s = (it.at_s for it in evidence.records(Started) if it.node == event.node and it.at_s <= event.at_s)
    return max(starts_s, default=0.0)


def _by_default(event: Logged | Exit, end: Stopped, panics: list[Logged], evidence: Evidence) -> str:
    """Return the rule by which any system may exit like this, even with a panic as its last output, or ""."""
    # The bench may kill a process between its panic and its exit. The panic must then fall within the fault.
    exited = end if isinstance(end, Exit) else Exit(event.at_s, end.node, exit_code=1)
    output = "\n".join([exited.printed, *(panic.line for panic in panics)])
    if exited.exit_code in BUG_STATUSES or BUG_LINES.search(output) or _status(exited) == "hang":
        return ""
    if _lost_its_port(exited, evidence) or (exited.at_first_start and not panics and exited.exit_code not in SIGNALS):
        return "a start that failed"  # That makes the run UNKNOWN: the description or the machine needs a change.
    roster = Roster.of(evidence)
    if isinstance(end, Exit) and not panics and not evidence.traces:  # The bundled node keeps running.
        if roster.was_removed(exited.node, exited.at_s):
            return "an exit of a node that was removed"
        if exited.exit_code == 0 and roster.was_asked_to_leave(exited.node, exited.at_s):
            return "a clean exit of a node that was asked to leave"
    own = [it for it in fault_periods(evidence.timeline) if it.target == exited.node and it.since_s <= event.at_s]
    own = [it for it in own if it.hits is None or it.hits.amount]
    for period in (it for it in own if isinstance(it.fault, FullDisk | FailedFsync | NoMemory)):
        has_met_it = _started_s(exited, evidence) <= period.since_s
        if exited.at_s <= period.until_s + has_met_it * aftermath_s(evidence):
            return "an exit during the node's own disk or memory fault"
    for loss in [it.fault for it in own if isinstance(it.fault, DamagedFile | DiskLoss)][-1:]:
        settled_s = _started_s(exited, evidence) + aftermath_s(evidence)
        served = (op for op in evidence.history if op.ok and settled_s < op.invoked_s < exited.at_s)
        if (isinstance(loss, DamagedFile) or loss.without) and all(op.node != exited.node for op in served):
            return "an exit of a node with damaged or missing files"
    return ""


def _lost_its_port(exited: Exit, evidence: Evidence) -> bool:
    """Return whether another program had a port of the node when this process started."""
    taken = False
    for record in evidence.timeline:
        if record is exited:
            break
        if isinstance(record, PortTaken | Stopped) and record.node == exited.node:
            taken = isinstance(record, PortTaken)
    return taken


def _declared(event: Exit | Logged, evidence: Evidence) -> str:
    """Return the first entry of the description that matches, or ""."""
    if isinstance(event, Logged):
        entries = [it for it in evidence.expected or () if it.exit is None and it.outage is None]
        entries = [it for it in entries if it.log in event.matches]
    else:
        entries = [it for it in evidence.expected or () if it.exit == _status(event)]
        entries = [entry for entry in entries if _has_logged(entry, event, evidence)]
    return next((str(it) for it in entries if it.fault in ("", *_fault_kinds(event, evidence))), "")


def _has_logged(entry: Expected, exited: Exit, evidence: Evidence) -> bool:
    """Return whether the entry's line is the error that names the exit, or has announced it."""
    error = LogPatterns().search(_last_error(exited), [entry.log])
    if error and error.expected:
        return True
    # The last lines of a process may reach the bench after its exit.
    return is_announced(entry, evidence, [exited.node], exited.at_s, exited.at_s + 1)


def _status(exited: Exit) -> int | Literal["hang"] | None:
    return "hang" if isinstance(exited, ShutDown) and exited.forced else exited.exit_code


def _fault_kinds(event: Exit | Logged, evidence: Evidence) -> list[str]:
    """Return the kinds of the node's recent faults. A shutdown concerns only the process that it stops."""
    started_s, recent = _started_s(event, evidence), recent_faults(evidence, [event.node], event.at_s, event.at_s)
    kinds = [fault.kind for fault, period in recent if fault.kind != "shutdown" or started_s <= period.since_s]
    return sorted(kinds, key=lambda kind: kind == "cut")  # Most rounds cut links, so another fault says more.


def _crash(events: list[Logged | Exit], evidence: Evidence) -> Finding:
    """Return the finding for a panic, an exit, or panics and then an exit."""
    first, last = events[0], events[-1]
    logged = [_message(it.line) for it in events if isinstance(it, Logged)]
    details = [f"logged: {line}" for line in logged[1:] if line not in logged[0]]
    entries = [Expected(log=it.panic) for it in events if isinstance(it, Logged)]
    kind = phrase = ""
    if isinstance(last, Exit):
        kind, phrase = _describe(last)
        if (status := _status(last)) is not None:
            pattern = entries[0].log if entries else ""
            error = _last_error(last)
            if first is last and error:
                pattern = error_pattern(error)
                kind += f", {_as_name(pattern)}"
                phrase += f" after it logged: {_message(error)}"
            elif first is last:
                output = last.printed.splitlines()[-MAX_LAST_LINES:]
                details += [f"last output: {_message(line.strip())}" for line in output]
            fault = next((kind for kind in _fault_kinds(last, evidence) if kind in FAULT_KINDS), "")
            entries.append(Expected(exit=status, log=pattern, fault=fault))
    if isinstance(first, Logged):
        kind = _as_name(first.panic)
        phrase = f"{phrase}{' after it ' * bool(phrase)}logged: {logged[0]}"
    finding = Finding(CHECK, Verdict.CRASH, f"{last.node} {phrase}", last.at_s, tuple(details), rule=kind)
    return with_suggestion(replace(finding, nodes=(last.node,)), evidence, *dict.fromkeys(entries))


def _last_error(exited: Exit) -> str:
    """Return the line of the process's last output that best explains its exit, or ""."""
    if _status(exited) == "hang":  # A process that still runs logs unrelated errors.
        return ""
    output = [line.strip() for line in exited.printed.splitlines()]
    errors = [line for line in output[-MAX_LAST_LINES:] if ERROR.search(_message(line))]
    errors += [line for line in output if CAUSE.match(_message(line))]
    return errors[-1] if errors else ""


def _as_name(pattern: str) -> str:
    return pattern.replace(".*", "#").replace("\\", "").strip()


def _message(line: str) -> str:
    return readable(line).partition("\n")[0][:300]


def _describe(exited: Exit) -> tuple[str, str]:
    """Return the kind of an exit, for its fingerprint, and its phrase."""
    if isinstance(exited, ShutDown) and exited.forced:
        return "hang at a stop", f"hung at a graceful stop, and was killed after {exited.at_s - exited.since_s:.0f} s"
    if (code := exited.exit_code) is None:
        return exited.printed.partition(",")[0], f"crashed: {exited.printed}"
    kind, how = SIGNALS.get(code, f"status {code}"), "died of" if code in SIGNALS else "exited with"
    kind += f" ({SIGNALS[128 - code]}, as a shell reports it)" if 128 - code in SIGNALS else ""
    kind += " at a graceful stop" * isinstance(exited, ShutDown)
    return kind, f"{how} {kind}"


def _with_repeats(first: Finding, *repeats: Finding) -> Finding:
    if not repeats:
        return first
    note = f"{counted(len(repeats), 'more time')}, last on {repeats[-1].nodes[0]} at {repeats[-1].at_s:.4f}"
    further = dict.fromkeys(line for repeat in repeats for line in repeat.details if line not in first.details)
    details = (*first.details, *list(further)[:MAX_DETAILS_OF_REPEATS])
    return replace(first, details=details, notes=(note, *first.notes))
