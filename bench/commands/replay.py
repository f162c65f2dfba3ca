"""The `replay` command: reruns a case, live or simulated."""

import json
import sys
from collections import Counter
from itertools import chain
from typing import Any

import click
from rich.console import Console

from bench import PROGRAM
from bench.commands.common.cases import (
    case_options,
    ignore_option,
    json_option,
    prepare_runner,
    print_run,
    round_file_option,
    run_as_json,
)
from bench.commands.common.options import refuse
from bench.control.keep import replay_until_kept
from bench.core.verdict import Verdict
from bench.replays.answers import answer_lines
from bench.replays.known import REMOVE_MARK
from bench.replays.reproduction import ReplayOutcome
from bench.report.console import console, print_lines
from bench.runs.result import Run, worst_run
from bench.scenarios.known_bugs import BUGS, THIRD_PARTY_BUGS
from bench.search.case_options import CaseOptions
from bench.search.replay import Replay, ReplayKind, ReplayOptions, systems_to_replay
from bench.systems.spec import SystemSpec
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
def replay_command(shared: CaseOptions, source: str, wants_json: bool, **values: Any) -> None:
    """Run a case again, check it, and explain a violation.

    CASE is a file; RUN is an ID from `runs`, a run's folder, or `last`. A simulated run is deterministic. A live run
    skips and lists the faults that it does not support. A case of your own system needs --system.

    A case from a search stores its violation. The result is "reproduced", with the violation's exit status, "fixed",
    with 0, or "inconclusive", with 125. A fix needs another build than the failure's, and so many attempts that meet
    its precondition that the chance of a miss is at most 1%. The case as it was found must pass too. With another
    violation, the result is "failed", with that one's status. A replay that cannot run exits with 125, so that
    `git bisect run` skips its commit.

    BUG is a name from `list --bugs`. A seeded bug runs on the bundled node, unless it needs the fuzzer's invariants.
    A third-party bug runs live on the affected version, and then on the fixed one, if any.

    With --keep, the case runs on real processes until its violation reproduces, up to 10 times or --attempts. The
    cluster then stays up with its faults, like one from `up`.
    """
    options = ReplayOptions(**values)
    _refuse_conflicts(options)
    out = console(stderr=wants_json)
    if seeded := BUGS.get(source):
        print_lines(out, f"running the bundled node with the seeded bug {source}, modelled on {seeded.source}")
        print_lines(out, f"  the bug breaks this rule: Raft, {seeded.rule}")
    is_third_party_bug = source in THIRD_PARTY_BUGS
    versions = systems_to_replay(source, shared.system, keep=options.keep)
    done: dict[SystemSpec | None, list[Run]] = {version: [] for version in versions}
    replay = None
    is_answered = False
    try:
        for version, runs in done.items():
            replay = Replay(out, source, shared._replace(system=version), options)
            _refuse_unused(replay.kind)
            runs.extend(replay.run(prepare_runner, replay_until_kept))
            _print_result(out, replay, runs, is_brief=wants_json)
            is_answered = replay.attempts is not None
    finally:
        has_several_attempts = (options.attempts or 1) > 1 or any(len(runs) > 1 for runs in done.values())
        if is_third_party_bug or (has_several_attempts and not is_answered):
            _print_counts(out, done, names_versions=is_third_party_bug)
        if wants_json:
            results = [{**_as_json(replay, runs), "system": str(version)} for version, runs in done.items()]
            click.echo(json.dumps(results if is_third_party_bug else _as_json(replay, done[shared.system]), indent=2))
    assert replay is not None
    sys.exit(replay.exit_status(list(chain(*done.values()))))


def _refuse_conflicts(options: ReplayOptions) -> None:
    if options.keep:
        if options.backend == "simulated":
            raise click.UsageError("--keep is for real processes; leave out --backend")
        refuse("conflicts with --keep, which is interactive; leave it out", "--jobs", "--json", "--ignore")
        refuse("conflicts with --keep, which stops at the failure; leave it out", "--diagnose")
    elif (options.attempts or 1) == 1:
        refuse("needs --attempts N; add that, or leave it out", "--jobs")


def _refuse_unused(kind: ReplayKind) -> None:
    match kind:
        case ReplayKind.SCENARIO:
            unused = ("--repeat", "--jobs", "--rounds", "--black-box", "--disk", "--backend", "--ignore", "--diagnose")
            refuse("does not apply to this bug, which is a pytest file; leave it out", *unused)
        case ReplayKind.SIMULATE:
            refuse("is for real processes; add --backend live", "--disk", "--keep-all", "--attempts", "--ignore")
        case ReplayKind.COUNT:
            refuse("is for a live case that stores its violation; leave it out", "--ignore")


def _print_result(out: Console, replay: Replay, runs: list[Run], *, is_brief: bool) -> None:
    """Print whether the case's stored violation reproduced. Unless `is_brief`, explain the worst run."""
    attempts = replay.attempts
    if attempts:
        print_lines(out, "\n".join(answer_lines(attempts.reproduction)))
        if replay.is_marked and attempts.reproduction.outcome is ReplayOutcome.FIXED:
            print_lines(out, REMOVE_MARK)
    elif replay.is_known_to_fail and not worst_run(runs).verdict.is_violation:
        count = counted(len(runs), "attempt")
        print_lines(
            out, f"{ReplayOutcome.INCONCLUSIVE}: the failure was not reproduced in {count}, which proves no fix"
        )
    shown = worst_run((attempts and attempts.failed) or runs)
    is_answered = attempts and shown.verdict is Verdict.VALID
    if not is_brief and not is_answered and shown.folder.exists():
        print_run(out, shown)


def _as_json(replay: Replay | None, runs: list[Run]) -> dict[str, object]:
    result = run_as_json(worst_run(runs)) if runs else {"verdict": Verdict.ERROR}
    answer = {"answer": replay.attempts.reproduction.outcome} if replay and replay.attempts else {}
    return {**result, **answer, "attempts": Counter(run.verdict for run in runs)}


def _print_counts(out: Console, done: dict[SystemSpec | None, list[Run]], *, names_versions: bool) -> None:
    for version, runs in done.items():
        where = f" on {version}" if names_versions else ""
        for verdict, count in Counter(run.verdict for run in runs).items():
            print_lines(out, f"{count} of {len(runs)} {verdict}{where}")
