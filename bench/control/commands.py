"""The commands of the control API, used by the command line and the dashboard."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from typing import Annotated, Any, Literal

import msgspec

from bench.control.background import BackgroundWorkload
from bench.control.event_feed import EventFeed
from bench.core.cluster import NodeStatus, leader_among, members_of
from bench.core.operations import AdminRequest, Join, Leave, Operation, Outcome, TakeSnapshot, Transfer
from bench.core.phrases import describe_blockers
from bench.live.cluster import LiveCluster
from bench.report.link_matrix import groups_of, link_label
from bench.workloads import WORKLOADS
from bench.workloads.key_value.requests import Delete, Freshness, Get, Put, not_served
from faults import cuts
from faults.errors import require_known
from faults.links import CLIENT, UP, Kind, Link, Mode
from faults.nodes import NodeKind, NodeState

VALID_STATES = {"kill": ("running", "paused"), "stop": ("running",), "pause": ("running",), "resume": ("paused",)}
"""The node states in which each command has an effect. It is rejected in any other state."""

NAMES = (
    *("status", "resolve", "get", "workload"),
    *("kill", "stop", "power-off", "restart", "pause", "resume", "disk", "clock"),
    *("isolate", "split", "cut", "delay", "limit", "heal"),
    *("put", "delete", "member", "down"),
)
DISK_FAULTS = {
    "fail": ("failed_fsync", NodeKind.FAILED_FSYNC, NodeState(fsync_fails=True)),
    "full": ("full_disk", NodeKind.FULL_DISK, NodeState(disk_full=True)),
}
STATUS_EVENTS = 50
Command = tuple[Any, Callable[[Any], dict[str, Any]]]
"""The type of a command's arguments, and the function that performs it."""


