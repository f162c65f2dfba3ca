"""Alerts and panels in a real Prometheus."""

from __future__ import annotations

import json
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest
import requests

from bench.backends.live.backend import LiveCluster
from bench.backends.live.monitoring.prometheus import (
    CONFIGURATION,
    FILES,
    Prometheus,
    divide_durations,
    find_prometheus,
    running_prometheus,
    write_configuration,
)
from bench.backends.live.ports import Ports
from bench.backends.live.waiting import wait_until
from faults.errors import UserError
from faults.links import CLIENT, Address, Link
from tests.docs import ROOT
from tests.live.clusters import descendants, unopened
from tests.plans import plan

ALERTS = FILES / "konsul-alerts.yml"
CASES = ROOT / "tests/unit/testdata/konsul-alerts.test.yml"
FASTER = 20


def run_promtool(promtool: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run([promtool, *arguments], capture_output=True, timeout=60, check=False)


# The files


@pytest.mark.parametrize("times", [1, FASTER])
def test_alert_rules_pass_their_promtool_cases(promtool: str, tmp_path: Path, times: int) -> None:
    write_configuration(tmp_path, times)
    cases = tmp_path / CASES.name
    (named,) = (line for line in CASES.read_text().splitlines() if line.endswith(ALERTS.name))
    cases.write_text(divide_durations(CASES.read_text().replace(named, f"  - {ALERTS.name}"), times))
    result = run_promtool(promtool, "test", "rules", str(cases))
    assert result.returncode == 0, result.stdout.decode()


def test_promtool_accepts_the_configuration(promtool: str, tmp_path: Path) -> None:
    write_configuration(tmp_path, FASTER)
    result = run_promtool(promtool, "check", "config", str(tmp_path / CONFIGURATION))
    assert result.returncode == 0, result.stderr.decode()
    assert b"4 rules found" in result.stdout


# A monitored cluster


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path, prometheus: Path
) -> Iterator[LiveCluster]:
    """Start three members and one spare node, or the plan that the test gives as a parameter."""
    planned = getattr(request, "param", plan(3, spare=1, profile="low-latency"))
    with unopened(planned, tmp_path_factory.mktemp("watched"), toxiproxy) as live, live:
        live.monitor(FASTER)
        yield live


def prometheus_of(cluster: LiveCluster) -> Prometheus:
    assert cluster.backend.prometheus is not None
    return cluster.backend.prometheus


def run_query(cluster: LiveCluster, query: str) -> dict[str, float]:
    """Run a query and return its values by node, state or instance."""
    labels = ("node_id", "state", "instance")
    response = requests.get(
        f"{prometheus_of(cluster).url}/api/v1/query", {"query": divide_durations(query, FASTER)}, timeout=10
    )
    return {
        next((series["metric"][label] for label in labels if label in series["metric"]), ""): float(series["value"][1])
        for series in response.json()["data"]["result"]
    }


def panels() -> dict[str, list[str]]:
    """Return each panel's queries by title."""
    (dashboard,) = FILES.rglob("dashboards/*.json")
    return {
        panel["title"]: [target["expr"] for target in panel["targets"]]
        for panel in json.loads(dashboard.read_text())["panels"]
    }


def elections(cluster: LiveCluster) -> float:
    """Count the elections in the node logs since the first scrape."""
    before = "sum(min_over_time(ceil(konsul_raft_leader_changes_total / 2)[1h:15s]))"
    return cluster.backend.recording.log.read_text().count("Leader in term") - run_query(cluster, before).get("", 0)


def expected_panels(cluster: LiveCluster) -> dict[str, list[dict[str, float]]]:
    """Return the values that each panel should show, based on node statuses."""
    statuses = {node: cluster.statuses()[node] for node in cluster.plan.members}
    responding = {node: status for node, status in statuses.items() if status is not None}
    leaders = [node for node, status in responding.items() if status.role == "Leader"]
    return {
        "Leaders": [{"": len(leaders)}],
        "State of each node": [{node: 2 if node in leaders else 0 for node in responding}],
        "Leader changes in the last 1h": [{"": elections(cluster)}],
        "Nodes by state": [{"": len(leaders)}, {"": 0}, {"": len(responding) - len(leaders)}, {"": 0}],
        "Log of each node": [
            {node: status.last_index for node, status in responding.items()},
            {node: status.commit_index for node, status in responding.items()},
            {node: status.applied_index for node, status in responding.items()},
        ],
        "Peers": [{node: len(status.members) for node, status in responding.items()}],
    }


@pytest.mark.long
def test_panels_match_the_cluster_state(cluster: LiveCluster) -> None:
    def seen_leader() -> str | None:
        leader = cluster.wait_for_leader()  # On a busy machine, it may change meanwhile.
        return leader if run_query(cluster, "konsul_raft_is_leader").get(leader) == 1 else None

    former = cluster.wait_until(seen_leader, "Prometheus has seen the leader")
    cluster.transfer_leadership(cluster.followers(former)[0])
    cluster.wait_until_converged()
    assert list(panels()) == list(expected_panels(cluster))

    def matches(title: str) -> bool:
        return [run_query(cluster, query) for query in panels()[title]] == expected_panels(cluster)[title]

    for title in panels():
        cluster.wait_until(partial(matches, title), f"{title} matches the cluster")


