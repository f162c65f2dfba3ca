"""Commands that inject and heal process, link and disk faults."""

import re
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from itertools import chain
from typing import Any

import click
import msgspec

from bench.commands.common.options import GoDuration, cluster_command
from bench.control import handover
from bench.control.client import find, request_status, send_command
from bench.control.groups import EMPTY_NAME, TOO_FEW_GROUPS
from bench.report.console import FaultyLinks, console
from bench.systems.spec import SystemSpec
from faults import cuts
from faults.disk.file_syscalls import CALL_KINDS
from faults.errors import UserError
from faults.kinds import (
    FAULT_CLASSES,
    AnyFault,
    Bandwidth,
    ClockJump,
    Cut,
    Damage,
    DamagedFile,
    Delay,
    FailedFsync,
    Fault,
    FullDisk,
    Kill,
    LinkFault,
    PacketLoss,
    Pause,
    PowerLoss,
    Reset,
    Shutdown,
    SlowDisk,
    Strand,
    Toxic,
    Trigger,
)
from faults.kinds.base import ANY
from faults.kinds.links import OnLinks
from faults.links import CLIENT, Link, Mode
from faults.phrases import counted, listed

LASTING_LINK_FAULTS = [fault for fault in FAULT_CLASSES.values() if issubclass(fault, OnLinks) and not fault.IS_INSTANT]
HEALABLE = {str(fault.kind).replace("_", "-"): fault for fault in LASTING_LINK_FAULTS}
"""The fault for each value of `heal --only`."""
ALL = "all"
"""The argument that selects all nodes."""


def _one_port(context: click.Context, option: click.Parameter, names: tuple[str, ...]) -> str:
    if len(names) > 1 or "" in names:
        raise click.BadParameter("name one port; for several, repeat the command")
    return names[0] if names else ""


mode_option = click.option(
    "--mode",
    type=click.Choice([mode.value for mode in Mode]),
    default=Mode.BLACKHOLE.value,
    show_default=True,
    help="A blackhole drops the packets, refuse closes the connections, and hold delivers the traffic at the heal.",
)
port_option = click.option(
    "--port",
    metavar="NAME",
    multiple=True,
    callback=_one_port,
    help="Cut only the connections to this port of the system config.",
)


def _set_trigger(context: click.Context, option: click.Parameter, value: str | None) -> None:
    if value is None:
        return
    if "trigger" in context.meta:
        raise click.UsageError("--before, --after and --on-log are mutually exclusive; choose one")
    if option.name == "on_log":
        context.meta["trigger"] = Trigger(log=value)
    else:
        call, _, path = value.partition(" ")
        context.meta["trigger"] = Trigger(call, path or "*", option.name == "after")


BEFORE_HELP = (
    f"Wait, and begin right before this file syscall, as in 'rename snap/*'. CALL is one of {', '.join(CALL_KINDS)}."
)
TRIGGERS = [
    click.option(name, metavar=metavar, help=text, expose_value=False, callback=_set_trigger)
    for name, metavar, text in (
        ("--before", "'CALL PATH'", BEFORE_HELP),
        ("--after", "'CALL PATH'", "The same, but begin right after the call."),
        ("--on-log", "TEXT", "Begin when the node logs this text. With any of these options, a node can be `any`."),
    )
]
"""The options that delay a fault until an event. `_inject` reads them."""


def _inject(cluster: str, fault: AnyFault) -> dict[str, Any]:
    """Inject a fault, or arm it for --before, --after or --on-log. Print a confirmation, and return the response."""
    fault = msgspec.structs.replace(fault, on=click.get_current_context().meta.get("trigger"))
    response = send_command(cluster, "inject", fault=msgspec.to_builtins(fault))
    targets = response["targets"]
    if fault.on:
        in_future = re.sub(" (is|are) ", " will be ", fault.phrase, count=1)
        click.echo(f"armed: {in_future} {fault.on}")
    elif isinstance(fault, LinkFault):
        click.echo(f"{fault.state}: {', '.join(targets)}")
    else:
        verb = "are" if len(targets) > 1 else "is"
        click.echo(f"{listed(targets)} {verb} {fault.state}")
    return response


