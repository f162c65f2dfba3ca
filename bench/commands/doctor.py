"""doctor: what is there, what is missing, and how to get it."""

from __future__ import annotations

import platform
import sys
from collections.abc import Callable, Iterator

import click
from rich.markup import escape
from rich.table import Table

from bench.commands.options import runs_folder, state_folder
from bench.commands.output import console
from bench.monitoring.prometheus import find_prometheus
from bench.runs.manifest import code_digest
from bench.systems import SYSTEMS, find_system
from faults import lifeline, syscalls
from faults.errors import UserError
from faults.install import VARIABLE, describe_sources, server_named


@click.command("doctor", epilog="Example: python -m bench doctor")
def doctor_command() -> None:
    """Say what is there, what is missing, and how to get it. Exit status 2 if no cluster could be started."""
    table = Table(box=None, pad_edge=False)
    for heading in ("what", "", "detail"):
        table.add_column(heading, overflow="fold")
    rows = _surroundings()
    sources = [(f"toxiproxy-server: {name}", found, detail) for name, found, detail in describe_sources()]
    for group, missing in ((rows, "red"), ([*sources, *_systems(), _prometheus(), _door()], "dim")):
        for what, well, detail in group:
            table.add_row(what, f"[{'green' if well else missing}]{'ok' if well else 'no'}[/]", escape(detail))
    out = console()
    out.print(table)
    if not any(found for _, found, _ in sources):
        out.print("toxiproxy-server will be fetched at the first `up` or `run`.")
    sys.exit(0 if all(well for _, well, _ in rows) else 2)


def _systems() -> Iterator[tuple[str, bool, str]]:
    """Those that can be put on the bench as they are at hand; nothing is fetched for that."""
    for name in SYSTEMS:
        try:
            found = find_system(name).fetch(lambda _: None)
        except UserError as error:
            yield f"system {name}", False, str(error)
        else:
            yield f"system {name}", True, str(found or "our own node")


def _prometheus() -> tuple[str, bool, str]:
    """Only alerts need it."""
    try:
        found = find_prometheus()
    except UserError as error:
        return "Prometheus", False, str(error)
    return "Prometheus", True, str(found)


def _door() -> tuple[str, bool, str]:
    """Only disks that are slow or fail need it, and systems that know nothing of links."""
    why = syscalls.available()
    return "system calls led by seccomp", why is None, why or "disks can be slow and fail; any program can be on links"


def _surroundings() -> list[tuple[str, bool, str]]:
    """What `up` and `run` need first, tried as they do."""
    tried: dict[str, Callable[[], object]] = {
        "version": lambda: f"sources {code_digest()[:8]}, Python {platform.python_version()}",
        "runs folder": lambda: runs_folder().absolute(),
        "state folder": state_folder,
        "lifeline": lifeline.wanted,
        VARIABLE: server_named,
    }
    rows = []
    for what, attempt in tried.items():
        try:
            rows.append((what, True, str(attempt())))
        except UserError as error:
            rows.append((what, False, str(error)))
    return rows
