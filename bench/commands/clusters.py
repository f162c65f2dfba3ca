"""The `clusters` and `down` commands."""

from __future__ import annotations

import os
from pathlib import Path

import click
from click.core import ParameterSource

from bench.commands.options import name_as_typed, name_option
from bench.live import registry
from bench.live.control_client import send_command
from bench.live.waiting import wait_until
from bench.report.terminal import storage_summary
from bench.runs import store
from bench.runs.manifest import RunKind
from bench.runs.store import RunState
from faults.errors import UserError

DOWN_DEADLINE_S = 30


@click.command("clusters", epilog="Example: python -m bench clusters")
def clusters_command() -> None:
    """List the running clusters, each with its process ID and the folder of its run."""
    lines = [f"{name}  {entry.pid}  {entry.folder}" for name, entry in registry.running_entries()]
    click.echo("\n".join(lines) or "no cluster is running; start one with: python -m bench up 3")


@click.command("down", epilog="Example: python -m bench down --name other")
@click.option("--all", "every", is_flag=True, help="End every cluster that runs; it is no mistake if none does.")
@name_option
@click.pass_context
def down_command(ctx: click.Context, every: bool, name: str) -> None:
    """End the cluster.

    It returns when nothing of the cluster is left. Exit status: 0 it has ended; 2 it has not, or there is none of this
    name.
    """
    if not every:
        _take_down(name, name_as_typed(name))
        return
    if ctx.get_parameter_source("name") is not ParameterSource.DEFAULT:
        raise click.UsageError("--all is every cluster and --name is one; write either")
    names = registry.running()
    failed = [each for each in names if not _has_been_taken_down(each)]
    if not names:
        click.echo("no cluster is running")
    if failed:
        raise UserError(f"still running: {', '.join(failed)}")


def _take_down(name: str, typed: str) -> None:
    """Raises UserError, WaitTimeoutError, UserError."""
    entry = registry.look_up(name)
    ending = send_command(name, "down", by=f"python -m bench down{typed} (pid {os.getpid()})")
    run = store.read(Path(ending["folder"]))

    def is_over() -> bool:
        if run.manifest.kind is not RunKind.UP:
            # A process that keeps the cluster of a scenario goes on when the cluster has ended.
            return run.state is not RunState.RUNNING
        return not registry.is_taken(name) or registry.look_up(name) not in (entry, None)

    wait_until(is_over, f"{name} has ended; kill -9 of its process is safe too", DOWN_DEADLINE_S)
    click.echo(f"{name} is down; ended: {', '.join([*ending['nodes'], 'Toxiproxy'])}")
    click.echo(storage_summary(run))


def _has_been_taken_down(name: str) -> bool:
    """One that does not obey is told of, and keeps nobody from the others."""
    try:
        _take_down(name, " --all")
    except UserError as error:
        click.echo(f"bench: {error}", err=True)
        return False
    return True
