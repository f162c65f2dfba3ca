"""The `replay` command: reruns a case, live or simulated."""

import json
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

import click
from rich.console import Console

from bench import PROGRAM
from bench.cluster.recovery.phase import RecoveryMode
from bench.commands.common.cases import (
    CaseOptions,
    as_json,
    case_options,
    find_case,
    ignore_option,
    json_option,
    prepare_runner,
    print_run,
    round_file_option,
)
from bench.commands.common.options import refuse
from bench.control.keep import replay_until_kept
from bench.core.case import Case
from bench.core.verdict import Verdict, Visibility
from bench.report.console import console, print_lines, write_report
from bench.report.progress import showing
from bench.runs import case_file
from bench.runs.folders import runs_folder
from bench.runs.reproduction import REPRODUCTION_ATTEMPTS, ReplayOutcome, Reproduction, with_repeat
from bench.runs.runner import Run, run_case, worst_run
from bench.scenarios.known_bugs import BUGS, FINDINGS, THIRD_PARTY_BUGS
from bench.search.case_result import CaseResult
from bench.search.replay import attempt_case, decide, earlier_violation, exit_status, print_case_result, stack_hooks
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.phrases import counted


@click.command("replay", epilog=f"Example: {PROGRAM} replay case.json --backend live --attempts 10")
@click.argument("source", metavar="CASE|RUN|BUG")
@case_options
@click.option(
    "--backend",
    type=click.Choice(["live", "simulated"]),
    show_default="simulated for the bundled node, live for other systems",
    help="Live is real processes behind Toxiproxy. Simulated is the same node code in virtual time, which is "
    "fast, and deterministic for a given seed.",
)
@click.option("--attempts", type=click.IntRange(1), help="Live only: run it N times and count failures.")
@click.option("--keep", is_flag=True, help="Stop at the failure, and leave the cluster running with its faults.")
@click.option("--diagnose", is_flag=True, help="Continue after a failure, and see if waiting or a restart ends it.")
@click.option("--keep-all", is_flag=True, help="Also keep the attempts that pass, for comparison.")
@click.option("--repeat", type=click.IntRange(1, 100), help="Run the rounds or the schedule up to N times in a run.")
@ignore_option
@round_file_option
@json_option
def replay_command(options: CaseOptions, source: str, wants_json: bool, **choices: Any) -> None:
    """Run a case again, check it, and explain a violation.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`. A simulated run is deterministic. A live run
    skips and lists the faults that it does not support. A case of your own system needs --system.

    A case from a search stores its violation. The result is "reproduced", with the violation's exit status, "fixed",
    with 0, or "inconclusive", with 125. Only attempts that meet the violation's precondition count towards a fix, and
    the case as it was found must pass too. Another violation changes 0 into 125.

    BUG is a name from `list --bugs`. A seeded bug runs on the bundled node, unless it needs the fuzzer's invariants.
    A third-party bug runs live on the affected version, and then on the fixed one, if any.

    With --keep, the case runs on real processes until its violation reproduces, up to 10 times or --attempts. The
    cluster then stays up with its faults, like one from `up`.
    """
    replay = _Replay(console(stderr=wants_json), source, **choices)
    if replay.keep:
        if replay.backend == "simulated":
            raise click.UsageError("--keep is for real processes; leave out --backend")
        refuse("conflicts with --keep, which is interactive; leave it out", "--jobs", "--json", "--ignore")
        refuse("conflicts with --keep, which stops at the failure; leave it out", "--diagnose")
    elif (replay.attempts or 1) == 1:
        refuse("is for several runs; add --attempts", "--jobs")
    bug = THIRD_PARTY_BUGS.get(source)
    versions = [options.system]
    if bug and not options.system:
        versions = [SystemSpec.parse(name) for name in (bug.affected, None if replay.keep else bug.fixed) if name]
    done: dict[SystemSpec | None, list[Run]] = {version: [] for version in versions}
    is_answered = False
    try:
        for version, runs in done.items():
            runs.extend(replay.run(options._replace(system=version)))
            replay.print_result(runs, is_brief=wants_json)
        is_answered = replay.reproduction is not None
    finally:
        has_several_attempts = (replay.attempts or 1) > 1 or any(len(runs) > 1 for runs in done.values())
        if bug or (has_several_attempts and not is_answered):
            _print_counts(replay.out, done, names_versions=bug is not None)
        if wants_json:
            results = [{**replay.as_json(runs), "system": str(version)} for version, runs in done.items()]
            click.echo(json.dumps(results if bug else replay.as_json(done[options.system]), indent=2))
    sys.exit(exit_status(chain(*done.values()), replay.reproduction, is_known_to_fail=replay.is_known_to_fail))


