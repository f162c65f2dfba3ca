"""Terminal output: wrapped lines and the cluster status table."""

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.markup import escape
from rich.table import Table
from rich.text import Text

from bench import PROGRAM
from bench.core.cluster_status import ApplicationRow, ClusterStatus, NodeRow
from bench.core.verdict import Verdict
from bench.report.link_matrix import summarize_links
from faults.errors import printable
from faults.links import Link
from faults.phrases import listed

ROLE_COLOURS = {"Leader": "bold green", "Follower": "cyan", "Candidate": "yellow", "down": "red", "paused": "magenta"}
VERDICT_COLOURS = {
    Verdict.VALID: "green",
    **{verdict: "bold red" for verdict in Verdict if verdict.is_violation},
    Verdict.ERROR: "red",
    Verdict.UNKNOWN: "yellow",
    Verdict.SKIPPED: "dim",
}
ALERT_STYLE = "bold red"
EVENTS_SHOWN = 8
PIPE_WIDTH = 200
DEFAULT_WIDTH = 80
"""The width of the link matrix when the output is not a terminal."""
UNWRAPPED = ("/", PROGRAM, "replay: ", "as a test: ", "to ignore: ", "report: ", "summary: ")
"""Prefixes of lines that users copy, which are never wrapped."""


def console(*, stderr: bool = False) -> Console:
    out = Console(highlight=False, emoji=False, stderr=stderr)
    return out if out.is_terminal else Console(highlight=False, emoji=False, stderr=stderr, width=PIPE_WIDTH)


def print_lines(out: Console, lines: str, *, beside: str = "") -> None:
    """Print each line of `lines` as plain text, with the rich markup `beside` in front of the first.

    On a terminal, long lines wrap with a hanging indent, except for paths and commands.
    """
    for line in map(printable, lines.splitlines()):
        text = line.lstrip(" ")
        indent = line.removesuffix(text)
        head = Text.from_markup(beside) + indent
        shown = _coloured(text)
        if not out.is_terminal or text.startswith(UNWRAPPED):
            out.print(head + shown, soft_wrap=True)
        elif not head:
            out.print(shown)
        else:
            grid = Table.grid()
            grid.add_column(no_wrap=True)
            grid.add_column(overflow="fold")
            grid.add_row(head, shown)
            out.print(grid)
        beside = ""


def print_last(text: str) -> None:
    """Print a shutdown message. Ignores write errors, because the terminal may be gone after SIGHUP."""
    with suppress(OSError):
        console().print(text, markup=False, soft_wrap=True)


def write_report(folder: Path) -> None:
    """Write report.html for a finished run. A failure is only printed, so that it does not lose the verdict."""
    from bench.report.page import try_write_report  # Slow to import.

    if error := try_write_report(folder):
        with suppress(OSError):
            print_lines(console(stderr=True), error)


def _coloured(text: str) -> Text:
    """Colour the first word if it is a verdict. Avoids rich markup, which would drop a backslash before a bracket."""
    word = text.partition(" ")[0]
    colour = VERDICT_COLOURS[Verdict(word)] if word in set(Verdict) else ""
    return Text.assemble((word, colour), text.removeprefix(word))


COLUMNS = {
    "node": "node",
    "pid": "pid",
    "role": "role",
    "member": "member",
    "term": "term",
    "commit": "commit_index",
    "applied": "applied_index",
    "address": "address",
}
"""The status field for each column heading."""
NUMERIC_COLUMNS = ("pid", "term", "commit", "applied")


