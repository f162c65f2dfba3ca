"""Fetching of the programs that a live cluster needs, with progress on stderr."""

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path

from rich.markup import escape

from bench.report.console import console, print_lines
from bench.systems.config.threads import discard_library_logs
from bench.systems.spec import SystemSpec
from faults.install.download import find_server
from faults.install.go_build import InstallStep, ReportStep
from faults.processes.signals import interrupting


def fetch_programs(system: SystemSpec) -> Path:
    """Fetch the system's program and toxiproxy-server if needed, or raise UserError. Return toxiproxy-server's path."""
    if system.is_third_party:
        discard_library_logs()
    with shown_progress("looking for programs") as show:
        for version in system.versions:
            version.definition.fetch(show, or_tested=True)
        return find_server(show)


@contextlib.contextmanager
def shown_progress(title: str) -> Iterator[ReportStep]:
    """Show a spinner during the block, and yield a function that displays the steps of an installation.

    SIGTERM acts as Ctrl-C meanwhile. Otherwise the installer would outlive the bench, and keep writing to the cache.
    """
    out = console(stderr=True)

    def show(step: InstallStep) -> None:
        progress.update(escape(str(step)))
        if not step.is_transient:
            print_lines(out, str(step))

    with out.status(escape(title)) as progress, contextlib.ExitStack() as cleanup:
        if threading.current_thread() is threading.main_thread():
            cleanup.enter_context(interrupting())
        yield show
