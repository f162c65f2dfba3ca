"""`--keep`: leaves a cluster running at its failure, with its faults active. `replay` and pytest use it."""

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Iterator

from bench import PROGRAM
from bench.backends.live.backend import LiveCluster
from bench.backends.live.node import LiveNode
from bench.cluster.cluster import Cluster
from bench.control import registry
from bench.control.lifecycle import SIGNALS, StopRequests
from bench.control.registry import DEFAULT_NAME, name_suffix
from bench.core.timeline import DumpReason
from bench.core.verdict import CheckResult, Verdict
from bench.replays.case_attempts import retry
from bench.report import terminal
from bench.report.console import cluster_table, console, print_last, print_lines, write_report
from bench.report.stacks import stuck_nodes
from bench.runs import store
from bench.runs.result import Run
from bench.runs.runner import OnFailure
from bench.systems.stacks.runtimes import attach_commands
from faults.processes.signals import SIGNAL_EXIT_BASE, handled

SUGGESTED_COMMANDS = ("status", "stacks", "logs", "status --open", "heal", "down")


class KeepCluster:
    """The callback behind `--keep`, which leaves a failed run's cluster up for inspection until the user stops it.

    `paused` returns a context manager that silences other output meanwhile.
    Raises UserError if the state folder is not writable.
    """

    def __init__(
        self, paused: Callable[[], contextlib.AbstractContextManager[object]] = contextlib.nullcontext
    ) -> None:
        registry.require_state_folder()
        self._paused = paused
        self.has_kept = False
        self.exit_signal: int | None = None
        """The SIGTERM or SIGHUP that stopped the cluster, after which the program must exit too."""

    def __call__(self, cluster: Cluster, failure: CheckResult) -> None:
        self.has_kept = True
        stop_requests = StopRequests()
        with self._paused(), handled(SIGNALS, stop_requests.on_signal), kept(cluster, failure, stop_requests):
            print_lines(console(), "stop it with Ctrl-C or down; the run records nothing from here on")
            sys.stdout.flush()
            reason = stop_requests.wait()
            print_last(f"{reason}; checking the run")
        self.exit_signal = None if stop_requests.signal_number == signal.SIGINT else stop_requests.signal_number


def replay_until_kept(
    record: Callable[[OnFailure], Run], attempts: int, on_miss: Callable[[Run], None]
) -> Iterator[Run]:
    """Replay a case until it fails, and leave that cluster up for inspection. Yield each run, at most `attempts`.

    `record` runs the case once, given a failure callback. `on_miss` gets each run whose cluster was not kept.
    Exits the program if SIGTERM or SIGHUP stops the kept cluster.
    """
    keep_cluster = KeepCluster()
    # A case in which no request was acknowledged cannot run here.
    for run in retry(
        lambda: record(keep_cluster), attempts, until=lambda run: keep_cluster.has_kept or not run.coverage.acknowledged
    ):
        write_report(run.folder)
        if keep_cluster.exit_signal:
            print_last(f"{run.verdict}; evidence in\n  {run.folder}")
            sys.exit(SIGNAL_EXIT_BASE + keep_cluster.exit_signal)
        if not keep_cluster.has_kept:
            on_miss(run)
        yield run


@contextlib.contextmanager
def kept(cluster: Cluster, failure: CheckResult, stop_requests: StopRequests) -> Iterator[None]:
    """Stop a failed run's clients and recording, print the failure, and serve the control API during the block."""
    from bench.control.api import serving  # Slow to import.

    assert isinstance(cluster, LiveCluster)
    backend = cluster.backend
    cluster.injector.keep_on_failure.keep_faults()
    if failure.verdict is Verdict.OUTAGE and not stuck_nodes([failure], backend.evidence()):
        backend.stacks.dump(DumpReason.OUTAGE)  # The test has stopped before the bench detected the outage.
    for group in backend.client_groups:
        group.stop()
    backend.stop_recording()
    name = f"kept-{os.getpid()}" if registry.look_up(DEFAULT_NAME) else DEFAULT_NAME
    with registry.reserved(name), serving(name, cluster, stop_requests) as commands:
        out = console()
        print_lines(out, f"{store.read(backend.recording.folder).manifest.name} failed; its cluster is still running:")
        explained = terminal.with_events(failure, backend.evidence())
        print_lines(out, "\n".join(f"  {line}" for line in terminal.result(explained)))
        print_lines(out, "\n".join(terminal.sections(stuck_nodes([failure], backend.evidence()))))
        out.print(cluster_table(commands.status()), soft_wrap=not out.is_terminal)
        for node in cluster.nodes:
            print_lines(out, "\n".join(_describe(backend.processes[node])))
        print_lines(out, "from another terminal:")
        print_lines(out, "\n".join(f"  {PROGRAM} {command}{name_suffix(name)}" for command in SUGGESTED_COMMANDS))
        print_lines(out, f"logs and data:\n  {backend.recording.folder}")
        yield


def _describe(node: LiveNode) -> Iterator[str]:
    plan = node.plan
    ports = ", ".join(f"{port} {address}" for port, address in plan.ports.items())
    yield f"{node.name} listens at {ports}"
    yield f"  data:   {terminal.relative_path(plan.data)}"
    yield f"  log:    {terminal.relative_path(node.log)}"
    yield from (f"  attach: {command}" for command in attach_commands(node.pids()))
