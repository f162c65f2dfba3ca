"""The adapter that starts and queries the bundled node, the Raft key-value store in `node/`."""

import logging
import os
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from bench.core.capabilities import NEVER_DROPS_PEERS
from bench.core.case import Plan
from bench.core.operations import Request, Response
from bench.core.status import DEFAULT_KEY, NodeStatus
from bench.systems.bundled.konsul_http import (
    STATUS,
    UNREADABLE,
    build_request,
    parse_request,
    parse_response,
    why_not_applicable,
)
from bench.systems.bundled.module import NodeProcess
from bench.systems.protocol import MissingCapability, NodePlan, System, SystemDefinition
from bench.systems.sessions import HttpConnection, ThreadLocalSession
from faults.network.http_client import HttpClient, HttpResponse

STATUS_TIMEOUT_S = 1.0
"""The timeout of a status request, as `System.status` specifies."""
LIMITS = (
    "bytes_per_message",
    "entries_in_flight",
    "bytes_in_flight",
    "entries_applied_at_once",
    "snapshot_chunk_bytes",
    "snapshot_bytes_in_flight",
    "unanswered_bytes",
    "waiting_messages",
)
"""Settings passed by name in KONSUL_RAFT_LIMITS."""
LOG_LEVEL_VARIABLE = "KONSUL_RAFT_LOG_LEVEL"
"""The only variable that the nodes inherit from the bench's environment."""


class KonsulDefinition(SystemDefinition):
    """The definition of the bundled Raft node, which connects to its proxies without syscall interception."""

    both_ways = False
    http_scheme = "http"
    parse_request = staticmethod(parse_request)
    guarantees: Mapping[str, str] = {
        "deletes": "strict",
        "monotonic_reads": "all",
        "leaders": "one-at-a-time",
        "role_and_term": "atomic",
        "persisted_terms": "all",
        "removed_nodes": "keep-running",
        "by_design": "nothing-else",
    }

    def missing_capability(self, need: str) -> MissingCapability | None:
        reason = NEVER_DROPS_PEERS if need == "drops_peers" else why_not_applicable(need)
        return MissingCapability(reason) if reason else None


class KonsulSystem(System):
    def __init__(self, definition: SystemDefinition) -> None:
        super().__init__(definition)
        self._session = ThreadLocalSession()

    # Processes

    def start(
        self, node: NodePlan, cluster: Plan, *, peers: Mapping[str, NodePlan], bootstrap: bool, stream: logging.Handler
    ) -> NodeProcess:
        # Only the first member bootstraps. The others receive the configuration from it.
        initial_members = []
        if bootstrap and node.name == cluster.members[0]:
            initial_members = [peers[member] for member in cluster.members]
        return NodeProcess(node, environment(node, cluster, initial_members), stream)

    def close(self) -> None:
        self._session = ThreadLocalSession()  # A client closes with its last reference.

    # Client requests

    def connect(self, node: NodePlan, peers: Mapping[str, NodePlan], timeout_s: float) -> HttpConnection:
        addresses = {peer: plan.peer for peer, plan in peers.items()}
        nodes_by_address = {str(plan.external): peer for peer, plan in peers.items()}

        def parse(request: Request, response: HttpResponse) -> Response:
            location = response.headers.get("location", "")
            return parse_response(request, response.status_code, response.content, location, nodes_by_address)

        return HttpConnection(HttpClient(node.proxy, timeout_s), partial(build_request, addresses=addresses), parse)

    def examples(self, node: NodePlan) -> Sequence[str]:
        # -L follows redirects after a leader change, and -X keeps the method.
        url = f"http://{node.external}"
        return (
            f'curl -L -X PUT {url}/kv/greeting -d \'{{"value": "hello"}}\'',
            f"curl -L {url}/kv/greeting",
            f"curl -L {url}/cluster/leader",
        )

    # Node status

    def status(self, node: NodePlan, key: str = DEFAULT_KEY) -> NodeStatus | None:
        try:
            response = self._session.client(node.listen, STATUS_TIMEOUT_S).request("GET", "/cluster/status")
            body = STATUS.decode(response.content)
        except (OSError, *UNREADABLE):
            return None
        return NodeStatus(
            name=node.name,
            role=body.state,
            term=body.stats.term,
            leader=body.leader_id or None,
            last_index=body.last_index,
            commit_index=body.commit_index,
            applied_index=body.applied_index,
            log_digest=body.stats.log_digest,
            addresses={peer.id: peer.address for peer in body.peers},
            learners=tuple(peer.id for peer in body.peers if peer.state != "Voter"),
            snapshot_index=body.stats.last_snapshot_index,
        )

    # Data files

    def data_files(self, node: NodePlan) -> Mapping[str, list[Path]]:
        paths_by_kind = {"log": node.data.glob("*"), "snapshots": (node.data / "snapshots").rglob("*")}
        return {kind: [path for path in paths if path.is_file()] for kind, paths in paths_by_kind.items()}


