"""A run as plain text: results, timeline and commands to reproduce it."""

import math
import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from bench import FUZZER, PROGRAM, option_name
from bench.checkers.fault_coverage import REAL_PARTITIONS
from bench.checkers.logs import VOLATILE
from bench.checkers.outages import views
from bench.checkers.outages.followers import followers_serve
from bench.checkers.waivers import LAST_ERROR
from bench.core.analysis.membership import Membership
from bench.core.analysis.periods import active_faults, down_periods, fault_periods
from bench.core.case import Case, Rounds
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome
from bench.core.schedule import Schedule
from bench.core.steps import Spawn, Steps
from bench.core.text import event_listing
from bench.core.text.events import EventKind
from bench.core.timeline import ApplicationStopped, RoundEnded, Signalled, ViewsPolled
from bench.core.verdict import (
    CheckResult,
    Remedy,
    Verdict,
    Visibility,
    by_precedence,
    combined,
    count_waivers,
    distinct_violations,
    first_violation,
)
from bench.replays.failed_test import parse_command, replay_arguments
from bench.report.causes import black_box_causes
from bench.report.logs.excerpts import log_excerpts
from bench.report.stacks import MAX_STACKS, stuck_nodes
from bench.report.timeline.link_lanes import link_clues
from bench.runs.manifest import Manifest, RunKind
from bench.runs.specs import LEFT_OUT
from bench.runs.store import CASE, RunState, StoredRun
from bench.scenarios.rounds import ROUNDS
from bench.scenarios.steps.codegen import write_steps
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from bench.verdicts.checklist import ChecklistRow, CheckState, recovery_checks
from bench.verdicts.revision import NO_DATA
from faults.phrases import listed, times

RECENT_S = 1.0
"""Requests within this time of each other show the cluster in the same state."""
MAX_TIMELINE_LINES = 60
"""A longer timeline is cut to its first HEAD_LINES lines and its end."""
HEAD_LINES = 10
REMEDIES = {
    Remedy.TIMEOUT_SCALE: "raise {} only if the system is meant to be that slow",
    Remedy.DIAGNOSE: "to see whether a longer wait or a restart helps, replay the run with {}",
    Remedy.BACKEND: "to run on real processes, add {} live",
    Remedy.WORKLOAD: "to check that workload in full, pick it with {}",
}
NO_VIOLATION = "no violation found"


def explain(run: StoredRun, *, whole: bool = False) -> str:
    """Describe the run, its failure first. Raises UserError if its files cannot be read.

    `whole` adds the other checks and the full timeline.
    """
    stored = run.results()
    evidence = run.evidence()
    system = system_of(run.manifest)
    everything = stored.all if stored is not None else ()
    has_failed = combined(everything).exit_status != 0
    shown = notable(everything) if has_failed else everything
    others = [item for item in applicable(everything) if item not in shown]
    first = first_violation(everything)
    if system and first and first.at_s and not whole:
        events = black_box_causes(first, evidence, first.at_s).shortened(MAX_TIMELINE_LINES).lines()
    elif whole:
        events = event_listing.lines(evidence)
    else:
        events = _shortened(event_listing.lines(evidence), run)
    location = [str(run.folder)]
    if run.manifest.digest:
        location.append(f"digest {run.manifest.digest}")
    repeat = repeat_command(run)
    checklist = applicable_recovery_checks(evidence, everything) if whole else []
    details = {
        **(log_excerpts(run, evidence, first) if has_failed or stored is None else {}),
        **link_clues(notable(everything), evidence),
        **stuck_nodes(notable(everything), evidence, None if whole else MAX_STACKS),
        "other checks": results(others, evidence, system) if whole else [],
        "recovery checks since the last fault": [
            f"{row.state:13}{row.subject} {row.check}: {row.detail}" for row in checklist
        ],
        "timeline, in seconds from the start": events,
    }
    paths = {
        "run": header(run.manifest) if whole else [],
        "evidence": location,
        "all logs": [f"{PROGRAM} logs --run {run.argument}"] if whole else [],
        "in a browser": [str(run.report)] if run.report.exists() else [],
        "to reproduce": [repeat] if repeat else [],
    }
    rendered = [_section(f"{run.manifest.name}: {outcome(run)}", results(shown, evidence, system))]
    rendered += sections(details)
    rendered += advice(shown)
    rendered += sections(paths)
    return "\n".join(rendered)


