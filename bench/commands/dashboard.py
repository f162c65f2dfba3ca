"""dashboard: the live page of a running cluster."""

from __future__ import annotations

import webbrowser

import click

from bench.commands.helping import examples
from bench.commands.options import name_option
from bench.live.remote import ask, find
from faults.errors import UserError


@click.command("dashboard", epilog=examples("dashboard", "dashboard --open"))
@click.option("--open", "opens", is_flag=True, help="Open it in your browser too.")
@name_option
def dashboard_command(opens: bool, name: str) -> None:
    """Print the address of the live page of a running cluster.

    The page shows who leads, what is on each link, what happens, and the last minute on one axis of time. A click cuts
    a link; nodes are dragged apart, killed, paused and started again. It ends with the cluster.

    The address has the cluster's token: whoever knows it can do all of this, from this machine.
    """
    entry = find(name)
    click.echo(entry.page())
    # Other users of the machine can read with what a browser was started, so that is a key for one use.
    if opens and not webbrowser.open(entry.page(ask(name, "key")["key"])):
        raise UserError("no browser was found; open the address above in one of this machine")
