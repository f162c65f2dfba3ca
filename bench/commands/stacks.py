"""The `stacks` command."""

import sys

import click

from bench.commands.common.options import cluster_command
from bench.control.client import send_command


@cluster_command("stacks leader")
@click.argument("node", required=False)
def stacks_command(node: str | None, name: str) -> None:
    """Show the thread stacks of all nodes, or of NODE.

    Threads that a healthy node also has are left out. The nodes keep running.
    """
    result = send_command(name, "stacks", node=node)
    click.echo("threads that a healthy node does not have:")
    for line in result["lines"]:
        click.echo(f"  {line}")
    for file in result["files"]:
        click.echo(f"all threads: {file}")
    for command in result["attach"]:
        click.echo(f"attach: {command}")
    sys.exit(0 if result["files"] else 2)
