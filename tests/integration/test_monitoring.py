"""The alerts and panels in a real Prometheus. What it makes of clusters in trouble, scenarios tell (`alert_*`)."""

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

import psutil
import pytest
import requests

from bench.core.case import plan
from bench.live.cluster import LiveCluster
from bench.live.ports import Ports
from bench.live.waiting import wait_until
from bench.monitoring.files import CONFIGURATION, FILES, contents, faster, write
from bench.monitoring.prometheus import Prometheus, find_prometheus
from bench.scenarios.steps import add_member, followers, remove_member, transfer_leadership, write_more
from faults.errors import UserError
from faults.links import CLIENT, Address, Link
from tests.integration.live import unopened

ALERTS = FILES / "konsul-alerts.yml"
CASES = Path(__file__).parents[1] / "unit/testdata/konsul-alerts.test.yml"
FASTER = 20


def checked(promtool: str, *arguments: str, said: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    return subprocess.run([promtool, *arguments], input=said, capture_output=True, timeout=60, check=False)


# The files


@pytest.mark.parametrize("times", [1, FASTER])
def test_each_alert_fires_when_it_should_and_stays_silent_when_not(promtool: str, tmp_path: Path, times: int) -> None:
    write(contents(tmp_path, times_faster=times))
    cases = tmp_path / CASES.name
    (named,) = (line for line in CASES.read_text().splitlines() if line.endswith(ALERTS.name))
    cases.write_text(faster(CASES.read_text().replace(named, f"  - {ALERTS.name}"), times))
    done = checked(promtool, "test", "rules", str(cases))
    assert done.returncode == 0, done.stdout.decode()


def test_prometheus_takes_the_files(promtool: str, tmp_path: Path) -> None:
    write(contents(tmp_path, times_faster=FASTER))
    done = checked(promtool, "check", "config", str(tmp_path / CONFIGURATION))
    assert (done.returncode, b"4 rules found" in done.stdout) == (0, True), done.stderr.decode()


# A cluster that is watched


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path, prometheus: Path) -> Iterator[LiveCluster]:
    """Three members and one node to spare."""
    planned = plan(3, spare=1, profile="low-latency")
    with unopened(planned, tmp_path_factory.mktemp("watched"), toxiproxy) as found, found:
        found.monitor(FASTER)
        yield found


def watching(cluster: LiveCluster) -> Prometheus:
    assert cluster.prometheus is not None
    return cluster.prometheus


def seen(cluster: LiveCluster, query: str) -> dict[str, float]:
    """What a query gives for each node, or for whatever else its labels tell apart."""
    labels = ("node_id", "state", "instance")
    response = requests.get(f"{watching(cluster).url}/api/v1/query", {"query": faster(query, FASTER)}, timeout=10)
    return {
        next((one["metric"][label] for label in labels if label in one["metric"]), ""): float(one["value"][1])
        for one in response.json()["data"]["result"]
    }


def test_a_node_says_its_metrics_as_prometheus_wants_them_but_for_a_name_that_is_konsuls(
    promtool: str, cluster: LiveCluster
) -> None:
    said = requests.get(f"http://{cluster.node_plan('n1').http}/metrics", timeout=10).content
    done = checked(promtool, "check", "metrics", said=said)
    warnings = (done.stdout + done.stderr).decode().splitlines()
    assert warnings == ['konsul_raft_peers_total non-counter metrics should not have "_total" suffix']


def panels() -> dict[str, list[str]]:
    """The queries of each panel by its title."""
    (dashboard,) = FILES.rglob("dashboards/*.json")
    return {
        panel["title"]: [target["expr"] for target in panel["targets"]]
        for panel in json.loads(dashboard.read_text())["panels"]
    }


def elections(cluster: LiveCluster) -> float:
    """How many there were since Prometheus looked first, by what the nodes log."""
    before = "sum(min_over_time(ceil(konsul_raft_leader_changes_total / 2)[1h:15s]))"
    return cluster.recording.log.read_text().count("Leader in term") - seen(cluster, before).get("", 0)


def what_is_so(cluster: LiveCluster) -> dict[str, list[dict[str, float]]]:
    """By what the nodes say, for each panel."""
    statuses = {node: cluster.statuses()[node] for node in cluster.plan.members}
    said = {node: status for node, status in statuses.items() if status is not None}
    leaders = [node for node, status in said.items() if status.role == "Leader"]
    return {
        "Leaders": [{"": len(leaders)}],
        "State of each node": [{node: 2 if node in leaders else 0 for node in said}],
        "Leader changes in the last 1h": [{"": elections(cluster)}],
        "Nodes by state": [{"0": len(said) - len(leaders), "2": len(leaders)}],
        "Log of each node": [
            {node: status.last_index for node, status in said.items()},
            {node: status.commit_index for node, status in said.items()},
            {node: status.applied_index for node, status in said.items()},
        ],
        "Peers": [{node: len(status.members) for node, status in said.items()}],
    }