def _print_hits(amounts: Mapping[str, int]) -> None:
    if amounts:
        hits = [counted(amount, unit) for unit, amount in amounts.items()]
        click.echo(f"dropped, delayed or failed by the faults: {listed(hits)}")


def _heal_node(cluster: str, node: str, kind: type[Fault]) -> str:
    """End a node's faults of one kind. `node` may be a role such as "leader"; return the name it resolves to."""
    name: str = send_command(cluster, "resolve", node=node)["node"]
    send_command(cluster, "heal", nodes=[name], only=kind.__name__)
    return name


@cluster_command("kill leader --during-fsync", *TRIGGERS)
@click.argument("nodes", nargs=-1, required=True)
@click.option("--during-fsync", is_flag=True, help="Kill the node during its next fsync.")
def kill_command(nodes: tuple[str, ...], during_fsync: bool, name: str) -> None:
    """Kill NODES (names, leader, follower, all, or applications) with SIGKILL, simultaneously."""
    _inject(name, Kill(_victims(name, nodes), during_fsync))


@cluster_command("shutdown leader", *TRIGGERS)
@click.argument("nodes", nargs=-1, required=True)
def shutdown_command(nodes: tuple[str, ...], name: str) -> None:
    """Shut NODES down gracefully, all at the same time.

    Each node gets the system config's `stop` action, or SIGTERM. It is killed if it has not exited after 20 s,
    multiplied by --timeout-scale.
    """
    _inject(name, Shutdown(_victims(name, nodes)))


@cluster_command("power-loss n1 n2 n3", *TRIGGERS)
@click.argument("nodes", nargs=-1, required=True)
def power_loss_command(nodes: tuple[str, ...], name: str) -> None:
    """Simulate a simultaneous power loss on NODES.

    The nodes are killed, and each of their files returns to its content at its last sync. Their peers and clients get
    no packet from them, not even a close. `restart` starts a node again.
    """
    response = _inject(name, PowerLoss(_victims(name, nodes)))
    for loss in response["losses"]:
        click.echo(loss)


@cluster_command("pause leader", *TRIGGERS)
@click.argument("nodes", nargs=-1, required=True)
def pause_command(nodes: tuple[str, ...], name: str) -> None:
    """Pause NODES with SIGSTOP, simultaneously."""
    _inject(name, Pause(_victims(name, nodes)))


@cluster_command("resume")
@click.argument("nodes", nargs=-1)
def resume_command(nodes: tuple[str, ...], name: str) -> None:
    """Resume NODES, or all paused nodes and applications, with SIGCONT."""
    response = send_command(name, "resume", nodes=() if nodes == (ALL,) else _resolved(name, nodes))
    lines = [f"{node} is resumed" for node in response["resumed"]]
    click.echo("\n".join(lines) or "nothing to resume: only a paused node can be resumed")


@cluster_command("restart n1 --wipe")
@click.argument("nodes", nargs=-1, required=True)
@click.option("--wipe", is_flag=True, help="Start on an empty data folder, as after the loss of the disk.")
@click.option("--older", is_flag=True, help="Start on the data of the last `disk copy`, as from a backup.")
@click.option("--without", metavar="KIND", default="", help="Start without these files: log, or snapshots.")
@click.option("--system", help="Stop gracefully, and start this version, such as etcd@3.6.14.")
def restart_command(
    nodes: tuple[str, ...], wipe: bool, older: bool, without: str, system: str | None, name: str
) -> None:
    """Start NODES again with their existing data.

    Running nodes are killed first, simultaneously.

    A voter that loses data loses its vote and the entries it acknowledged. It may then help to elect a second leader in
    its term, or a leader that lacks an acknowledged write. After a disk loss, the safe procedure is to remove the node
    (`member leave`) and add it again under a new ID.
    """
    if system is not None:
        from bench.commands.common.prerequisites import fetch_programs  # Slow to import.

        version = SystemSpec.parse(system).absolute()
        fetch_programs(version)
        system = str(version)
    names = _resolved(name, nodes)
    with handover.offered(find(name).pid, "version", system) if system else nullcontext():
        response = send_command(name, "restart", system=system, nodes=names, wipe=wipe, older=older, without=without)
    for event in response["triggered"]:
        click.echo(f"a fault began when {event}")
    for node in names:
        if node not in response["down"]:
            click.echo(f"{node} is restarted")
        elif response["triggered"]:
            click.echo(f"{node} is down again")
        else:
            click.echo(f"{node} did not start; see its log")


