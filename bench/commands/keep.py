"""run --keep: the cluster of a story that went wrong stays up as it was, for a look from other terminals."""

from __future__ import annotations

import contextlib
import os
import queue
import signal
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from rich.status import Status

from bench.commands.errors import KILLED
from bench.commands.options import state_folder
from bench.commands.output import cluster_table, console, print_lines
from bench.core.cluster import Cluster
from bench.core.verdict import Finding
from bench.live import registry
from bench.live.cluster import LiveCluster
from bench.live.control import Control
from bench.live.serving import Ended, controlled, registered, wait_for_end
from bench.report import terminal
from bench.runs.runner import Run, run_scenario
from bench.scenarios import Scenario
from faults.signals import handled

SIGNALS = {signal.SIGINT: "Ctrl-C", signal.SIGTERM: "SIGTERM", signal.SIGHUP: "SIGHUP"}
COMMANDS = ("status", "logs", "down")
"""What is shown of how to look, with the cluster's name."""


def keeping(progress: Status) -> Callable[..., Run]:
    """`run_scenario`, which keeps the cluster of a story that went wrong until somebody has seen enough of it. Raises
    UserError where no cluster can be registered."""
    state_folder()

    def play(scenario: Scenario, **options: Any) -> Run:
        obeyed: list[int] = []
        done = run_scenario(scenario, world="live", on_failure=partial(_look, progress, obeyed), **options)
        if obeyed:
            # They meant the whole program, and the run is stored by now.
            _tell(f"{done.verdict}; evidence in\n  {done.folder}")
            sys.exit(KILLED + obeyed[0])
        return done

    return play


def _look(progress: Status, obeyed: list[int], cluster: Cluster, finding: Finding) -> None:
    assert isinstance(cluster, LiveCluster)
    cluster.stay()
    name = f"kept-{os.getpid()}"
    ended: Ended = queue.SimpleQueue()
    with _resting(progress), _signals(ended, obeyed), controlled(cluster, ended) as control:
        with registry.taken(name), registered(name, cluster, control):
            _explain(name, control, finding, cluster)
            why = wait_for_end(ended)
        _tell(f"{why}; judging the run")


def _tell(words: str) -> None:
    """After SIGHUP there is perhaps nobody to hear it."""
    with contextlib.suppress(OSError):
        print_lines(console(), words)


@contextlib.contextmanager
def _resting(progress: Status) -> Iterator[None]:
    progress.stop()
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            progress.start()


@contextlib.contextmanager
def _signals(ended: Ended, obeyed: list[int]) -> Iterator[None]:
    """They end the look. Those that mean the whole program are remembered."""

    def end(number: int, _: object) -> None:
        ended.put(f"ended by {SIGNALS[signal.Signals(number)]}")
        if number != signal.SIGINT:
            obeyed.append(number)

    with handled(SIGNALS, end):
        yield


def _explain(name: str, control: Control, finding: Finding, cluster: LiveCluster) -> None:
    out = console()
    print_lines(out, f"{cluster.recording.manifest.name} went wrong; its cluster is kept as it was:")
    for line in terminal.finding(finding):
        print_lines(out, f"  {line}")
    out.print(cluster_table(control.commands.status()), soft_wrap=not out.is_terminal)
    print_lines(out, "from another terminal:")
    for command in COMMANDS:
        print_lines(out, f"  python -m bench {command} --name {name}")
    print_lines(out, "logs and data:")
    print_lines(out, f"  {cluster.recording.folder}")
    print_lines(out, "it ends by Ctrl-C or down; what happens to it is no part of the run")
    sys.stdout.flush()
