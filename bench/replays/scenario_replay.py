"""The replay of a known bug's pytest file, in a session that ignores the user's pytest configuration."""

import os
import sys
from contextlib import nullcontext, redirect_stdout
from pathlib import Path

import pytest

from bench import option_prefix
from bench.runs import store
from bench.runs.result import Run
from bench.systems.spec import SystemSpec
from faults.errors import UserError

ISOLATED = (f"--config-file={os.devnull}", "--noconftest", "--import-mode=importlib")
PLUGINS = ("-p", "bench.pytest_plugin", "-p", "no:cacheprovider", "-p", "no:faulthandler")
QUIET = ("-qq", "--no-summary", "--capture=no")
"""Options that silence pytest, because `replay` prints its own explanation of the run."""


def replay_scenario(file: Path, system: SystemSpec, runs: Path, *, timeout_scale: float | None, keep: bool) -> Run:
    """Run a known bug's pytest file on real processes, and return the run. Raises UserError if it could not run."""
    root = file.parents[1]  # All findings use one file name, so the module's name must include the folder.
    options = [f"--rootdir={root}", f"--confcutdir={root}", f"--cluster-system={system}", f"--cluster-runs={runs}"]
    if timeout_scale:
        options.append(f"--cluster-timeout-scale={timeout_scale}")
    if keep:
        options.append("--cluster-keep")
    result = _TestResult()
    with pytest.MonkeyPatch.context() as patch, nullcontext() if keep else redirect_stdout(sys.stderr):
        patch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        patch.delenv("PYTEST_ADDOPTS", raising=False)
        patch.delenv("PYTEST_PLUGINS", raising=False)
        with option_prefix("--"):
            status = pytest.main([str(file), *ISOLATED, *PLUGINS, *QUIET, *options], plugins=[result])
    if result.folder and status in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        run = Run.of_stored(store.read(result.folder))
        if run.verdict.exit_status or not result.problems:
            return run
    why = result.problems[0] if result.problems else f"pytest stored no run, and exited with {status}"
    raise UserError(f"cannot replay {file.parent.name} on {system}: {why}")


class _TestResult:
    """A pytest plugin that records the folder of the test's run, and each failure, error, skip and interruption."""

    def __init__(self) -> None:
        self.folder: Path | None = None
        self.problems: list[str] = []

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self.problems.append(report.longreprtext)

    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
        if call.excinfo:
            self.problems.append(str(call.excinfo.value))
        if folder := dict(item.user_properties).get("cluster_run"):
            self.folder = Path(str(folder))

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        self.problems.append(str(excinfo.value))

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self) -> tuple[str, str, str]:
        """Print no progress."""
        return "", "", ""
