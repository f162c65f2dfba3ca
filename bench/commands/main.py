"""The entry point and command table of `python -m bench`.

A command's module is imported only when the command runs. That keeps `--help` and the small commands fast, and lets
`up` start the forkserver before anything heavy is imported.
"""

import atexit
import gc
import importlib
import sys
from collections.abc import Sequence
from typing import Any

import click

from bench import GC_THRESHOLD, PROGRAM, SKIP, __version__
from bench.commands.common.errors import reporting_errors
from faults.errors import UserError

GROUPS = {
    "Cluster": {
        "up": ("up", "Start a cluster."),
        "status": ("status", "Show nodes and faulty links, or open the live page."),
        "logs": ("logs", "Print the nodes' logs."),
        "stacks": ("status", "Show where the nodes are stuck."),
        "down": ("down", "Stop a cluster."),
        "init": ("init", "Write a system config and a first test."),
        "doctor": ("doctor.command", "Check what this machine can run, or try a system config."),
    },
    "Faults": {
        "kill": ("faults", "Kill nodes."),
        "shutdown": ("faults", "Shut nodes down gracefully."),
        "power-loss": ("faults", "Kill nodes and discard their unsynced data."),
        "restart": ("faults", "Start nodes again."),
        "pause": ("faults", "Pause nodes with SIGSTOP."),
        "resume": ("faults", "Resume paused nodes."),
        "disk": ("faults", "Make a node's disk slow, failing or full, or copy it."),
        "damage": ("faults", "Kill a node, and damage one of its files."),
        "clock-jump": ("faults", "Move a node's wall clock."),
        "isolate": ("faults", "Cut a node off from all others."),
        "partition": ("faults", "Partition the cluster into groups."),
        "cut": ("faults", "Cut the link between two nodes."),
        "strand": ("faults", "Silence a link's open connections, and let new ones pass."),
        "reset": ("faults", "Reset a link's open connections."),
        "delay": ("faults", "Add latency to links."),
        "bandwidth": ("faults", "Limit a link's bandwidth."),
        "packet-loss": ("faults", "Drop a percentage of a link's datagrams."),
        "toxic": ("faults", "Add a Toxiproxy toxic to a link."),
        "heal": ("faults", "End node and link faults."),
    },
    "Clients": {
        "get": ("clients", "Read a key."),
        "put": ("clients", "Write a key."),
        "delete": ("clients", "Delete a key."),
        "spawn": ("spawn", "Start your application, with its own links."),
        "workload": ("clients", "Start or stop background clients."),
        "member": ("clients", "Add or remove a node, transfer leadership, take a snapshot."),
    },
    "Measurements": {
        "measure": ("measure.command", "Measure failover, elections, start and write latency."),
    },
    "Search": {
        "explore": ("explore.command", "Search for bugs by injecting faults under load."),
        "shrink": ("shrink", "Reduce a failing case."),
        "replay": ("replay", "Run a case again and explain it."),
        "known": ("known", "Mark a finding as known, so that it fails no search."),
        "list": ("listing", "List the rounds, or the known bugs."),
    },
    "Runs": {
        "runs": ("runs", "List or prune stored runs."),
        "show": ("runs", "Show a run, in the terminal, in a browser or as a test."),
        "check": ("check.command", "Check a running cluster, a stored run or a Jepsen history."),
    },
}
"""For each command, its module in `bench.commands` and its line in the help."""
COMMANDS = {name: module for group in GROUPS.values() for name, (module, _) in group.items()}
HELP = ["-h", "--help"]


class _LazyGroup(click.Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name == "start" and not ctx.resilient_parsing:
            raise UserError("there is no command start; `restart NODE` starts a node, and `up 3` starts a cluster")
        if cmd_name not in COMMANDS:
            return None
        module = importlib.import_module(f"bench.commands.{COMMANDS[cmd_name]}")
        command: click.Command = getattr(module, f"{cmd_name.replace('-', '_')}_command")
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, group in GROUPS.items():
            with formatter.section(title):
                formatter.write_dl([(f"{name:11}", summary) for name, (_, summary) in group.items()])

    def invoke(self, ctx: click.Context) -> Any:
        # `git bisect run` would take a replay's status 2 for a bad commit.
        with reporting_errors(lambda: SKIP if ctx.invoked_subcommand == "replay" else 2):
            return super().invoke(ctx)


@click.group(
    cls=_LazyGroup,
    context_settings={"help_option_names": HELP},
    epilog="Exit status: 0 done, VALID or SKIPPED; 1 INVALID or FAILED; 2 ERROR, UNKNOWN or a failed command; "
    "3 CRASH or OUTAGE; 125 a replay without an answer; 130 Ctrl-C; 143 SIGTERM.\n\n"
    f"Example: {PROGRAM} up 3",
)
@click.version_option(__version__, message="raft-bench %(version)s")
def cli() -> None:
    """Run a replicated system on this machine, inject faults, and check its guarantees."""


def _starts_nodes(arguments: Sequence[str]) -> bool:
    if not arguments or arguments[0] not in ("up", "measure"):
        return False
    return not any(word in HELP or word == "--detach" for word in arguments)


def _may_use_bundled_node(arguments: Sequence[str]) -> bool:
    chooses_system = "--system" in arguments or "--command" in arguments
    return not chooses_system or any("konsul" in word for word in arguments)


def main() -> None:
    # Imports create many objects and no garbage. A collection during them or at exit only slows a short command.
    gc.set_threshold(GC_THRESHOLD)
    atexit.register(gc.freeze)
    if _starts_nodes(sys.argv[1:]):
        from bench.systems.forkserver import preload

        with reporting_errors():
            # The forkserver imports the node on another core while this process imports the bench.
            preload(node=_may_use_bundled_node(sys.argv[1:]))
    cli(prog_name=PROGRAM)
