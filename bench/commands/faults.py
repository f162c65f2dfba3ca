"""What breaks a cluster, and mends it: processes, links, disks."""

from __future__ import annotations

import click

from bench.commands.options import Milliseconds, mode_option, name_option
from bench.core.phrases import counted
from bench.live.control_client import send_command
from faults.links import Kind

HEALED_ALONE = [Kind.CUT.value, Kind.DELAY.value, Kind.LIMIT.value]


@click.command("kill", epilog="Example: python -m bench kill leader --during-fsync")
@click.argument("node")
@click.option(
    "--during-fsync", is_flag=True, help="When it next makes sure that something is on its disk, and has not yet."
)
@name_option
def kill_command(node: str, during_fsync: bool, name: str) -> None:
    """kill -9 NODE (a name, leader or follower)."""
    found = send_command(name, "kill", node=node, during_fsync=during_fsync)["node"]
    click.echo(f"{found} dies in its next save" if during_fsync else f"{found} is dead")


@click.command("power-off", epilog="Example: python -m bench power-off n1 n2 n3")
@click.argument("nodes", nargs=-1, required=True)
@name_option
def power_off_command(nodes: tuple[str, ...], name: str) -> None:
    """Take the power from NODES at once.

    They are killed, and what they had written and not synced is taken from their files. Only files that are appended to
    can be cut back so. Those that are written in place or with O_SYNC stay as they are, and are named. `restart` starts
    a node again.
    """
    named = [node for group in nodes for node in group.split(",")]
    for node, found in send_command(name, "power-off", nodes=named)["nodes"].items():
        click.echo(f"{node} has lost power, and {counted(sum(found['lost'].values()), 'byte')} that were not synced")
        for path, size in found["lost"].items():
            click.echo(f"  {size} of {path}")
        for path in found["left"]:
            click.echo(f"  left as it is, written in place or with O_SYNC: {path}")


@click.command("pause", epilog="Example: python -m bench pause leader")
@click.argument("node")
@name_option
def pause_command(node: str, name: str) -> None:
    """Freeze NODE with SIGSTOP."""
    click.echo(f"{send_command(name, 'pause', node=node)['node']} is paused")


@click.command("resume", epilog="Example: python -m bench resume")
@click.argument("node", required=False)
@name_option
def resume_command(node: str | None, name: str) -> None:
    """Let a paused NODE go on (SIGCONT), or whoever is paused."""
    for resumed in send_command(name, "resume", node=node)["nodes"]:
        click.echo(f"{resumed} goes on")


@click.command("restart", epilog="Example: python -m bench restart n1 --wipe")
@click.argument("node")
@click.option("--wipe", is_flag=True, help="Start on an empty data folder, as after the loss of the disk.")
@click.option("--older", is_flag=True, help="Start on the data of the last `disk copy`, as from a backup.")
@click.option("--without", metavar="KIND", default="", help="Start without these files: log, or snapshots.")
@name_option
def restart_command(node: str, wipe: bool, older: bool, without: str, name: str) -> None:
    """Start NODE again on the data it had.

    If it runs, it is killed first.

    A voter that has lost some of its data forgets whom it voted for and the entries it had acknowledged: it may help to
    elect a second leader in its term, or one without an acknowledged write. After the loss of a disk it is safe to
    remove the node (leave) and to join it under a new id.
    """
    done = send_command(name, "restart", node=node, wipe=wipe, older=older, without=without)
    click.echo(f"{done['node']} is started again")


@click.command("disk", epilog="Example: python -m bench disk leader slow 100ms")
@click.argument("node")
@click.argument("action", type=click.Choice(["slow", "fail", "full", "copy"]))
@click.argument("latency", type=Milliseconds(), required=False)
@name_option
def disk_command(node: str, action: str, latency: int | None, name: str) -> None:
    """Make the disk of NODE slow, failing or full, or copy it.

    \b
    slow  Each fsync takes LATENCY longer; 0s ends that.
    fail  The next fsync fails with EIO.
    full  No file can grow until the node restarts.
    copy  Back up the data of a stopped node, for `restart --older`.
    """
    if (action == "slow") != (latency is not None):
        raise click.UsageError("slow takes a latency such as 100ms, and the other actions take none")
    node = send_command(name, "disk", node=node, action=action, latency_ms=latency or 0)["node"]
    messages = {
        "slow": f"each save of {node} takes {latency} ms longer" if latency else f"{node} saves as fast as it can",
        "fail": f"{node} fails in its next save",
        "full": f"{node} can write nothing more",
        "copy": f"the data of {node} are copied",
    }
    click.echo(messages[action])


