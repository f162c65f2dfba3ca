"""The `replay` command: reruns a case, live or simulated."""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.ci_output import as_json
from bench.commands.options import (
    jobs_option,
    patience_option,
    require_simulatable,
    runs_folder,
    runs_path,
    system_option,
    visibility_options,
    world_option,
)
from bench.commands.output import console, print_lines, write_report
from bench.commands.prerequisites import fetch_programs
from bench.core.case import Case
from bench.core.verdict import Verdict, Visibility, worst
from bench.corpus import THIRD_PARTY_BUGS
from bench.report import terminal
from bench.report.run_view import view_of
from bench.runs import case_file, store
from bench.runs.runner import Run, run_case, run_scenario
from bench.scenarios.files import select_scenarios
from bench.search.live import live_pool, repeated
from bench.systems import BUILT_IN
from faults.errors import UserError


@click.command("replay", epilog=f"Example: {PROGRAM} replay case.json --world live --tries 10")
@click.argument("source", metavar="CASE|RUN|BUG")
@world_option("simulated")
@system_option
@patience_option
@visibility_options
@click.option("--tries", type=click.IntRange(1), default=1, help="Live only: run it N times and count failures.")
@click.option("--rounds", type=click.IntRange(1, 100), default=1, help="Repeat the schedule N times in each run.")
@jobs_option
@click.option("--json", "wants_json", is_flag=True, help="Print the result as JSON.")
def replay_command(
    source: str,
    world: str,
    system: str | None,
    patience: float | None,
    visibility: Visibility | None,
    tries: int,
    rounds: int,
    jobs: int | None,
    wants_json: bool,
) -> None:
    """Run a case again, check it, and explain a violation.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`. A simulated run is deterministic. A live run
    skips and lists the faults that it does not support. A case of your own system, or with options, needs --system.

    BUG is a third-party bug from `bugs`. It runs live on the affected version, and then on the fixed one, if any.
    """
    if source in THIRD_PARTY_BUGS:
        sys.exit(_replay_bug(source, system, patience, tries, wants_json).exit_status)
    case, name, stored_visibility = find_case(source, system)
    case, visibility = repeated(case.with_patience(patience), rounds), visibility or stored_visibility
    require_simulatable(world, case.system)
    out, runs = console(stderr=wants_json), runs_folder().absolute()
    if world == "live":
        fetch_programs(system=case.system)
    elif tries > 1:
        raise UserError("--tries is for --world live: simulated runs are deterministic")
    done: list[Run] = []
    try:
        if tries == 1:
            with out.status("running"):
                done.append(run_case(case, runs=runs, world=world, name=name, visibility=visibility))
        else:
            with live_pool(runs, name, visibility, jobs) as run_cases:
                follow(out, run_cases([case] * tries), done)
    finally:
        verdicts = Counter(run.verdict for run in done)
        shown = next((run for run in done if run.verdict is worst(verdicts)), None)
        if wants_json:
            result = as_json(shown) if shown else {"verdict": Verdict.UNKNOWN}
            click.echo(json.dumps({**result, "tries": verdicts}, indent=2))
    if not wants_json and shown and shown.folder.exists():
        print_run(out, shown.folder, case)
    sys.exit(worst(verdicts).exit_status)


def _replay_bug(name: str, system: str | None, patience: float | None, tries: int, wants_json: bool) -> Verdict:
    bug, out, runs = THIRD_PARTY_BUGS[name], console(stderr=wants_json), runs_folder().absolute()
    done: list[tuple[str, Run]] = []
    for version in ([system] if system else [bug.affected, bug.fixed] if bug.fixed else [bug.affected]) * tries:
        fetch_programs(system=version)
        with out.status(f"running on {version}"):
            if bug.file.suffix == ".json":
                case = case_file.load(bug.file, version).with_patience(patience)
                run = run_case(case, runs=runs, world="live", name=name)
            else:
                (scenario,) = select_scenarios([str(bug.file)])
                run = run_scenario(scenario, runs=runs, world="live", system=version, patience=patience)
        if run.verdict is not Verdict.VALID:
            print_run(out, run.folder, store.read(run.folder).case())
        print_lines(out, f"{run.verdict:8}{run.seconds:5.1f} s  {name} on {version}")
        done.append((version, run))
    if wants_json:
        click.echo(json.dumps([{**as_json(run), "system": version} for version, run in done], indent=2))
    return worst(run.verdict for _, run in done)


def find_case(source: str, system: str | None) -> tuple[Case, str, Visibility]:
    """Load a case from a file or a stored run. Return it with its name and visibility. Raises UserError."""
    if source.endswith(".json") or Path(source).is_file():
        file = Path(source)
    else:
        file = store.find(runs_path(), source).folder / store.CASE
        if not file.exists():
            raise UserError(f"{source} has no case file; `show {source}` prints the command that repeats it")
    if not (file.parent / store.HISTORY).exists():
        return case_file.load(file, system), file.stem, Visibility.WHITE_BOX
    manifest = store.read(file.parent).manifest
    return case_file.load(file, system), manifest.name, manifest.visibility


def follow(out: Console, runs: Iterable[Run], done: list[Run], *, until_invalid: bool = False) -> None:
    """Print each live run as it ends and append it to `done`. Prints the totals even after Ctrl-C."""
    try:
        with out.status("running on real processes"):
            for run in runs:
                done.append(run)
                why = "" if run.verdict is Verdict.VALID else f"  {run.fingerprint or run.decisive.reason}"
                print_lines(out, f"{run.verdict:8}{run.seconds:5.1f} s  {run.folder.name}{why}")
                if until_invalid and run.verdict is Verdict.INVALID:
                    break
    finally:
        for verdict, count in Counter(run.verdict for run in done).items():
            print_lines(out, f"{count} of {len(done)} {verdict}")


def print_run(out: Console, folder: Path, case: Case | None) -> None:
    """Print the findings of a run, its case's faults, the explanation of a violation, and where the evidence is."""
    write_report(folder)
    run = store.read(folder)
    report = view_of(run)
    notable = [finding for finding in report.findings if finding.verdict in (run.manifest.verdict, Verdict.SKIPPED)]
    if report.explanation is not None:
        # The explanation replaces the details, and later violations are usually consequences of the first.
        first = report.explanation.finding
        has_output = first.check == "no_node_crashes" and run.manifest.world == "live"
        is_explained = first.operations or (run.manifest.plan.system == BUILT_IN and not has_output)
        notable = [
            replace(first, details=()) if is_explained else first,
            *(f for f in notable if f.verdict is Verdict.SKIPPED),
        ]
    print_lines(out, "\n".join([*terminal.findings(notable), *([terminal.faults(case.schedule)] if case else [])]))
    if report.explanation is not None:
        print_lines(out, terminal.explanation(report.explanation))
    print_lines(out, f"evidence and report.html\n  {folder}")
    if run.manifest.digest:
        print_lines(out, f"  digest {run.manifest.digest}")
