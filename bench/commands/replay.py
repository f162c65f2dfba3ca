"""The `replay` command: reruns a case, live or simulated."""

import json
import os
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.common.options import CaseOptions, case_options, json_option, refuse, world_for, world_option
from bench.commands.common.prerequisites import fetch_programs
from bench.commands.explore.junit import as_json
from bench.control.keep import Keeper
from bench.core.case import Case, Rounds
from bench.core.steps import Steps
from bench.core.verdict import Finding, Verdict, Visibility, worst
from bench.ending.ending import EndingMode
from bench.report.brief import brief, notable
from bench.report.console import console, print_lines, write_report
from bench.report.progress import showing
from bench.report.run_view import view_of
from bench.runs import case_file, store
from bench.runs.folders import runs_folder, runs_path
from bench.runs.recurrence import (
    REPRODUCTION_TRIES,
    SKIP,
    Answer,
    Recurrence,
    retry,
    with_repeat,
    without_rate,
)
from bench.runs.runner import Run, run_case
from bench.scenarios.known_bugs import BUGS, FINDINGS, THIRD_PARTY_BUGS
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from bench.systems.stacks import hook_files
from faults.errors import UserError
from faults.phrases import counted
from faults.unpatched import environment

round_file_option = click.option(
    "--rounds", "round_file", metavar="FILE.py", help="Your own rounds, if the case has any."
)
set_aside_option = click.option(
    "--set-aside", multiple=True, metavar="FINDING", help="Only count this known finding. A search prints its name."
)


@click.command("replay", epilog=f"Example: {PROGRAM} replay case.json --world live --tries 10")
@click.argument("source", metavar="CASE|RUN|BUG")
@case_options
@world_option
@click.option("--tries", type=click.IntRange(1), help="Live only: run it N times and count failures.")
@click.option("--keep", is_flag=True, help="Stop at the failure, and leave the cluster running with its faults.")
@click.option("--diagnose", is_flag=True, help="Play on after a failure, and see if waiting or a restart ends it.")
@click.option("--keep-all", is_flag=True, help="Also keep the tries that pass, for comparison.")
@click.option("--repeat", type=click.IntRange(1, 100), help="Play the rounds or the schedule up to N times in a run.")
@set_aside_option
@round_file_option
@json_option
def replay_command(options: CaseOptions, source: str, wants_json: bool, **choices: Any) -> None:
    """Run a case again, check it, and explain a violation.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`. A simulated run is deterministic. A live run
    skips and lists the faults that it does not support. A case of your own system needs --system.

    A case from a search stores its violation. The answer is "reproduced", with the violation's exit status, "fixed",
    with 0, or "inconclusive", with 125. Only tries that meet the violation's precondition count towards a fix, and the
    case as it was found must pass too. Another violation changes 0 into 125.

    BUG is a name from `list --bugs`. A seeded bug runs on the bundled node, unless it needs the fuzzer's invariants.
    A third-party bug runs live on the affected version, and then on the fixed one, if any.

    With --keep, the case runs on real processes until its violation shows, up to 10 times or --tries. The cluster then
    stays up with its faults, like one from `up`.
    """
    replay = _Replay(console(stderr=wants_json), source, **choices)
    if replay.keep:
        if replay.world == "simulated":
            raise click.UsageError("--keep is for real processes; leave out --world")
        refuse("conflicts with --keep, which is interactive; leave it out", "--jobs", "--json", "--set-aside")
        refuse("conflicts with --keep, which stops at the failure; leave it out", "--diagnose")
    elif (replay.tries or 1) == 1:
        refuse("is for several runs; add --tries", "--jobs")
    bug = THIRD_PARTY_BUGS.get(source)
    versions = [options.system]
    if bug and not options.system:
        versions = [SystemSpec.parse(name) for name in (bug.affected, None if replay.keep else bug.fixed) if name]
    done: dict[SystemSpec | None, list[Run]] = {version: [] for version in versions}
    is_answered = False
    try:
        for version, runs in done.items():
            runs.extend(replay.play(options._replace(system=version)))
            replay.print_result(runs, is_brief=wants_json)
        is_answered = replay.recurrence is not None
    finally:
        has_several_tries = (replay.tries or 1) > 1 or any(len(runs) > 1 for runs in done.values())
        if bug or (has_several_tries and not is_answered):
            _print_counts(replay.out, done, names_versions=bug is not None)
        if wants_json:
            results = [{**replay.as_json(runs), "system": str(version)} for version, runs in done.items()]
            click.echo(json.dumps(results if bug else replay.as_json(done[options.system]), indent=2))
    sys.exit(replay.exit_status([run for runs in done.values() for run in runs]))


