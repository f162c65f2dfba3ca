"""Commands that inject and heal faults of processes, links and disks."""

from __future__ import annotations

import click

from bench import PROGRAM
from bench.commands.options import Milliseconds, mode_option, name_option
from bench.control.client import send_command
from bench.core.phrases import counted
from bench.systems import absolute_name
from faults.links import Kind

HEALABLE_KINDS = [Kind.CUT.value, Kind.DELAY.value, Kind.LIMIT.value]


@click.command("kill", epilog=f"Example: {PROGRAM} kill leader --during-fsync")
@click.argument("node")
@click.option("--during-fsync", is_flag=True, help="Kill the node during its next fsync.")
@name_option
def kill_command(node: str, during_fsync: bool, name: str) -> None:
    """Kill NODE (a name, leader or follower) with SIGKILL."""
    target = send_command(name, "kill", node=node, during_fsync=during_fsync)["node"]
    click.echo(f"{target} will be killed during its next fsync" if during_fsync else f"{target} is dead")


@click.command("stop", epilog=f"Example: {PROGRAM} stop leader")
@click.argument("node")
@name_option
def stop_command(node: str, name: str) -> None:
    """Shut NODE down gracefully.

    It gets SIGTERM or its description's `stop`, and is killed if it has not exited after 5 s, times --patience.
    """
    click.echo(f"{send_command(name, 'stop', node=node)['node']} is stopped")


@click.command("power-off", epilog=f"Example: {PROGRAM} power-off n1 n2 n3")
@click.argument("nodes", nargs=-1, required=True)
@name_option
def power_off_command(nodes: tuple[str, ...], name: str) -> None:
    """Simulate a simultaneous power loss on NODES.

    The nodes are killed and lose all appended data that they had not fsynced. Files written in place or with O_SYNC
    stay unchanged, and are listed. `restart` starts a node again.
    """
    named = [node for group in nodes for node in group.split(",")]
    for node, loss in send_command(name, "power-off", nodes=named)["nodes"].items():
        click.echo(f"{node} is powered off; it lost {counted(sum(loss['lost'].values()), 'unsynced byte')}")
        for path, size in loss["lost"].items():
            click.echo(f"  {path}: {counted(size, 'byte')}")
        for path in loss["skipped"]:
            click.echo(f"  {path}: unchanged (written in place or with O_SYNC)")


@click.command("pause", epilog=f"Example: {PROGRAM} pause leader")
@click.argument("node")
@name_option
def pause_command(node: str, name: str) -> None:
    """Freeze NODE with SIGSTOP."""
    click.echo(f"{send_command(name, 'pause', node=node)['node']} is paused")


@click.command("resume", epilog=f"Example: {PROGRAM} resume")
@click.argument("node", required=False)
@name_option
def resume_command(node: str | None, name: str) -> None:
    """Resume NODE, or all paused nodes, with SIGCONT."""
    for resumed in send_command(name, "resume", node=node)["nodes"]:
        click.echo(f"{resumed} is resumed")


@click.command("restart", epilog=f"Example: {PROGRAM} restart n1 --wipe")
@click.argument("node")
@click.option("--wipe", is_flag=True, help="Start on an empty data folder, as after the loss of the disk.")
@click.option("--older", is_flag=True, help="Start on the data of the last `disk copy`, as from a backup.")
@click.option("--without", metavar="KIND", default="", help="Start without these files: log, or snapshots.")
@click.option("--system", help="Stop gracefully, and start this version, such as etcd@3.6.14.")
@name_option
def restart_command(node: str, wipe: bool, older: bool, without: str, system: str | None, name: str) -> None:
    """Restart NODE with its existing data.

    A running node is killed first.

    A voter that loses data loses its vote and the entries it acknowledged. It may then help to elect a second leader in
    its term, or a leader that lacks an acknowledged write. After a disk loss, the safe procedure is to remove the node
    (`member leave`) and add it again under a new ID.
    """
    if system is not None:
        from bench.commands.prerequisites import fetch_programs  # Slow to import.

        fetch_programs(system := absolute_name(system))
    response = send_command(name, "restart", system=system, node=node, wipe=wipe, older=older, without=without)
    click.echo(f"{response['node']} is restarted")


@click.command("disk", epilog=f"Example: {PROGRAM} disk leader slow 100ms")
@click.argument("node")
@click.argument("action", type=click.Choice(["slow", "fail", "full", "copy"]))
@click.argument("latency", type=Milliseconds(), required=False)
@name_option
def disk_command(node: str, action: str, latency: int | None, name: str) -> None:
    """Make the disk of NODE slow, failing or full, or copy it.

    \b
    slow  Each fsync takes LATENCY longer; 0s heals it.
    fail  The next fsync fails with EIO.
    full  No file can grow until the node restarts.
    copy  Back up the data of a stopped node, for `restart --older`.
    """
    if (action == "slow") != (latency is not None):
        raise click.UsageError("slow takes a latency such as 100ms, and the other actions take none")
    node = send_command(name, "disk", node=node, action=action, latency_ms=latency or 0)["node"]
    messages = {
        "slow": f"each fsync of {node} takes {latency} ms longer" if latency else f"the disk of {node} is fast again",
        "fail": f"the next fsync of {node} will fail",
        "full": f"the disk of {node} is full",
        "copy": f"the disk of {node} is copied",
    }
    click.echo(messages[action])