def test_every_panel_shows_what_is_so(cluster: LiveCluster) -> None:
    former = cluster.wait_for_leader()
    cluster.wait_until(lambda: seen(cluster, "konsul_raft_is_leader").get(former) == 1, f"{former} is seen to lead")
    transfer_leadership(cluster, followers(cluster, former)[0])
    cluster.wait_until_converged()
    assert list(panels()) == list(what_is_so(cluster))

    def shows_it(title: str) -> bool:
        return [seen(cluster, query) for query in panels()[title]] == what_is_so(cluster)[title]

    for title in panels():
        cluster.wait_until(partial(shows_it, title), f"{title} shows what is so")


@pytest.mark.long
def test_no_cut_blinds_the_monitor(cluster: LiveCluster) -> None:
    leader = cluster.wait_for_leader()
    with cluster.network.isolated(leader), cluster.network.cutting([Link(CLIENT, leader)]):
        cut_s = time.time()
        cluster.wait_for_leader(other_than=leader)
        answered = f"timestamp(up == 1) > {cut_s}"
        cluster.wait_until(lambda: len(seen(cluster, answered)) == 3, "all three are seen on both sides of the cut")
    cluster.wait_until_converged()


@pytest.mark.long
def test_who_joins_is_watched_who_is_down_is_seen_to_be_and_who_leaves_is_not_missed(cluster: LiveCluster) -> None:
    spare = cluster.nodes[-1]
    assert spare not in seen(cluster, "up")
    add_member(cluster, spare)
    cluster.wait_until(lambda: seen(cluster, "up").get(spare) == 1, f"{spare} is watched")
    cluster.kill(spare)
    cluster.wait_until(lambda: seen(cluster, "up").get(spare) == 0, f"{spare} is seen to be down")
    cluster.restart(spare)
    cluster.wait_until(lambda: seen(cluster, "up").get(spare) == 1, f"{spare} is seen again")
    remove_member(cluster, spare)
    cluster.wait_until(lambda: spare not in seen(cluster, "up"), f"{spare} is not watched any more")


def test_a_prometheus_that_dies_is_told_of_and_the_cluster_goes_on(cluster: LiveCluster) -> None:
    (process,) = (one for one in psutil.Process().children(recursive=True) if one.name() == find_prometheus().name)
    process.kill()
    cluster.wait_until(lambda: cluster.warnings, "the bench has noticed")
    assert "nothing watches the nodes any more: Prometheus has ended" in cluster.warnings[-1]
    with pytest.raises(UserError, match="has ended"):
        watching(cluster).fires("KonsulNoLeader")
    with cluster.writing() as load:
        write_more(cluster, load)


def test_a_prometheus_that_cannot_start_says_why(prometheus: Path, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as busy:
        address = Address(*busy.getsockname())
        made = Prometheus(prometheus, address, tmp_path / "own", tmp_path / "log", watched=dict, lost=lambda _: None)
        with pytest.raises(UserError, match=r"has ended, with exit status 1; .*address already in use"):
            made.start()
        made.stop()


# Nodes that lie


class Leads(BaseHTTPRequestHandler):
    """A node that says it leads, whoever asks."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(b"konsul_raft_is_leader 1\n")

    def log_message(self, *_: object) -> None: ...


@contextmanager
def leading(address: Address) -> Iterator[None]:
    with ThreadingHTTPServer((address.host, address.port), Leads) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield
        server.shutdown()


@pytest.mark.long
def test_two_nodes_that_both_lead_for_long_are_a_split_brain(prometheus: Path, tmp_path: Path, ports: Ports) -> None:
    own, *nodes = (ports.first_free(22000) for _ in range(3))
    targets = {str(number): address for number, address in enumerate(nodes)}
    with ExitStack() as exits:
        for address in nodes:
            exits.enter_context(leading(address))
        watched = Prometheus(
            prometheus,
            own,
            tmp_path / "prometheus",
            tmp_path / "log",
            watched=lambda: targets,
            lost=lambda _: None,
            times_faster=FASTER,
        )
        exits.callback(watched.stop)
        watched.start()
        wait_until(lambda: watched.fires("KonsulSplitBrain"), "KonsulSplitBrain fires", 60)
        answer = requests.get(f"{watched.url}/api/v1/alerts", headers={"Origin": "http://evil.example"}, timeout=10)
        assert "Access-Control-Allow-Origin" not in answer.headers, "no website reads it"
    assert not (tmp_path / "prometheus").exists()