@dataclass
class _Replay:
    """One command's tries of a case, a run or a known bug."""

    out: Console
    source: str
    world: str | None
    tries: int | None
    keep: bool
    diagnose: bool
    keep_all: bool
    repeat: int | None
    set_aside: tuple[str, ...]
    round_file: str | None
    recurrence: Recurrence | None = None
    """The tries of a live case that stores its violation."""
    is_known_to_fail: bool = False
    """Whether the source has failed on real processes. Only a `recurrence` can then show a fix."""

    def play(self, options: CaseOptions) -> Iterator[Run]:
        source = self.source
        bug = THIRD_PARTY_BUGS.get(source)
        tries = self.tries or (REPRODUCTION_TRIES if self.keep else 1)
        if bug and bug.file.suffix == ".py":
            self.is_known_to_fail = True
            return _try_scenario(bug.file, options, tries, keep=self.keep)
        if seeded := BUGS.get(source):
            print_lines(self.out, f"{source}, seen in {seeded.source}\n  Raft, {seeded.rule}")
            source = str(seeded.case_file)
        origin = str(bug.file) if bug else source
        case, name, options = find_case(origin, options, self.round_file)
        earlier = _earlier_violation(case, origin)
        self.is_known_to_fail = bool(bug or earlier) or Path(origin).resolve().is_relative_to(FINDINGS)
        if self.repeat:
            case = with_repeat(case, self.repeat)
        needs_processes = self.keep or isinstance(case.body, Steps) or case.violation
        default_world = "live" if needs_processes else None
        if world_for(self.world or default_world, SystemSpec.parse(case.system)) == "simulated":
            return self._simulate(case, name, options)
        runner = replace(prepare_runner(options, source if bug else name, self.round_file), keep_all=self.keep_all)
        runner = replace(runner, ending=self._ending)
        if tries == 1:  # Several tries run in other processes, and each gets only a line.
            runner = replace(runner, explain=partial(print_lines, self.out))
        adds_hooks = earlier is Verdict.OUTAGE and _may_add_hooks(case)
        if case.violation and not (bug or self.keep):
            if str(case.violation.situation) in self.set_aside:
                advice = "the case was kept for it; name only others"
                raise UserError(f"cannot set {case.violation.situation} aside: {advice}")
            return self._decide(runner, case, adds_hooks=adds_hooks)
        click.get_current_context().with_resource(_stack_hooks(self.out, case, is_added=adds_hooks))
        if self.keep:
            return _keep_case(self.out, runner, case, tries)
        refuse("is for a live case that stores its violation; leave it out", "--set-aside")
        return _try_case(self.out, runner, case, tries)

    def _decide(self, runner: CaseRunner, case: Case, *, adds_hooks: bool) -> Iterator[Run]:
        """Yield the tries for an answer. One with stack hooks cannot show a fix, so only the first gets them."""
        recurrence = Recurrence(case, self.set_aside)
        self.recurrence = recurrence
        play = partial(_try_once, self.out, runner)
        has_extra_try = adds_hooks and not self.tries
        with _stack_hooks(self.out, case, is_added=has_extra_try):
            if has_extra_try:
                yield recurrence.add(play(case))
        if self.tries:
            yield from map(recurrence.add, _try_case(self.out, runner, case, self.tries))
            yield from recurrence.confirm(play)
        else:
            yield from recurrence.settle(play)

    @property
    def _ending(self) -> EndingMode:
        return EndingMode.FULL if self.diagnose else EndingMode.QUICK

    def _simulate(self, case: Case, name: str, options: CaseOptions) -> Iterator[Run]:
        refuse("is for real processes; add --world live", "--tries", "--set-aside")
        with showing(self.out, "replaying"):
            run = run_case(
                case,
                runs=runs_folder(),
                world="simulated",
                ending=self._ending,
                name=name,
                visibility=options.visibility or Visibility.TRACES,
                round_file=Path(self.round_file).absolute() if self.round_file else None,
            )
        write_report(run.folder)
        yield run

    def print_result(self, runs: list[Run], *, is_brief: bool) -> None:
        """Print the answer for the case's violation, if it has one. Unless `is_brief`, explain the worst run."""
        if self.recurrence:
            print_lines(self.out, "\n".join(self.recurrence.lines()))
        elif self.is_known_to_fail and not _worst_run(runs).verdict.is_violation:
            tries = counted(len(runs), "try", "tries")
            print_lines(self.out, f"{Answer.INCONCLUSIVE}: the failure showed in 0 of {tries}, which proves no fix")
        shown = _worst_run((self.recurrence and self.recurrence.failed) or runs)
        is_answered = self.recurrence and shown.verdict is Verdict.VALID
        if not is_brief and not is_answered and shown.folder.exists():
            print_run(self.out, shown)

    def as_json(self, runs: list[Run]) -> dict[str, object]:
        result = as_json(_worst_run(runs)) if runs else {"verdict": Verdict.ERROR}
        answer = {"answer": self.recurrence.answer} if self.recurrence else {}
        return {**result, **answer, "tries": Counter(run.verdict for run in runs)}

    def exit_status(self, runs: list[Run]) -> int:
        if self.recurrence:
            return self.recurrence.exit_status
        verdict = worst(run.verdict for run in runs)
        if self.is_known_to_fail and not verdict.is_failure:
            return SKIP
        # A skipped run says nothing about the bug, and `git bisect` must not take it for a pass.
        return (Verdict.UNKNOWN if verdict is Verdict.SKIPPED else verdict).exit_status