def single_values(cluster: LiveCluster) -> dict[str, list[float]]:
    """Return what each single-value panel shows. As in Grafana, that is the last value of each series."""
    (dashboard,) = FILES.rglob("dashboards/*.json")
    api = f"{prometheus_of(cluster).url}/api/v1"
    shown = {}
    for panel in json.loads(dashboard.read_text())["panels"]:
        if panel["type"] not in ("stat", "gauge", "bargauge"):
            continue
        (target,) = panel["targets"]
        now_s = time.time()
        query = {"query": target["expr"], "start": now_s - 600, "end": now_s, "step": 0.5}
        endpoint = "query" if target.get("instant") else "query_range"
        result = requests.get(f"{api}/{endpoint}", query, timeout=10).json()["data"]["result"]
        samples = [series["value"] if "value" in series else series["values"][-1] for series in result]
        shown[panel["title"]] = [float(value) for _, value in samples]
    return shown


def test_single_value_panels_are_empty_once_all_nodes_are_down(cluster: LiveCluster) -> None:
    healthy = {"Leaders": [1], "Peers": [3, 3, 3]}
    cluster.wait_until(lambda: single_values(cluster) == healthy, "the panels show the cluster", timeout_s=60)
    for node in cluster.plan.members:
        cluster.kill(node)
    cluster.wait_until(lambda: not any(run_query(cluster, "up").values()), "Prometheus has seen all nodes down")
    assert single_values(cluster) == {"Leaders": [], "Peers": []}


@pytest.mark.long
def test_scraping_is_unaffected_by_cuts(cluster: LiveCluster) -> None:
    leader = cluster.wait_for_leader()
    with cluster.network.isolated(leader), cluster.network.cutting([Link(CLIENT, leader)]):
        cut_s = time.time()
        cluster.wait_for_leader(other_than=leader)
        answered = f"timestamp(up == 1) > {cut_s}"
        cluster.wait_until(
            lambda: len(run_query(cluster, answered)) == 3, "all three are seen on both sides of the cut"
        )
    cluster.wait_until_converged()


@pytest.mark.long
def test_scrape_targets_follow_membership_and_include_down_nodes(cluster: LiveCluster) -> None:
    spare = cluster.nodes[-1]
    assert spare not in run_query(cluster, "up")
    cluster.add_member(spare)
    cluster.wait_until(lambda: run_query(cluster, "up").get(spare) == 1, f"{spare} is watched")
    cluster.kill(spare)
    cluster.wait_until(lambda: run_query(cluster, "up").get(spare) == 0, f"{spare} is seen to be down")
    cluster.restart(spare)
    cluster.wait_until(lambda: run_query(cluster, "up").get(spare) == 1, f"{spare} is seen again")
    cluster.remove_member(spare)
    cluster.wait_until(lambda: spare not in run_query(cluster, "up"), f"{spare} is not watched any more")


@pytest.mark.long
def test_the_no_leader_alert_fires_while_a_majority_is_down(cluster: LiveCluster) -> None:
    fires = partial(prometheus_of(cluster).fires, "KonsulNoLeader")
    followers = cluster.followers(cluster.wait_for_leader())
    cluster.kill(followers)
    cluster.wait_until(fires, "the alert fires", timeout_s=60)
    cluster.start(followers[0])
    cluster.wait_until(lambda: not fires(), "the alert is resolved", timeout_s=60)


@pytest.mark.parametrize("cluster", [plan(1)], indirect=True, ids=["one node"])
def test_a_misspelt_alert_is_refused(cluster: LiveCluster) -> None:
    with pytest.raises(UserError, match="KonsulNoLeader"):
        prometheus_of(cluster).fires("KonsulNoLeeder")


@pytest.mark.parametrize("cluster", [plan(1)], indirect=True, ids=["one node"])
def test_prometheus_exit_is_reported_and_the_cluster_keeps_running(cluster: LiveCluster) -> None:
    (process,) = (child for child, name in descendants("name").items() if name == find_prometheus().name)
    process.kill()
    cluster.wait_until(lambda: cluster.backend.warnings, "the bench has noticed")
    assert "monitoring stopped: Prometheus exited" in cluster.backend.warnings[-1]
    with pytest.raises(UserError, match="exited with status"):
        prometheus_of(cluster).fires("KonsulNoLeader")
    with cluster.run_clients():
        cluster.wait_for_writes(30)


def test_prometheus_start_failure_reports_the_cause(prometheus: Path, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as busy:
        address = Address(*busy.getsockname())
        running = running_prometheus(address, tmp_path / "own", tmp_path / "log", dict, print, 1)
        with pytest.raises(UserError, match=r"exited with status 1; .*address already in use"), running:
            pass


# Fake nodes


class FakeLeader(BaseHTTPRequestHandler):
    """A fake node that always reports that it is the leader."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(b"konsul_raft_is_leader 1\n")

    def log_message(self, *_: object) -> None: ...


@contextmanager
def fake_leader(address: Address) -> Iterator[None]:
    with ThreadingHTTPServer((address.host, address.port), FakeLeader) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield
        server.shutdown()


@pytest.mark.long
def test_two_lasting_leaders_fire_the_split_brain_alert(prometheus: Path, tmp_path: Path, ports: Ports) -> None:
    own, *nodes = (ports.first_free(22000) for _ in range(3))
    targets = {str(number): address for number, address in enumerate(nodes)}
    with ExitStack() as exits:
        for address in nodes:
            exits.enter_context(fake_leader(address))
        running = running_prometheus(own, tmp_path / "prometheus", tmp_path / "log", lambda: targets, print, FASTER)
        server = exits.enter_context(running)
        wait_until(lambda: server.fires("KonsulSplitBrain"), "KonsulSplitBrain fires", 60)
        response = requests.get(f"{server.url}/api/v1/alerts", headers={"Origin": "http://evil.example"}, timeout=10)
        assert "Access-Control-Allow-Origin" not in response.headers, "other origins cannot read the API"
    assert not (tmp_path / "prometheus").exists()


def test_a_second_monitor_is_refused(cluster: LiveCluster) -> None:
    with pytest.raises(UserError, match="it is already running; use "):
        cluster.monitor()
