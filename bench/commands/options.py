"""Arguments that several commands take."""

from __future__ import annotations

import difflib
import functools
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import click
import durationpy

from bench.case import PROFILES
from bench.commands.helping import Name, Names
from bench.live import registry
from bench.monitoring.files import FASTEST
from bench.operations import check_key
from bench.schedule import ROLES
from bench.seeds import Seeds
from bench.store import usable
from bench.systems import ONLY_OURS, OURS, SYSTEMS, WHICH, find_system
from bench.verdict import Sight
from faults.errors import UserError
from faults.links import CLIENT, Mode

F = TypeVar("F", bound=Callable[..., Any])

RUNS = "BENCH_RUNS"
DEFAULT_NAME = "default"


def _complete_clusters(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in registry.running() if name.startswith(incomplete)]


def complete_nodes(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """The nodes of the running cluster and the roles that stand for one; none if there is no such cluster."""
    from bench.live.remote import ask

    try:
        nodes = [row["node"] for row in ask(ctx.params.get("name") or DEFAULT_NAME, "status")["nodes"]]
    except UserError:
        return []
    others = [CLIENT] if param.name in ("a", "b") else []
    return [name for name in (*nodes, *ROLES, *others) if name.startswith(incomplete)]


name_option = click.option(
    "--name",
    default=DEFAULT_NAME,
    show_default=True,
    shell_complete=_complete_clusters,
    help="Which cluster, when several run.",
)
mode_option = click.option(
    "--mode",
    type=click.Choice([mode.value for mode in Mode]),
    default=Mode.BLACKHOLE.value,
    show_default=True,
    help="Swallow the traffic, refuse it, or hold it back until healed.",
)


def world_option(default: str) -> Callable[[F], F]:
    return click.option(
        "--world",
        type=click.Choice(["live", "simulated"]),
        default=default,
        show_default=True,
        help="Live is real processes behind the real Toxiproxy. Simulated is the same node in virtual time, which is "
        "quick, and which a seed repeats to the byte.",
    )


def sight_options(as_live: str) -> Callable[[F], F]:
    """How far into the nodes the judges see; `as_live` is the help of one option."""
    outside = (
        "Judge by what clients were told and saw alone, as for a system in the wild: nothing reads the nodes' core or "
        "their traces."
    )

    def options(command: F) -> F:
        command = click.option("--outside", "sight", type=Sight, flag_value=Sight.OUTSIDE, help=outside)(command)
        return click.option("--as-live", "sight", type=Sight, flag_value=Sight.TRACES, help=as_live)(command)

    return options


def name_as_typed(name: str) -> str:
    """What makes a command mean the cluster of this name: an option after a space, or nothing."""
    return "" if name == DEFAULT_NAME else f" --name {name}"


def profile_option(default: str) -> Callable[[F], F]:
    return click.option(
        "--profile",
        type=click.Choice(list(PROFILES)),
        default=default,
        show_default=True,
        help="How patient the nodes are, by their heartbeat, election and lease timeouts: "
        f"{', '.join(f'{name} {PROFILES[name]}' for name in PROFILES)}.",
    )


COMMAND_HELP = (
    "What the nodes are, by the command that starts one, such as './mydb --id {node} --listen {peer} --http {client} "
    "--peers {peers}'."
)
READY_HELP = "With --command: what tells that a node has started, an address, a URL, or words of its log."


def system_options(command: F) -> F:
    """`--system`, with `--version` and `--binary` beside it, or `--command` with `--env` and `--ready`. The command is
    given the one name that they mean together, or None if none is there."""

    @functools.wraps(command)
    def named(
        *arguments: Any,
        version: str | None,
        binary: Path | None,
        typed: str | None,
        env: tuple[tuple[str, str], ...],
        ready: str,
        **more: Any,
    ) -> Any:
        if typed is None:
            if env or ready:
                raise click.UsageError("--env and --ready are for a --command")
            system = _system_named(more["system"], version, binary)
        elif more["system"] is not None or version is not None or binary is not None:
            raise click.UsageError("--command says already what the nodes are; leave out --system and its like")
        else:
            system = _typed(typed, dict(env), ready)
        return command(*arguments, **{**more, "system": system})

    described = (
        f"What the nodes are: {', '.join(SYSTEMS)}, one release or binary of it, as etcd@3.5.2, or a database of your "
        "own by a file, as mydb.toml."
    )
    click.option("--ready", default="", metavar="TEXT", help=READY_HELP)(named)
    click.option("--env", type=Variable(), multiple=True, metavar="NAME=VALUE", help="With --command.")(named)
    click.option("--command", "typed", metavar="TEXT", help=COMMAND_HELP)(named)
    binary_type = click.Path(path_type=Path, dir_okay=False)
    click.option("--binary", type=binary_type, metavar="FILE", help="With --system: the program to run.")(named)
    click.option("--version", metavar="RELEASE", help="With --system: which release of it, such as 3.5.2.")(named)
    click.option("--system", type=Name("name", lambda _: SYSTEMS), help=described)(named)
    return named  # type: ignore[return-value]


def _system_named(system: str | None, version: str | None, binary: Path | None) -> str | None:
    """Raises UsageError and UserError."""
    which = [str(found) for found in (version, binary and binary.absolute()) if found is not None]
    if which and (system is None or WHICH in system or len(which) > 1):
        raise click.UsageError("--version and --binary say which of a --system is meant: name it, and one of the two")
    return None if system is None else find_system(WHICH.join([system, *which])).name


def _typed(command: str, env: Mapping[str, str], ready: str) -> str:
    """Raises UserError."""
    # Only now: most commands start nodes of ours.
    from bench.systems.command import name_typed

    return find_system(name_typed(command, env, ready)).name


class Variable(click.ParamType[tuple[str, str]]):
    """Of an environment."""

    name = "variable"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[str, str]:
        name, separator, text = str(value).partition("=")
        if not name or not separator:
            self.fail(f"{value!r} is no variable; write it as NAME=VALUE", param, ctx)
        return name, text


def refuse_others(world: str, system: str | None) -> None:
    """Raises UserError if virtual time is to play another system than ours."""
    if world == "simulated" and system not in (None, OURS):
        raise UserError(ONLY_OURS.format(system))


def _flaw_names() -> tuple[str, ...]:
    # Imports the core, for which most commands have no use.
    from bench.simulated.flaws import flaw_names

    return flaw_names()


class Flaw(Name):
    """What breaks a rule of the nodes."""

    def __init__(self) -> None:
        super().__init__("name", lambda _: _flaw_names())

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if value not in _flaw_names():
            near = difflib.get_close_matches(value, _flaw_names(), n=3)
            way_out = f"did you mean {', '.join(near)}?" if near else f"there are {', '.join(_flaw_names())}"
            self.fail(f"there is no flaw {value!r}; {way_out}", param, ctx)
        return str(value)


flaw_option = click.option(
    "--flaw",
    type=Flaw(),
    help="Break one rule of Raft in the nodes on purpose, to see whether the checks notice. The names are below.",
)
FLAWS: dict[str, Names] = {"Flaws": _flaw_names}
"""For the help."""


class Count(click.IntRange):
    """A whole number, called so where one is asked for and where something else was given."""

    name = "count"


class NodeCount(Count):
    """How many nodes a cluster has; refused in words of its own."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            return int(super().convert(value, param, ctx))
        except click.BadParameter:
            self.fail(f"{value!r} is no size of cluster; write a number from {self.min} to {self.max}", param, ctx)


alerts_faster_option = click.option(
    "--alerts-faster",
    type=Count(1, FASTEST),
    default=1,
    show_default=True,
    help="Divide all times of the alerts by this, so that they can be looked at: with 30, 30s becomes 1s.",
)


class Amount(click.FloatRange):
    """A number, called so where one is asked for and where something else was given."""

    name = "number"


class Milliseconds(click.ParamType[int]):
    """A Go duration, as whole milliseconds."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        try:
            milliseconds = round(durationpy.from_str(str(value)).total_seconds() * 1000)
        except (durationpy.DurationError, ValueError, OverflowError):
            self.fail(f"{value!r} is no duration; write it as 200ms or 1.5s", param, ctx)
        if milliseconds < 0:
            self.fail(f"{value!r} is negative", param, ctx)
        return milliseconds


class Key(click.ParamType[str]):
    """A key of the nodes' store."""

    name = "key"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        try:
            return check_key(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Text(click.ParamType[str]):
    """Any text; what the shell passes on may be none."""

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        try:
            return str(value).encode().decode()
        except UnicodeEncodeError:
            self.fail(f"{value!r} is no text in UTF-8", param, ctx)


class SeedList(click.ParamType[Seeds]):
    """Numbers and ranges, such as 0,5,7-9."""

    name = "seeds"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Seeds:
        if isinstance(value, Seeds):
            return value
        try:
            return Seeds.of(str(value))
        except UserError as error:
            self.fail(str(error), param, ctx)


class Seed(click.ParamType[int]):
    """One whole number."""

    name = "seed"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        seeds = SeedList().convert(value, param, ctx)
        if len(seeds) > 1:
            self.fail(f"{value!r} is more than one seed; write --seeds {value}", param, ctx)
        return next(iter(seeds))


class SeedListOrCount(click.ParamType[Seeds | int]):
    """A lone number says how many; everything else says which."""

    name = "seeds"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Seeds | int:
        seeds = SeedList().convert(value, param, ctx)
        if not str(value).strip().isdigit():
            return seeds
        if not int(value):
            self.fail("0 is no number of seeds; write 1000, or which as 0-999 or 0,5,7-9", param, ctx)
        return int(value)


def runs_folder() -> Path:
    """Where runs are kept: BENCH_RUNS, or ./runs. Raises UserError."""
    return usable(kept_runs(), RUNS)


def kept_runs() -> Path:
    """The same folder, to be read from, whether it is there or not."""
    return Path(os.environ.get(RUNS) or "runs")


def state_folder() -> Path:
    """Where running clusters are registered: BENCH_STATE_DIR, or the user's own folder. Raises UserError."""
    return usable(registry.state_folder(), registry.STATE)
