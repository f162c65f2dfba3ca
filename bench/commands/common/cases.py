"""The options, preparation and output of the commands that run cases: `explore`, `shrink` and `replay`."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import click
from rich.console import Console

from bench.commands.common.options import disk_option, system_option, timeout_scale_option
from bench.commands.common.prerequisites import fetch_programs
from bench.core.case import Case, Rounds
from bench.core.verdict import CheckResult, Visibility, signature
from bench.report import terminal
from bench.report.brief import brief, notable
from bench.report.console import print_lines, write_report
from bench.report.run_view import view_of
from bench.runs import case_file, store
from bench.runs.folders import runs_folder, runs_path
from bench.runs.reproduction import without_rate
from bench.runs.runner import Run
from bench.scenarios.known_bugs import FINDINGS
from bench.search.case_runner import CaseRunner
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from faults.disk.data_loss import DiskModel
from faults.errors import UserError

RESULT_FIELDS = ("check", "verdict", "reason", "details", "notes", "waived", "detected_by")
"""The `CheckResult` fields in the JSON output."""

round_file_option = click.option(
    "--rounds", "round_file", metavar="FILE.py", help="Your own rounds, if the case has any."
)
ignore_option = click.option(
    "--ignore",
    "ignored",
    multiple=True,
    metavar="FINDING",
    help="Count this known failure, but do not fail on it. A search prints its signature.",
)

json_option = click.option("--json", "wants_json", is_flag=True, help="Print the result as JSON.")


class CaseOptions(NamedTuple):
    """The options of all commands that run cases. Those that the user has not given are None."""

    system: SystemSpec | None
    visibility: Visibility | None
    jobs: int | None
    timeout_scale: float | None
    disk: DiskModel | None


def case_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the `CaseOptions` to a command, which receives them as its first argument."""

    @functools.wraps(function)
    def call(**values: Any) -> None:
        options = CaseOptions(*(values.pop(name) for name in CaseOptions._fields))
        function(options, **values)

    command: Callable[..., None] = call
    black_box = "Check only what clients and status requests can see, as for a third-party system."
    jobs = "The number of cases to run in parallel. By default, as many as keep the cores busy."
    for option in (
        disk_option,
        timeout_scale_option,
        click.option("--jobs", type=click.IntRange(1, 256), help=jobs),
        click.option("--black-box", "visibility", type=Visibility, flag_value=Visibility.BLACK_BOX, help=black_box),
        system_option,
    ):
        command = option(command)
    return command


def find_case(source: str, options: CaseOptions, round_file: str | None) -> tuple[Case, str, CaseOptions]:
    """Load the case that `source` (a file or a run) names, and apply `options` to it. Raises UserError.

    Returns the case, its name, and `options` with the system and visibility filled in from the source.
    """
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
    return case.with_timeout_scale(options.timeout_scale).with_disk(options.disk), name, options


def prepare_runner(options: CaseOptions, name: str, round_file: str | None = None) -> CaseRunner:
    """Return the runner for cases with these options, after fetching the programs that it needs. Raises UserError."""
    system = options.system or DEFAULT_SYSTEM
    visibility = options.visibility or Visibility.TRACES
    runs = runs_folder().absolute()
    file = Path(round_file).absolute() if round_file else None
    store.require_local_disk(runs)
    fetch_programs(system)
    return CaseRunner(runs, name, visibility, options.jobs, round_file=file)


def print_run(out: Console, run: Run, replay: str = "", only: CheckResult | None = None) -> None:
    """Print a one-screen summary of a run. `only` limits it to one result; `replay` is a command to suggest."""
    if not run.stored.report.exists():
        write_report(run.folder)
    view = view_of(run.stored)
    print_lines(out, "\n".join(brief(view, [only] if only else notable(view), replay)))


def as_json(run: Run) -> dict[str, Any]:
    return {
        "verdict": run.verdict,
        "signature": str(signature(run.decisive)) if run.verdict.is_violation else None,
        "seconds": round(run.seconds, 3),
        "digest": run.digest,
        "folder": str(run.folder),
        "repeat_command": terminal.repeat_command(run.stored) if run.folder.exists() else "",
        "checks": [{name: getattr(result, name) for name in RESULT_FIELDS} for result in run.results],
    }
