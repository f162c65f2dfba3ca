"""The `doctor` command: checks the prerequisites."""

import platform
import sys
from collections.abc import Callable

import click
from rich.markup import escape
from rich.table import Table

from bench import PROGRAM
from bench.commands.options import runs_folder, state_folder, system_option
from bench.commands.output import console
from bench.core.timeline import NoPacketDrops
from bench.live.monitoring.prometheus import find_prometheus
from bench.runs.manifest import code_digest
from bench.systems import NAMES, find_system, versions_of
from faults.errors import UserError
from faults.install.download import installed_server
from faults.install.go_build import UnavailableError
from faults.network.borrowed import why_no_packet_drops
from faults.processes import syscall_probe, wall_clock


@click.command("doctor", epilog=f"Example: {PROGRAM} doctor --system mydb.toml")
@system_option
def doctor_command(system: str | None) -> None:
    """Check the prerequisites and show how to get missing ones.

    The exit status is 2 if a cluster cannot be started; with --system, a cluster of that system.
    """
    table = Table(box=None, pad_edge=False)
    for heading in ("item", "", "detail"):
        table.add_column(heading, overflow="fold")
    rows = [*_environment(), *map(_system, versions_of(system) if system else ())]
    systems = map(_system, () if system else NAMES)
    for group, missing_colour in (
        (rows, "red"),
        ([*systems, _probe("Prometheus", find_prometheus), _partitions(), _interceptor(), _clock()], "dim"),
    ):
        for item, ok, detail in group:
            mark = "?" if detail.startswith("not checked") else "[green]ok[/]" if ok else f"[{missing_colour}]no[/]"
            table.add_row(escape(item), mark, escape(detail))
    console().print(table)
    sys.exit(0 if all(ok for _, ok, _ in rows) else 2)


def _probe(item: str, find: Callable[[], object]) -> tuple[str, bool, str]:
    """Return the item's row, with the result of `find` or its error as the detail."""
    try:
        return item, True, str(find())
    except UserError as error:
        return item, False, str(error)


def _system(name: str) -> tuple[str, bool, str]:
    with console(stderr=True).status(escape(f"looking for {name}")):
        return _probe(f"system {name}", lambda: find_system(name).installation(lambda _: None))


def _toxiproxy() -> object:
    try:
        return installed_server()
    except UnavailableError as error:
        return f"the first `up` or `run` will fetch it\n{error}"


def _interceptor() -> tuple[str, bool, str]:
    """Probe the syscall interceptor. Disk faults need it, as do programs whose peer addresses are not configurable."""
    reason = syscall_probe.why_unavailable()
    return "syscall interceptor (seccomp)", reason is None, reason or "disk and link faults work for any program"


def _partitions() -> tuple[str, bool, str]:
    reason = why_no_packet_drops()
    detail = NoPacketDrops(0, reason).effect if reason else "cuts and power losses drop packets"
    return "real partitions", reason is None, detail


def _clock() -> tuple[str, bool, str]:
    reason = wall_clock.why_unavailable()
    return "clock jumps", reason is None, reason or "the wall clock of any program can be moved"


def _environment() -> list[tuple[str, bool, str]]:
    """Check the folders and variables that `up` and `run` need."""
    return [
        _probe("version", lambda: f"sources {code_digest()[:8]}, Python {platform.python_version()}"),
        _probe("runs folder", lambda: runs_folder().absolute()),
        _probe("state folder", state_folder),
        _probe("toxiproxy-server", _toxiproxy),
    ]