@cluster_command("disk leader slow 100ms", *TRIGGERS)
@click.argument("node")
@click.argument("action", type=click.Choice(["slow", "fail", "full", "copy"]))
@click.argument("latency", type=GoDuration(), required=False)
def disk_command(node: str, action: str, latency: int | None, name: str) -> None:
    """Make the disk of NODE slow, failing or full, or copy it.

    \b
    slow  Each fsync takes LATENCY longer; 0s heals it.
    fail  The next fsync fails with EIO.
    full  Calls that need more space fail with ENOSPC, until the node restarts.
    copy  Back up the data of a stopped node, for `restart --older`.
    """
    if (action == "slow") != (latency is not None):
        raise click.UsageError("slow takes a latency such as 100ms, and the other actions take none")
    if action == "copy":
        response = send_command(name, "copy-disk", node=node)
        click.echo(f"the disk of {response['node']} is copied")
    elif action == "full":
        _inject(name, FullDisk(node))
    elif action == "fail":
        _inject(name, FailedFsync(node))
    elif latency:
        _inject(name, SlowDisk(node, latency))
    else:
        healed = _heal_node(name, node, SlowDisk)
        click.echo(f"the disk of {healed} is fast again")


@cluster_command("damage n2 truncate --file '*.wal'")
@click.argument("node")
@click.argument("damage", type=click.Choice([damage.value for damage in Damage]))
@click.option("--file", metavar="WILDCARD", default="*", help="The file's name, or its path within the data folder.")
def damage_command(node: str, damage: str, file: str, name: str) -> None:
    """Kill NODE, and flip a bit, zero a block or truncate one of its files.

    Only a minority of the nodes can be damaged. `restart` starts the node again, which it may refuse.
    """
    fault = DamagedFile(node, Damage(damage), file)
    response = send_command(name, "inject", fault=msgspec.to_builtins(fault))
    (node,) = response["targets"]
    if not response["damaged"]:
        raise UserError(f"{node} was killed, but not damaged: no file {file} in its data folder has data; name another")
    click.echo(f"{response['damaged']}, and is down")


class _WithNegativeArguments(click.Command):
    """A command that takes arguments such as -1h, which click would read as the options -1 and -h."""

    ignore_unknown_options = True

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.help_option_names = ["--help"]
        return super().parse_args(ctx, ["--help" if word == "-h" else word for word in args])


@cluster_command("clock-jump n2 +1h", *TRIGGERS, cls=_WithNegativeArguments)
@click.argument("node")
@click.argument("offset", type=GoDuration(signed=True))
def clock_jump_command(node: str, offset: int, name: str) -> None:
    """Move the wall clock of NODE by OFFSET, such as +1h or -30s.

    The offset is from the true time, and lasts across restarts; 0s heals it. The monotonic clock does not change.
    """
    offset_s, milliseconds = divmod(offset, 1000)
    if milliseconds:
        raise click.UsageError("a clock moves by whole seconds")
    if offset_s:
        _inject(name, ClockJump(node, offset_s))
    else:
        healed = _heal_node(name, node, ClockJump)
        click.echo(f"the wall clock of {healed} is back to the true time")


