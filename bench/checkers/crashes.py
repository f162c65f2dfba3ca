"""CRASH: a node exited by itself, hung during shutdown, or logged a panic or a sanitizer's report.

Every exit and every such line is in the timeline. Each is a crash unless `waivers` has an excuse for it.
"""

import itertools
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from bench.checkers.logs import BUG_LINES, MAX_LAST_LINES, PROGRAMMING_ERROR, error_pattern, message_of, pattern_as_text
from bench.checkers.notes import recent_window_s, with_expected_advice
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
from bench.core.timeline import DiskFailed, Exit, Logged, ShutDown, Started, Stopped
from bench.core.verdict import CheckResult, Verdict, passed
from faults.phrases import counted, times

CHECK = "no_node_crashes"
MAX_DETAILS_OF_REPEATS = 10
BARE_EXIT = re.compile(r"hang at a stop|(SIG\w+|status -?\d+)( \(.*\))?( at a graceful stop)?")
"""The names that `_describe_exit` gives to the exit of a process."""


def no_node_crashes(evidence: Evidence) -> list[CheckResult]:
    """Check that a node runs until it is stopped, or until its disk fails.

    Returns a result for each kind of crash, or else one that passes. The first lists the excused crashes in `waived`.
    """
    found, waived = crashes_by_name(evidence)
    results = [_with_repeats(*alike) for alike in found.values()]
    if not results:
        starts = len(list(evidence.records(Started)))
        reason = f"no unexpected exit or panic after {counted(starts, 'start')} of a node"
        results.append(passed(CHECK, starts, reason, "no node was started"))
    first, *others = results
    return [replace(first, waived=tuple(waived)), *others]


def crashes_by_name(evidence: Evidence) -> tuple[dict[str, list[CheckResult]], list[str]]:
    """Return a result for every single crash, by its `rule`, and the waivers of those that are excused."""
    waived: list[str] = []
    found: dict[str, list[CheckResult]] = {}
    for incident in _incidents(evidence):
        waivers = {crash.record: waive(crash, evidence) for crash in incident}
        waived += [waiver for waiver in dict.fromkeys(waivers.values()) if waiver]
        if unwaived := [record for record, waiver in waivers.items() if not waiver]:
            result = _crash(unwaived, evidence)
            found.setdefault(result.rule, []).append(result)
    return found, waived


def is_crash(exited: Exit, evidence: Evidence) -> bool:
    """Return whether a node's exit counts as a crash: no waiver, such as an injected disk error, excuses it."""
    crashes = itertools.chain.from_iterable(_incidents(evidence))
    return any(crash.record == exited and not waive(crash, evidence) for crash in crashes)


def has_message(crash: CheckResult) -> bool:
    """Return whether the crash is named by a panic or an error of the node, and not only by its exit status."""
    return not BARE_EXIT.fullmatch(crash.rule)


def _incidents(evidence: Evidence) -> Iterator[list[CrashEvent]]:
    """Yield the panics and the exit that ended each process as a list, and each survived panic as its own list."""
    panics = [logged for logged in evidence.records(Logged) if logged.panic]
    window_s = recent_window_s(evidence)
    for end in evidence.records(Stopped):
        if isinstance(end, ShutDown) and end.is_clean:
            continue
        own = [panic for panic in panics if _belongs_to(panic, end, evidence)]
        # The process kept running after a panic that came long before its last one, so that is a crash of its own.
        own = [panic for panic in own if panic.at_s >= own[-1].at_s - window_s]
        panics = [panic for panic in panics if panic not in own]
        own.sort(key=lambda panic: not BUG_LINES.search(panic.line))  # The first one names the crash.
        records: Sequence[Logged | Exit] = [*own, end] if isinstance(end, Exit) else own
        yield [CrashEvent(record, end, tuple(own)) for record in records]
    for panic in panics:
        yield [CrashEvent(panic, None, (panic,))]


def _belongs_to(panic: Logged, end: Stopped, evidence: Evidence) -> bool:
    """Return whether the process that stopped at `end` logged the panic, and stopped serving soon after the panic."""
    if panic.node != end.node or process_start_s(panic, evidence) != process_start_s(end, evidence):
        return False
    return not has_served(end.node, panic.at_s + recent_window_s(evidence), end.at_s, evidence)


def _crash(events: list[Logged | Exit], evidence: Evidence) -> CheckResult:
    """Return the result for a panic, an exit, or panics and then an exit, with advice on declaring it `expected`."""
    panics = [event for event in events if isinstance(event, Logged)]
    last = events[-1]
    result = _exit_result(last) if isinstance(last, Exit) and not panics else _panic_result(panics, last)
    if PROGRAMMING_ERROR.search(result.reason):
        return result
    entries = [Expected(log=panic.panic) for panic in panics]
    if isinstance(last, Exit) and exit_status(last) is not None:
        pattern = panics[0].panic if panics else error_pattern(exit_error(last))
        entries.append(Expected(exit=exit_status(last), log=pattern, fault=_fault_before(last, evidence)))
    return with_expected_advice(result, evidence, *dict.fromkeys(entries))


def _fault_before(exited: Exit, evidence: Evidence) -> str:
    """Return the kind of the latest fault before an exit, or "". Prefer one that gave this process a disk error."""
    started_s = process_start_s(exited, evidence)
    errors = (error for error in evidence.records(DiskFailed) if error.node == exited.node)
    received = {error.kind for error in errors if started_s <= error.at_s <= exited.at_s}
    kinds = [kind for kind in recent_fault_kinds(exited, evidence) if kind not in NOT_LIVE]
    return min(kinds, key=lambda kind: kind not in received, default="")


def _panic_result(panics: list[Logged], last: Logged | Exit) -> CheckResult:
    first, *others = [message_of(panic.line) + panic.where for panic in panics]
    phrase = f"logged: {first}"
    if isinstance(last, Exit):
        _, how = _describe_exit(last)
        phrase = f"{how} after it {phrase}"
    details = tuple(f"logged: {message}" for message in others if message not in first)
    return _result(last, pattern_as_text(panics[0].panic), phrase, details)


def _exit_result(exited: Exit) -> CheckResult:
    name, phrase = _describe_exit(exited)
    if exit_status(exited) is None:  # The phrase already has the exception of a simulated node.
        return _result(exited, name, phrase)
    if error := exit_error(exited):
        phrase += f"; its last logged error: {message_of(error)}"
        return _result(exited, f"{name}, {pattern_as_text(error_pattern(error))}", phrase)
    output = exited.printed.splitlines()[-MAX_LAST_LINES:]
    details = [f"last output: {message_of(line.strip())}" for line in output]
    if details and exit_status(exited) != "hang":
        details.append("that output has no error message, and may be unrelated to the exit")
    return _result(exited, name, phrase, tuple(details))


def _result(last: Logged | Exit, name: str, phrase: str, details: tuple[str, ...] = ()) -> CheckResult:
    """Return a CRASH of the node of `last`. `name` is the same whenever the crash repeats, such as "SIGSEGV"."""
    return CheckResult(CHECK, Verdict.CRASH, f"{last.node} {phrase}", last.at_s, details, rule=name, nodes=(last.node,))


def _describe_exit(exited: Exit) -> tuple[str, str]:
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