def environment(node: NodePlan, cluster: Plan, initial_members: Sequence[NodePlan]) -> dict[str, str]:
    """Return the node's environment. `initial_members` is empty unless this node bootstraps the cluster."""
    settings = cluster.settings.node
    variables = {
        "KONSUL_HOST": node.listen.host,
        "KONSUL_PORT": str(node.listen.port),
        "KONSUL_METRICS_PORT": "off",
        "KONSUL_HTTP_ADVERTISE_ADDR": str(node.external),
        "KONSUL_RAFT_ENABLED": "true",
        "KONSUL_RAFT_NODE_ID": node.name,
        "KONSUL_RAFT_BIND_ADDR": str(node.peer),
        "KONSUL_RAFT_ADVERTISE_ADDR": str(node.peer),
        "KONSUL_RAFT_DATA_DIR": str(node.data),
        "KONSUL_RAFT_TRACE_FILE": str(node.trace),
        "KONSUL_RAFT_TRACE_ZERO": _duration(node.zero_s),
        "KONSUL_RAFT_DIAL": ",".join(f"{peer}={listener}" for peer, listener in node.dial.items()),
        "KONSUL_RAFT_HEARTBEAT_TIMEOUT": _duration(settings.heartbeat_timeout_s),
        "KONSUL_RAFT_ELECTION_TIMEOUT": _duration(settings.election_timeout_s),
        "KONSUL_RAFT_LEADER_LEASE_TIMEOUT": _duration(settings.timings.leader_lease_timeout_s),
        "KONSUL_RAFT_COMMIT_TIMEOUT": _duration(settings.commit_timeout_s),
        "KONSUL_RAFT_MAX_APPEND_ENTRIES": str(settings.entries_per_message),
        "KONSUL_RAFT_LIMITS": ",".join(f"{name}={getattr(settings, name)}" for name in LIMITS),
        "KONSUL_RAFT_SNAPSHOT_INTERVAL": _duration(settings.snapshot_interval_s),
        "KONSUL_RAFT_SNAPSHOT_THRESHOLD": str(settings.snapshot_threshold),
        "KONSUL_RAFT_TRAILING_LOGS": str(settings.trailing_logs),
    }
    if log_level := os.environ.get(LOG_LEVEL_VARIABLE):
        variables[LOG_LEVEL_VARIABLE] = log_level
    if cluster.seeded_bug is not None:
        variables["KONSUL_RAFT_SEEDED_BUG"] = cluster.seeded_bug
    if initial_members:
        peers = ",".join(f"{member.name}@{member.peer}" for member in initial_members)
        variables |= {"KONSUL_RAFT_BOOTSTRAP": "true", "KONSUL_RAFT_PEERS": peers}
    return variables


def _duration(seconds: float) -> str:
    """Format seconds as a Go duration with microsecond precision."""
    return f"{seconds:.6f}s"
