"""up: start a cluster, show it, and leave nothing behind."""

from __future__ import annotations

import contextlib
import errno
import queue
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import click
import psutil
from rich.console import Console

from bench.checkers import CONSISTENCY, SAFETY, no_bench_failure
from bench.commands.options import (
    name_as_typed,
    name_option,
    profile_option,
    runs_folder,
    state_folder,
    system_option,
)
from bench.commands.output import cluster_table, console, print_lines, watch
from bench.commands.prerequisites import fetch_programs
from bench.core.case import Plan, plan
from bench.core.operations import Outcome
from bench.live import registry
from bench.live.capabilities import why_no_prometheus
from bench.live.cluster import LiveCluster
from bench.live.control import Control
from bench.live.control_client import send_command
from bench.live.serving import Ended, controlled, registered, wait_for_end
from bench.monitoring.files import FASTEST
from bench.report.terminal import PROGRAM, storage_summary
from bench.runs import store
from bench.runs.checking import name_of
from bench.runs.manifest import Manifest, RunKind
from bench.runs.store import StoredRun
from bench.systems import OURS, find_system
from bench.systems.command import command_system_name
from faults.errors import UserError
from faults.processes import redirect_output

SIGNALS = {signal.SIGINT: "Ctrl-C", signal.SIGTERM: "SIGTERM", signal.SIGHUP: "SIGHUP"}
"""What ends the cluster in good order, and what it is called."""
UNHEARD = "ended, because nobody reads any more what it prints"
FIRST = "bench-first"
"""The key of the first write."""
REFRESH_S = 0.3
DETACH_DEADLINE_S = 600
AT_ONCE_BYTES = 64 * 1024 * 1024
"""A run of this size, such as some minutes of ten clients, has its report within two seconds."""


class Wanted(NamedTuple):
    """What of a cluster and its surroundings was asked for."""

    name: str
    detached: bool
    alerts_faster: int | None
    """A Prometheus is to watch the nodes, all times of its rules divided by that; None means that none watches."""


@click.command("up", epilog="Example: python -m bench up 3 --profile low-latency")
@click.argument("nodes", type=click.IntRange(1, 9))
@profile_option("default")
@click.option("--spare", type=click.IntRange(0, 6), default=0, help="How many more nodes run and may join.")
@click.option("--prometheus", is_flag=True, help="Have a Prometheus watch the nodes, with alerts, until they end.")
@click.option("--alerts-faster", type=click.IntRange(1, FASTEST), default=1, help="Divide the alerts' delays by this.")
@click.option(
    "--detach", is_flag=True, help="Return once the first write is acknowledged; end it with: python -m bench down."
)
@click.option("--detached", is_flag=True, hidden=True, help="What --detach runs: what it says goes to its run.")
@system_option
@click.option("--command", help="Instead of --system: the command of one node, such as './mydb {node} {peer} {peers}'.")
@name_option
def up_command(
    nodes: int,
    system: str | None,
    command: str | None,
    profile: str,
    spare: int,
    prometheus: bool,
    alerts_faster: int,
    detach: bool,
    detached: bool,
    name: str,
) -> None:
    """Start a cluster of NODES (1 to 9) and show it until Ctrl-C."""
    if command is not None:
        if system is not None:
            raise click.UsageError("--command and --system both choose the system; use one of them")
        system = find_system(command_system_name(command, {}, "")).name
    registry.check_free(name)
    runs = runs_folder()
    state_folder()
    if alerts_faster != 1 and not prometheus:
        raise click.UsageError("--alerts-faster is for the alerts of a Prometheus; add --prometheus")
    if prometheus and (missing := why_no_prometheus()) is not None:
        # Said here, where somebody reads it, also with --detach.
        print_lines(console(stderr=True), f"bench: nothing will watch the nodes: {missing}")
        prometheus = False
    if spare and (reason := find_system(system or OURS).why_unsupported("join")) is not None:
        raise click.UsageError(f"--spare is for nodes that may join: {reason}")
    planned = plan(nodes, spare=spare, profile=profile, system=system or OURS)
    if detach:
        _detach(name, planned.system)
        return
    with registry.taken(name):
        _run(planned, profile, runs, Wanted(name, detached, alerts_faster if prometheus else None))


def _run(planned: Plan, profile: str, runs: Path, wanted: Wanted) -> None:
    ended: Ended = queue.SimpleQueue()
    out = console()
    before_s = time.monotonic()
    server = fetch_programs(system=planned.system)
    got_s = time.monotonic() - before_s
    # Only now: getting Toxiproxy can take a minute, and Ctrl-C must end that at once.
    for number, words in SIGNALS.items():
        if signal.getsignal(number) is signal.SIG_IGN:
            continue  # Started with nohup.
        signal.signal(number, lambda *_, words=words: ended.put(f"ended by {words}"))
    begun = store.Recording(
        runs,
        Manifest(
            kind=RunKind.UP,
            name=f"up-{wanted.name}",
            world="live",
            plan=planned,
            profile=profile,
            # The run is not judged when it ends, since that must be quick; `check` judges it later.
            checks=tuple(map(name_of, (*SAFETY, *CONSISTENCY, no_bench_failure))),
        ),
    )
    with begun as recording:
        cluster = LiveCluster(planned, recording, system=find_system(planned.system), server=server)
        with contextlib.ExitStack() as exits:
            with out.status(f"starting {len(planned.nodes)} nodes and Toxiproxy"):
                exits.enter_context(cluster)
            _say(out, _serve(cluster, wanted, ended, out, got_s))
        recording.finish(store.Findings())
    run = store.read(recording.folder)
    _report(run, out)
    _say(out, storage_summary(run))


