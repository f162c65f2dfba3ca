"""What came of a run, in words: the findings with what shows them, what happened when, and how to repeat it."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from pathlib import Path

from rich.filesize import decimal

from bench.core import timeline
from bench.core.evidence import Evidence
from bench.core.phrases import counted, listed, planned
from bench.core.schedule import Schedule
from bench.core.verdict import Finding, Verdict, Visibility
from bench.report.causes import Explanation
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import CASE, RunState, StoredRun
from bench.systems import OURS

PROGRAM = "python -m bench"
USUAL_PROFILE = "low-latency"
"""Of `run`, which need not be named to repeat one."""
VISIBILITY_OPTIONS = {
    Visibility.WHITE_BOX: (),
    Visibility.TRACES: ("--as-live",),
    Visibility.BLACK_BOX: ("--black-box",),
}
"""The options by which commands are told how far judges see."""
LOG_TAIL = 20
LONGEST = 60
"""So many lines of what happened are told, if not all are asked for: the last of them, and the first."""
FIRST = 10


def explain(run: StoredRun, *, whole: bool = False) -> str:
    """All that a reader needs before opening the folder; with `whole`, everything that happened. Raises UserError."""
    said, evidence = run.findings(), run.evidence()
    happened = timeline.lines(evidence)
    title = f"{run.manifest.name}: {outcome(run)}"
    sections = {
        title: findings(said.all if said is not None else (), evidence),
        "what happened, in seconds from the beginning": happened if whole else _shortened(happened, run),
        "the end of the log": run.log_tail(LOG_TAIL),
        "evidence": [str(run.folder), *([f"digest {run.manifest.digest}"] if run.manifest.digest else [])],
        "in a browser": [str(run.report)] if run.report.exists() else [],
        "once more": list(repeat_commands(run)),
    }
    told = (_section(about, lines) for about, lines in sections.items() if lines or about == title)
    return "\n".join(told)


def header(manifest: Manifest) -> list[str]:
    """What was run, on which cluster, when, and with what."""
    plan, machine = manifest.plan, manifest.machine
    spare = [node for node in plan.nodes if node not in plan.members]
    members = ", ".join(plan.members) + (f" (and {', '.join(spare)} to join)" if spare else "")
    what = "cluster" if manifest.kind is RunKind.UP else str(manifest.kind)
    of = f"{what} {manifest.name}{f' of {relative_path(Path(manifest.file))}' if manifest.file else ''}"
    took = f", {manifest.seconds:.1f} s" if manifest.seconds is not None else ""
    seed = f"seed {plan.seed}" if manifest.world != "live" or plan.seed else ""
    details = [seed, f"profile {manifest.profile}" if manifest.profile else "", plan.system]
    details += [f"flaw {plan.flaw}" if plan.flaw else "", f"digest {manifest.digest}" if manifest.digest else ""]
    made_on = f"Python {machine.python}, {machine.cpus} CPUs, {machine.platform}"
    return [
        f"{of}, {manifest.world}: {members}",
        f"  {'; '.join(filter(None, details))}",
        f"  {manifest.began:%Y-%m-%d %H:%M:%S} UTC{took}; {made_on}",
    ]


def faults(schedule: Schedule) -> str:
    """What a case does to its nodes, fault by fault."""
    nodes = listed(schedule.nodes)
    if not schedule.faults:
        return f"no fault is needed: it fails as soon as the cluster of {nodes} starts"
    of = f"{counted(len(schedule.faults), 'fault')} in {schedule.length_s:g} s of {nodes}"
    return _section(of, map(planned, schedule.faults))


def _section(about: str, lines: Iterable[str]) -> str:
    return "\n".join([about, *(f"  {line}" for line in lines)])


def outcome(run: StoredRun) -> str:
    """The verdict, or why there is none."""
    match run.state:
        case RunState.RUNNING:
            return f"still going on, in process {run.manifest.pid}"
        case RunState.ABORTED:
            return "it did not end"
        case RunState.ENDED:
            return str(run.manifest.verdict or "ended, without a verdict")


def findings(found: Iterable[Finding], evidence: Evidence | None = None) -> list[str]:
    """Each in its lines."""
    return [line for one in found for line in finding(one, evidence)]


def finding(finding: Finding, evidence: Evidence | None = None) -> Iterator[str]:
    """What was found, and in further lines what shows it. With the evidence, also which faults were in force when a
    promise was seen to be broken."""
    yield f"{finding.verdict:8}{finding.check}: {finding.reason}"
    below = " " * 8
    if finding.verdict is Verdict.INVALID and finding.detected_by is not None:
        yield f"{below}seen from {finding.detected_by.description}"
    yield from (f"{below}{line}" for line in finding.details)
    if evidence is None or finding.at_s is None or finding.verdict is not Verdict.INVALID:
        return
    yield from (f"{below}in force then: {line}" for line in timeline.active_faults(evidence, finding.at_s))


def repeat_commands(run: StoredRun) -> Iterator[str]:
    """The command that repeats it, if one does."""
    manifest = run.manifest
    world = [] if manifest.world == "live" else ["--world", manifest.world]
    match manifest.kind:
        case RunKind.SCENARIO:
            name = (
                f"{relative_path(Path(manifest.file))}::{manifest.name}" if manifest.file is not None else manifest.name
            )
            options = [*world, *([] if manifest.world == "live" else ["--seed", str(manifest.plan.seed)])]
            options += ["--nodes", str(manifest.nodes)] if manifest.nodes is not None else []
            options += ["--profile", manifest.profile] if manifest.profile not in (None, USUAL_PROFILE) else []
            options += ["--limit", f"{manifest.limit_s:g}s"] if manifest.limit_s is not None else []
            options += ["--system", manifest.plan.system] if manifest.plan.system != OURS else []
            options += ["--flaw", manifest.plan.flaw] if manifest.plan.flaw is not None else []
            yield shlex.join([*PROGRAM.split(), "run", name, *options])
        case RunKind.CASE:
            yield replay_command_for(run.folder / CASE, manifest)


def replay_command_for(file: Path, manifest: Manifest) -> str:
    """The command that plays this case as it was played in that run."""
    live = ["--world", "live"] if manifest.world == "live" else []
    return replay_command(file, manifest.visibility, *live)


def replay_command(file: Path, visibility: Visibility, *options: str) -> str:
    """The command that plays this case, judged as far as that."""
    return command("replay", file, *options, *VISIBILITY_OPTIONS[visibility])


def command(name: str, file: Path, *options: str) -> str:
    """As it is typed."""
    return shlex.join([*PROGRAM.split(), name, str(relative_path(file)), *options])


def relative_path(path: Path) -> Path:
    """As seen from here, if it lies below."""
    here = Path.cwd()
    return path.relative_to(here) if path.is_relative_to(here) else path


def _shortened(lines: list[str], run: StoredRun) -> list[str]:
    left_out = len(lines) - LONGEST
    if left_out <= 0:
        return lines
    more = f"{left_out} more; all of it: {PROGRAM} show {run.id}"
    return [*lines[:FIRST], f"      ...  {more}", *lines[-(LONGEST - FIRST) :]]


def explanation(story: Explanation) -> str:
    """Return the events that led to a violation."""
    return "\n".join(["how it came to that, in seconds from the beginning", *story.lines()])


def storage_summary(run: StoredRun) -> str:
    """Return the last line of `up` and `down`."""
    return f"its run is kept in {run.folder} ({decimal(run.size_bytes)})"