@cluster_command("isolate leader --mode hold", mode_option, port_option, *TRIGGERS)
@click.argument("nodes", nargs=-1, required=True)
@click.option("--clients", is_flag=True, help="Also cut them off from clients and applications, as if unplugged.")
def isolate_command(nodes: tuple[str, ...], clients: bool, mode: str, port: str, name: str) -> None:
    """Cut NODES, as one group, off from all other nodes; clients still reach them.

    NODES may also name applications and `client`.
    """
    group = ",".join(nodes)
    sides = _from_all_endpoints(name, group) if clients else _sides(name, [group])
    _inject(name, Cut(**sides, mode=Mode(mode), port=port))


@cluster_command("partition n1,n2 n3", mode_option, port_option, *TRIGGERS)
@click.argument("groups", nargs=-1, required=True)
def partition_command(groups: tuple[str, ...], mode: str, port: str, name: str) -> None:
    """Cut GROUPS of nodes (n1,n2 n3) off from one another. A node in no group still reaches all.

    A group may have applications and `client`, as in: partition alice,n1 client,n2,n3

    Earlier cuts remain, so the command prints the groups that result. To replace a partition, use `heal` first.
    """
    if len(groups) < 2:
        raise click.UsageError(TOO_FEW_GROUPS)
    try:
        links = cuts.split(*_with_named_followers(name, groups))
    except ValueError as error:
        raise UserError(str(error)) from error
    _inject(name, Cut(links=tuple(sorted(links)), mode=Mode(mode), port=port))
    if not click.get_current_context().meta.get("trigger"):
        console().print(FaultyLinks(request_status(name)))


sides_argument = click.argument("sides", nargs=-1, required=True, metavar="A [B]")


@cluster_command("cut n1 n2 --one-way --mode refuse", mode_option, port_option, *TRIGGERS)
@sides_argument
@click.option("--one-way", is_flag=True, help="Cut only the links from A to B.")
def cut_command(sides: tuple[str, ...], one_way: bool, mode: str, port: str, name: str) -> None:
    """Cut the links between A and B, or between A and all other nodes.

    A side is a node, an application, a group such as n1,n2, `all` for all nodes, or `client` for all other clients.
    `cut n1 client --one-way` loses the responses of n1. A new cut replaces an earlier one of the same link and port.
    Cuts and delays are independent, and can be healed separately.
    """
    _inject(name, Cut(**_sides(name, sides, both_ways=not one_way), mode=Mode(mode), port=port))


@cluster_command("strand leader n2 --forever", *TRIGGERS)
@sides_argument
@click.option("--forever", is_flag=True, help="Keep them silent even after `heal`; the nodes must reconnect.")
def strand_command(sides: tuple[str, ...], forever: bool, name: str) -> None:
    """Silence the open connections between A and B, or between A and all other nodes.

    New connections pass, as when a firewall has lost its connection table. The old connections resume after `heal`.
    """
    _inject(name, Strand(**_sides(name, sides), forever=forever))
    click.echo("on a stranded link, open connections carry nothing, but new ones work")


@cluster_command("reset leader", *TRIGGERS)
@sides_argument
def reset_command(sides: tuple[str, ...], name: str) -> None:
    """Reset the open connections between A and B, or between A and all other nodes.

    Data in flight is lost. During a cut, the nodes see the reset only when it heals.
    """
    response = _inject(name, Reset(**_sides(name, sides)))
    _print_hits(response["affected"])


# Unknown options are ignored, so that -5ms is refused as a negative duration and not as an unknown option.
@cluster_command("delay leader 200ms --jitter 20ms", *TRIGGERS, context_settings={"ignore_unknown_options": True})
@sides_argument
@click.argument("latency", type=GoDuration())
@click.option("--jitter", type=GoDuration(), default=0, help="Random variation; at most the latency.")
def delay_command(sides: tuple[str, ...], latency: int, jitter: int, name: str) -> None:
    """Add LATENCY to each direction between A and B, or between A and all other nodes.

    The sides are as for `cut`. This replaces an earlier delay on those links.
    """
    if jitter > latency:
        raise click.UsageError(f"a jitter of {jitter} ms is more than the latency of {latency} ms")
    _inject(name, Delay(**_sides(name, sides), latency_ms=latency, jitter_ms=jitter))


