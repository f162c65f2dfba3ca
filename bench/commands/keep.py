"""`run --keep`: leaves the cluster of a failed scenario running for inspection."""

import contextlib
import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from rich.status import Status

from bench import PROGRAM
from bench.cluster import Cluster
from bench.cluster.scenario import Scenario
from bench.commands.errors import SIGNAL_EXIT_BASE
from bench.commands.options import state_folder
from bench.commands.output import cluster_table, console, print_last, print_lines, write_report
from bench.control import registry
from bench.core.verdict import Finding
from bench.live.backend import LiveCluster
from bench.report import terminal
from bench.runs import store
from bench.runs.runner import Run, run_scenario
from faults.processes.signals import handled

SUGGESTED_COMMANDS = ("status", "logs", "down")


def keeping_runner(progress: Status) -> Callable[..., Run]:
    """Return a `run_scenario` that keeps a failed scenario's cluster until the user stops it.

    Raises UserError if the state folder is not writable.
    """
    state_folder()

    def run_and_keep(scenario: Scenario, **options: Any) -> Run:
        exit_signal: int | None = None

        def keep(cluster: Cluster, finding: Finding) -> None:
            nonlocal exit_signal
            progress.stop()
            try:
                exit_signal = keep_cluster(cluster, finding)
            finally:
                with contextlib.suppress(OSError):
                    progress.start()

        run = run_scenario(scenario, on_failure=keep, **options)
        if exit_signal:
            # Exit only now that the run is stored.
            write_report(run.folder)
            print_last(f"{run.verdict}; evidence in\n  {run.folder}")
            sys.exit(SIGNAL_EXIT_BASE + exit_signal)
        return run

    return run_and_keep


def keep_cluster(cluster: Cluster, finding: Finding) -> int | None:
    """Serve the cluster until the user stops it. Return the signal that should also end the program, if any."""
    from bench.control.serving import SIGNALS, StopRequests, serving  # Slow to import.

    assert isinstance(cluster, LiveCluster)
    cluster.injector.keep_on_failure.keep_faults()
    cluster.backend.stop_recording()
    name = f"kept-{os.getpid()}"
    stop_requests = StopRequests()
    with (
        handled(SIGNALS, stop_requests.on_signal),
        registry.reserved(name),
        serving(name, cluster, stop_requests) as commands,
    ):
        _print_instructions(name, commands.status(), finding, cluster.backend.recording.folder)
        reason = stop_requests.wait()
        print_last(f"{reason}; checking the run")
    return None if stop_requests.signal_number == signal.SIGINT else stop_requests.signal_number


def _print_instructions(name: str, status: dict[str, Any], finding: Finding, folder: Path) -> None:
    out = console()
    print_lines(out, f"{store.read(folder).manifest.name} failed; its cluster is still running:")
    for line in terminal.finding(finding):
        print_lines(out, f"  {line}")
    out.print(cluster_table(status), soft_wrap=not out.is_terminal)
    print_lines(out, "from another terminal:")
    for command in SUGGESTED_COMMANDS:
        print_lines(out, f"  {PROGRAM} {command} --name {name}")
    print_lines(out, "logs and data:")
    print_lines(out, f"  {folder}")
    print_lines(out, "stop it with Ctrl-C or down; the run records nothing from here on")
    sys.stdout.flush()
