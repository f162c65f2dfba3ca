"""The `up` command: starts a cluster, shows its status, and cleans up on exit."""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import socket
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click
import psutil
from rich.console import Console
from rich.live import Live

from bench import PROGRAM
from bench.backends.live.backend import LiveCluster
from bench.backends.live.capabilities import why_no_prometheus
from bench.backends.live.monitoring.prometheus import MAX_SPEEDUP
from bench.commands.common.options import (
    cluster_command,
    disk_option,
    profile_option,
    seeded_bug_option,
    system_option,
    timeout_scale_option,
)
from bench.commands.common.prerequisites import fetch_programs
from bench.commands.common.run_check import showing_check
from bench.control import registry
from bench.control.client import request_status
from bench.control.command_log import ExternalCommands, record_last_state
from bench.control.lifecycle import FIRST_WRITE_KEY, SIGNALS, StopRequests, setup_problems, start_detached
from bench.control.registry import name_suffix
from bench.core.case import format_duration
from bench.replays import interactive
from bench.report.console import cluster_table, console, print_last, print_lines, write_report
from bench.report.terminal import interactive_result, storage_summary
from bench.runs import runner, store
from bench.runs.checking import NO_RECOVERY
from bench.runs.folders import runs_folder
from bench.runs.manifest import RunKind
from bench.runs.runner import open_run
from bench.runs.specs import Requirements, RunSpec, spec_of
from bench.runs.timeout_variables import ignored_variables, settings_from_environment
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from faults.disk.data_loss import DiskModel
from faults.errors import UserError, printable
from faults.links import LOCALHOST, Address
from faults.phrases import counted
from faults.processes.managed import redirect_output
from faults.processes.signals import interrupting

if TYPE_CHECKING:
    from bench.control.commands import Commands

OUTPUT_CLOSED = "ended because its output was closed"
ALL_INTERFACES = "0.0.0.0"
REFRESH_S = 0.3
MAX_AUTO_REPORT_BYTES = 64 * 1024 * 1024
"""The largest run whose report is written on exit; writing it takes up to two seconds."""


class UpOptions(NamedTuple):
    """The options of `up` that control how the cluster is served and monitored, rather than its nodes."""

    name: str
    detached: bool
    alerts_faster: int | None
    """The divisor for the delays of Prometheus alerts, or None to run without Prometheus."""
    listener: socket.socket | None
    """The socket for the live page and the control API, or None for a free port on loopback."""
    fetch_s: float
    """The time spent installing programs, which the printed startup time leaves out."""


def _listen_address(text: str) -> Address:
    """Parse --listen. Raises ValueError for a host other than 127.0.0.1 or 0.0.0.0, which the page would reject."""
    address = Address.parse(text)
    if address.host not in (LOCALHOST, ALL_INTERFACES):
        raise ValueError(f"cannot listen on {address.host!r}; use {LOCALHOST}, or {ALL_INTERFACES} in a container")
    return address


@cluster_command("up 3 --profile low-latency")
@click.argument("nodes", type=click.IntRange(1, 9), required=False)
@profile_option
@click.option("--spare", type=click.IntRange(0, 6), default=0, help="Extra nodes that can join later.")
@click.option("--prometheus", is_flag=True, help="Monitor the nodes with Prometheus and its alerts.")
@click.option(
    "--alerts-faster",
    type=click.IntRange(1, MAX_SPEEDUP),
    default=1,
    help="Make the alerts of --prometheus fire this many times sooner.",
)
@click.option(
    "--detach", is_flag=True, help=f"Return once the first write is acknowledged; end it with: {PROGRAM} down."
)
@click.option("--detached", is_flag=True, hidden=True, help="Internal: the background process of --detach.")
@click.option(
    "--full-disk",
    is_flag=True,
    help="Let `disk NODE full` work without a restart of the node. This slows down its writes.",
)
@click.option(
    "--listen",
    type=_listen_address,
    metavar="HOST:PORT",
    help="Serve the live page here, such as 0.0.0.0:8400 in a container. By default, a free port of 127.0.0.1.",
)
@system_option
@seeded_bug_option
@timeout_scale_option
@disk_option
@click.option("--command", help="Instead of --system: the command of one node, such as './mydb {node} {peer} {peers}'.")
def up_command(
    nodes: int | None,
    system: SystemSpec | None,
    seeded_bug: str | None,
    timeout_scale: float | None,
    disk: DiskModel | None,
    command: str | None,
    profile: str,
    spare: int,
    prometheus: bool,
    alerts_faster: int,
    detach: bool,
    detached: bool,
    full_disk: bool,
    listen: Address | None,
    name: str,
) -> None:
    """Start a cluster of NODES (1 to 9) and show it until Ctrl-C.

    By default, a cluster has three nodes, and a plain server such as postgres has one.

    Ctrl-C and SIGTERM are the normal end of a running cluster. The run is then checked, the exit status is that of
    `down`, and `show last --as-test` writes your commands as a test. After a signal, a run with more than 16 MiB of
    evidence is left for `check`, with exit status 2.

    KONSUL_RAFT_HEARTBEAT_TIMEOUT and the node's other timeout variables override the profile.
    KONSUL_RAFT_LOG_LEVEL sets the bundled node's log level.
    """
    system = _chosen_system(system, command)
    registry.check_free(name)
    runs = store.require_local_disk(runs_folder().absolute())
    registry.require_state_folder()
    click.get_current_context().with_resource(registry.marked_as_starting(name))
    if alerts_faster != 1 and not prometheus:
        raise click.UsageError("--alerts-faster needs Prometheus; add --prometheus")
    if prometheus and (missing := why_no_prometheus()):
        prometheus = False
        if not detach:  # Otherwise the background process warns, and its output is shown.
            print_lines(console(stderr=True), f"bench: running without Prometheus: {missing}")
    if spare and (reason := system.definition.why_unsupported("join")):
        raise click.UsageError(f"--spare needs a system that can add members: {reason}")
    if seeded_bug and (reason := system.definition.why_unsupported("seeded_bugs")):
        raise click.UsageError(f"--seeded-bug is for the bundled node: {reason}")
    settings = settings_from_environment(system.definition, profile)
    required = Requirements(
        name=f"up-{name}",
        spare=spare,
        needs=("full_disk",) if full_disk else (),
        settings=settings,
        profile=None if settings else profile,
        seeded_bug=seeded_bug,
        timeout_scale=timeout_scale,
    )
    if detach:
        _detach(name, system)
        return
    fetch_s = _prepare(system)
    with (
        contextlib.ExitStack() as marks,  # They outlast the reservation, so that the name is free when `down` returns.
        registry.reserved(name),
        _listen(listen) if listen else contextlib.nullcontext() as listener,
    ):
        spec = spec_of(required, RunKind.UP, system=system, nodes=nodes, disk=disk)
        options = UpOptions(name, detached, alerts_faster if prometheus else None, listener, fetch_s)
        _run(spec, runs, options, on_stopped=lambda: marks.enter_context(registry.marked_as_checking(name)))


