"""Leaves a run its page, in its folder."""

from __future__ import annotations

from pathlib import Path

from bench.report.page import page
from bench.report.run_view import RunView, view_of
from bench.runs import store
from bench.runs.store import StoredRun, write_atomically


def write(run: StoredRun) -> RunView:
    """Write the page, and return what is known of the run. Raises UserError and OSError."""
    known = view_of(run)
    write_atomically(run.report, page(known).encode())
    return known


def try_write_report(folder: Path) -> str:
    """The same for a run that has just ended. Returns why it has no page, in a sentence; empty if it has one."""
    try:
        write(store.read(folder))
    except Exception as error:  # noqa: BLE001  What is wrong with a picture must not cost anybody a verdict.
        why = f"{type(error).__name__}: {error}"
        return f"the run has no report ({why}); to see what hinders it: python -m bench show {folder.name} --open"
    return ""
