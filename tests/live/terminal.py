"""The bench's command line, as a user types it beside a running cluster."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import psutil
from click.testing import CliRunner

from bench.backends.live.waiting import wait_until
from bench.commands.main import cli
from bench.runs.store import StoredRun, read
from tests import forked
from tests.docs import ROOT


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
        self.exits = ExitStack()

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a command to completion, in this process unless it detaches. Detaching starts a new interpreter."""
        if "--detach" in arguments:
            return forked.run_bench(*arguments, cwd=ROOT, env=self.environment)
        done = CliRunner().invoke(cli, arguments, env=self.environment, catch_exceptions=False)
        return subprocess.CompletedProcess(arguments, done.exit_code, done.stdout, done.stderr)

    def start(self, module: str, *arguments: str, cwd: Path | None = None, input: str = "") -> forked.Process:
        """Start ``python -m MODULE`` in the background, by default in the terminal's folder."""
        environment = self.environment | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "GITHUB_STEP_SUMMARY": ""}
        starting = forked.started("-m", module, *arguments, cwd=cwd or self.folder, env=environment, input=input)
        return self.exits.enter_context(starting)

    def up(self, arguments: str = "3 --profile low-latency") -> forked.Process:
        """Start `up` as in another terminal and folder, and wait until its cluster takes commands."""
        process = self.start("bench", "up", *shlex.split(arguments), cwd=ROOT)
        wait_for_output(process, "logs and data: ")
        return process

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
    with terminal.exits:
        try:
            yield terminal
        finally:
            terminal.run("down", "--all")


def wait_for_output(process: forked.Process, text: str) -> str:
    """Wait until the process has printed this text, and return its output so far."""
    wait_until(lambda: process.poll(0.05) is not None or text in process.stdout(), f"it prints {text!r}", 100)
    assert text in process.stdout(), process.stdout() + process.stderr()
    return process.stdout()


def final_output(process: forked.Process) -> str:
    """Wait until the process has exited, and return all that it printed."""
    process.wait()
    return process.stdout() + process.stderr()


def wait_until_unused(folder: Path) -> None:
    """Wait until no process works in this folder or below it."""

    def users() -> list[psutil.Process]:
        processes = psutil.process_iter(["cwd"])
        return [process for process in processes if Path(process.info["cwd"] or "/").is_relative_to(folder)]

    wait_until(lambda: not users(), "every process has exited", describe=lambda: str(users()))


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
    (terminal.folder / "test_interactive.py").write_text(source)
    return forked.run_pytest(terminal.folder, "test_interactive.py", *options).stdout
