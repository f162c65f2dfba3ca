"""The `down` command."""

import os
from pathlib import Path

import click

from bench import PROGRAM
from bench.commands.common.options import cluster_command, refuse
from bench.control import registry
from bench.control.client import send_command
from bench.control.registry import name_suffix
from bench.live.waiting import wait_until
from bench.report.console import console, print_lines
from bench.report.terminal import result_by_hand, storage_summary
from bench.runs import store
from bench.runs.manifest import RunKind
from bench.runs.store import RunState
from faults.errors import UserError

DOWN_DEADLINE_S = 30


@cluster_command("down --name other")
@click.option("--all", "stop_all", is_flag=True, help="Stop all running clusters, if there are any.")
def down_command(stop_all: bool, name: str) -> None:
    """Stop the cluster, and print the result of its checks.

    Returns when all of its processes have exited. Exit status: 0 if it stopped, whatever the result, which `check`
    has as its status; 2 if it did not stop, or does not exist.
    """
    if not stop_all:
        _stop(name, name_suffix(name))
        return
    refuse("conflicts with --all; use one of them", "--name")
    names = [*registry.running(), *registry.starting()]
    failed = []
    for cluster in names:
        try:
            _stop(cluster, " --all")
        except UserError as error:  # The others must still be stopped.
            click.echo(f"bench: {error}", err=True)
            failed.append(cluster)
    if not names:
        click.echo("no cluster is running")
    if failed:
        raise UserError(f"still running: {', '.join(failed)}")


def _stop(name: str, options: str) -> None:
    """Stop the cluster and wait until it is gone. Raises UserError and WaitTimeoutError."""
    entry = registry.look_up(name)
    response = send_command(name, "down", by=f"{PROGRAM} down{options} (pid {os.getpid()})")
    run = store.read(Path(response["folder"]))

    def has_stopped() -> bool:
        if run.manifest.kind is not RunKind.UP:
            # The process of `replay --keep` outlives its cluster.
            return run.state is not RunState.RUNNING
        if not registry.is_taken(name):
            return True
        return registry.look_up(name) not in (entry, None)  # A new cluster has taken the name.

    with console().status("stopping and checking"):
        wait_until(has_stopped, f"{name} has stopped (it is safe to kill -9 its process)", DOWN_DEADLINE_S)
    click.echo(f"{name} is down; ended: {', '.join([*response['nodes'], 'Toxiproxy'])}")
    if run.manifest.kind is RunKind.UP:
        print_lines(console(), "\n".join(result_by_hand(store.read(run.folder))))
    click.echo(storage_summary(run))