def _chosen_system(system: SystemSpec | None, command: str | None) -> SystemSpec:
    if command is None:
        return system or DEFAULT_SYSTEM
    if system is not None:
        raise click.UsageError("--command and --system both choose the system; use one of them")
    return SystemSpec.of_command(command)


def _prepare(system: SystemSpec) -> float:
    """Warn of ignored variables, install the programs that the cluster needs, and return the seconds that this took."""
    if ignored := ", ".join(ignored_variables(system.definition)):
        reason = "`up` takes only timeouts that the system uses, and the bundled node's log level"
        click.echo(f"bench: warning: ignoring {ignored}: {reason}", err=True)
    started_s = time.monotonic()
    fetch_programs(system)
    return time.monotonic() - started_s


def _listen(address: Address) -> socket.socket:
    """Open the live page's socket before the cluster starts. Raises UserError if that fails, as for a busy port."""
    try:
        listener = socket.create_server(address)
    except OSError as error:
        reason = os.strerror(error.errno or 0)
        raise UserError(f"cannot listen on {address}: {reason}; choose another port for --listen") from error
    if address.host == ALL_INTERFACES:
        warning = f"other machines may reach port {address.port}; it needs the token, but does not encrypt it"
        warning += ". The nodes' own addresses work only on this machine, or inside this container"
        click.echo(f"bench: warning: {warning}", err=True)
    return listener


def _run(spec: RunSpec, runs: Path, options: UpOptions, on_stopped: Callable[[], object]) -> None:
    stop_requests = StopRequests()
    out = console()
    # Install the handlers only now: fetching Toxiproxy can take a minute, and Ctrl-C must abort it.
    for number in SIGNALS:
        if signal.getsignal(number) is not signal.SIG_IGN:  # As under nohup.
            signal.signal(number, stop_requests.on_signal)
    spec = replace(spec, skipped=(NO_RECOVERY,), has_recovery_phase=False)
    starting = out.status(f"starting {counted(len(spec.manifest.plan.nodes), 'node')} and Toxiproxy")
    with contextlib.ExitStack() as long_check:
        with starting, open_run(spec, runs) as session:
            starting.stop()
            cluster = session.live_cluster()
            cluster.backend.external.record_command = ExternalCommands(cluster).record
            reason = _serve(cluster, options, stop_requests, out)
            print_last(reason)
            record_last_state(cluster)
            session.end_test()
            session.end()
            on_stopped()
            run = store.read(session.folder)
            if stop_requests.signal_number or reason == OUTPUT_CLOSED:
                session.skip_long_check()
            elif run.evidence_bytes > runner.QUICK_CHECK_BYTES:
                long_check.enter_context(interrupting())
                long_check.enter_context(showing_check(run))
        run = session.run.stored
        if run.manifest.verdict:
            interactive.store_case(run)
        result = interactive_result(run)
    _print_result(run, result)
    sys.exit(interactive.exit_status([run]))


