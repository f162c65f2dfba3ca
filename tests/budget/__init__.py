"""The budget of the default suite: how many live clusters and new interpreters it may start.

These two take most of the suite's time, and their numbers do not depend on the machine's speed. Every Python that a
test starts loads this folder's `sitecustomize`, which appends each start to one file.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.budget import sitecustomize
from tests.budget.sitecustomize import CLUSTERS, FOLDER, INTERPRETERS, LOG_VARIABLE, TEST_VARIABLE

LIMITS = {CLUSTERS: 450, INTERPRETERS: 55}


def enforce(config: pytest.Config, limits: Mapping[str, int]) -> None:
    """Count the starts in this process and its descendants. The outermost pytest reports them, and applies `limits`."""
    patches = pytest.MonkeyPatch()
    config.add_cleanup(patches.undo)
    if LOG_VARIABLE not in os.environ:
        folder = tempfile.TemporaryDirectory()
        config.add_cleanup(folder.cleanup)
        log = Path(folder.name, "starts")
        log.touch()
        patches.setenv(LOG_VARIABLE, str(log))
        patches.setenv("PYTHONPATH", FOLDER, prepend=os.pathsep)
        sitecustomize.install(is_new_interpreter=False)
        config.pluginmanager.register(Budget(log, limits))
    start_process: Callable[..., None] = subprocess.Popen.__init__

    def start_counted(*arguments: Any, env: Mapping[str, str] | None = None, **options: Any) -> None:
        start_process(*arguments, env=counted(os.environ if env is None else env), **options)

    patches.setattr(subprocess.Popen, "__init__", start_counted)


def counted(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment with the variables for counting, which a test may have dropped or replaced."""
    inherited = {name: os.environ[name] for name in (LOG_VARIABLE, TEST_VARIABLE) if name in os.environ}
    folders = [FOLDER, *environment.get("PYTHONPATH", "").split(os.pathsep)]
    return {**inherited, **environment, "PYTHONPATH": os.pathsep.join(dict.fromkeys(filter(None, folders)))}


class Budget:
    """A plugin that prints the counts, and fails the session if one is above its limit."""

    def __init__(self, log: Path, limits: Mapping[str, int]) -> None:
        self._log = log
        self._limits = limits
        self._starts = {CLUSTERS: Counter[str](), INTERPRETERS: Counter[str]()}
        """The number of starts by kind and test file."""

    def _exceeded(self) -> list[str]:
        return [kind for kind, limit in self._limits.items() if self._starts[kind].total() > limit]

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        for line in self._log.read_text().splitlines():
            kind, _, file = line.partition("\t")
            self._starts[kind][file] += 1
        if self._exceeded() and not session.exitstatus:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if not self._limits:
            return
        counts = [f"{self._starts[kind].total()} {kind} (budget {limit})" for kind, limit in self._limits.items()]
        terminalreporter.line(f"started {' and '.join(counts)}")
        for kind in self._exceeded():
            terminalreporter.line(f"FAILED: too many {kind}; share or avoid some (docs/CONTRIBUTING.md)", red=True)
            for file, count in self._starts[kind].most_common():
                terminalreporter.line(f"{count:5} {file}")
