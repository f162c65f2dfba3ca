"""The `status` and `logs` commands."""

import json
import time
import webbrowser
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from bench import PROGRAM
from bench.commands.options import cluster_command
from bench.commands.output import cluster_table, console, watch
from bench.control import registry
from bench.control.client import find, send_command
from bench.runs.store import LOG
from faults.errors import UserError
from faults.links import CLIENT

POLL_S = 0.2
"""The pause between two updates of `status --watch` or `logs --follow`."""


@cluster_command("status --watch")
@click.option("--watch", "view", flag_value="watch", help="Keep the table up to date. In a pipe, print each event.")
@click.option("--open", "view", flag_value="page", help="Print the address of the live page, and open it in a browser.")
@click.option("--leader", "view", flag_value="leader", help="Print only the leader's name.")
@click.option("--json", "view", flag_value="json", help="Print JSON.")
def status_command(view: str | None, name: str) -> None:
    """Show every node, every application and every faulty link."""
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


def _statuses(name: str, entry: registry.RegistryEntry) -> Iterator[dict[str, Any]]:
    while registry.look_up(name) == entry:
        try:
            yield send_command(name, "status")
        except UserError:
            if registry.look_up(name) == entry:  # Otherwise the cluster ended during the request.
                raise
        time.sleep(POLL_S)


@cluster_command("logs -f leader")
@click.option("-f", "--follow", is_flag=True, help="Keep printing new lines.")
@click.argument("node", required=False)
def logs_command(follow: bool, node: str | None, name: str) -> None:
    """Print the logs of all nodes and applications in one stream, or those of NODE, which may be an application."""
    if node == CLIENT:
        raise UserError(f"{CLIENT} has no log; start your program with: spawn NAME -- COMMAND")
    try:
        find(name)
    except UserError as error:
        hint = f"for a finished run, read {LOG} in its folder; find that with: {PROGRAM} show last"
        raise UserError(f"{error}; {hint}") from error
    prefix = ""
    if node:
        resolved = send_command(name, "resolve", node=node)["node"]
        prefix = f"{resolved} "
    file = Path(send_command(name, "status")["log"])
    with file.open() as log:
        while True:
            if line := log.readline():
                if line.startswith(prefix):
                    click.echo(line, nl=False)
            elif follow and registry.look_up(name):
                time.sleep(POLL_S)
            else:
                return
