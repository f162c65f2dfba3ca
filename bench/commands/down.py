"""The `down` command."""

import os

import click

from bench import PROGRAM
from bench.commands.common.options import cluster_command, refuse
from bench.control import registry
from bench.control.lifecycle import stop_cluster
from bench.control.registry import name_suffix
from bench.report.console import console, print_lines
from bench.report.terminal import interactive_result, storage_summary
from bench.runs import store
from bench.runs.manifest import RunKind
from faults.errors import UserError


@cluster_command("down --name other")
@click.option("--all", "stop_all", is_flag=True, help="Stop all running clusters, if there are any.")
def down_command(stop_all: bool, name: str) -> None:
    """Stop the cluster, and print the result of its checks.

    Returns when all of its processes have exited. The exit status is 0 if the cluster stopped, and 2 if it did not
    stop or does not exist. To get the verdict as an exit status, use `check`.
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
    with console().status("stopping and checking"):
        run, ended = stop_cluster(name, by=f"{PROGRAM} down{options} (pid {os.getpid()})")
    click.echo(f"stopped the cluster {name}: {', '.join([*ended, 'Toxiproxy'])}")
    if run.manifest.kind is RunKind.UP:
        print_lines(console(), "\n".join(interactive_result(store.read(run.folder))))
    click.echo(storage_summary(run))
