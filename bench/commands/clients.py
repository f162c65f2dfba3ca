"""Client and operator commands. Their requests pass through the client links and are recorded in the history."""

import click

from bench.commands.common.options import cluster_command
from bench.control.client import send_command
from bench.core.values import shown
from bench.workloads import WORKLOADS
from bench.workloads.custom import OWN
from bench.workloads.key_value.requests import Freshness, Put, check_key
from faults.phrases import counted

CONSISTENCIES = {"default": Freshness.STALE, "leader": Freshness.LEASE, "consistent": Freshness.LINEARIZABLE}
"""The read modes, by their names in the node's HTTP API."""

node_option = click.option(
    "--node",
    help="The node to contact first: a name, leader or follower. Defaults to the leader, or else any running node. "
    "Redirects are followed either way.",
)


@cluster_command("get greeting --node follower --consistency consistent")
@click.argument("key")
@node_option
@click.option(
    "--consistency",
    type=click.Choice(list(CONSISTENCIES)),
    default="default",
    show_default=True,
    help="Read a node's local state (default), under the leader's lease (leader), or linearizably (consistent).",
)
def get_command(key: str, node: str | None, consistency: str, name: str) -> None:
    """Read KEY as a client and print its value.

    The request passes through the client links, with their faults, and is recorded in the history.
    """
    read = send_command(name, "get", key=check_key(key), node=node, freshness=CONSISTENCIES[consistency])
    click.echo(read["value"])


# Unknown options are ignored, so that -5 is a value.
@cluster_command("put greeting hello", context_settings={"ignore_unknown_options": True})
@click.argument("key")
@click.argument("value")
@node_option
def put_command(key: str, value: str, node: str | None, name: str) -> None:
    """Write VALUE to KEY as a client.

    Returns when a node acknowledges the write. Without a response, the write may or may not have taken effect.
    """
    Put(key, value).validate()
    written = send_command(name, "put", key=key, value=value, node=node)
    click.echo(f"{key} = {shown(value)}, {_acknowledged(written)}")


@cluster_command("delete greeting")
@click.argument("key")
@node_option
def delete_command(key: str, node: str | None, name: str) -> None:
    """Delete KEY as a client.

    Returns when a node acknowledges the deletion.
    """
    deleted = send_command(name, "delete", key=check_key(key), node=node)
    click.echo(f"{key} is deleted, {_acknowledged(deleted)}")


@cluster_command("workload register --clients 5")
@click.argument("workload", type=click.Choice([*WORKLOADS, OWN, "stop"]), metavar="WORKLOAD|stop")
@click.option("--clients", type=click.IntRange(1, 64), default=3, show_default=True, help="The number of clients.")
@click.option("--rate", type=float, default=10, show_default=True, help="Requests per second of each client.")
def workload_command(workload: str, clients: int, rate: float, name: str) -> None:
    """Start, replace or stop the background clients.

    With linearizable keys, one more client on each node keeps reading the newest write.
    """
    send_command(name, "workload", workload=None if workload == "stop" else workload, clients=clients, rate_per_s=rate)
    click.echo("all clients stopped" if workload == "stop" else f"{counted(clients, 'client')} running: {workload}")


MEMBER_RESULTS = {
    "join": "is a voter",
    "leave": "is no longer a member",
    "transfer": "leads",
    "snapshot": "has taken a snapshot",
}


@cluster_command("member transfer n2")
@click.argument("action", type=click.Choice(list(MEMBER_RESULTS)))
@click.argument("node")
def member_command(action: str, node: str, name: str) -> None:
    """Add NODE to the cluster, remove it, make it the leader, or have it take a snapshot.

    `up --spare` starts nodes that can join. The command returns when the change is done.
    """
    response = send_command(name, "member", action=action, node=node)
    click.echo(f"{response['node']} {MEMBER_RESULTS[action]}")


def _acknowledged(written: dict[str, object]) -> str:
    index = f" (index {written['index']})" if written["index"] is not None else ""
    return f"acknowledged by {written['node']}{index}"
