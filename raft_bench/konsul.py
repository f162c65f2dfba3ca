"""The endpoints and metrics that an operator of the bundled node looks at (docs/reference/node.md)."""

from collections.abc import Iterable
from typing import Any

import requests
from prometheus_client.parser import text_string_to_metric_families

from bench.api import Cluster, UserError

IS_LEADER = "konsul_raft_is_leader"
LEADER_CHANGES = "konsul_raft_leader_changes_total"
REPLICATION_LAG = "konsul_raft_replication_lag"
FREQUENT_CHANGES = 3
"""The alert KonsulFrequentLeaderChanges fires above this count."""
GAUGE_LAG_S = 3.0
"""How long a metric may be out of date. The original Konsul updates its gauges once a second."""
DUPLICATE_SERIES = "collected before with the same name and label values"


def get_json(cluster: Cluster, node: str, path: str) -> Any:
    """Return the body of a GET request to the node, as `curl | jq` shows it."""
    return _get(cluster, node, path).json()


def reported_leaders(cluster: Cluster, nodes: Iterable[str]) -> set[str | None]:
    """Return the leaders that these nodes name at /cluster/leader. None stands for "no leader"."""
    return {get_json(cluster, node, "/cluster/leader").get("leader_id") for node in nodes}


def metric(cluster: Cluster, node: str, name: str, **labels: str) -> float:
    """Return the value of one of the node's metrics.

    Raises UserError if the node serves no metrics, and LookupError unless exactly one sample has the `labels`.
    """
    families = text_string_to_metric_families(_scrape(cluster, node))
    samples = [sample for family in families for sample in family.samples if sample.name == name]
    values = [sample.value for sample in samples if labels.items() <= sample.labels.items()]
    if not samples and name == LEADER_CHANGES:  # The original Konsul omits this counter until it has counted.
        return 0
    if len(values) != 1:
        raise LookupError(f"{node} has {len(values)} samples of {name} with the labels {labels}; see its /metrics")
    return values[0]


def metric_sum(cluster: Cluster, name: str) -> float:
    """Return the sum of a metric over the running nodes, as `sum(name)` does in Prometheus."""
    return sum(metric(cluster, node, name) for node in cluster.nodes if cluster.is_running(node))


def wait_for_metric_sum(cluster: Cluster, name: str, expected: float) -> None:
    """Wait for `GAUGE_LAG_S` at most until `metric_sum` returns `expected`. Raises WaitTimeoutError."""
    cluster.wait_until(lambda: metric_sum(cluster, name) == expected, f"sum({name}) is {expected:g}", GAUGE_LAG_S)


def snapshot_index(cluster: Cluster, node: str) -> int:
    """Return the last index in the node's latest snapshot, or 0 if it has none or does not respond."""
    status = cluster.status(node)
    return status.snapshot_index if status else 0


def _scrape(cluster: Cluster, node: str) -> str:
    response = _get(cluster, node, "/metrics")
    if response.ok:
        return response.text
    problem = f"/metrics of {node} returned status {response.status_code}"
    if DUPLICATE_SERIES in response.text:
        raise UserError(f"{problem}: a known bug of Konsul has duplicated its series; see findings/konsul_metrics")
    raise UserError(f"{problem}: {response.text.strip()!r:.200}; see the node's log")


def _get(cluster: Cluster, node: str, path: str) -> requests.Response:
    return requests.get(f"http://{cluster.client_address(node)}{path}", timeout=10)
