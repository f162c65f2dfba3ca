"""The `status` command."""

import json
import time
import webbrowser
from collections.abc import Iterator
from typing import Any

import click

from bench import PROGRAM
from bench.commands.options import cluster_command, refuse
from bench.commands.output import cluster_table, console, watch
from bench.control import registry
from bench.control.client import find, send_command
from faults.errors import UserError

POLL_S = 0.2
"""The pause between two updates of `status --watch`."""


@cluster_command("status --watch")
@click.option("--watch", "view", flag_value="watch", help="Keep the table up to date. In a pipe, print each event.")
@click.option("--open", "view", flag_value="page", help="Print the address of the live page, and open it in a browser.")
@click.option("--leader", "view", flag_value="leader", help="Print only the leader's name.")
@click.option("--json", "view", flag_value="json", help="Print JSON.")
@click.option("--all", "list_all", is_flag=True, help="List the running clusters, with their process IDs and folders.")
def status_command(view: str | None, list_all: bool, name: str) -> None:
    """Show every node, every application and every faulty link."""
    if list_all:
        if view:
            raise UserError("--all only lists the clusters; leave out the other options")
        refuse("conflicts with --all; use one of them", "--name")
        _list_clusters()
        return
    entry = find(name)
    match view:
        case "watch":
            watch(console(), _statuses(name, entry))
            click.echo(f"{name} has ended")
        case "page":
            click.echo(entry.page())
            # Other users can read a browser's command line, so it gets a single-use key instead of the token.
            key = send_command(name, "key")["key"]
            webbrowser.open(entry.page(key))
        case "leader":
            click.echo(send_command(name, "resolve", node="leader")["node"])
        case "json":
            click.echo(json.dumps(send_command(name, "status"), indent=2))
        case _:
            console().print(cluster_table(send_command(name, "status")), soft_wrap=True)


def _list_clusters() -> None:
    lines = [f"{name}  {entry.pid}  {entry.folder}" for name, entry in registry.running().items()]
    click.echo("\n".join(lines) or f"no cluster is running; start one with: {PROGRAM} up 3")


def _statuses(name: str, entry: registry.RegistryEntry) -> Iterator[dict[str, Any]]:
    while registry.look_up(name) == entry:
        try:
            yield send_command(name, "status")
        except UserError:
            if registry.look_up(name) == entry:  # Otherwise the cluster ended during the request.
                raise
        time.sleep(POLL_S)
