"""Writing of report.html into a run's folder."""

from pathlib import Path

from bench import PROGRAM
from bench.report.page import page
from bench.report.run_view import RunView, view_of
from bench.runs import store
from bench.runs.store import StoredRun, write_atomically


def write(run: StoredRun) -> RunView:
    """Write the report and return its data. Raises UserError and OSError."""
    view = view_of(run)
    write_atomically(run.report, page(view).encode())
    return view


def try_write_report(folder: Path) -> str:
    """Write the report of a finished run. Return an error message, or "" on success."""
    try:
        write(store.read(folder))
    except Exception as error:  # noqa: BLE001  A bug in the report must not lose the verdict.
        reason = f"{type(error).__name__}: {error}"
        return f"the run has no report ({reason}); for the traceback: {PROGRAM} show {folder.name} --open"
    return ""