@click.command("clock", context_settings={"ignore_unknown_options": True}, epilog=f"Example: {PROGRAM} clock n2 +1h")
@click.argument("node")
@click.argument("offset", type=Milliseconds(signed=True))
@name_option
def clock_command(node: str, offset: int, name: str) -> None:
    """Move the wall clock of NODE by OFFSET, such as +1h or -30s.

    The offset is from the true time, and lasts across restarts; 0s heals it. The monotonic clock does not change.
    """
    offset_s, milliseconds = divmod(offset, 1000)
    if milliseconds:
        raise click.UsageError("a clock moves by whole seconds")
    node = send_command(name, "clock", node=node, offset_s=offset_s)["node"]
    click.echo(f"the wall clock of {node} is {f'off by {offset_s:+d} s' if offset_s else 'right again'}")


@click.command("isolate", epilog=f"Example: {PROGRAM} isolate leader --mode hold")
@click.argument("node")
@mode_option
@name_option
def isolate_command(node: str, mode: str, name: str) -> None:
    """Cut NODE off from all other nodes; clients still reach it."""
    _print_cut(send_command(name, "isolate", node=node, mode=mode), mode)


@click.command("split", epilog=f"Example: {PROGRAM} split n1,n2 n3")
@click.argument("groups", nargs=-1, required=True)
@mode_option
@name_option
def split_command(groups: tuple[str, ...], mode: str, name: str) -> None:
    """Cut GROUPS of nodes (n1,n2 n3) off from one another."""
    if len(groups) < 2:
        raise click.UsageError("a split has at least two groups, such as: n1,n2 n3")
    named = [group.split(",") for group in groups]
    for group, names in zip(groups, named, strict=True):
        if not all(names):
            raise click.UsageError(f"{group!r} has an empty node name; write a group as n1,n2")
    _print_cut(send_command(name, "split", groups=named, mode=mode), mode)


@click.command("cut", epilog=f"Example: {PROGRAM} cut n1 n2 --one-way --mode refuse")
@click.argument("a")
@click.argument("b")
@click.option("--one-way", is_flag=True, help="Cut only the link from A to B.")
@mode_option
@name_option
def cut_command(a: str, b: str, one_way: bool, mode: str, name: str) -> None:
    """Cut the links between A and B.

    A or B may be `client`, which means all client connections. A new cut replaces an earlier one on the same link.
    Cuts and delays are independent, and can be healed separately.
    """
    _print_cut(send_command(name, "cut", a=a, b=b, one_way=one_way, mode=mode), mode)


# Unknown options are ignored, so that -5ms is refused as a negative duration and not as an unknown option.
@click.command(
    "delay",
    context_settings={"ignore_unknown_options": True},
    epilog=f"Example: {PROGRAM} delay n1 n2 200ms --jitter 20ms",
)
@click.argument("a")
@click.argument("b")
@click.argument("latency", type=Milliseconds())
@click.option("--jitter", type=Milliseconds(), default=0, help="Random variation; at most the latency.")
@name_option
def delay_command(a: str, b: str, latency: int, jitter: int, name: str) -> None:
    """Add latency to the links between A and B.

    This replaces an earlier delay between them.
    """
    if jitter > latency:
        raise click.UsageError(f"a jitter of {jitter} ms is more than the latency of {latency} ms")
    links = send_command(name, "delay", a=a, b=b, latency_ms=latency, jitter_ms=jitter)["links"]
    click.echo(f"delayed by {latency} ms{f' ± {jitter} ms' if jitter else ''}: {', '.join(links)}")


@click.command("limit", epilog=f"Example: {PROGRAM} limit n1 n2 16")
@click.argument("a")
@click.argument("b")
@click.argument("rate", type=click.IntRange(1, 1_048_576), metavar="KIB_PER_SECOND")
@name_option
def limit_command(a: str, b: str, rate: int, name: str) -> None:
    """Limit the bandwidth between A and B.

    This replaces an earlier limit between them.
    """
    links = send_command(name, "limit", a=a, b=b, rate_kib_s=rate)["links"]
    click.echo(f"limited to {rate} KiB/s: {', '.join(links)}")


NOTHING_TO_HEAL = "nothing to heal there; to heal a node, use restart, resume or disk NODE slow 0s"


@click.command("heal", epilog=f"Example: {PROGRAM} heal n1 n2 --only delay")
@click.argument("a", required=False)
@click.argument("b", required=False)
@click.option("--only", type=click.Choice(HEALABLE_KINDS), help="Heal only this kind of fault.")
@name_option
def heal_command(a: str | None, b: str | None, only: str | None, name: str) -> None:
    """Heal all link faults, or those between A and B.

    Both directions are healed. A or B may be `client`, as for `cut`.
    """
    response = send_command(name, "heal", a=a, b=b, only=only)
    healed = [f"{link}{' (bypassed)' * (link in response['bypassed'])}" for link in response["links"]]
    click.echo(f"healed: {', '.join(healed)}" if healed else NOTHING_TO_HEAL)
    if response["affected"]:
        click.echo(f"affected by the faults: {counted(response['affected'], response['counted'])} between nodes")
    for link, state in response["still_faulty"].items():
        click.echo(f"still on {link}: {state}")


def _print_cut(response: dict[str, list[str]], mode: str) -> None:
    click.echo(f"cut ({mode}): {', '.join(response['links'])}")
