"""The `status` and `stacks` commands."""

import json
import sys

import click

from bench import PROGRAM
from bench.commands.common.options import cluster_command, observed_cluster, refuse
from bench.control import registry
from bench.control.client import find, request_status, send_command
from bench.control.registry import name_suffix
from bench.report.console import cluster_table, console
from faults.errors import UserError


@cluster_command("status --open")
@click.option("--open", "view", flag_value="page", help="Print the address of the live page, and open it in a browser.")
@click.option("--json", "view", flag_value="json", help="Print JSON.")
@click.option("--proxies", "view", flag_value="proxies", help="List the Toxiproxy server and proxy of each link.")
@click.option(
    "--all", "list_all", is_flag=True, help="List the running clusters, with their process IDs, folders and tests."
)
def status_command(view: str | None, list_all: bool, name: str) -> None:
    """Show every node, every application and every faulty link.

    Without --name and without a cluster from `up`, this shows the cluster of a running test, as `logs` and `stacks` do.
    """
    if list_all:
        if view:
            raise UserError("--all only lists the clusters; leave out the other options")
        refuse("conflicts with --all; use one of them", "--name")
        _list_clusters()
        return
    name = observed_cluster(name)
    entry = find(name)
    match view:
        case "page":
            import webbrowser  # Slow to import.

            click.echo(entry.page())
            # Other users can read a browser's command line, so it gets a single-use key instead of the token.
            key = send_command(name, "key")["key"]
            webbrowser.open(entry.page(key))
        case "json":
            click.echo(json.dumps(request_status(name), indent=2))
        case "proxies":
            for proxy in request_status(name)["proxies"]:
                click.echo(f"{proxy['server']}  {proxy['name']}")
        case _:
            console().print(cluster_table(request_status(name)), soft_wrap=True)
            click.echo(f"to list the links' proxies: {PROGRAM} status --proxies{name_suffix(name)}")


def _list_clusters() -> None:
    clusters = registry.running()
    rows = [(name, str(entry.pid), str(entry.folder)) for name, entry in clusters.items()]
    rows += [(name, "-", "(the cluster is starting)") for name in registry.starting()]
    if not rows:
        click.echo(f"no cluster is running; start one with: {PROGRAM} up 3")
        return
    rows.insert(0, ("cluster", "pid", "folder"))
    width = max(len(name) for name, _, _ in rows)
    for name, pid, folder in rows:
        click.echo(f"{name:{width}}  {pid:7}  {folder}")
        if name in clusters and clusters[name].test:
            click.echo(f"  test: {clusters[name].test}")


@cluster_command("stacks leader")
@click.argument("node", required=False)
def stacks_command(node: str | None, name: str) -> None:
    """Show the thread stacks of all nodes, or of NODE.

    Threads that a healthy node also has are left out. The nodes keep running, except that gdb stops a native
    program for a second or two. In a test's cluster, that needs NODE and --name, and is recorded as a pause.
    """
    cluster = observed_cluster(name)
    result = send_command(cluster, "stacks", node=node, may_pause=bool(node) and cluster == name)
    if result["has_baseline"]:
        click.echo("threads that differ from those of the healthy cluster; some may only wait for a faulty peer:")
    else:
        click.echo("threads, including harmless ones:")
    for line in result["lines"]:
        click.echo(f"  {line}")
    for file in result["files"]:
        click.echo(f"all threads: {file}")
    for command in result["attach"]:
        click.echo(f"attach: {command}")
    sys.exit(0 if result["files"] else 2)