def cluster_table(status: ClusterStatus, *, with_events: bool = False) -> RenderableType:
    """Render a response of the `status` command: nodes, applications, faults, alerts and, optionally, recent events."""
    rows = status["nodes"]
    parts: list[RenderableType] = [_node_table(rows)]
    if test := status.get("test"):
        parts.insert(0, Text(f"test: {test}"))
    if split_brain := describe_split_brain(status):
        parts.append(split_brain)
    parts += [f"{found['words']} (for {found['for_s']} s so far)" for found in status["disagreements"]]
    if shards := status["shards"]:
        leaders = ", ".join(f"{leader or 'nobody'} leads {key}" for key, leader in shards.items())
        parts.append(f"shard leaders, by a sample key: {leaders}")
    parts += _other_addresses(rows)
    parts += map(_application_line, status["applications"])
    parts += [Text(f"{row['node']} runs {row['version']}") for row in rows if row["version"]]
    for row in rows:
        parts += [f"{row['node']} is {fault}" for fault in row["faults"]]
    parts += [f"waiting: {fault}" for fault in status["waiting"]]
    parts.append(FaultyLinks(status))
    if status["prometheus"]:
        parts.append(f"Prometheus: {status['prometheus']}")
    parts += [Text.assemble((alert["alert"], ALERT_STYLE), f": {alert['words']}") for alert in status["alerts"]]
    if with_events:
        parts += [_event_line(*event) for event in status["events"][-EVENTS_SHOWN:]]
    return Group(*parts)


def describe_split_brain(status: ClusterStatus) -> str:
    """Name the nodes that report that they lead, if there are several in a system with one leader. Else return ""."""
    leaders = [row["node"] for row in status["nodes"] if row["role"] == "Leader"]
    if len(leaders) < 2 or not status["has_one_leader"]:
        return ""
    quantifier = "both" if len(leaders) == 2 else "all"
    return f"{listed(leaders)} {quantifier} report that they lead"


def _other_addresses(rows: Iterable[NodeRow]) -> list[Text]:
    """Return a line for each client port besides the main one, listing that port's address on every node."""
    by_port: dict[str, list[str]] = defaultdict(list)
    for row in rows:
        for port, address in row["other_addresses"].items():
            by_port[port].append(f"{row['node']} {address}")
    return [Text(f"port {port}: {', '.join(addresses)}") for port, addresses in by_port.items()]


def _application_line(row: ApplicationRow) -> Text:
    state = Text(row["state"], ROLE_COLOURS.get(row["state"], ""))
    detail = f"pid {row['pid']}" if row["pid"] else f"exit status {row['exit_code']}"
    return Text.assemble(f"application {row['name']}: ", state, ", ".join([f" ({detail})", *row["faults"]]))


def _node_table(rows: Iterable[NodeRow]) -> Table:
    table = Table(box=None, pad_edge=False)
    for heading in COLUMNS:
        table.add_column(heading, justify="right" if heading in NUMERIC_COLUMNS else "left", no_wrap=True)
    for row in rows:
        role = _role_of(row)
        cells: dict[str, object] = {
            **row,
            "address": row["http"] or row["address"],
            "role": f"[{ROLE_COLOURS.get(role, 'white')}]{escape(role)}[/]",
        }
        table.add_row(*("-" if cells[field] is None else str(cells[field]) for field in COLUMNS.values()))
    return table


def _event_line(at_s: float, subject: str, text: str) -> Text:
    return Text(f"{at_s:9.2f}  {subject:5}  {text}", style="dim", no_wrap=True, overflow="ellipsis")


def _role_of(row: NodeRow) -> str:
    if row["role"]:
        return str(row["role"])
    return "no response" if row["state"] == "running" else str(row["state"])


@dataclass(frozen=True)
class FaultyLinks:
    """A rich renderable that shows the partition and a matrix of other link faults, fitted to the terminal's width."""

    status: ClusterStatus

    def __rich_console__(self, out: Console, options: ConsoleOptions) -> RenderResult:
        nodes = [row["node"] for row in self.status["nodes"]]
        faulty = {Link(*name.split("->")): labels for name, labels in self.status["link_labels"].items()}
        width = options.max_width if out.is_terminal else DEFAULT_WIDTH
        yield from (Text(line) for line in summarize_links(nodes, faulty, width))