@dataclass
class _Replay:
    """One invocation of `replay`: holds the options, runs the attempts and prints the result."""

    out: Console
    source: str
    backend: str | None
    attempts: int | None
    keep: bool
    diagnose: bool
    keep_all: bool
    repeat: int | None
    ignored: tuple[str, ...]
    round_file: str | None
    reproduction: Reproduction | None = None
    """The attempts of a live case that stores its violation."""
    is_known_to_fail: bool = False
    """Whether the source has failed on real processes. Only a `reproduction` can then confirm a fix."""

    def run(self, options: CaseOptions) -> Iterator[Run]:
        source = self.source
        bug = THIRD_PARTY_BUGS.get(source)
        attempts = self.attempts or (REPRODUCTION_ATTEMPTS if self.keep else 1)
        if bug and bug.file.suffix == ".py":
            self.is_known_to_fail = True
            return _try_scenario(bug.file, options, attempts, keep=self.keep)
        if seeded := BUGS.get(source):
            print_lines(self.out, f"{source}, seen in {seeded.source}\n  Raft, {seeded.rule}")
            source = str(seeded.case_file)
        origin = str(bug.file) if bug else source
        case, name, options = find_case(origin, options, self.round_file)
        earlier = earlier_violation(case, origin)
        self.is_known_to_fail = bool(bug or earlier) or Path(origin).resolve().is_relative_to(FINDINGS)
        if self.repeat:
            case = with_repeat(case, self.repeat)
        if (self.backend or case_file.default_backend(case, keep=self.keep)) == "simulated":
            return self._simulate(case, name, options)
        runner = replace(prepare_runner(options, source if bug else name, self.round_file), keep_all=self.keep_all)
        runner = replace(runner, recovery=self._recovery)
        if attempts == 1:  # Several attempts run in other processes, and each gets only a line.
            runner = replace(runner, explain=partial(print_lines, self.out))
        if case.violation and not (bug or self.keep):
            if str(case.violation.signature) in self.ignored:
                advice = "it is the violation that this case reproduces; name only others"
                raise UserError(f"cannot ignore {case.violation.signature}: {advice}")
            self.reproduction = Reproduction(case, self.ignored)
            return decide(self.out, runner, case, self.reproduction, self.attempts)
        click.get_current_context().with_resource(stack_hooks(self.out, case, earlier))
        if self.keep:
            print_lines(self.out, "replaying until the violation reproduces")
            show = partial(print_case_result, console(stderr=True))
            return replay_until_kept(partial(runner.record, case), attempts, lambda run: show(CaseResult.of(case, run)))
        refuse("is for a live case that stores its violation; leave it out", "--ignore")
        return attempt_case(self.out, runner, case, attempts)

    @property
    def _recovery(self) -> RecoveryMode:
        return RecoveryMode.FULL if self.diagnose else RecoveryMode.QUICK

    def _simulate(self, case: Case, name: str, options: CaseOptions) -> Iterator[Run]:
        if reason := SystemSpec.parse(case.system).why_not_simulated:
            raise UserError(f"{reason}; add --backend live")
        refuse("is for real processes; add --backend live", "--disk", "--keep-all", "--attempts", "--ignore")
        with showing(self.out, "replaying"):
            run = run_case(
                case,
                runs=runs_folder(),
                backend="simulated",
                recovery=self._recovery,
                name=name,
                visibility=options.visibility or Visibility.TRACES,
                round_file=Path(self.round_file).absolute() if self.round_file else None,
            )
        write_report(run.folder)
        yield run

    def print_result(self, runs: list[Run], *, is_brief: bool) -> None:
        """Print whether the case's stored violation reproduced. Unless `is_brief`, explain the worst run."""
        if self.reproduction:
            print_lines(self.out, "\n".join(self.reproduction.lines()))
        elif self.is_known_to_fail and not worst_run(runs).verdict.is_violation:
            attempts = counted(len(runs), "attempt", "attempts")
            print_lines(
                self.out,
                f"{ReplayOutcome.INCONCLUSIVE}: the failure reproduced in 0 of {attempts}, which proves no fix",
            )
        shown = worst_run((self.reproduction and self.reproduction.failed) or runs)
        is_answered = self.reproduction and shown.verdict is Verdict.VALID
        if not is_brief and not is_answered and shown.folder.exists():
            print_run(self.out, shown)

    def as_json(self, runs: list[Run]) -> dict[str, object]:
        result = as_json(worst_run(runs)) if runs else {"verdict": Verdict.ERROR}
        answer = {"answer": self.reproduction.answer} if self.reproduction else {}
        return {**result, **answer, "attempts": Counter(run.verdict for run in runs)}


def _try_scenario(file: Path, options: CaseOptions, attempts: int, *, keep: bool) -> Iterator[Run]:
    from bench.runs.scenario_replay import replay_scenario  # Pytest is slow to import.

    unused = ("--repeat", "--jobs", "--rounds", "--black-box", "--disk", "--backend", "--ignore", "--diagnose")
    refuse("is not for a scenario; leave it out", *unused)
    assert options.system is not None
    print_lines(console(stderr=True), f"running on {options.system}")
    return replay_scenario(
        file, options.system, runs_folder(), attempts, timeout_scale=options.timeout_scale, keep=keep
    )


def _print_counts(out: Console, done: dict[SystemSpec | None, list[Run]], *, names_versions: bool) -> None:
    for version, runs in done.items():
        where = f" on {version}" if names_versions else ""
        for verdict, count in Counter(run.verdict for run in runs).items():
            print_lines(out, f"{count} of {len(runs)} {verdict}{where}")
