"""The endpoints and metrics that an operator of the bundled node looks at (docs/reference/node.md)."""

from collections.abc import Iterable
from typing import Any

import requests
from prometheus_client.parser import text_string_to_metric_families

from bench.api import Cluster

IS_LEADER = "konsul_raft_is_leader"
LEADER_CHANGES = "konsul_raft_leader_changes_total"
REPLICATION_LAG = "konsul_raft_replication_lag"
FREQUENT_CHANGES = 3
"""The alert KonsulFrequentLeaderChanges fires above this count."""


def get_json(cluster: Cluster, node: str, path: str) -> Any:
    """Return the body of a GET request to the node, as `curl | jq` shows it."""
    return _get(cluster, node, path).json()


def reported_leaders(cluster: Cluster, nodes: Iterable[str]) -> set[str | None]:
    """Return the leaders that these nodes name at /cluster/leader. None stands for "no leader"."""
    return {get_json(cluster, node, "/cluster/leader").get("leader_id") for node in nodes}


def metric(cluster: Cluster, node: str, name: str, **labels: str) -> float:
    """Return the value of one of the node's metrics. Raises LookupError unless exactly one sample has the `labels`."""
    families = text_string_to_metric_families(_get(cluster, node, "/metrics").text)
    samples = [sample for family in families for sample in family.samples if sample.name == name]
    values = [sample.value for sample in samples if labels.items() <= sample.labels.items()]
    if len(values) != 1:
        raise LookupError(f"{node} has {len(values)} samples of {name} with the labels {labels}; see its /metrics")
    return values[0]


def metric_sum(cluster: Cluster, name: str) -> float:
    """Return the sum of a metric over the running nodes, as `sum(name)` does in Prometheus."""
    return sum(metric(cluster, node, name) for node in cluster.nodes if cluster.is_running(node))


def snapshot_index(cluster: Cluster, node: str) -> int:
    """Return the last index in the node's latest snapshot, or 0 if it has none or does not respond."""
    status = cluster.status(node)
    return status.snapshot_index if status else 0


def _get(cluster: Cluster, node: str, path: str) -> requests.Response:
    return requests.get(f"http://{cluster.client_address(node)}{path}", timeout=10)
