"""The `spawn` command."""

import os
import sys
import time
from pathlib import Path

import click

from bench import PROGRAM
from bench.commands.common.options import cluster_command
from bench.control import handover
from bench.control.client import find, send_command
from bench.control.registry import name_suffix
from faults.errors import UserError, printable
from faults.processes.signals import SIGNAL_EXIT_BASE

POLL_S = 0.1


@cluster_command("spawn alice -- node worker.js {client:n1}")
@click.option("--wait", "waits", is_flag=True, help="Print its output until it exits, and exit with its status.")
@click.argument("application", metavar="NAME")
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
def spawn_command(waits: bool, application: str, command: tuple[str, ...], name: str) -> None:
    """Start your program as the application NAME, with its own links.

    It runs in this folder with this environment, until `down`. In COMMAND and in variables, {client:n1} stands for the
    address of that port of that node, {client.port:n1} for its number, and {client:all} for all nodes' addresses.

    Use --wait for an operator's command, such as a planned failover. It becomes a step of the generated test.

    Link faults accept NAME like a node. So do kill, shutdown, restart, pause, resume, clock-jump and logs.
    """
    folder = str(Path.cwd())
    for word in (*command, folder):
        if word.encode(errors="replace").decode() != word:  # The run stores it as JSON.
            raise UserError(f"cannot spawn {application}: {word!r} is not UTF-8; start it from a script")
    launch = {"command": command, "env": dict(os.environ), "folder": folder}
    with handover.offered(find(name).pid, f"spawn-{application}", launch):
        send_command(name, "spawn", name=application, waits=waits)
    if waits:
        sys.exit(_follow(name, application))
    click.echo(f"{application} is started; see its output with: {PROGRAM} logs -f {application}{name_suffix(name)}")


def _follow(cluster: str, application: str) -> int:
    """Print the application's lines until it exits, and return its status as a shell would."""
    printed = 0
    while True:
        output = send_command(cluster, "output", name=application, first_line=printed)
        for line in output["lines"]:
            click.echo(printable(line))
        printed += len(output["lines"])
        status: int | None = output["exit_code"]
        if status is not None:
            return status if status >= 0 else SIGNAL_EXIT_BASE - status
        time.sleep(POLL_S)