def notable(items: Sequence[CheckResult]) -> list[CheckResult]:
    """Return the distinct violations or, if there are none, the results with the worst verdict."""
    verdict = combined(items)
    return distinct_violations(items) or [item for item in by_precedence(items) if item.verdict is verdict]


def applicable(items: Sequence[CheckResult]) -> list[CheckResult]:
    """Return the results to display: all of them or, if there is a violation, all but the inapplicable checks."""
    if first_violation(items) is None:
        return list(items)
    return [item for item in items if item.verdict is not Verdict.SKIPPED or item.rule == LEFT_OUT]


def applicable_recovery_checks(evidence: Evidence, items: Sequence[CheckResult]) -> list[ChecklistRow]:
    """Return the recovery checklist to show. After a violation, leave out the checks that do not apply."""
    rows = recovery_checks(evidence)
    if first_violation(items) is None:
        return rows
    return [row for row in rows if row.state is not CheckState.SKIPPED]


def system_of(manifest: Manifest) -> str:
    """Return the name and version of a third-party system, or "" for the bundled node."""
    return manifest.system_title if manifest.system.is_third_party else ""


def header(manifest: Manifest) -> list[str]:
    plan = manifest.plan
    kind = "cluster" if manifest.kind is RunKind.UP else str(manifest.kind)
    title = f"{kind} {manifest.name}"
    if manifest.file:
        title += f" of {relative_path(Path(manifest.file))}"
    members = ", ".join(plan.members)
    if plan.spares:
        members += f" (and {', '.join(plan.spares)} to join)"
    details = [
        f"seed {plan.seed}" if manifest.backend != "live" or plan.seed else "",
        f"profile {manifest.profile}" if manifest.profile else "",
        plan.system,
        f"seeded bug {plan.seeded_bug}" if plan.seeded_bug else "",
        f"digest {manifest.digest}" if manifest.digest else "",
    ]
    duration = f", {manifest.seconds:.1f} s" if manifest.seconds is not None else ""
    machine = manifest.machine
    environment = f"Python {machine.python}, {machine.cpus} CPUs, {machine.platform}"
    return [
        f"{title}, {manifest.backend}: {members}",
        f"  {'; '.join(filter(None, details))}",
        f"  {manifest.began:%Y-%m-%d %H:%M:%S} UTC{duration}; {environment}",
    ]


def faults(case: Case, failed: RoundEnded | None = None, executed: Iterable[RoundEnded] = ()) -> str:
    """Return a heading and the case's steps, faults or rounds. Given the round that `failed`, list only that round.

    The `executed` rounds say which steps of sweeps were reached.
    """
    nodes = listed(case.plan.nodes)
    match case.body:
        case Steps(steps=steps):
            return _section(f"the steps, on {nodes}", write_steps(steps, len(case.plan.nodes)))
        case Rounds() as rounds:
            return _rounds(rounds, failed, executed)
        case Schedule(faults=()):
            return f"no fault is needed: it fails as soon as the cluster of {nodes} starts"
        case schedule:
            return _section(f"the schedule, {schedule.length_s:g} s on {nodes}", map(str, schedule.faults))


def _rounds(body: Rounds, failed: RoundEnded | None, executed: Iterable[RoundEnded]) -> str:
    title = f"{body.size} on {listed(body.names.nodes)}"
    if body.repeat > 1:
        title += f", up to {body.repeat} times"
    if body.left_out:
        title += f", without {listed(body.left_out, 'or')}"
    shown = body.rounds
    if failed and (len(shown) > 1 or (failed.step and failed.round not in shown)):
        shown = (failed.round,)
        title += "; the round below caused the violation, or first exposed it"
    steps = {ended.round: ended.step for ended in (*executed, failed) if ended}
    lines = []
    for planned in shown:
        if planned.name in ROUNDS:
            lines.append(f"{planned}: {steps.get(planned) or ROUNDS[planned.name].describe(planned.point)}")
        else:
            lines.append(str(planned))
    return _section(title, lines)


def _section(heading: str, lines: Iterable[str]) -> str:
    return "\n".join([heading, *(f"  {line}" for line in lines)])


def sections(content: Mapping[str, list[str]]) -> list[str]:
    """Return each heading that has lines, with its lines indented below it."""
    return [_section(heading, lines) for heading, lines in content.items() if lines]


