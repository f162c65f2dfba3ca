"""A run as plain text: findings, timeline and commands to reproduce it."""

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from rich.filesize import decimal

from bench import PROGRAM
from bench.by_hand.as_test import write_steps
from bench.checkers.fault_coverage import REAL_PARTITIONS
from bench.cluster.obligations import obligations
from bench.core import event_listing
from bench.core.case import Case
from bench.core.evidence import Evidence
from bench.core.periods import active_faults
from bench.core.phrases import counted, times
from bench.core.timeline import RoundEnded
from bench.core.verdict import (
    Finding,
    Verdict,
    Visibility,
    by_precedence,
    combined,
    distinct_violations,
    first_violation,
)
from bench.report.causes import Explanation, black_box_causes
from bench.report.log_excerpts import log_excerpts
from bench.rounds import ROUNDS
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import CASE, RunState, StoredRun
from bench.systems import BUILT_IN
from faults.phrases import listed

DEFAULT_PROFILE = "low-latency"
"""The default profile of `run`; suggested commands omit it."""
VISIBILITY_OPTIONS = {
    Visibility.WHITE_BOX: (),
    Visibility.TRACES: ("--live-faults",),
    Visibility.BLACK_BOX: ("--black-box",),
}
MAX_TIMELINE_LINES = 60
"""A longer timeline is cut to its first HEAD_LINES lines and its end."""
HEAD_LINES, ROUNDS_SHOWN = 10, 3


def explain(run: StoredRun, *, whole: bool = False) -> str:
    """Describe the run. With `whole`, add the checks that passed and the full timeline. Raises UserError."""
    stored, evidence, system = run.findings(), run.evidence(), system_of(run.manifest)
    shown = everything = stored.all if stored is not None else ()
    if not whole and combined(everything).exit_status:
        shown = tuple(notable(everything))
    title, first = f"{run.manifest.name}: {outcome(run)}", first_violation(everything)
    if system and first and first.at_s and not whole:
        events = black_box_causes(first, evidence, first.at_s).lines()
    else:
        events = event_listing.lines(evidence)
    sections = {
        title: findings(shown, evidence, system),
        "obligations since the last fault": _obligations(evidence) if whole else [],
        "timeline, in seconds from the start": events if whole else _shortened(events, run),
        **log_excerpts(run, evidence, first),
        "evidence": [str(run.folder), *([f"digest {run.manifest.digest}"] if run.manifest.digest else [])],
        "in a browser": [str(run.report)] if run.report.exists() else [],
        "to reproduce": [repeat] if (repeat := repeat_command(run)) else [],
    }
    rendered = (_section(heading, lines) for heading, lines in sections.items() if lines or heading == title)
    return "\n".join(rendered)


def _obligations(evidence: Evidence) -> list[str]:
    return [f"{row.state:12}{row.subject} {row.duty}: {row.detail}" for row in obligations(evidence)]


def notable(items: Sequence[Finding]) -> list[Finding]:
    """Return one finding for each event that went wrong, or else the findings that have the run's verdict."""
    return distinct_violations(items) or [it for it in items if it.verdict is combined(items)]


def system_of(manifest: Manifest) -> str:
    """Return the name and version of a third-party system, or "" for the bundled node."""
    return "" if manifest.plan.system == BUILT_IN else manifest.system_title


def log(run: StoredRun, evidence: Evidence, finding: Finding | None) -> list[str]:
    return [_section(heading, lines) for heading, lines in log_excerpts(run, evidence, finding).items()]


def header(manifest: Manifest) -> list[str]:
    """Return the run's name, cluster, date and machine as lines."""
    plan, machine = manifest.plan, manifest.machine
    spare = [node for node in plan.nodes if node not in plan.members]
    members = ", ".join(plan.members) + (f" (and {', '.join(spare)} to join)" if spare else "")
    kind = "cluster" if manifest.kind is RunKind.UP else str(manifest.kind)
    title = f"{kind} {manifest.name}{f' of {relative_path(Path(manifest.file))}' if manifest.file else ''}"
    duration = f", {manifest.seconds:.1f} s" if manifest.seconds is not None else ""
    seed = f"seed {plan.seed}" if manifest.world != "live" or plan.seed else ""
    details = [seed, f"profile {manifest.profile}" if manifest.profile else "", plan.system]
    details += [f"flaw {plan.flaw}" if plan.flaw else "", f"digest {manifest.digest}" if manifest.digest else ""]
    environment = f"Python {machine.python}, {machine.cpus} CPUs, {machine.platform}"
    return [
        f"{title}, {manifest.world}: {members}",
        f"  {'; '.join(filter(None, details))}",
        f"  {manifest.began:%Y-%m-%d %H:%M:%S} UTC{duration}; {environment}",
    ]


