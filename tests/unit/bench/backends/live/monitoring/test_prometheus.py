"""The Prometheus and Grafana configuration files."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from bench.backends.live.monitoring.prometheus import (
    FILES,
    TARGETS,
    divide_durations,
    write_configuration,
    write_targets,
)
from faults.links import Address

METRICS = ("state", "is_leader", "leader_changes_total", "peers_total", "last_index", "commit_index", "applied_index")
"""The metrics of Konsul's document."""


@pytest.mark.parametrize(
    ("text", "times", "expected"),
    [
        ("for: 30s", 1, "for: 30s"),
        ("for: 30s", 20, "for: 1500ms"),
        ("x[5m:15s] > 3", 30, "x[10s:500ms] > 3"),
        ("since 1h, by n1 at 127.0.0.1:9090", 60, "since 1m, by n1 at 127.0.0.1:9090"),
    ],
)
def test_faster_divides_only_durations(text: str, times: int, expected: str) -> None:
    assert divide_durations(text, times) == expected


def test_every_metric_of_konsuls_document_has_a_panel() -> None:
    (dashboard,) = FILES.rglob("dashboards/*.json")
    queries = [target["expr"] for panel in json.loads(dashboard.read_text())["panels"] for target in panel["targets"]]
    shown = set(re.findall(r"konsul_raft_(\w+)", " ".join(queries)))
    assert shown == set(METRICS)


def test_targets_list_every_node(tmp_path: Path) -> None:
    write_configuration(tmp_path, 1)
    write_targets(tmp_path, {"n1": Address("127.0.0.1", 1), "n2": Address("127.0.0.1", 2)})
    text = (tmp_path / TARGETS).read_text()
    assert [(group["labels"]["instance"], group["targets"]) for group in json.loads(text)] == [
        ("n1", ["127.0.0.1:1"]),
        ("n2", ["127.0.0.1:2"]),
    ]