def _print_result(run: store.StoredRun, lines: list[str]) -> None:
    """Print the `lines` of the run's result, and write its report unless the run is too large."""
    print_last("\n".join(map(printable, lines)))
    if run.size_bytes <= MAX_AUTO_REPORT_BYTES:
        write_report(run.folder)
    else:
        print_last(f"to see it: {PROGRAM} show {run.id} --open")
    print_last(storage_summary(run))


def _serve(cluster: LiveCluster, options: UpOptions, stop_requests: StopRequests, out: Console) -> str:
    """Make a first write, then serve the control API and show the status until shutdown. Return why it shut down."""
    from bench.control.api import serving  # Slow to import, and --detach does not need it.

    leader = cluster.put(FIRST_WRITE_KEY, "write") if cluster.supports("put") else cluster.nodes[0]
    seconds = time.time() - psutil.Process().create_time() - options.fetch_s
    with out.status("checking replication"):
        problems = list(setup_problems(cluster, leader))
    for problem in problems:
        click.echo(f"bench: warning: {problem}", err=True)
    if options.detached:
        # Until now, errors went to the parent process.
        redirect_output(cluster.backend.recording.folder / store.OUTPUT)
    if options.alerts_faster is not None:
        try:
            cluster.monitor(options.alerts_faster)
        except UserError as error:
            print_lines(out, f"running without Prometheus: {error}")
    with serving(options.name, cluster, stop_requests, options.listener) as commands:
        try:
            _print_instructions(cluster, options.name, leader, seconds, out)
            return _watch(cluster, commands, stop_requests, out)
        except (BrokenPipeError, SystemExit):  # rich ends the program when its reader is gone.
            return OUTPUT_CLOSED
        except OSError as error:
            if error.errno != errno.EIO:  # The terminal is gone.
                raise
            return OUTPUT_CLOSED


def _print_instructions(cluster: LiveCluster, name: str, leader: str, seconds: float, out: Console) -> None:
    milestone = "first write acknowledged" if cluster.supports("put") else "ready"
    out.print(f"[bold]{counted(len(cluster.nodes), 'node')}, {milestone} after {seconds:.2f} s[/]")
    plan = cluster.backend.processes[leader].plan
    for example in cluster.backend.system.examples(plan):
        out.print(f"  {example}", soft_wrap=True)
    target = "leader" if cluster.supports("leader") else leader
    print_lines(out, "from another terminal (also: partition, delay, heal, spawn, member, status --open, check, down)")
    print_lines(out, f"  {PROGRAM} kill {target}{name_suffix(name)}")
    _print_configuration(cluster.backend.recording.folder, str(plan.external), out)
    out.print(f"logs and data: {cluster.backend.recording.folder}", soft_wrap=True)


def _print_configuration(run_folder: Path, address: str, out: Console) -> None:
    """Print the nodes' Raft timeouts, if known, and the metrics URL of the node at `address`, if it has one."""
    manifest = store.read(run_folder).manifest
    if not manifest.system.is_third_party or not manifest.profile:
        node = manifest.plan.settings.node
        heartbeat, election, lease, commit = map(format_duration, (*node.timings, node.commit_timeout_s))
        print_lines(out, f"timeouts: heartbeat {heartbeat}, election {election}, leader lease {lease}, commit {commit}")
    if manifest.system.definition.why_unsupported("prometheus") is None:
        print_lines(out, f"metrics: http://{address}/metrics (at each node's address, not on Konsul's port 8080)")


def _watch(cluster: LiveCluster, commands: Commands, stop_requests: StopRequests, out: Console) -> str:
    """Show the status table and each node's exit until shutdown is requested. Return the reason for the shutdown."""

    def announce_exits() -> None:
        for announcement in cluster.backend.processes.announcements():
            print_lines(out, announcement)

    if out.is_terminal:
        with Live(console=out, auto_refresh=False) as live:
            while stop_requests.empty():
                announce_exits()
                live.update(cluster_table(commands.status(), with_events=True), refresh=True)
                time.sleep(REFRESH_S)
    else:
        out.print(cluster_table(commands.status()), soft_wrap=True)
    return stop_requests.wait(announce_exits)


def _detach(name: str, system: SystemSpec) -> None:
    """Restart `up` as a background process, wait for its cluster's first write, and print the cluster's status."""
    # Fetch in the foreground, where the user sees the progress.
    fetch_programs(system)
    arguments = ["--detached" if word == "--detach" else word for word in sys.orig_argv[1:]]
    with console().status("starting"):
        entry, text = start_detached([sys.executable, *arguments], name)
    if text:
        click.echo(text, err=True)
    if entry is None:
        sys.exit(2)
    folder = Path(entry.folder)
    out = console()
    state = request_status(name)
    out.print(cluster_table(state), soft_wrap=True)
    _print_configuration(folder, state["nodes"][0]["address"], out)
    out.print(f"running in the background (pid {entry.pid}); end it with: {PROGRAM} down{name_suffix(name)}")
    out.print(f"its output goes to {folder / store.OUTPUT}", soft_wrap=True)
