"""The `logs` command."""

import heapq
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

import click

from bench import PROGRAM
from bench.backends.live.log import parse_line
from bench.commands.common.options import cluster_command, observed_cluster, refuse
from bench.control import registry
from bench.control.client import find, send_command
from bench.core.evidence import Evidence
from bench.core.text import phrases
from bench.core.text.events import of_faults
from bench.runs import store
from bench.runs.folders import runs_path
from faults.errors import UserError, printable, require_known
from faults.links import CLIENT

POLL_S = 0.2

TimedLine = tuple[float, str]


@cluster_command("logs -f leader")
@click.option("-f", "--follow", is_flag=True, help="Keep printing the nodes' new lines.")
@click.option("--calls", is_flag=True, help="Also print the requests of the bench's clients.")
@click.option(
    "--run", "run_name", metavar="RUN", help="Read a stored run, such as `last`, instead of a running cluster."
)
@click.argument("node", required=False)
def logs_command(follow: bool, calls: bool, run_name: str | None, node: str | None, name: str) -> None:
    """Print the logs of all nodes and applications, or of NODE, in one stream with the faults."""
    if node == CLIENT:
        raise UserError(f"{CLIENT} has no log; start your program with: spawn NAME -- COMMAND")
    if run_name:
        refuse("is for a running cluster; leave it out", "-f", "--name")
        run = store.find(runs_path(), run_name)
    else:
        name = observed_cluster(name)
        try:
            run = store.read(Path(find(name).folder))
        except UserError as error:
            raise UserError(f"{error}; for a finished run, use: {PROGRAM} logs --run last") from error
        node = node and send_command(name, "resolve", node=node)["node"]
    evidence = run.evidence()
    if node:
        require_known("node", node, (*run.manifest.plan.nodes, *evidence.applications))
    with (run.folder / store.LOG).open(errors="replace") as log:
        own = _bench_lines(evidence, node, with_calls=calls) if run.manifest.backend == "live" else []
        for _, line in heapq.merge(_logged(log, node), own, key=lambda timed: timed[0]):
            click.echo(printable(line))
        while follow and registry.look_up(name):
            time.sleep(POLL_S)
            for _, line in _logged(log.readlines(), node):
                click.echo(printable(line))


def _logged(log: Iterable[str], node: str | None) -> Iterator[TimedLine]:
    """Yield (time, line) for the log lines of `node`, or of all if None. Untimed lines inherit the last time."""
    at_s = 0.0
    source = ""
    for text in log:
        if line := parse_line(text):
            source, at_s, _ = line
        if node in (None, source):
            yield at_s, text.rstrip("\n")


def _bench_lines(evidence: Evidence, node: str | None, *, with_calls: bool) -> list[TimedLine]:
    """Format the faults as log lines. `with_calls` adds the client requests to `node`, or to all nodes if None."""
    lines = [(event.at_s, "FAULT", str(event)) for event in of_faults(evidence.timeline)]
    if with_calls:
        operations = (op for op in evidence.history if node in (None, op.node))
        lines += [(op.invoked_s, "CALL", f"client {op.client} {phrases.operation(op)}") for op in operations]
    return [(at_s, f"{'-':4} {at_s:9.4f} {kind:7} {text}") for at_s, kind, text in sorted(lines)]
