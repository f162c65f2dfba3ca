"""The output of `doctor --system` for a system config: each step as it ends, and then what to do next."""

import os
import re
import shlex
from pathlib import Path

from rich.console import Console
from rich.text import Text

from bench import PROGRAM
from bench.commands.common.prerequisites import fetch_programs
from bench.commands.doctor.checkup.results import StepResult
from bench.commands.doctor.checkup.steps import REPLAY_ATTEMPTS, Replay, check_up
from bench.core.verdict import Verdict
from bench.report import terminal
from bench.report.console import console, print_lines, write_report
from bench.report.progress import showing
from bench.runs import store
from bench.runs.folders import runs_folder
from bench.runs.result import Run
from bench.search.changes import config_changes, measured_failovers_s, settings_changes, snapshots_seen
from bench.search.settings_probe import probe_settings
from bench.systems.spec import CONFIG_SUFFIX, SHIPPED, SystemSpec
from bench.verdicts.revision import DATA_NOT_CHECKED
from faults.errors import printable

MARKS = {"ok": "[green]ok[/]      ", "skipped": "[dim]skipped[/] ", "failed": "[bold red]FAILED[/]  "}
INDENT = " " * 8
"""The width of the marks."""
SEARCH_TIME = "3m"
"""The limit of the recommended search."""
SKIPPED = """
skipped: partitions, power loss and the loss of the leader, which `explore` tests
  so stale reads, and writes that are not synced or not replicated, can pass these steps"""
SKIPPED_WITHOUT_DATA = """
skipped: partitions, so a node that never rejoins can pass these steps; and data, because there are no writes"""


def print_checkup(system: SystemSpec, timeout_scale: float | None) -> bool:
    """Try the system config on a cluster and print each step. Then time failovers. Return whether all passed."""
    fetch_programs(system)
    out = console()
    with out.status("starts") as spinner:
        checkup = check_up(
            system,
            runs=runs_folder(),
            timeout_scale=timeout_scale,
            on_progress=lambda phrase: spinner.update(Text(printable(phrase), no_wrap=True, overflow="ellipsis")),
            on_result=lambda result: _print_step(out, result),
        )
    for note in checkup.notes:
        print_lines(out, f"note: {note}")
    if not checkup.passed:
        if system.source in SHIPPED:
            print_lines(out, system.definition.config_advice("this system config is shipped, so override its keys"))
        write_report(checkup.folder)
        print_lines(out, f"the report is {_relative(str(store.read(checkup.folder).report))}")
        print_lines(out, f"the whole log is {_relative(str(checkup.folder / store.LOG))}")
        if checkup.other:
            print_lines(out, f"\nthe run also has a violation: {checkup.other.verdict} {checkup.other.reason}")
        if checkup.replay:
            _print_replay(out, checkup.replay)
        return False
    if system.definition.is_one_server:
        if system.definition.why_unsupported("workload"):
            print_lines(out, DATA_NOT_CHECKED)
        print_lines(out, "the system config works; use it in a test with")
        print_lines(out, f'  @pytest.mark.cluster(system="{_relative(str(system))}")')
        return True
    with showing(out, "measuring failovers and snapshots"):
        probe = probe_settings(system, runs_folder(), timeout_scale)
    if probe:
        _print_probe(out, probe, system)
    else:
        print_lines(out, "not measured: failovers and snapshots, which need a leader, partitions and writes")
        print_lines(out, SKIPPED_WITHOUT_DATA if system.definition.why_unsupported("workload") else SKIPPED)
    if probe and probe.verdict.is_violation:
        return False
    print_lines(out, "the system config works; search for bugs with")
    print_lines(out, f"  {PROGRAM} explore --system {shlex.quote(_relative(str(system)))} --for {SEARCH_TIME}")
    if checkup.replica_advice:
        advice = system.definition.config_advice(checkup.replica_advice)
        print_lines(out, f"the bench cannot see wrong data on a follower; {advice}")
    if changes := config_changes(system):
        print_lines(out, f"next, if your system has this feature, {changes[0]}")
    return True