@cluster_command("bandwidth n1 n2 16", *TRIGGERS)
@sides_argument
@click.argument("rate", type=click.IntRange(1, 1_048_576), metavar="KIB_PER_SECOND")
def bandwidth_command(sides: tuple[str, ...], rate: int, name: str) -> None:
    """Limit the bandwidth between A and B, or between A and all other nodes.

    The sides are as for `cut`. This replaces an earlier limit on those links.
    """
    _inject(name, Bandwidth(**_sides(name, sides), rate_kib_s=rate))


@cluster_command("packet-loss n1 n2 30", *TRIGGERS)
@sides_argument
@click.argument("percent", type=click.IntRange(1, 100))
def packet_loss_command(sides: tuple[str, ...], percent: int, name: str) -> None:
    """Drop PERCENT of the datagrams between A and B, or between A and all other nodes.

    The system config must mark a port as "peers over udp". This replaces an earlier loss on those links.
    """
    _inject(name, PacketLoss(**_sides(name, sides), loss=percent / 100))


@cluster_command("toxic n1 n2 reset_peer -a timeout=100", *TRIGGERS)
@sides_argument
@click.argument("kind", metavar="TYPE")
@click.option("-a", "--attribute", "settings", metavar="NAME=NUMBER", multiple=True, help="An attribute of the toxic.")
@click.option("--toxicity", type=click.FloatRange(0, 1), default=1.0, help="The fraction of connections to affect.")
def toxic_command(sides: tuple[str, ...], kind: str, settings: tuple[str, ...], toxicity: float, name: str) -> None:
    """Add a Toxiproxy toxic between A and B, or between A and all other nodes.

    The sides are as for `cut`. This replaces an earlier toxic of that TYPE on those links.
    """
    attributes = {}
    for setting in settings:
        attribute, _, number = setting.partition("=")
        try:
            attributes[attribute] = float(number)
        except ValueError:
            raise click.UsageError(f"{setting!r} is not an attribute; write it as timeout=100") from None
    _inject(name, Toxic(**_sides(name, sides), type=kind, attributes=attributes, toxicity=toxicity))


@cluster_command("heal n1 --only delay")
@click.argument("sides", nargs=-1, metavar="[A [B]]")
@click.option("--only", type=click.Choice(list(HEALABLE)), help="Heal only this kind of fault.")
def heal_command(sides: tuple[str, ...], only: str | None, name: str) -> None:
    """End all faults, or those of A and its links, or those of the links between A and B.

    Nodes that a fault has stopped start again, and faults that wait for an event are cancelled. The sides are as for
    `cut`, and both directions are healed.
    """
    kind = HEALABLE[only].__name__ if only else None
    if len(sides) > 1:
        response = send_command(name, "heal", links=_links_between(name, sides), only=kind)
    else:
        response = send_command(name, "heal", nodes=() if sides in ((), (ALL,)) else _resolved(name, sides), only=kind)
    lines = []
    links = [f"{link} (bypassed)" if link in response["bypassed"] else link for link in response["links"]]
    if healed := response["nodes"] + links:
        lines.append(f"healed: {', '.join(healed)}")
    if response["running_again"]:
        lines.append(f"running again: {', '.join(response['running_again'])}")
    lines += [f"cancelled: {fault}" for fault in response["cancelled"]]
    click.echo("\n".join(lines) or "nothing to heal there")
    _print_hits(response["affected"])
    if silent := response["still_silent"]:
        click.echo(f"stranded connections stay silent until a node closes them or you run `reset`: {', '.join(silent)}")
    for link, state in response["still_faulty"].items():
        click.echo(f"still on {link}: {state}")