def _earlier_violation(case: Case, origin: str) -> Verdict | None:
    """Return the verdict of the violation that the case stores, or else of the live run that it comes from, if any."""
    if case.violation:
        return Verdict(case.violation.verdict)
    folder = folder_of(origin)
    if not (folder / store.VERDICT).exists():
        return None
    manifest = store.read(folder).manifest
    verdict = manifest.verdict
    return verdict if manifest.world == "live" and verdict and verdict.is_violation else None


def folder_of(source: str) -> Path:
    """Return the folder of a case's file, or of a run. Raises UserError."""
    return Path(source).parent if Path(source).is_file() else store.find(runs_path(), source).folder


def _may_add_hooks(case: Case) -> bool:
    """Return whether the system needs the stack hooks, and the user has made no choice about them."""
    return SystemSpec.parse(case.system).is_third_party and hook_files.SWITCH not in os.environ


@contextmanager
def _stack_hooks(out: Console, case: Case, *, is_added: bool) -> Iterator[None]:
    """Turn the stack hooks on for the block if `is_added`, and print a note if they are on."""
    with environment(**{hook_files.SWITCH: "1"}) if is_added else nullcontext():
        if hook_files.hooks_requested() and SystemSpec.parse(case.system).is_third_party:
            print_lines(out, hook_files.NOTE)
        yield


def _try_once(out: Console, runner: CaseRunner, case: Case) -> Run:
    with showing(out, "replaying"):
        result = runner.run(case)
    print_case_result(console(stderr=True), result)
    keep_report(result)
    assert result.run is not None
    return result.run


def _try_case(out: Console, runner: CaseRunner, case: Case, tries: int) -> Iterator[Run]:
    if tries == 1:
        with showing(out, "replaying"):
            run = runner.record(case)
        write_report(run.folder)
        yield run
    else:
        with closing(runner.run_all([case] * tries)) as results:
            yield from (result.run for result in follow(out, results) if result.run)


def _keep_case(out: Console, runner: CaseRunner, case: Case, tries: int) -> Iterator[Run]:
    """Play the case until it fails, and keep that cluster. Yield the run of each try."""
    print_lines(out, "replaying until the violation shows")
    keeper = Keeper()

    def play() -> Run:
        run = runner.record(case, on_failure=keeper)
        write_report(run.folder)
        keeper.exit_if_signalled(run)
        if not keeper.has_kept:
            print_case_result(console(stderr=True), CaseResult.of(case, run))
        return run

    # A case in which no request was acknowledged cannot play here.
    return retry(play, tries, until=lambda run: keeper.has_kept or not run.coverage.acknowledged)


