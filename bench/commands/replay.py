"""The `replay` command: reruns a case, live or simulated."""

import json
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.ci_output import JunitCase, as_json, junit_option, writing_junit
from bench.commands.options import (
    case_options,
    disk_option,
    json_option,
    patience_option,
    refuse,
    runs_folder,
    runs_path,
    world_for,
)
from bench.commands.output import console, print_lines, write_report
from bench.commands.prerequisites import fetch_programs
from bench.core.case import Case
from bench.core.periods import round_of, shows_in_ending
from bench.core.phrases import counted
from bench.core.verdict import Verdict, Visibility, worst
from bench.report import terminal
from bench.report.run_view import view_of
from bench.runs import case_file
from bench.runs.runner import LEFT_OUT, Run, run_scenario
from bench.runs.scenario_files import select_scenarios
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from bench.search.trial import Trial
from bench.search.worlds import Live, Simulated, World
from faults.disk.data_loss import DiskModel
from faults.errors import UserError

round_file_option = click.option(
    "--rounds", "round_file", metavar="FILE.py", help="Your own rounds, if the case has any."
)


@click.command("replay", epilog=f"Example: {PROGRAM} replay case.json --world live --tries 10")
@click.argument("source", metavar="CASE|RUN|BUG")
@case_options
@patience_option
@disk_option
@click.option("--tries", type=click.IntRange(1), default=1, help="Live only: run it N times and count failures.")
@click.option("--repeat", type=click.IntRange(1, 100), help="Play the rounds or the schedule up to N times in a run.")
@round_file_option
@json_option
@junit_option
def replay_command(
    source: str,
    world: str | None,
    system: str | None,
    patience: float | None,
    disk: DiskModel | None,
    visibility: Visibility | None,
    tries: int,
    repeat: int | None,
    round_file: str | None,
    jobs: int | None,
    wants_json: bool,
    junit: Path | None,
) -> None:
    """Run a case again, check it, and explain a violation.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`. A simulated run is deterministic. A live run
    skips and lists the faults that it does not support. A case of your own system needs --system.

    BUG is a third-party bug from `bugs`. It runs live on the affected version, and then on the fixed one, if any.
    """
    bug, out = THIRD_PARTY_BUGS.get(source), console(stderr=wants_json)
    if tries == 1:
        refuse("is for several runs; add --tries", "--jobs")

    def play(version: str | None) -> Iterator[Run]:
        if bug and bug.file.suffix == ".py":
            return _try_scenario(bug.file, world, version or bug.affected, tries, patience=patience, disk=disk)
        case, name, stored_visibility = find_case(str(bug.file) if bug else source, version, round_file)
        if bug:
            name = source
        case = case.with_patience(patience).with_disk(disk).repeated(repeat or case.repeat)
        chosen = world or ("live" if case.steps else None)
        prepared = prepare_world(chosen, case.system, name, visibility or stored_visibility, jobs, round_file)
        return _try_case(out, prepared, case, tries)

    versions = [system] if system or not bug else [it for it in (bug.affected, bug.fixed) if it]
    done: dict[str | None, list[Run]] = {version: [] for version in versions}
    with writing_junit(junit, "replay", lambda: _junit_cases(done)):
        try:
            for version, runs in done.items():
                runs.extend(play(version))
                if not wants_json and (shown := min(runs, key=lambda run: run.verdict.rank)).folder.exists():
                    print_run(out, shown, shown.stored.case())
        finally:
            for version, runs in done.items() if bug or tries > 1 else ():
                for verdict, count in Counter(run.verdict for run in runs).items():
                    print_lines(out, f"{count} of {len(runs)} {verdict}{f' on {version}' if bug else ''}")
            if wants_json:
                results = [{**_as_json(runs), "system": version} for version, runs in done.items()]
                click.echo(json.dumps(results if bug else _as_json(done[system]), indent=2))
    verdict = worst(run.verdict for runs in done.values() for run in runs)
    # A case that was skipped says nothing about its bug, which `git bisect` must not take for a pass.
    sys.exit((Verdict.UNKNOWN if verdict is Verdict.SKIPPED else verdict).exit_status)


def _try_case(out: Console, world: World, case: Case, tries: int) -> Iterator[Run]:
    if tries == 1:
        with out.status("running"):
            run = world.record(case)
        write_report(run.folder)
        yield run
    elif world.IS_DETERMINISTIC:
        raise UserError("--tries is for --world live: simulated runs are deterministic")
    else:
        with world.workers() as workers:
            yield from (trial.run for trial in follow(out, workers.map(world.run, [case] * tries)) if trial.run)