def outcome(run: StoredRun) -> str:
    """Return the run's verdict as text, or the reason why it has none, such as "aborted"."""
    match run.state:
        case RunState.RUNNING:
            return f"still running, in process {run.manifest.pid}"
        case RunState.ABORTED:
            return "aborted"
        case RunState.ENDED:
            return verdict_text(run, run.manifest.verdict) if run.manifest.verdict else "ended, without a verdict"


def verdict_text(run: StoredRun, verdict: Verdict) -> str:
    """Return the verdict's name. An interactive run has no recovery phase, so it is never called VALID."""
    return NO_VIOLATION if verdict is Verdict.VALID and run.manifest.kind is RunKind.UP else str(verdict)


def service_warnings(evidence: Evidence) -> Iterator[str]:
    """Yield a line for each member that did not respond to its last poll, or whose last requests have failed."""
    end_s = evidence.end_s
    polls = [polled for polled in evidence.records(ViewsPolled) if polled.at_s <= end_s]
    down = {period.target for period in down_periods(evidence) if period.overlaps(end_s, end_s)}
    completed = [op for op in evidence.history if op.completed_s <= end_s and op.request.access is not Access.ADMIN]
    for node in Membership.of(evidence).with_clients:
        if node in down:
            yield f"warning: {node} is down"
            continue
        if polls and all(view.node != node for view in polls[-1].views):
            yield f"warning: {node} is not responding"
        for last in {op.request.access: op for op in completed if op.node == node}.values():
            if _is_still_failing(last, completed, evidence):
                when = f"{end_s - last.completed_s:.1f} s before the end"
                yield f"warning: the last {last.request.function} on {node} failed, {when} ({last.reason})"


def _is_still_failing(last: Operation, completed: Sequence[Operation], evidence: Evidence) -> bool:
    """Return whether a node's last read or write has failed, and no other request shows that to be past or normal."""
    if last.is_final or last.response.redirect_to:
        return False
    latest = {op.node: op for op in completed if op.request.access is last.request.access}.values()
    served_s = max((op.completed_s for op in latest if op.ok), default=-math.inf)
    *_, newest = (op for op in completed if op.node == last.node)
    has_served_since = newest is not last and not _is_still_failing(newest, completed, evidence)
    if has_served_since:
        faults = (period for period in fault_periods(evidence.timeline) if period.until_s < newest.invoked_s)
        if any(period.overlaps(last.invoked_s, last.completed_s) for period in faults):
            return False
        if last.completed_s < served_s - RECENT_S:
            return False
    is_refusal = last.outcome is Outcome.FAILED and last.completed_s - last.invoked_s < RECENT_S
    others_serve = served_s > last.invoked_s - RECENT_S
    return not (is_refusal and others_serve) or followers_serve(last, evidence, evidence.end_s)


def results(items: Iterable[CheckResult], evidence: Evidence | None = None, system: str = "") -> list[str]:
    """Format check results as lines, worst first, followed by the applied waivers and the skipped checks."""
    ordered = by_precedence(items)
    lines: list[str] = []
    skipped = []
    for item in _without_repeats(ordered, system):
        if item.verdict is Verdict.SKIPPED:
            skipped.append(f"  {item.check}: {item.reason}")
            skipped += [f"    {line}" for line in item.details]
        else:
            lines += result(item, evidence, system)
    lines += waivers(count_waivers(ordered))
    if skipped:
        lines += ["skipped", *skipped]
    return lines


def _without_repeats(items: Iterable[CheckResult], system: str) -> list[CheckResult]:
    """Keep one violation per reason if `system` is set. Its name replaces the check's, so they would print alike."""
    distinct: dict[str | int, CheckResult] = {}
    for item in items:
        key = item.reason if system and item.verdict.is_violation else id(item)
        distinct[key] = item
    return list(distinct.values())


def waivers(counts: Mapping[str, int]) -> list[str]:
    """Return a line for each waiver. Those that quote the same error at different times share the first one's line."""
    examples: dict[str, str] = {}
    totals = Counter[str]()
    for waiver, count in counts.items():
        excuse, _, error = waiver.partition(LAST_ERROR)
        example = examples.setdefault(excuse + VOLATILE.sub("#", error), waiver)
        totals[example] += count
    return [f"waived (not a failure), {times(count)}: {waiver}" for waiver, count in totals.items()]


