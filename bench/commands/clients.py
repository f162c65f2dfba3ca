"""Commands that act as a client or an operator. Requests pass the client links and are recorded in the history."""

from __future__ import annotations

import click

from bench.commands.options import name_option
from bench.core.operations import Freshness, Put, check, check_key
from bench.core.phrases import counted, short
from bench.core.workload import WORKLOADS
from bench.live.control_client import send_command

CONSISTENCIES = {"default": Freshness.STALE, "leader": Freshness.LEASE, "consistent": Freshness.LINEARIZABLE}
"""As the nodes' own API calls them."""

node_option = click.option(
    "--node",
    help="Whom to ask first: a name, leader or follower. Without it the leader, or if nobody leads any node that runs. "
    "Redirects are followed either way.",
)


@click.command("get", epilog="Example: python -m bench get greeting --node follower --consistency consistent")
@click.argument("key")
@node_option
@click.option(
    "--consistency",
    type=click.Choice(list(CONSISTENCIES)),
    default="default",
    show_default=True,
    help="What a node has (default), what the leader has under its lease (leader), or the newest for certain "
    "(consistent).",
)
@name_option
def get_command(key: str, node: str | None, consistency: str, name: str) -> None:
    """Print the value of KEY, asked for as a client.

    The question goes through the client links and their faults, and is in the history of the run.
    """
    click.echo(send_command(name, "get", key=check_key(key), node=node, freshness=CONSISTENCIES[consistency])["value"])


# Unknown options are ignored, so that -5 is a value.
@click.command(
    "put", context_settings={"ignore_unknown_options": True}, epilog="Example: python -m bench put greeting hello"
)
@click.argument("key")
@click.argument("value")
@node_option
@name_option
def put_command(key: str, value: str, node: str | None, name: str) -> None:
    """Write VALUE under KEY, asked for as a client.

    It returns once a node has acknowledged the write. A node that does not say leaves open whether it happened.
    """
    check(Put(key, value))
    written = send_command(name, "put", key=key, value=value, node=node)
    shown = short(value) if value.isprintable() else repr(short(value))
    click.echo(f"{key} = {shown}, {_acknowledged(written)}")


@click.command("delete", epilog="Example: python -m bench delete greeting")
@click.argument("key")
@node_option
@name_option
def delete_command(key: str, node: str | None, name: str) -> None:
    """Delete KEY, asked for as a client.

    It returns once a node has acknowledged that.
    """
    click.echo(f"{key} is deleted, {_acknowledged(send_command(name, 'delete', key=check_key(key), node=node))}")


@click.command("workload", epilog="Example: python -m bench workload register --clients 5")
@click.argument("workload", type=click.Choice([*WORKLOADS, "stop"]), metavar="WORKLOAD|stop")
@click.option("--clients", type=click.IntRange(1, 64), default=3, show_default=True, help="The number of clients.")
@click.option("--rate", type=float, default=10, show_default=True, help="Requests per second of each client.")
@name_option
def workload_command(workload: str, clients: int, rate: float, name: str) -> None:
    """Start background clients in place of the present ones, or stop them."""
    send_command(name, "workload", workload=None if workload == "stop" else workload, clients=clients, rate_per_s=rate)
    click.echo("no client is at work" if workload == "stop" else f"{counted(clients, 'client')} at work: {workload}")


MEMBER_RESULTS = {
    "join": "is a voter",
    "leave": "is no member any more",
    "transfer": "leads",
    "snapshot": "has taken a snapshot",
}


@click.command("member", epilog="Example: python -m bench member transfer n2")
@click.argument("action", type=click.Choice(list(MEMBER_RESULTS)))
@click.argument("node")
@name_option
def member_command(action: str, node: str, name: str) -> None:
    """Add NODE to the cluster, remove it, make it the leader, or have it take a snapshot.

    `up --spare` starts nodes that can join. The command returns when the change is done.
    """
    click.echo(f"{send_command(name, 'member', action=action, node=node)['node']} {MEMBER_RESULTS[action]}")


def _acknowledged(written: dict[str, object]) -> str:
    index = f" (index {written['index']})" if written["index"] is not None else ""
    return f"acknowledged by {written['node']}{index}"
