"""Arguments that several commands take."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click
import durationpy

from bench.case import PROFILES
from bench.live import registry
from bench.monitoring.files import FASTEST
from bench.museum import BUGS
from bench.operations import check_key
from bench.schedule import ROLES
from bench.store import usable
from bench.systems import ONLY_OURS, OURS, SYSTEMS, find_system
from bench.verdict import Sight
from faults.errors import UserError, require_known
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


def sight_options(command: F) -> F:
    """Add the options that restrict what the checks may read."""
    outside = "Check only what clients and status requests can see, as for a third-party system."
    as_live = "Use only the checks of a live run, and explore only faults that real processes can have."
    command = click.option("--outside", "sight", type=Sight, flag_value=Sight.OUTSIDE, help=outside)(command)
    return click.option("--as-live", "sight", type=Sight, flag_value=Sight.TRACES, help=as_live)(command)


system_option = click.option(
    "--system",
    callback=lambda _context, _option, name: name and find_system(name).name,
    help=f"The system under test: {', '.join(SYSTEMS)}, a release or binary (etcd@3.5.2, etcd@./etcd), or your own "
    "file (mydb.toml, mydb.py).",
)
flaw_option = click.option(
    "--flaw",
    callback=lambda _context, _option, name: None if name is None else require_known("flaw", name, BUGS),
    help="Seed this bug into the nodes; `museum` lists the names.",
)
jobs_option = click.option(
    "--jobs", type=click.IntRange(1, 256), help="Parallel runs; by default one per core, or per two cores if live."
)


def refuse_others(world: str, system: str | None) -> None:
    """Raises UserError if virtual time is to play another system than ours."""
    if world == "simulated" and system not in (None, OURS):
        raise UserError(ONLY_OURS.format(system))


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


def runs_folder() -> Path:
    """Where runs are kept: BENCH_RUNS, or ./runs. Raises UserError."""
    return usable(kept_runs(), RUNS)


def kept_runs() -> Path:
    """The same folder, to be read from, whether it is there or not."""
    return Path(os.environ.get(RUNS) or "runs")


def state_folder() -> Path:
    """Where running clusters are registered: BENCH_STATE_DIR, or the user's own folder. Raises UserError."""
    return usable(registry.state_folder(), registry.STATE)