def _try_scenario(file: Path, options: CaseOptions, tries: int, *, keep: bool) -> Iterator[Run]:
    from bench.runs.scenario_replay import replay_scenario  # Pytest is slow to import.

    unused = ("--repeat", "--jobs", "--rounds", "--black-box", "--disk", "--world", "--set-aside", "--diagnose")
    refuse("is not for a scenario; leave it out", *unused)
    assert options.system is not None
    print_lines(console(stderr=True), f"running on {options.system}")
    play = partial(
        replay_scenario, file, options.system, runs_folder().absolute(), patience=options.patience, keep=keep
    )
    return retry(play, tries, until=lambda run: keep and run.verdict.exit_status)


def _worst_run(runs: list[Run]) -> Run:
    return min(runs, key=lambda run: run.verdict.rank)


def _print_counts(out: Console, done: dict[SystemSpec | None, list[Run]], *, names_versions: bool) -> None:
    for version, runs in done.items():
        where = f" on {version}" if names_versions else ""
        for verdict, count in Counter(run.verdict for run in runs).items():
            print_lines(out, f"{count} of {len(runs)} {verdict}{where}")


def find_case(source: str, options: CaseOptions, round_file: str | None) -> tuple[Case, str, CaseOptions]:
    """Return the case with the options applied, its name, and the options with its defaults. Raises UserError."""
    page = FINDINGS / source / "README.md"
    if page.exists() and not Path(source).exists():
        advice = f"its page says how to reproduce it: {page}"
        raise UserError(f"the finding {source} has no case that replay knows; {advice}")
    case, name, visibility = case_file.find(source, options.system, runs_path())
    if round_file and not (isinstance(case.body, Rounds) and round_file.endswith(".py")):
        raise UserError("--rounds cannot choose the rounds of a case; pass only the FILE.py that defines them, if any")
    is_other_disk = options.disk not in (None, case.settings.disk or "ext4")
    if is_other_disk or options.visibility not in (None, visibility):
        case = without_rate(case)
    options = options._replace(system=SystemSpec.parse(case.system), visibility=options.visibility or visibility)
    return case.with_patience(options.patience).with_disk(options.disk), name, options


def prepare_runner(options: CaseOptions, name: str, round_file: str | None = None) -> CaseRunner:
    """Return the runner for cases with these options, after fetching the programs that it needs. Raises UserError."""
    system = options.system or DEFAULT_SYSTEM
    visibility = options.visibility or Visibility.TRACES
    runs = runs_folder().absolute()
    file = Path(round_file).absolute() if round_file else None
    store.require_local_disk(runs)
    fetch_programs(system)
    return CaseRunner(runs, name, visibility, options.jobs, round_file=file)


def follow(out: Console, results: Iterable[CaseResult]) -> Iterator[CaseResult]:
    """Pass the results on, and show each as its case ends."""
    with showing(out, "replaying"):
        for result in results:
            print_case_result(out, result)
            keep_report(result)
            yield result


def print_case_result(out: Console, result: CaseResult) -> None:
    """Print a line for the result's run."""
    run = result.run
    assert run is not None
    played = run.as_played(result.case).body.size
    if result.violation:
        played += f": {result.kind}"
    elif run.verdict is not Verdict.VALID:
        played += f": {result.finding.reason}"
    print_lines(out, f"{run.verdict:8}{run.seconds:5.1f} s  {run.folder.name}  {played}")


def keep_report(result: CaseResult) -> None:
    """Write the report of the result's run, if that is kept."""
    if result.run and result.run.folder.exists():
        write_report(result.run.folder)


def print_run(out: Console, run: Run, replay: str = "", only: Finding | None = None) -> None:
    """Print the findings of a run, or `only` one, on one screen, with the command `replay` if there is one."""
    if not run.stored.report.exists():
        write_report(run.folder)
    view = view_of(run.stored)
    print_lines(out, "\n".join(brief(view, [only] if only else notable(view), replay)))
