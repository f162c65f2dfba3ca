"""The bench's command line, as a user types it beside a running cluster."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
from click.testing import CliRunner

from bench.commands.main import cli
from bench.live.waiting import wait_until
from bench.runs.store import StoredRun, read
from tests.docs import ROOT
from tests.forked import run_pytest


class Terminal:
    """A command runner with private state and runs folders."""

    def __init__(self, folder: Path, toxiproxy: Path) -> None:
        self.folder = folder
        self.environment = {
            **os.environ,
            "BENCH_STATE_DIR": str(folder / "state"),
            "BENCH_RUNS": str(folder / "runs"),
            "TOXIPROXY_SERVER": str(toxiproxy),
        }

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a command to completion, in this process unless it detaches."""
        if "--detach" not in arguments:
            done = CliRunner().invoke(cli, arguments, env=self.environment, catch_exceptions=False)
            return subprocess.CompletedProcess(arguments, done.exit_code, done.stdout, done.stderr)
        return subprocess.run(
            [sys.executable, "-m", "bench", *arguments],
            cwd=ROOT,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

    def start(self, *arguments: str, after: Path | None = None) -> subprocess.Popen[str]:
        """Start a command in the background, once the file `after` exists."""
        if after is not None:
            wait_until(after.exists, f"{after} is there")
        return subprocess.Popen(
            [sys.executable, "-m", "bench", *arguments],
            cwd=ROOT,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        )

    def status(self) -> dict[str, Any]:
        result = self.run("status", "--json")
        assert result.returncode == 0, result.stderr
        return dict(json.loads(result.stdout))

    def leadership(self) -> tuple[str, int] | None:
        """Return the leader and its term, if all running members follow it."""
        rows = [row for row in self.status()["nodes"] if row["state"] == "running" and row["member"]]
        views = {(row["leader"], row["term"]) for row in rows}
        return next((view for view in views if view[0] and len(views) == 1), None)

    def succeed(self, *arguments: str) -> str:
        """Repeat a command that an election can make fail, and return its output."""
        return wait_until(
            lambda: done if (done := self.run(*arguments)).returncode == 0 else None, f"{arguments} succeeds"
        ).stdout

    def control_file(self) -> Path:
        return self.folder / "state" / "clusters" / "default.json"

    def stored_run(self) -> StoredRun:
        """Return the only stored run."""
        (folder,) = self.folder.glob("runs/up-default/*")
        return read(folder)

    def bench(self) -> psutil.Process:
        return psutil.Process(json.loads(self.control_file().read_text())["pid"])


@contextmanager
def terminal_in(folder: Path, toxiproxy: Path) -> Iterator[Terminal]:
    terminal = Terminal(folder, toxiproxy)
    try:
        yield terminal
    finally:
        terminal.run("down", "--all")


def with_cluster(terminal: Terminal) -> Terminal:
    started = terminal.run("up", "3", "--detach", "--profile", "low-latency")
    assert started.returncode == 0, started.stderr
    return terminal


def bench(terminal: Terminal, command: str, status: int = 0) -> str:
    done = terminal.run(*shlex.split(command))
    assert done.returncode == status, done.stdout + done.stderr
    return (done.stdout + done.stderr).strip()


def leader_of_majority(terminal: Terminal, other_than: str = "") -> str:
    def find_leader() -> str | None:
        status = terminal.status()
        followers = [row for row in status["nodes"] if row["leader"] == status["leader"] != other_than]
        return status["leader"] if len(followers) > 1 else None

    return wait_until(find_leader, "a leader that a majority follows", 60)


def run_generated_test(terminal: Terminal, *options: str) -> str:
    source = terminal.run("show", str(min(terminal.folder.glob("runs/up-default/*"))), "--as-test").stdout
    (terminal.folder / "test_by_hand.py").write_text(source)
    return run_pytest(terminal.folder, "test_by_hand.py", *options).stdout