def result(result: CheckResult, evidence: Evidence | None = None, system: str = "") -> Iterator[str]:
    """Yield the display lines of a check result.

    If `system` names a third-party system, a violation is headed by that name instead of the check's. Otherwise, the
    faults that were active at a violation are listed, provided that `evidence` is given.
    """
    indent = " " * 8
    if not result.verdict.is_violation:
        system = ""
    yield f"{result.verdict:8}{system or result.check}: {result.reason}"
    if result.verdict is Verdict.INVALID and result.detected_by is not None and not system:
        yield f"{indent}detected by {result.detected_by.description}"
    yield from (f"{indent}{line}" for line in result.details)
    yield from (f"{indent}note: {line}" for line in result.notes)
    if system or evidence is None or result.at_s is None or not result.verdict.is_violation:
        return
    yield from (f"{indent}active fault: {line}" for line in active_faults(evidence, result.at_s))


def with_events(violation: CheckResult, evidence: Evidence) -> CheckResult:
    """Return the violation with its faults and operations among its details, for an output without a timeline."""
    at_s = evidence.end_s if violation.at_s is None else violation.at_s
    explanation = black_box_causes(violation, evidence, at_s).shortened(rows=0)
    events = [event for event in explanation.events if event.is_essential]
    if violation.details:  # They already describe the operations.
        events = [event for event in events if event.kind is not EventKind.RESPONSE]
    if not events:
        return violation
    lines = replace(explanation, events=tuple(events)).lines()
    return replace(violation, details=(*violation.details, "events before it:", *(f" {line}" for line in lines)))


def advice(items: Iterable[CheckResult]) -> list[str]:
    """Return the results' distinct advice lines. Print them after the evidence: following advice can hide a bug."""
    return list(dict.fromkeys(f"advice: {line}" for item in items for line in advice_of(item)))


def advice_of(result: CheckResult) -> tuple[str, ...]:
    """Return the next steps after this result, with the options of the program that the user is running."""
    remedies = (REMEDIES[remedy].format(option_name(remedy)) for remedy in result.remedies)
    return (*remedies, *result.advice)


def reason_and_advice(result: CheckResult) -> str:
    """Return the result as one line, for a message that has no report below it."""
    return "; ".join((result.reason, *advice_of(result)))


def repeat_command(run: StoredRun) -> str:
    """Return the command that repeats the run, or "" if there is none."""
    manifest = run.manifest
    has_failed = manifest.verdict is not None and manifest.verdict.is_failure
    match manifest.kind:
        case RunKind.TEST if manifest.command and has_failed and not manifest.is_export:
            return pytest_replay_command(run)
        case RunKind.TEST | RunKind.CASE if manifest.command:
            return str(parse_command(manifest.command))  # A forged manifest cannot add a command or an option.
        case RunKind.CHECKUP:
            return shlex.join([*PROGRAM.split(), "doctor", "--system", manifest.plan.system])
        case RunKind.UP if case := run.case():
            if case.applications:  # A replay starts no command.
                return command("show", run.folder, "--as-test")
            return replay_command_for(run.folder / CASE, manifest)
        case RunKind.CASE:
            return replay_command_for(run.folder / CASE, manifest)
    return ""


def pytest_replay_command(run: StoredRun, test: str = "") -> str:
    """Return the command that repeats a failed test until it has reproduced. `test` selects one of a shared cluster."""
    return shlex.join(replay_arguments(run, relative_path(run.folder), test))


def replay_command_for(file: Path, manifest: Manifest) -> str:
    """Return the shell command that replays the test case in `file` with the options of the run in `manifest`."""
    if manifest.has_invariants:
        return f"{FUZZER} {shlex.quote(str(relative_path(file)))}"
    return replay_command(file, manifest.backend, manifest.system, manifest.visibility, _round_file(manifest))


def shrink_command_for(file: Path, manifest: Manifest) -> str:
    """Return the shell command that minimizes the failing case in `file`, on the system of the run in `manifest`."""
    return command("shrink", file, *_case_options(manifest.system, manifest.visibility, _round_file(manifest)))


def shrink_line(file: Path, system: SystemSpec, visibility: Visibility, round_file: Path | None) -> str:
    """Return a hint with the command that measures how often the case in `file` fails."""
    shrink = command("shrink", file, *_case_options(system, visibility, round_file))
    return f"to confirm a fix later, run this before you change the code: {shrink}"