def _report(run: StoredRun, out: Console) -> None:
    """Leave it a page, unless whoever ended the cluster would have to wait for that."""
    # Only now: a cluster is up sooner without these imports.
    from bench.report.writer import try_write_report

    why = (
        try_write_report(run.folder)
        if run.size_bytes <= AT_ONCE_BYTES
        else f"to see it: {PROGRAM} show {run.id} --open"
    )
    if why:
        _say(out, why)


def _serve(cluster: LiveCluster, wanted: Wanted, ended: Ended, out: Console, got_s: float) -> str:
    """Show the cluster until it is to end; returns why. It took `got_s` before to get Toxiproxy."""
    with controlled(cluster, ended) as control:
        leader = cluster.wait_until(lambda: _first_write(cluster), "a first write") or ""
        seconds = time.time() - psutil.Process().create_time() - got_s
        if wanted.detached:
            # Whoever started it has been told until now what goes wrong.
            redirect_output(cluster.recording.output)
        if wanted.alerts_faster is not None:
            _watch(cluster, wanted.alerts_faster, out)
        with registered(wanted.name, cluster, control):
            try:
                _explain(cluster, wanted.name, leader, seconds, out)
                # Without a terminal the table is printed once, so that the nodes are not polled for nobody.
                watch(out, _statuses_until(ended, control) if out.is_terminal else [control.commands.status()])
                return wait_for_end(ended)
            except (BrokenPipeError, SystemExit):  # rich ends the program when its reader is gone.
                return UNHEARD
            except OSError as error:
                if error.errno != errno.EIO:  # The terminal is gone.
                    raise
                return UNHEARD


def _watch(cluster: LiveCluster, alerts_faster: int, out: Console) -> None:
    """Have a Prometheus watch the nodes, or say why none does."""
    try:
        cluster.monitor(alerts_faster)
    except UserError as error:
        print_lines(out, f"nothing watches the nodes: {error}")


def _say(out: Console, words: str) -> None:
    """Say it, if there is anybody to hear: after SIGHUP the terminal is gone."""
    with contextlib.suppress(OSError):
        out.print(words, markup=False, soft_wrap=True)


def _first_write(cluster: LiveCluster) -> str | None:
    """The node that acknowledged it. This is not always the first leader, which on a busy machine may have lost its
    lease. Where nobody knows who leads, any node may; where nobody knows how to write, they need not."""
    if cluster.why_unsupported("keys") is not None:
        return cluster.nodes[0]
    asked = cluster.nodes if cluster.why_unsupported("leader") is not None else [cluster.wait_for_leader()]
    return next((node for node in asked if cluster.client(node).put(FIRST, "write").outcome is Outcome.OK), None)


def _explain(cluster: LiveCluster, name: str, leader: str, seconds: float, out: Console) -> None:
    what = "first write acknowledged" if cluster.why_unsupported("keys") is None else "all of them ready"
    out.print(f"[bold]{len(cluster.nodes)} nodes, {what} after {seconds:.2f} s[/]")
    for example in cluster.system.examples(cluster.node_plan(leader)):
        out.print(f"  {example}", soft_wrap=True)
    whom = "leader" if cluster.why_unsupported("leader") is None else leader
    print_lines(out, "from another terminal, beside kill: split, cut, delay, limit, heal, member, status --open, down")
    print_lines(out, f"  python -m bench kill {whom}{name_as_typed(name)}")
    out.print(f"logs and data: {cluster.recording.folder}", soft_wrap=True)


def _statuses_until(ended: Ended, control: Control) -> Iterator[dict[str, Any]]:
    while ended.empty():
        yield control.commands.status()
        time.sleep(REFRESH_S)


def _detach(name: str, system: str) -> None:
    """Run the same command in a session of its own; returns once that is registered, which is after its first write."""
    # Here, where somebody sees how far that is.
    fetch_programs(system=system)
    argv = [sys.executable, "-m", "bench", *("--detached" if word == "--detach" else word for word in sys.argv[1:])]
    # A file without a name: it is gone when the last has closed it, however that one ends.
    with tempfile.TemporaryFile() as said:
        child = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=said, stderr=said, start_new_session=True)
        try:
            with console().status("starting"):
                folder = _wait_for(child, name)
        except BaseException:
            child.terminate()
            child.wait()
            raise
        if folder is None:
            said.seek(0)
            status = child.wait()
            words = said.read().decode(errors="replace").strip()
            click.echo(words or f"bench: what was to run in the background ended with exit status {status}", err=True)
            sys.exit(2)

    out = console()
    out.print(cluster_table(send_command(name, "status")), soft_wrap=True)
    out.print(f"running in the background (pid {child.pid}); end it with: python -m bench down{name_as_typed(name)}")
    out.print(f"what it says goes to {folder / store.OUTPUT}", soft_wrap=True)


def _wait_for(child: subprocess.Popen[bytes], name: str) -> Path | None:
    """The folder of its run once its cluster is registered; None if it has ended instead."""
    deadline_s = time.monotonic() + DETACH_DEADLINE_S
    while child.poll() is None:
        entry = registry.look_up(name)
        # Another cluster may have got the name meanwhile.
        if entry is not None and entry.pid == child.pid:
            return Path(entry.folder)
        if time.monotonic() > deadline_s:
            child.terminate()
        time.sleep(0.02)
    return None