def faults(case: Case, failed: RoundEnded | None = None) -> str:
    """List the case's faults or rounds. A long list of rounds gives way to the one that has `failed`."""
    schedule, nodes = case.schedule, listed(case.plan.nodes)
    if case.steps:
        return _section(f"the steps, on {nodes}", write_steps(case.steps, len(case.plan.nodes)))
    if case.rounds:
        repeated = f", up to {case.repeat} times" * (case.repeat > 1)
        turns = case.rounds
        if failed and len(turns) > ROUNDS_SHOWN:
            turns, repeated = (failed.round,), f"{repeated}; the violation came from this one, or showed first in it"
        lines = (f"{it}: {ROUNDS[it.name].description}" if it.name in ROUNDS else str(it) for it in turns)
        return _section(f"{counted(len(case.rounds), 'round')} on {nodes}{repeated}", lines)
    if not schedule.faults:
        return f"no fault is needed: it fails as soon as the cluster of {nodes} starts"
    title = f"{counted(len(schedule.faults), 'fault')} in {schedule.length_s:g} s of {nodes}"
    return _section(title, map(str, schedule.faults))


def _section(heading: str, lines: Iterable[str]) -> str:
    return "\n".join([heading, *(f"  {line}" for line in lines)])


def outcome(run: StoredRun) -> str:
    """Return the verdict, or the reason why there is none."""
    match run.state:
        case RunState.RUNNING:
            return f"still running, in process {run.manifest.pid}"
        case RunState.ABORTED:
            return "aborted"
        case RunState.ENDED:
            return str(run.manifest.verdict or "ended, without a verdict")


def findings(items: Iterable[Finding], evidence: Evidence | None = None, system: str = "") -> list[str]:
    """Return the findings from worst to best, the events that were expected, and what was not tested."""
    # With the system's name in place of the checks', two proofs of one anomaly would read the same.
    ordered = {
        (it.reason if system and it.verdict.is_violation else id(it)): it for it in by_precedence(items)
    }.values()
    lines = [line for it in ordered if it.verdict is not Verdict.SKIPPED for line in finding(it, evidence, system)]
    lines += expected(Counter(rule for item in ordered for rule in item.expected))
    skipped = [item for item in ordered if item.verdict is Verdict.SKIPPED]
    gaps = [line for it in skipped for line in (f"  {it.check}: {it.reason}", *(f"    {more}" for more in it.details))]
    return [*lines, "not tested", *gaps] if gaps else lines


def expected(counts: Mapping[str, int]) -> list[str]:
    """Return a line for each rule that exits, log lines or outages have matched."""
    return [f"expected, {times(count)}: {rule}" for rule, count in counts.items()]


def finding(finding: Finding, evidence: Evidence | None = None, system: str = "") -> Iterator[str]:
    """Yield the finding and its details. A violation names a third-party `system` in place of its check.

    With `evidence`, add the faults that were active in the bundled node's cluster.
    """
    indent, system = " " * 8, system * finding.verdict.is_violation
    yield f"{finding.verdict:8}{system or finding.check}: {finding.reason}"
    if finding.verdict is Verdict.INVALID and finding.detected_by is not None and not system:
        yield f"{indent}detected by {finding.detected_by.description}"
    yield from (f"{indent}{line}" for line in finding.details)
    yield from (f"{indent}note: {line}" for line in (*finding.notes, *finding.advice))
    if system or evidence is None or finding.at_s is None or not finding.verdict.is_violation:
        return
    yield from (f"{indent}active fault: {line}" for line in active_faults(evidence, finding.at_s))