class Commands:
    """The command handlers. They raise NoSuchNodeError or ValueError for invalid requests."""

    def __init__(
        self, cluster: LiveCluster, on_down: Callable[[str], None], on_change: Callable[[], None] = lambda: None
    ) -> None:
        """`on_change` is called whenever a command may have changed the cluster."""
        self._cluster = cluster
        self._on_down = on_down
        self._on_change = on_change
        self._workload = BackgroundWorkload(cluster)
        self.feed = EventFeed(cluster.recording.log, cluster.timeline)
        self.table = {name: self._command(name) for name in NAMES}

    def _command(self, name: str) -> Command:
        """Wrap the method with this name as a command. Its parameters become the fields of the request."""
        method = getattr(self, name.replace("-", "_"))
        parameters = inspect.signature(method, eval_str=True).parameters.values()
        fields = [(p.name, p.annotation, msgspec.NODEFAULT if p.default is p.empty else p.default) for p in parameters]

        def perform(request: msgspec.Struct) -> dict[str, Any]:
            n_warnings, n_records = len(self._cluster.warnings), len(self._cluster.timeline)
            try:
                return {**method(**msgspec.structs.asdict(request)), "warnings": self._cluster.warnings[n_warnings:]}
            finally:
                if len(self._cluster.timeline) > n_records:
                    self._on_change()

        return msgspec.defstruct(name, fields, kw_only=True, forbid_unknown_fields=True), perform

    def status(self, *, scan_bypasses: bool = True) -> dict[str, Any]:
        """Return the state of nodes, links, alerts and background activity. `scan_bypasses` makes it slower."""
        cluster = self._cluster
        statuses = cluster.statuses()
        members, leader = _reported_members(statuses.values()), leader_among(statuses.values())
        state, bypassed = cluster.network.state(), cluster.scan_bypasses() if scan_bypasses else cluster.known_bypassed
        descriptions = {link: f"{state[link]}{', bypassed' * (link in bypassed)}" for link in state}
        labels = {str(link): link_label(state[link], bypassed=link in bypassed) for link in state}
        rows, has_progress = [], cluster.why_unsupported("progress") is None
        for node in cluster.nodes:
            status, process_state, fault = statuses[node], cluster.state(node), cluster.node_faults.state(node)
            address = str(cluster.node_plan(node).client)
            rows.append(
                {
                    "node": node,
                    "pid": cluster.pid(node),
                    "state": process_state,
                    # A node that is down makes no fsync, and a restart clears its pending faults.
                    "resource_faults": fault.resource_faults
                    + (fault.pending_fsync_faults if process_state != "down" else []),
                    "version": version.name if (version := cluster.node_plan(node).version) else None,
                    "member": members.get(node),
                    "role": status.role if status else None,
                    "term": (status.term or None) if status and cluster.why_unsupported("terms") is None else None,
                    "leader": status.leader if status and "leader" not in status.inferred else None,
                    "commit_index": status.commit_index if status and has_progress else None,
                    "applied_index": status.applied_index if status and has_progress else None,
                    "http": f"http://{address}" if cluster.system.speaks_http else None,
                    "address": address,
                    "folder": str(cluster.node_plan(node).folder),
                }
            )
        recording = cluster.recording
        return {
            "nodes": rows,
            "leader": leader.name if leader else None,
            "reports_leader": cluster.why_unsupported("leader") is None,
            "links": {str(link): text for link, text in descriptions.items() if text != str(UP)},
            "link_labels": {link: text for link, text in labels.items() if text},
            "groups": groups_of(cluster.nodes, [link for link in state if state[link].cut]),
            **cluster.monitoring_status(),
            "clients": self._workload.state(),
            "events": [(event.at_s, event.source, event.message) for event in self.feed.after(0)[-STATUS_EVENTS:]],
            "folder": str(recording.folder),
            "log": str(recording.log),
        }

    def workload(
        self,
        workload: str | None = None,
        clients: Annotated[int, msgspec.Meta(ge=1, le=64)] = 3,
        rate_per_s: Annotated[float, msgspec.Meta(gt=0, le=10_000)] = 10.0,
    ) -> dict[str, Any]:
        if workload is None:
            self._workload.stop()
        else:
            self._workload.start(require_known("workload", workload, WORKLOADS), clients, rate_per_s)
        return self._workload.state()

    def resolve(self, node: str) -> dict[str, Any]:
        return {"node": self._cluster.resolve(node)}

    def pause(self, node: str) -> dict[str, Any]:
        return {"node": self._apply_to_node("pause", self._cluster.pause, node)}

    def _apply_to_node(self, command: str, perform: Callable[[str], str], name: str) -> str:
        node = self._cluster.resolve(name)
        state = self._cluster.state(node)
        if state not in VALID_STATES[command]:
            hint = f"; start it with: restart {node}" if state == "down" else ""
            raise ValueError(f"cannot {command} {node}: it is {state}{hint}")
        return perform(node)

    def kill(self, node: str, during_fsync: bool = False) -> dict[str, Any]:
        if during_fsync:
            self._require("torn_writes")
        perform = self._cluster.kill_during_next_fsync if during_fsync else self._cluster.kill
        return {"node": self._apply_to_node("kill", perform, node)}

    def stop(self, node: str) -> dict[str, Any]:
        return {"node": self._apply_to_node("stop", self._cluster.shut_down, node)}

    def power_off(self, nodes: list[str]) -> dict[str, Any]:
        """Cut the nodes' power. Returns, per node, the bytes lost from each file and the files left unchanged."""
        self._require("power_loss")
        lost = self._cluster.cut_power(nodes)
        return {
            "nodes": {
                node: {
                    "lost": {str(path): size for path, size in loss.lost_bytes.items()},
                    "skipped": list(map(str, loss.skipped)),
                }
                for node, loss in lost.items()
            }
        }

    def resume(self, node: str | None = None) -> dict[str, Any]:
        cluster = self._cluster
        paused = [node for node in cluster.nodes if cluster.state(node) == "paused"]
        if node is None and not paused:
            raise ValueError("cannot resume: no node is paused")
        named = paused if node is None else [node]
        return {"nodes": [self._apply_to_node("resume", cluster.resume, node) for node in named]}

    def restart(
        self, node: str, wipe: bool = False, older: bool = False, without: str = "", system: str | None = None
    ) -> dict[str, Any]:
        if system is not None:
            if wipe or older or without:
                raise ValueError("cannot change the version and the disk at once; restart twice")
            node = self._cluster.resolve(node)
            self._cluster.set_version(node, system)
            if self._cluster.is_running(node):
                self._cluster.shut_down(node)
        return {"node": self._cluster.restart(node, wipe=wipe, older=older, without=without)}

    def isolate(self, node: str, mode: Mode = Mode.BLACKHOLE) -> dict[str, Any]:
        node = self._cluster.resolve(node)
        return self._apply_cut(cuts.isolate(node, self._cluster.nodes), mode)

    def split(self, groups: list[list[str]], mode: Mode = Mode.BLACKHOLE) -> dict[str, Any]:
        groups = [[self._cluster.resolve(name) for name in group] for group in groups]
        return self._apply_cut(cuts.split(*groups), mode)

    def cut(self, a: str, b: str, one_way: bool = False, mode: Mode = Mode.BLACKHOLE) -> dict[str, Any]:
        return self._apply_cut(self._between(a, b, one_way=one_way), mode)

    def delay(self, a: str, b: str, latency_ms: int, jitter_ms: int = 0) -> dict[str, Any]:
        links = self._between(a, b)
        self._cluster.network.delay(links, latency_ms, jitter_ms)
        return {"links": sorted(map(str, links))}

    def limit(self, a: str, b: str, rate_kib_s: int) -> dict[str, Any]:
        links = self._between(a, b)
        self._cluster.network.limit(links, rate_kib_s)
        return {"links": sorted(map(str, links))}

    def disk(
        self,
        node: str,
        action: Literal["slow", "fail", "full", "copy"],
        latency_ms: Annotated[int, msgspec.Meta(ge=0, le=3_600_000)] = 0,
    ) -> dict[str, Any]:
        cluster, node = self._cluster, self._cluster.resolve(node)
        if action == "copy":
            cluster.copy_disk(node)
        elif action == "slow":
            self._require("slow_disk")
            cluster.slow_disk(node, latency_ms)
        else:
            # Unlike a scenario, do not wait for the node to crash: an idle node may go a long time without writing.
            need, kind, state = DISK_FAULTS[action]
            self._require(need)
            cluster.note(need, node=node)
            cluster.node_faults.command(node, kind, state)
        return {"node": node}

    def clock(self, node: str, offset_s: int) -> dict[str, Any]:
        self._require("clock_jumps")
        node = self._cluster.resolve(node)
        self._cluster.node_faults.command(node, NodeKind.CLOCK_OFFSET, NodeState(clock_offset_s=offset_s))
        return {"node": node}

    def _require(self, need: str) -> None:
        if (reason := self._cluster.why_unsupported(need)) is not None:
            raise ValueError(reason)

    def get(self, key: str, node: str | None = None, freshness: Freshness = Freshness.STALE) -> dict[str, Any]:
        operation = self._call(node, Get(key, freshness))
        if operation.value is None:
            raise ValueError(not_served(operation, ""))
        return {"node": operation.node, "value": operation.value}

    def put(self, key: str, value: str, node: str | None = None) -> dict[str, Any]:
        write = self._call(node, Put(key, value))
        return {"node": write.node, "index": write.modify_index}

    def delete(self, key: str, node: str | None = None) -> dict[str, Any]:
        write = self._call(node, Delete(key))
        return {"node": write.node, "index": write.modify_index}

    def member(self, action: Literal["join", "leave", "transfer", "snapshot"], node: str) -> dict[str, Any]:
        node = self._cluster.resolve(node)
        requests: dict[str, AdminRequest] = {"join": Join(node), "leave": Leave(node), "transfer": Transfer(node)}
        target, request = (node, TakeSnapshot()) if action == "snapshot" else ("leader", requests[action])
        self._require(request.function)
        operation = self._cluster.client(target).call(request)
        if operation.outcome is not Outcome.OK:
            problem = "refused" if operation.outcome is Outcome.FAILED else "did not confirm the change"
            raise ValueError(f"{operation.node} {problem}: {operation.response.message or operation.reason}")
        return {"node": node}

    def _call(self, node: str | None, request: Get | Put | Delete) -> Operation:
        """Send a request, following redirects. Raises ValueError unless it succeeds."""
        operation = self._cluster.redirecting_client(self._first_node(node)).call(request)
        if operation.outcome is not Outcome.OK:
            raise ValueError(not_served(operation, describe_blockers(self._cluster.blockers())))
        return operation

    def _first_node(self, name: str | None) -> str:
        cluster = self._cluster
        running = [node for node in cluster.nodes if cluster.is_running(node)]
        if name is None and not running:
            raise ValueError("no node is running; resume or restart one")
        leader = cluster.leader() if name is None else None
        node = cluster.resolve(name) if name is not None else leader.name if leader is not None else running[0]
        if cluster.state(node) == "down":
            raise ValueError(
                f"{node} is down, so no request was sent; use another node, or start it with: restart {node}"
            )
        return node

    def heal(self, a: str | None = None, b: str | None = None, only: Kind | None = None) -> dict[str, Any]:
        network = self._cluster.network
        links = self._links_to_heal(a, b)
        affected, before = sum(network.affected_counts(links).values()), network.state()
        network.heal(links, only)
        after = network.state()
        healed = sorted(link for link in after if after[link] != before[link])
        still_faulty = {str(link): str(after[link]) for link in healed if after[link] != UP}
        bypassed = sorted(map(str, self._cluster.scan_bypasses().intersection(healed)))
        return {
            "links": list(map(str, healed)),
            "still_faulty": still_faulty,
            "bypassed": bypassed,
            "affected": affected,
            "counted": self._cluster.system.traffic_unit,
        }

    def _links_to_heal(self, a: str | None, b: str | None) -> frozenset[Link] | None:
        if a is None and b is None:
            return None
        if a is None or b is None:
            raise ValueError(f"cannot heal {a or b}: a link has two ends; name both, or neither to heal all links")
        return self._between(a, b)

    def down(self, by: str = "a control API client") -> dict[str, Any]:
        """Request shutdown, and return the nodes that will stop."""
        stopping = [node for node in self._cluster.nodes if self._cluster.pid(node) is not None]
        self._on_down(by)
        return {"nodes": stopping, "folder": str(self._cluster.recording.folder)}

    def _apply_cut(self, links: frozenset[Link], mode: Mode) -> dict[str, Any]:
        self._cluster.network.cut(links, mode)
        return {"links": sorted(map(str, links))}

    def _between(self, a: str, b: str, *, one_way: bool = False) -> frozenset[Link]:
        source, target = (name if name == CLIENT else self._cluster.resolve(name) for name in (a, b))
        if one_way and target == CLIENT:
            raise ValueError(f"there is no link from {source} to client, only the reverse; use: cut client {source}")
        if one_way and source != CLIENT:
            return cuts.one_way([source], [target])
        return cuts.between(source, target)


def _reported_members(statuses: Iterable[NodeStatus | None]) -> dict[str, str]:
    """Map each reported member to ``voter`` or ``learner``, or to ``yes`` if the system does not tell them apart."""
    reported = [status for status in statuses if status and "addresses" not in status.inferred]
    members = members_of(reported)
    return dict.fromkeys(members, "yes") if any("learners" in status.inferred for status in reported) else members