def replay_command(
    file: Path, backend: str, system: SystemSpec, visibility: Visibility, round_file: Path | None
) -> str:
    """Return the shell command that replays the case in `file`. `round_file` defines the user's own rounds."""
    options = ["--backend", "live"] if backend == "live" and system == DEFAULT_SYSTEM else []
    return command("replay", file, *options, *_case_options(system, visibility, round_file))


def _round_file(manifest: Manifest) -> Path | None:
    return relative_path(Path(manifest.file)) if manifest.file else None


def _case_options(system: SystemSpec, visibility: Visibility, round_file: Path | None) -> list[str]:
    options = [] if system == DEFAULT_SYSTEM else ["--system", str(system)]
    if round_file:
        options += ["--rounds", str(round_file)]
    if visibility is Visibility.BLACK_BOX and system == DEFAULT_SYSTEM:  # Other systems have only this visibility.
        options.append("--black-box")
    return options


def command(name: str, file: Path, *options: str) -> str:
    return shlex.join([*PROGRAM.split(), name, str(relative_path(file)), *options])


def as_test_line(source: str) -> str:
    """Return a hint with the command that generates a pytest file from `source`, a run ID or a case file's path."""
    return f"as a test: {PROGRAM} show {shlex.quote(source)} --as-test > test_finding.py"


def relative_path(path: Path) -> Path:
    """Return the path relative to the working directory, if it is inside it."""
    here = Path.cwd()
    return path.relative_to(here) if path.is_relative_to(here) else path


def _shortened(lines: list[str], run: StoredRun) -> list[str]:
    omitted = len(lines) - MAX_TIMELINE_LINES
    if omitted <= 0:
        return lines
    more = f"{omitted} more; to see all: {PROGRAM} show {run.argument}"
    return [*lines[:HEAD_LINES], f"      ...  {more}", *lines[HEAD_LINES + omitted :]]


def interactive_result(run: StoredRun) -> list[str]:
    """Return the lines printed after an interactive run: verdict, skipped checks, and how to save it as a test."""
    stored = run.results()
    if stored is None or not stored.all:
        return [
            "not checked yet, because the run is large and was interrupted; to check it and store the result:",
            f"  {PROGRAM} check {run.id}",
        ]
    evidence = run.evidence()
    if combined(stored.all) is Verdict.VALID:
        lines = [NO_VIOLATION]
    else:
        violations = [with_events(found, evidence) for found in distinct_violations(stored.all)]
        lines = results(violations or notable(stored.all), system=system_of(run.manifest))
    if first_violation(stored.all) is None:
        lines += service_warnings(evidence)
    skipped = [found for found in stored.offline if found.verdict is Verdict.SKIPPED]
    worth_a_line = [found for found in skipped if found.check in (REAL_PARTITIONS, views.CHECK, NO_DATA.check)]
    skipped_items = [found for found in stored.online if found.verdict is Verdict.SKIPPED]
    lines += results([*skipped_items, *worth_a_line])
    lines += _interactive_notes(run, evidence)
    if case := run.case():
        if case.violation and not case.applications:
            lines.append(shrink_line(run.folder / CASE, run.manifest.system, run.manifest.visibility, None))
        lines += ["to keep these steps as a test:", f"  {PROGRAM} show {run.id} --as-test > test_interactive.py"]
    return lines


def _interactive_notes(run: StoredRun, evidence: Evidence) -> Iterator[str]:
    """Yield a note for each signal that the bench did not send, and for each background application that failed."""
    case = run.case()
    if case is None:
        return
    awaited = {step.name for step in case.body.entries if isinstance(step, Spawn) and step.waits}
    for signalled in evidence.records(Signalled):
        yield f"note: {signalled.node} {signalled.phrase} at {signalled.at_s:.1f} s, which counts as one of your steps"
    failures = {stop.node: stop for stop in evidence.records(ApplicationStopped) if stop.by_itself and stop.exit_code}
    for name, stop in failures.items():
        if name not in awaited:
            yield f"note: {name} {stop.phrase} at {stop.at_s:.1f} s, which fails a test"


def storage_summary(run: StoredRun) -> str:
    from rich.filesize import decimal  # The pytest plugin uses this module, and needs no rich.

    return f"the run is stored in {run.folder} ({decimal(run.size_bytes)})"