def _print_probe(out: Console, probe: Run, system: SystemSpec) -> None:
    rounds = probe.coverage.rounds
    failovers = [f"{seconds:.1f} s" for seconds in measured_failovers_s(rounds)]
    snapshots = ["received" if is_seen else "not seen" for is_seen in snapshots_seen(rounds)]
    out.print()
    for change in settings_changes(rounds, min_lags=1):
        print_lines(out, f"before you search: {system.definition.config_advice(change.advice)}")
    for name, results in ("failovers", failovers), ("snapshot for a lagging node", snapshots):
        print_lines(out, f"{name}: {', '.join(results) or 'not measured'}")
    for ended in rounds:
        if ended.missed and not ended.stopped_at_violation:
            print_lines(out, f"  {ended.phrase}")
    if probe.verdict.is_violation or probe.verdict is Verdict.ERROR or not rounds:
        print_lines(out, f"the measuring run is {probe.verdict}: {probe.decisive.reason}")
        if probe.verdict is Verdict.OUTAGE and not snapshots:
            settings = probe.stored.manifest.plan.settings
            scale = f"raise timeout_scale in the system config, which is {settings.timeout_scale:g}"
            advice = f"if its elections are that slow, shorten the system's election timeout, or {scale}"
            print_lines(out, f"the deadline for a failover is {settings.deadline_s:g} s; {advice}")
        write_report(probe.folder)
        print_lines(out, f"the report is {_relative(str(probe.stored.report))}")
        print_lines(out, f"to see it: {PROGRAM} show {probe.stored.id}")
    if probe.verdict.is_violation:
        shrink = terminal.shrink_command_for(probe.folder / store.CASE, probe.stored.manifest)
        print_lines(out, f"to shrink it to a test: {_relative(shrink)}")
    else:
        print_lines(out, "\nskipped: power loss and most other faults, so a store with bugs can pass these steps")


def _print_step(out: Console, result: StepResult) -> None:
    first, *more = _relative(result.summary).splitlines()
    print_lines(out, f"{result.step}: {first}", beside=MARKS[result.state])
    details = [*more, *result.evidence]
    if result.advice:
        details.append(f"to fix: {_relative(result.advice)}")
    for line in details:
        print_lines(out, INDENT + line)


def _print_replay(out: Console, replay: Replay) -> None:
    write_report(replay.run.folder)
    stored = replay.run.stored
    out.print()
    if result := replay.reproduced:
        print_lines(out, f"a replay of these steps on a new cluster reproduces it:\n{result.verdict} {result.reason}")
    else:
        attempts = f"{REPLAY_ATTEMPTS} attempts; the last was {replay.run.verdict}"
        print_lines(out, f"a replay of these steps did not reproduce it in {attempts}")
    print_lines(out, f"to replay: {_relative(terminal.repeat_command(stored))}")
    print_lines(out, terminal.as_test_line(stored.id))
    for other, run in replay.others:
        print_lines(out, f"\nthe replay found a different violation: {other.verdict} {other.reason}")
        print_lines(out, f"to see it: {PROGRAM} show {run.stored.id}")


def _relative(text: str) -> str:
    """Return `text` with each absolute path below the working folder made relative, if it then means the same."""
    folder = Path.cwd()
    if folder == folder.parent:
        return text

    def shorten(path: re.Match[str]) -> str:
        # Without a slash, a program after "@" would name a release, and a folder might name a shipped system.
        is_clear = os.sep in path[1] or CONFIG_SUFFIX.search(path[1].partition(":")[0])
        return path[1] if is_clear else f".{os.sep}{path[1]}"

    # The nodes get an option's value as it is, and may run in another folder.
    return re.sub(rf"(?<!=){re.escape(f'{folder}{os.sep}')}([^\s@,'\"]+)", shorten, text)
