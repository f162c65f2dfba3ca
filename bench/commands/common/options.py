"""Options shared by several commands."""

import functools
from collections.abc import Callable
from typing import Any, TypeVar, get_args

import click
import durationpy
from click.core import ParameterSource

from bench import PROGRAM
from bench.control.registry import DEFAULT_NAME, name_to_observe
from bench.core.case import PROFILES
from bench.scenarios.known_bugs import BUGS
from bench.systems.spec import DEFAULT_SYSTEM, NAMES, SystemSpec
from faults.disk.data_loss import DiskModel
from faults.errors import UserError, require_known

F = TypeVar("F", bound=Callable[..., Any])


name_option = click.option(
    "--name",
    default=DEFAULT_NAME,
    show_default=True,
    help="The cluster's name, if several are running or it belongs to a test.",
)


def cluster_command(
    example: str, *options: Callable[[Any], Any], cls: type[click.Command] = click.Command, **settings: Any
) -> Callable[[Callable[..., None]], click.Command]:
    """Return a decorator that declares a click command with a --name option, which selects the cluster.

    `example`, such as "kill leader", appears in the help, and its first word names the command. `options` are further
    click options, added after the command's own.
    """

    def declare(function: Callable[..., None]) -> click.Command:
        name = example.split()[0]
        command = click.command(name, cls, epilog=f"Example: {PROGRAM} {example}", **settings)(function)
        for add_option in options:
            add_option(command)
        return name_option(command)

    return declare


PROFILE_TIMINGS = ", ".join(f"{name} {timings}" for name, timings in PROFILES.items())
profile_option = click.option(
    "--profile",
    type=click.Choice(list(PROFILES)),
    default="default",
    show_default=True,
    help=f"The nodes' heartbeat, election and lease timeouts: {PROFILE_TIMINGS}.",
)


def system_option(command: F) -> F:
    """Add --system to a command, with --workload, --node-arguments and --node-config.

    The command receives all four as one `SystemSpec`, or None without --system.
    """

    def parse(context: click.Context, _option: click.Parameter, name: str | None) -> SystemSpec | None:
        system = (SystemSpec.parse(name) if name else DEFAULT_SYSTEM).with_workload(context.meta.get("workload"))
        system = system.with_additions(context.meta.get("node_arguments", ()), context.meta.get("node_config", ()))
        if not name:
            return None
        _ = system.definition  # Report a mistake in the name or the system config before anything starts.
        return system.absolute()

    def keep(context: click.Context, option: click.Parameter, value: object) -> None:
        context.meta[str(option.name)] = value

    part_of_name = functools.partial(click.option, is_eager=True, expose_value=False, callback=keep)
    line = "An extra line for the configuration file of each node, such as 'maxmemory 64mb'. May be repeated."
    arguments = "Extra arguments for the command of each node, such as '--maxmemory 64mb'."
    workload = "One of the system's workloads, such as log, queue or transactions."
    command = part_of_name("--node-config", metavar="LINE", multiple=True, help=line)(command)
    command = part_of_name("--node-arguments", metavar="TEXT", multiple=True, help=arguments)(command)
    command = part_of_name("--workload", metavar="NAME", help=workload)(command)
    return click.option(
        "--system",
        callback=parse,
        help=f"The system under test: {', '.join(NAMES)}, or your own (mydb.toml, mydb/). "
        "A version and each option follow after @: etcd@3.5.2, etcd@reads=serializable@no_fsync=true.",
    )(command)


seeded_bug_option = click.option(
    "--seeded-bug",
    callback=lambda _context, _option, name: None if name is None else require_known("seeded bug", name, BUGS),
    help="Enable this seeded bug in the bundled node; `list --bugs` lists the names.",
)
disk_option = click.option(
    "--disk",
    type=click.Choice(get_args(DiskModel)),
    help="Live only: the rules for what a power loss destroys. The default follows ext4. With posix, it also reorders "
    "unsynced blocks, and undoes each rename, creation and removal in a folder that was not synced.",
)
timeout_scale_option = click.option(
    "--timeout-scale",
    type=click.FloatRange(0.01, 100),
    metavar="FACTOR",
    help="Multiply every deadline for the cluster by this, for a slow system or machine.",
)


def refuse(why: str, *options: str) -> None:
    """Raise UserError with the message "OPTION `why`" if any of `options` was given on the command line."""
    context = click.get_current_context()
    for parameter in context.command.params:
        option = parameter.opts[0]
        if option in options and context.get_parameter_source(parameter.name or "") is ParameterSource.COMMANDLINE:
            raise UserError(f"{option} {why}")


def observed_cluster(name: str) -> str:
    """Return the cluster of a read-only command. Without --name, that may be a test's."""
    is_named = click.get_current_context().get_parameter_source("name") is ParameterSource.COMMANDLINE
    return name if is_named else name_to_observe()


class GoDuration(click.ParamType[int]):
    """A click parameter type that parses a duration such as "200ms" or "1.5s" into whole milliseconds."""

    name = "duration"

    def __init__(self, *, signed: bool = False) -> None:
        self._signed = signed

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        try:
            milliseconds = round(durationpy.from_str(str(value)).total_seconds() * 1000)
        except (durationpy.DurationError, ValueError, OverflowError):
            self.fail(f"{value!r} is not a duration; write it as 200ms or 1.5s", param, ctx)
        if milliseconds < 0 and not self._signed:
            self.fail(f"{value!r} is negative", param, ctx)
        return milliseconds