def _try_scenario(file: Path, world: str | None, system: str, tries: int, **options: Any) -> Iterator[Run]:
    refuse("is not for a scenario; leave it out", "--repeat", "--jobs", "--rounds", "--black-box", "--live-faults")
    prepared = prepare_world(world, system, file.parent.name, Visibility.WHITE_BOX, None)
    for scenario in select_scenarios([str(file)]) * tries:
        with console(stderr=True).status(f"running on {system}"):
            run = run_scenario(scenario, runs=prepared.runs, world=prepared.NAME, system=system, **options)
        write_report(run.folder)
        yield run


def _as_json(runs: list[Run]) -> dict[str, object]:
    result = as_json(min(runs, key=lambda run: run.verdict.rank)) if runs else {"verdict": Verdict.UNKNOWN}
    return {**result, "tries": Counter(run.verdict for run in runs)}


def _junit_cases(done: dict[str | None, list[Run]]) -> Iterator[JunitCase]:
    for version, runs in done.items():
        for number, run in enumerate(runs, 1):
            yield JunitCase(version or "replay", f"{run.name}, try {number}", run.verdict, run)


def find_case(source: str, system: str | None, round_file: str | None) -> tuple[Case, str, Visibility]:
    """Return the case with its name and visibility. Raises UserError, also if --rounds would have no effect."""
    case, name, visibility = case_file.find(source, system, runs_path())
    if round_file and not (case.rounds and round_file.endswith(".py")):
        raise UserError("--rounds cannot choose the rounds of a case; pass only the FILE.py that defines them, if any")
    return case, name, visibility


def prepare_world(
    world: str | None, system: str, name: str, visibility: Visibility, jobs: int | None, round_file: str | None = None
) -> World:
    """Return the world for cases of `system`, after fetching the programs that it needs. Raises UserError."""
    world = world_for(world, system)
    runs, file = runs_folder().absolute(), Path(round_file).absolute() if round_file else None
    if world == "live":
        fetch_programs(system)
    return (Live if world == "live" else Simulated)(runs, name, visibility, jobs, round_file=file)


def follow(out: Console, trials: Iterable[Trial]) -> Iterator[Trial]:
    """Pass the trials on, and show each as it ends."""
    with out.status("running"):
        for trial in trials:
            print_trial(out, trial)
            yield trial


def print_trial(out: Console, trial: Trial) -> None:
    """Print a line for a live run, and write the report of a run that is kept."""
    if (run := trial.run) is None:
        return
    if run.digest is None:
        why = "" if run.verdict is Verdict.VALID else f": {trial.finding.reason}"
        played = counted(len(run.coverage.rounds), "round") if trial.case.rounds else "schedule"
        if trial.case.steps:
            played = counted(len(trial.case.steps), "step")
        print_lines(out, f"{run.verdict:8}{run.seconds:5.1f} s  {run.folder.name}  {played}{why}")
    if run.folder.exists():
        write_report(run.folder)


def print_run(out: Console, result: Run, case: Case | None) -> None:
    """Print the findings of a run, its case's faults, the explanation of a violation, and where the evidence is."""
    run = result.stored
    if not run.report.exists():
        write_report(run.folder)
    report = view_of(run)
    notable, system = terminal.notable(report.findings), terminal.system_of(run.manifest)
    if report.explanation is not None:  # It replaces the details of the first violation.
        first = notable[0]
        has_output = first.verdict is Verdict.CRASH and run.manifest.world == "live"
        if (first.operations and first.since_s is None) or not (system or has_output):
            notable[0] = replace(first, details=())
    skipped = (it for it in report.findings if it.verdict is Verdict.SKIPPED and it not in notable)
    notable += [it for it in skipped if it.rule == LEFT_OUT or report.explanation is None]
    failed = round_of(notable[0], result.coverage.rounds) if result.verdict.is_violation else None
    lines = [*terminal.findings(notable, system=system), *([terminal.faults(case, failed)] if case else [])]
    if result.verdict.is_violation and shows_in_ending(notable[0], result.coverage.rounds):
        lines.append("the violation showed in the ending, after the last round")
    if report.explanation is not None:
        lines.append(terminal.explanation(report.explanation))
    if notable[0].verdict in (Verdict.CRASH, Verdict.OUTAGE) and run.manifest.world == "live":
        lines += terminal.log(run, report.evidence, notable[0])
    print_lines(out, "\n".join([*lines, f"evidence and report.html\n  {run.folder}"]))
    if run.manifest.digest:
        print_lines(out, f"  digest {run.manifest.digest}")