def repeat_command(run: StoredRun) -> str:
    """Return the command that repeats the run, or "" if there is none."""
    manifest = run.manifest
    match manifest.kind:
        case _ if manifest.command:
            # Quoted again, so that a forged manifest cannot add a second command.
            return shlex.join(["pytest", *shlex.split(manifest.command)[1:]])
        case RunKind.SCENARIO:
            name = (
                f"{relative_path(Path(manifest.file))}::{manifest.name}" if manifest.file is not None else manifest.name
            )
            options = [] if manifest.world == "live" else ["--world", manifest.world, "--seed", str(manifest.plan.seed)]
            options += ["--nodes", str(manifest.nodes)] if manifest.nodes is not None else []
            options += ["--profile", manifest.profile] if manifest.profile not in (None, DEFAULT_PROFILE) else []
            options += ["--limit", f"{manifest.limit_s:g}s"] if manifest.limit_s is not None else []
            options += ["--system", manifest.plan.system] if manifest.plan.system != BUILT_IN else []
            options += ["--patience", f"{patience:g}"] if (patience := manifest.plan.settings.patience) != 1 else []
            options += ["--disk", disk] if (disk := manifest.plan.settings.disk) else []
            options += ["--flaw", manifest.plan.flaw] if manifest.plan.flaw is not None else []
            return shlex.join([*PROGRAM.split(), "run", name, *options])
        case RunKind.UP if (run.folder / CASE).exists():
            return replay_command_for(run.folder / CASE, manifest)
        case RunKind.CASE:
            return replay_command_for(run.folder / CASE, manifest)
    return ""


def replay_command_for(file: Path, manifest: Manifest, *options: str) -> str:
    """Return the command that replays the case with the manifest's world, system and visibility."""
    options += ("--rounds", str(relative_path(Path(manifest.file)))) if manifest.file else ()
    return replay_command(file, manifest.visibility, *world_options(manifest.world, manifest.plan.system), *options)


def world_options(world: str, system: str) -> list[str]:
    """Return the options of `replay` and `shrink` that select this world and system."""
    return ["--system", system] if system != BUILT_IN else ["--world", "live"] if world == "live" else []


def replay_command(file: Path, visibility: Visibility, *options: str) -> str:
    return command("replay", file, *options, *VISIBILITY_OPTIONS[visibility] * ("--system" not in options))


def command(name: str, file: Path, *options: str) -> str:
    return shlex.join([*PROGRAM.split(), name, str(relative_path(file)), *options])


def relative_path(path: Path) -> Path:
    """Return the path relative to the working directory, if it is inside it."""
    here = Path.cwd()
    return path.relative_to(here) if path.is_relative_to(here) else path


def _shortened(lines: list[str], run: StoredRun) -> list[str]:
    omitted = len(lines) - MAX_TIMELINE_LINES
    if omitted <= 0:
        return lines
    more = f"{omitted} more; to see all: {PROGRAM} show {run.id}"
    return [*lines[:HEAD_LINES], f"      ...  {more}", *lines[-(MAX_TIMELINE_LINES - HEAD_LINES) :]]


def explanation(causes: Explanation) -> str:
    return "\n".join(["events leading to the violation, in seconds from the start", *causes.lines()])


def result_by_hand(run: StoredRun) -> list[str]:
    """Return the result of a cluster that has stopped, what was not checked, and how to keep its steps."""
    stored = run.findings()
    if stored is None or not stored.all:
        return [
            "not checked yet, because that would take a while; to check it and store the result:",
            f"  {PROGRAM} check {run.id}",
        ]
    if combined(stored.all) is Verdict.VALID:
        lines = ["VALID   no check found a violation in what has happened"]
    else:
        lines = findings(notable(stored.all), system=system_of(run.manifest))
    fallback = [found for found in stored.offline if found.check == REAL_PARTITIONS]
    lines += findings([*stored.online, *fallback])
    if (run.folder / CASE).exists():
        lines += ["to keep these steps as a test:", f"  {PROGRAM} show {run.id} --as-test > test_by_hand.py"]
    return lines


def storage_summary(run: StoredRun) -> str:
    """Return the last line of `up` and `down`."""
    return f"its run is kept in {run.folder} ({decimal(run.size_bytes)})"
