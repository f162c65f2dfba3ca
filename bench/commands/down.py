"""The `down` command."""

import os
import shutil
import sys

import click

from bench import PROGRAM
from bench.commands.common.options import cluster_command, refuse
from bench.commands.common.run_check import showing_check
from bench.control import registry
from bench.control.lifecycle import stop_cluster, wait_for_check
from bench.control.registry import name_suffix
from bench.core.files import MIB
from bench.replays import interactive
from bench.report.console import console, print_lines
from bench.report.terminal import interactive_result, storage_summary
from bench.runs import store
from bench.runs.manifest import RunKind
from bench.runs.store import RunState
from faults.errors import UserError

FULL_DISK_BYTES = MIB
"""A disk with less free space counts as full. The nodes' exits can free a little."""


@cluster_command("down --name other")
@click.option("--all", "stop_all", is_flag=True, help="Stop all running clusters except those of tests.")
def down_command(stop_all: bool, name: str) -> None:
    """Stop the cluster, and print the result of its checks.

    Returns when its processes have exited and its run is checked. After a violation in a cluster of `up`, the exit
    status is that of `check`: 1 for INVALID, and 3 for CRASH or OUTAGE. It is 2 if the cluster did not stop or does not
    exist, or if a check did not finish. Otherwise it is 0.
    """
    if not stop_all:
        sys.exit(interactive.exit_status([_stop(name, name_suffix(name))]))
    refuse("conflicts with --all; use one of them", "--name")
    names = [name for name, entry in registry.running().items() if not entry.test]
    names += registry.starting()
    failed = []
    stopped = []
    for cluster in names:
        try:
            stopped.append(_stop(cluster, " --all"))
        except UserError as error:  # The others must still be stopped.
            click.echo(f"bench: {error}", err=True)
            failed.append(cluster)
    if not names:
        click.echo("only tests have clusters; those keep running" if registry.running() else "no cluster is running")
    if failed:
        raise UserError(f"still running: {', '.join(failed)}")
    sys.exit(interactive.exit_status(stopped))


def _stop(name: str, options: str) -> store.StoredRun:
    with console().status("stopping"):
        run, ended = stop_cluster(name, by=f"{PROGRAM} down{options} (pid {os.getpid()})")
    click.echo(f"stopped the cluster {name}: {', '.join([*ended, 'Toxiproxy'])}")
    if run.manifest.kind is RunKind.UP:
        with showing_check(run):
            wait_for_check(name)
            run = store.read(run.folder)
            lines = _describe_abort(run) if run.state is RunState.ABORTED else interactive_result(run)
        print_lines(console(), "\n".join(lines))
    click.echo(storage_summary(run))
    return run


def _describe_abort(run: store.StoredRun) -> list[str]:
    """Return why a stopped cluster's run has no result, and the command that checks its evidence."""
    problem = "the run has no result, and may lack its last events"
    if shutil.disk_usage(run.folder).free < FULL_DISK_BYTES:
        why = "its disk is full; make room, and then check what was recorded:"
    else:
        why = "the cluster's process ended before it could store one; to check what was recorded:"
    return [f"{problem}: {why}", f"  {PROGRAM} check {run.id}"]
