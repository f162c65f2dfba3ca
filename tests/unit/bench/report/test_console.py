"""The status table and line wrapping."""

from __future__ import annotations

import io
from typing import Any, cast

import pytest
from rich.console import Console, RenderableType

from bench.core.cluster_status import ClusterStatus, NodeRow
from bench.report.console import cluster_table, console, print_lines
from faults.links import peer_links


def table_of(status: dict[str, Any]) -> RenderableType:
    """Render a status whose other fields, and those of its nodes, are empty."""
    rows = [dict.fromkeys(NodeRow.__annotations__, "") | {"other_addresses": {}} | row for row in status["nodes"]]
    whole = dict.fromkeys(ClusterStatus.__annotations__, ()) | {"link_labels": {}} | status | {"nodes": rows}
    return cluster_table(cast("ClusterStatus", whole))


def render(nodes: int, short: dict[str, list[str]], width: int = 80, *, terminal: bool = True) -> list[str]:
    row = {
        "state": "running",
        "role": "Candidate",
        "member": "learner",
        "term": 12345,
        "http": "http://127.0.0.1:12345",
    }
    row |= {"pid": 12345, "commit_index": 123456, "applied_index": 1234567}
    rows = [row | {"node": f"n{number}"} for number in range(1, nodes + 1)]
    out = io.StringIO()
    console = Console(file=out, width=width, force_terminal=terminal, color_system=None)
    console.print(table_of({"nodes": rows, "link_labels": short}), soft_wrap=not terminal)
    return [line.rstrip() for line in out.getvalue().splitlines()]


ALL_CUT = {str(link): ["cut", "200±20ms"] for link in peer_links([f"n{number}" for number in range(1, 16)])}


@pytest.mark.parametrize(("width", "terminal"), [(80, True), (200, False)])
@pytest.mark.parametrize("nodes", [1, 9, 15])
def test_status_fits_80_columns_untruncated(nodes: int, width: int, terminal: bool) -> None:
    links = {name: labels for name, labels in ALL_CUT.items() if all(int(end[1:]) <= nodes for end in name.split("->"))}
    lines = render(nodes, links, width, terminal=terminal)
    assert [line for line in lines if len(line) > 80 or "…" in line] == []
    row = "  ".join(["n1  ", "12345", "Candidate", "learner", "12345", "123456", "1234567"])
    assert f"{row}  http://127.0.0.1:12345" in lines
    assert len(lines) >= 1 + nodes


def test_partition_is_shown_below_nodes() -> None:
    cuts = {"n1->n2": ["cut"], "n2->n1": ["cut"], "client->n1": ["refuse"]}
    *_, partition, heading, row = render(2, cuts)
    assert partition == "partition: {n1} | {n2}"
    assert heading == "from/to  n1"
    assert row == "client   refuse"


def test_disk_fault_is_shown_below_nodes() -> None:
    out = io.StringIO()
    row = {"node": "n1", "pid": 1, "role": "Leader", "state": "running", "member": "voter", "term": 1}
    row |= {"commit_index": 1, "applied_index": 1, "http": "h", "faults": ["slowed by 100 ms per fsync"]}
    Console(file=out, width=80).print(table_of({"nodes": [row]}))
    assert out.getvalue().splitlines()[-1] == "n1 is slowed by 100 ms per fsync"


def test_markup_in_role_is_escaped() -> None:
    row: dict[str, object] = {
        "node": "n1",
        "state": "running",
        "role": "[standby]",
        "member": "voter",
        "term": None,
        "http": "x",
    }
    row |= {"pid": 1, "commit_index": None, "applied_index": None}
    out = io.StringIO()
    Console(file=out, width=200).print(table_of({"nodes": [row]}))
    assert out.getvalue().splitlines()[1].split() == ["n1", "1", "[standby]", "voter", "-", "-", "-", "x"]


def test_prometheus_and_alerts_come_last() -> None:
    alert = {"alert": "KonsulNoLeader", "severity": "critical", "words": "nobody leads"}
    status = {"nodes": [], "prometheus": "http://127.0.0.1:9090", "alerts": [alert]}
    out = io.StringIO()
    Console(file=out, width=80).print(table_of(status))
    assert out.getvalue().splitlines()[-2:] == ["Prometheus: http://127.0.0.1:9090", "KonsulNoLeader: nobody leads"]


def test_unresponsive_node_shows_state_and_dashes() -> None:
    silent = {"node": "n1", "pid": None, "role": None, "member": None, "term": None}
    silent |= {"commit_index": None, "applied_index": None, "http": "h"}
    out = io.StringIO()
    rows = [{**silent, "state": state} for state in ("running", "paused", "down")]
    Console(file=out, width=80).print(table_of({"nodes": rows}))
    cells = [line.split() for line in out.getvalue().splitlines()[1:]]
    dashes = ["-"] * 4
    assert cells == [["n1", "-", *role.split(), *dashes, "h"] for role in ("no response", "paused", "down")]


@pytest.mark.parametrize(
    ("roles", "has_one_leader", "notes"),
    [
        ("Leader Follower Leader", True, ["n1 and n3 both report that they lead"]),
        ("Leader Leader Leader", True, ["n1, n2 and n3 all report that they lead"]),
        ("Leader Follower Candidate", True, []),
        ("Leader Follower Leader", False, []),
    ],
)
def test_several_leaders_get_a_note_unless_sharded(roles: str, has_one_leader: bool, notes: list[str]) -> None:
    row = dict.fromkeys(("pid", "member", "term", "commit_index", "applied_index"), 1) | {"http": "h"}
    rows = [{**row, "node": f"n{number}", "role": role} for number, role in enumerate(roles.split(), 1)]
    out = io.StringIO()
    Console(file=out).print(table_of({"nodes": rows, "has_one_leader": has_one_leader}))
    assert out.getvalue().splitlines()[4:] == notes


def printed(text: str, beside: str = "", *, terminal: bool = True) -> list[str]:
    out = io.StringIO()
    print_lines(Console(file=out, width=20, force_terminal=terminal, color_system=None), text, beside=beside)
    return [line.rstrip() for line in out.getvalue().splitlines()]


def test_long_lines_wrap_with_hanging_indent() -> None:
    assert printed("one two three four five six") == ["one two three four", "five six"]
    assert printed("  one two three four five\nend") == ["  one two three four", "  five", "end"]
    assert printed("one two three four", "[bold]VALID[/]  ") == ["VALID  one two three", "       four"]
    assert printed("[not] markup") == ["[not] markup"]


def test_paths_commands_and_piped_lines_do_not_wrap() -> None:
    path, command = f"/a/{'very/' * 5}long/path", "python -m bench explore --jobs 1 --seeds 7-7"
    assert printed(f"  {path}\n  {command}") == [f"  {path}", f"  {command}"]
    assert printed("one two three four five six", "VALID  ", terminal=False) == ["VALID  one two three four five six"]


def test_a_regular_expression_is_printed_unchanged(capsys: pytest.CaptureFixture[str]) -> None:
    print_lines(console(), line := r'  note: { log = "out of range \\[.*\\] [bold]" }')
    assert capsys.readouterr().out == f"{line}\n"