# Resolving arguments to nodes and links


def _names(group: str) -> list[str]:
    names = group.split(",")
    if not all(names):
        raise click.UsageError(EMPTY_NAME.format(group))
    return names


def _with_named_followers(cluster: str, groups: Sequence[str]) -> list[list[str]]:
    """Split groups such as "n1,n2" into names, replacing each "follower" with a node not named elsewhere."""
    words = [name for group in groups for name in _names(group)]
    names = iter(send_command(cluster, "name-followers", names=words)["names"] if "follower" in words else words)
    return [[next(names) for _ in _names(group)] for group in groups]


def _resolved(cluster: str, groups: Sequence[str]) -> list[str]:
    """Expand arguments such as "leader", "n1,n2" and "all" into distinct node names. "any" and "client" are kept."""
    nodes: list[str] = []
    for name in chain(*_with_named_followers(cluster, groups)):
        if name == ALL:
            nodes += send_command(cluster, "nodes")["all"]
        elif name in (ANY, CLIENT):
            nodes.append(name)
        else:
            nodes.append(send_command(cluster, "resolve", node=name)["node"])
    return list(dict.fromkeys(nodes))


def _victims(cluster: str, groups: Sequence[str]) -> tuple[str, ...]:
    """Expand arguments such as "n1,n2" and "all" into the targets of a process fault.

    "all" normally means the running nodes. Roles such as "leader" are left for the cluster to resolve.
    """
    names = [name for group in groups for name in _names(group)]
    if ALL not in names:
        return tuple(names)
    known = send_command(cluster, "nodes")
    up = [node for node in known["all"] if node not in known["down"]]
    has_trigger = "trigger" in click.get_current_context().meta  # Such a fault can wait for its node to start.
    nodes = up if up and not has_trigger else known["all"]
    return (*nodes, *(name for name in names if name != ALL))


def _sides(cluster: str, sides: Sequence[str], *, both_ways: bool = True) -> dict[str, Any]:
    """Return `LinkFault` arguments for the links between two node groups, or between one and all other nodes."""
    if len(sides) > 1:
        return {"links": _links_between(cluster, sides, both_ways=both_ways)}
    names = _names(sides[0])
    if ALL in names or names == [CLIENT]:  # With these links, a trigger watches the nodes at their other ends.
        return {"links": _links_between(cluster, [sides[0], ALL], both_ways=both_ways)}
    return {"sources": names, "both_ways": both_ways}


def _from_all_endpoints(cluster: str, group: str) -> dict[str, Any]:
    """Return `LinkFault` arguments for the links between `group` and all other nodes, applications and clients."""
    near = _resolved(cluster, [group])
    names = send_command(cluster, "nodes")
    far = [endpoint for endpoint in (*names["all"], *names["applications"], CLIENT) if endpoint not in near]
    if ANY in near or not far:
        raise UserError(f"cannot isolate {group} with --clients: name the nodes, and leave some endpoint outside")
    meta = click.get_current_context().meta
    if "trigger" in meta and len(near) == 1:  # Otherwise the trigger would also watch the far side.
        meta["trigger"] = msgspec.structs.replace(meta["trigger"], node=near[0])
    return {"links": tuple(sorted(cuts.split(near, far)))}


def _links_between(cluster: str, sides: Sequence[str], *, both_ways: bool = True) -> tuple[Link, ...]:
    if len(sides) > 2:
        raise click.UsageError(f"a link has two sides, not {' '.join(sides)!r}; write a group as n1,n2")
    near, far = (_resolved(cluster, side) for side in _with_named_followers(cluster, sides))
    links = {Link(source, target) for source in near for target in far if source != target}
    if not links:
        raise UserError(f"there is no link from {near[0]} to itself; name two different nodes")
    if both_ways:
        links = {direction for link in links for direction in cuts.between(*link)}
    return tuple(sorted(links))
