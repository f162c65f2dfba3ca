"""The options, preparation and output of the commands that run cases: `explore`, `shrink` and `replay`."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
from rich.console import Console

from bench.commands.common.options import disk_option, system_option, timeout_scale_option
from bench.commands.common.prerequisites import fetch_programs
from bench.core.verdict import CheckResult, Visibility, signature
from bench.report import terminal
from bench.report.brief import brief, notable
from bench.report.console import print_lines, write_report
from bench.report.run_view import view_of
from bench.runs import store
from bench.runs.folders import runs_folder
from bench.runs.result import Run
from bench.search.case_options import CaseOptions
from bench.search.case_runner import CaseRunner
from bench.systems.spec import DEFAULT_SYSTEM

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


def case_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the `CaseOptions` to a command, which receives them as its first argument."""
    black_box = "Check only what clients and status requests can see, as for a third-party system."
    jobs = "The number of cases to run in parallel. By default, as many as keep the cores busy; on one core, one."

    @system_option
    @click.option("--black-box", "visibility", type=Visibility, flag_value=Visibility.BLACK_BOX, help=black_box)
    @click.option("--jobs", type=click.IntRange(1, 256), help=jobs)
    @timeout_scale_option
    @disk_option
    @functools.wraps(function)
    def call(**values: Any) -> None:
        options = CaseOptions(*(values.pop(name) for name in CaseOptions._fields))
        function(options, **values)

    return call


def prepare_runner(options: CaseOptions, name: str, round_file: str | None = None) -> CaseRunner:
    """Fetch the programs that these options need, and return a runner that stores its runs under `name`.

    Raises UserError if a program cannot be fetched, or the runs folder is unusable.
    """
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


def run_as_json(run: Run) -> dict[str, Any]:
    return {
        "verdict": run.verdict,
        "signature": str(signature(run.decisive)) if run.verdict.is_violation else None,
        "seconds": round(run.seconds, 3),
        "digest": run.digest,
        "folder": str(run.folder),
        "repeat_command": terminal.repeat_command(run.stored) if run.folder.exists() else "",
        "checks": [{name: getattr(result, name) for name in RESULT_FIELDS} for result in run.results],
    }
