"""CRASH: a node exited by itself, hung during shutdown, or logged a panic or a sanitizer's report.

Every exit and every such line is in the timeline. Each is a crash unless `waivers` has an excuse for it.
"""

from dataclasses import replace
from typing import NamedTuple

from bench.checkers.logs import BUG_LINES, MAX_LAST_LINES, PROGRAMMING_ERROR, error_pattern, message_of
from bench.checkers.notes import aftermath_s, with_suggestion
from bench.checkers.waivers import (
    SHELL_OFFSET,
    SIGNALS,
    CrashEvent,
    exit_error,
    exit_status,
    has_served,
    recent_fault_kinds,
    waive,
)
from bench.core.analysis.periods import process_start_s
from bench.core.capabilities import NOT_LIVE
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.timeline import Exit, Logged, ShutDown, Started, Stopped
from bench.core.verdict import CheckResult, Verdict, passed
from faults.phrases import counted, times

CHECK = "no_node_crashes"
MAX_DETAILS_OF_REPEATS = 10
"""The limit on detail lines that repeats of a crash add to its result."""


class _Summary(NamedTuple):
    kind: str
    """The result's rule, which is the same whenever the crash repeats."""
    phrase: str
    """The reason, worded to follow the node's name."""
    details: tuple[str, ...] = ()
    pattern: str = ""
    """A regular expression for the line that names the crash, if there is one."""


def no_node_crashes(evidence: Evidence) -> list[CheckResult]:
    """Check that a node runs until it is stopped, or until its disk fails.

    Returns a result for each kind of crash, or else one that passes. The first lists the excused crashes in `waived`.
    """
    waived: list[str] = []
    found: dict[str, list[CheckResult]] = {}
    for panics, end in _incidents(evidence):
        panics.sort(key=lambda panic: not BUG_LINES.search(panic.line))  # The first one names the crash.
        waivers = _waivers(panics, end, evidence)
        waived += [waiver for waiver in dict.fromkeys(waivers.values()) if waiver]
        if unwaived := [record for record, waiver in waivers.items() if not waiver]:
            result = _crash(unwaived, evidence)
            found.setdefault(result.rule, []).append(result)
    results = [_with_repeats(*alike) for alike in found.values()]
    if not results:
        starts = len(list(evidence.records(Started)))
        reason = f"no unexpected exit or panic after {counted(starts, 'start')} of a node"
        results.append(passed(CHECK, starts, reason, "no node was started"))
    first, *others = results
    return [replace(first, waived=tuple(waived)), *others]


def is_crash(exited: Exit, evidence: Evidence) -> bool:
    """Return whether a node's exit counts as a crash: no waiver, such as an injected disk error, excuses it."""
    return any(not _waivers(panics, end, evidence)[exited] for panics, end in _incidents(evidence) if end == exited)


def _waivers(panics: list[Logged], end: Stopped | None, evidence: Evidence) -> dict[Logged | Exit, str]:
    """Map each panic, and `end` if it is an exit, to the waiver that excuses it, or to ""."""
    records: list[Logged | Exit] = list(panics)
    if isinstance(end, Exit):
        records.append(end)
    return {record: waive(CrashEvent(record, end, tuple(panics)), evidence) for record in records}


def _incidents(evidence: Evidence) -> list[tuple[list[Logged], Stopped | None]]:
    """Return (panics, end) for each exit, and each kill after a panic. A panic that was survived has the end None."""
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
    """Return whether the process that stopped at `end` logged the panic, and stopped serving soon after the panic."""
    if panic.node != end.node or process_start_s(panic, evidence) != process_start_s(end, evidence):
        return False
    return not has_served(end.node, panic.at_s + aftermath_s(evidence), end.at_s, evidence)


def _crash(events: list[Logged | Exit], evidence: Evidence) -> CheckResult:
    """Return the result for a panic, an exit, or panics and then an exit."""
    panics = [event for event in events if isinstance(event, Logged)]
    last = events[-1]
    exited = last if isinstance(last, Exit) else None
    if panics:
        summary = _summarize_panics(panics, exited)
    else:
        assert exited is not None
        summary = _summarize_exit(exited)
    entries = [Expected(log=panic.panic) for panic in panics]
    if exited is not None and exit_status(exited) is not None:
        fault = next((kind for kind in recent_fault_kinds(exited, evidence) if kind not in NOT_LIVE), "")
        entries.append(Expected(exit=exit_status(exited), log=summary.pattern, fault=fault))
    reason = f"{last.node} {summary.phrase}"
    result = CheckResult(
        CHECK, Verdict.CRASH, reason, last.at_s, summary.details, rule=summary.kind, nodes=(last.node,)
    )
    if PROGRAMMING_ERROR.search(reason):
        return result
    return with_suggestion(result, evidence, *dict.fromkeys(entries))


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
    if exit_status(exited) is None:  # The phrase already has the exception of a simulated node.
        return _Summary(kind, phrase)
    if error := exit_error(exited):
        pattern = error_pattern(error)
        phrase += f" after it logged: {message_of(error)}"
        return _Summary(f"{kind}, {_as_name(pattern)}", phrase, pattern=pattern)
    output = exited.printed.splitlines()[-MAX_LAST_LINES:]
    return _Summary(kind, phrase, tuple(f"last output: {message_of(line.strip())}" for line in output))


def _as_name(pattern: str) -> str:
    """Return a log pattern as plain text, with "#" for each wildcard."""
    return pattern.replace(".*", "#").replace("\\", "").strip()


def _describe(exited: Exit) -> tuple[str, str]:
    """Return a short name for the exit and a phrase for messages, such as ("SIGSEGV", "died of SIGSEGV")."""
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


def _with_repeats(first: CheckResult, *repeats: CheckResult) -> CheckResult:
    if not repeats:
        return first
    note = f"it recurred {times(len(repeats))}, last on {repeats[-1].nodes[0]} at {repeats[-1].at_s:.4f}"
    further = dict.fromkeys(line for repeat in repeats for line in repeat.details if line not in first.details)
    details = (*first.details, *list(further)[:MAX_DETAILS_OF_REPEATS])
    return replace(first, details=details, notes=(note, *first.notes))