@click.command("isolate", epilog="Example: python -m bench isolate leader --mode hold")
@click.argument("node")
@mode_option
@name_option
def isolate_command(node: str, mode: str, name: str) -> None:
    """Cut NODE off from all other nodes; clients still reach it."""
    _tell_cut(send_command(name, "isolate", node=node, mode=mode), mode)


@click.command("split", epilog="Example: python -m bench split n1,n2 n3")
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
            raise click.UsageError(f"{group!r} has a comma without a node beside it; write a group as n1,n2")
    _tell_cut(send_command(name, "split", groups=named, mode=mode), mode)


@click.command("cut", epilog="Example: python -m bench cut n1 n2 --one-way --mode refuse")
@click.argument("a")
@click.argument("b")
@click.option("--one-way", is_flag=True, help="Only what A sends to B.")
@mode_option
@name_option
def cut_command(a: str, b: str, one_way: bool, mode: str, name: str) -> None:
    """Cut what A and B send each other.

    `client` means everyone who uses the addresses shown. The same cut in another mode replaces the first. A delay
    remains beside a cut, and each can be healed alone.
    """
    _tell_cut(send_command(name, "cut", a=a, b=b, one_way=one_way, mode=mode), mode)


# Unknown options are ignored, so that -5ms is refused as a negative duration and not as an unknown option.
@click.command(
    "delay",
    context_settings={"ignore_unknown_options": True},
    epilog="Example: python -m bench delay n1 n2 200ms --jitter 20ms",
)
@click.argument("a")
@click.argument("b")
@click.argument("latency", type=Milliseconds())
@click.option("--jitter", type=Milliseconds(), default=0, help="Up to so much more or less, and at most the latency.")
@name_option
def delay_command(a: str, b: str, latency: int, jitter: int, name: str) -> None:
    """Delay what A and B send each other.

    This replaces a former delay between them.
    """
    if jitter > latency:
        raise click.UsageError(f"a jitter of {jitter} ms is more than the latency of {latency} ms")
    links = send_command(name, "delay", a=a, b=b, latency_ms=latency, jitter_ms=jitter)["links"]
    click.echo(f"delayed by {latency} ms{f' ± {jitter} ms' if jitter else ''}: {', '.join(links)}")


@click.command("limit", epilog="Example: python -m bench limit n1 n2 16")
@click.argument("a")
@click.argument("b")
@click.argument("rate", type=click.IntRange(1, 1_048_576), metavar="KIB_PER_SECOND")
@name_option
def limit_command(a: str, b: str, rate: int, name: str) -> None:
    """Let no more than so many KiB a second pass between A and B.

    This replaces a former limit between them.
    """
    links = send_command(name, "limit", a=a, b=b, rate_kib_s=rate)["links"]
    click.echo(f"limited to {rate} KiB/s: {', '.join(links)}")


UNHURT = "nothing to heal there; faults of nodes end with restart, resume or disk NODE slow 0s"


@click.command("heal", epilog="Example: python -m bench heal n1 n2 --only delay")
@click.argument("a", required=False)
@click.argument("b", required=False)
@click.option("--only", type=click.Choice(HEALED_ALONE), help="Leave what else is on the links.")
@name_option
def heal_command(a: str | None, b: str | None, only: str | None, name: str) -> None:
    """Undo every cut, delay and limit, or those between A and B.

    That is both ways; `client` is as for cut.
    """
    answer = send_command(name, "heal", a=a, b=b, only=only)
    healed = [f"{link}{' (bypassed)' * (link in answer['bypassed'])}" for link in answer["links"]]
    click.echo(f"healed: {', '.join(healed)}" if healed else UNHURT)
    if answer["met"]:
        click.echo(f"met meanwhile: {counted(answer['met'], answer['counted'])} between nodes")
    for link, state in answer["left"].items():
        click.echo(f"still on {link}: {state}")


def _tell_cut(answer: dict[str, list[str]], mode: str) -> None:
    click.echo(f"cut ({mode}): {', '.join(answer['links'])}")
