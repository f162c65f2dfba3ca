"""What can be asked of a running bench, from the command line or its page: a table of commands with their arguments."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Annotated, Any, Literal

import msgspec

from bench.core.cluster import leader_among, members_of
from bench.core.operations import (
    AdminRequest,
    Delete,
    Freshness,
    Get,
    Join,
    Leave,
    Operation,
    Outcome,
    Put,
    TakeSnapshot,
    Transfer,
)
from bench.core.phrases import describe_blockers, no_key, not_served
from bench.core.workload import WORKLOADS
from bench.live.background import BackgroundScenario, BackgroundWorkload
from bench.live.cluster import LiveCluster
from bench.live.event_feed import EventFeed
from bench.report.link_matrix import groups_of, link_label
from faults import cuts
from faults.errors import require_known
from faults.links import CLIENT, UP, Kind, Link, Mode
from faults.nodes import NodeKind, NodeState

POSSIBLE = {"kill": ("running", "paused"), "pause": ("running",), "resume": ("paused",)}
"""The states in which a command changes a node; in any other state it is refused, because it would change nothing."""

HARMLESS = ("status", "resolve", "get", "workload", "scenario", "scenarios")
"""What makes no story go wrong that is being played. A write may: a story reads what it has written."""
NAMES = (
    *HARMLESS,
    *("kill", "power-off", "restart", "pause", "resume", "disk"),
    *("isolate", "split", "cut", "delay", "limit", "heal"),
    *("put", "delete", "member", "down"),
)
DISK_FAULTS = {
    "fail": ("failed_fsync", NodeKind.FAILED_FSYNC, NodeState(fsync_fails=True)),
    "full": ("full_disk", NodeKind.FULL_DISK, NodeState(disk_full=True)),
}
LATELY = 50
"""So many of the last things that happened are told with the status."""
Command = tuple[Any, Callable[[Any], dict[str, Any]]]
"""The type of a command's arguments, and the function that performs it."""


class Commands:
    """What can be asked of a running bench. Raises NoSuchNodeError and ValueError for what cannot be done."""

    def __init__(
        self, cluster: LiveCluster, on_down: Callable[[str], None], on_change: Callable[[], None] = lambda: None
    ) -> None:
        """`on_change` is called whenever a command may have changed the cluster."""
        self._cluster = cluster
        self._on_down = on_down
        self._on_change = on_change
        self._load = BackgroundWorkload(cluster)
        self._stage = BackgroundScenario(cluster)
        self.happenings = EventFeed(cluster.recording.log, cluster.timeline)
        self.table = {name: self._command(name) for name in NAMES}

    def _command(self, name: str) -> Command:
        """Make a command of the method with this name. Its parameters are the fields of the request."""
        method = getattr(self, name.replace("-", "_"))
        parameters = inspect.signature(method, eval_str=True).parameters.values()
        fields = [(p.name, p.annotation, msgspec.NODEFAULT if p.default is p.empty else p.default) for p in parameters]

        def perform(request: msgspec.Struct) -> dict[str, Any]:
            warnings, records = len(self._cluster.warnings), len(self._cluster.timeline)
            if name not in HARMLESS:
                self._stage.meddled(name)
            try:
                return {**method(**msgspec.structs.asdict(request)), "warnings": self._cluster.warnings[warnings:]}
            finally:
                if len(self._cluster.timeline) > records:
                    self._on_change()

        return msgspec.defstruct(name, fields, kw_only=True, forbid_unknown_fields=True), perform

    def status(self, *, looks_past: bool = True) -> dict[str, Any]:
        """One row per node, the links that are not simply up, in words and in short words, the groups that they part,
        what watches the nodes, who is at work, what happened last, and where everything is kept. Looking for what went
        past links takes longer than all else."""
        cluster = self._cluster
        statuses = cluster.statuses()
        members, leader = members_of(statuses.values()), leader_among(statuses.values())
        state, bypassed = cluster.network.state(), cluster.bypassed() if looks_past else cluster.known_bypassed
        said = {link: f"{state[link]}{', bypassed' * (link in bypassed)}" for link in state}
        wrong = {str(link): link_label(state[link], bypassed=link in bypassed) for link in state}
        rows, tells = [], cluster.why_unsupported("progress") is None
        for node in cluster.nodes:
            status, life, fault = statuses[node], cluster.state(node), cluster.node_faults.state(node)
            rows.append(
                {
                    "node": node,
                    "pid": cluster.pid(node),
                    "state": life,
                    # A node that is down saves nothing more, and a restart ends what awaited it.
                    "troubles": fault.troubles + (fault.awaits if life != "down" else []),
                    "member": members.get(node),
                    "role": status.role if status else None,
                    "term": (status.term or None) if status and cluster.why_unsupported("terms") is None else None,
                    "leader": status.leader if status else None,
                    "commit_index": status.commit_index if status and tells else None,
                    "applied_index": status.applied_index if status and tells else None,
                    "http": f"http://{cluster.node_plan(node).client}",
                    "folder": str(cluster.node_plan(node).folder),
                }
            )
        recording = cluster.recording
        return {
            "nodes": rows,
            "leader": leader.name if leader else None,
            "links": {str(link): words for link, words in said.items() if words != str(UP)},
            "short": {link: words for link, words in wrong.items() if words},
            "groups": groups_of(cluster.nodes, [link for link in state if state[link].cut]),
            **cluster.watched(),
            "clients": self._load.state(),
            "scenario": self._stage.state(),
            "happened": [(one.at_s, one.who, one.what) for one in self.happenings.after(0)[-LATELY:]],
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
            self._load.stop()
        else:
            self._load.start(require_known("workload", workload, WORKLOADS), clients, rate_per_s)
        return self._load.state()

    def scenario(self, scenario: str) -> dict[str, Any]:
        self._stage.play(scenario)
        return self._stage.state()

    def scenarios(self) -> dict[str, Any]:
        return {"promises": self._stage.promises()}

    def resolve(self, node: str) -> dict[str, Any]:
        return {"node": self._cluster.resolve(node)}

    def pause(self, node: str) -> dict[str, Any]:
        return {"node": self._act("pause", self._cluster.pause, node)}

    def _act(self, command: str, perform: Callable[[str], str], name: str) -> str:
        node = self._cluster.resolve(name)
        state = self._cluster.state(node)
        if state not in POSSIBLE[command]:
            way_out = f"; start it with: restart {node}" if state == "down" else ""
            raise ValueError(f"cannot {command} {node}: it is {state}{way_out}")
        return perform(node)

    def kill(self, node: str, during_fsync: bool = False) -> dict[str, Any]:
        if during_fsync:
            self._must_can("torn_writes")
        perform = self._cluster.kill_during_next_fsync if during_fsync else self._cluster.kill
        return {"node": self._act("kill", perform, node)}

    def power_off(self, nodes: list[str]) -> dict[str, Any]:
        """For each node how many bytes each of its files has lost, and which files were left as they were."""
        self._must_can("power_loss")
        lost = self._cluster.take_power(nodes)
        return {
            "nodes": {
                node: {
                    "lost": {str(path): size for path, size in found.bytes_of.items()},
                    "left": list(map(str, found.left)),
                }
                for node, found in lost.items()
            }
        }

    def resume(self, node: str | None = None) -> dict[str, Any]:
        cluster = self._cluster
        paused = [node for node in cluster.nodes if cluster.state(node) == "paused"]
        if node is None and not paused:
            raise ValueError("nobody is paused, so there is nobody to resume")
        named = paused if node is None else [node]
        return {"nodes": [self._act("resume", cluster.resume, node) for node in named]}

    def restart(self, node: str, wipe: bool = False, older: bool = False, without: str = "") -> dict[str, Any]:
        found = self._cluster.restart(node, wipe=wipe, older=older, without=without)
        return {"node": found}

    def isolate(self, node: str, mode: Mode = Mode.BLACKHOLE) -> dict[str, Any]:
        node = self._cluster.resolve(node)
        return self._put_cut(cuts.isolate(node, self._cluster.nodes), mode)

    def split(self, groups: list[list[str]], mode: Mode = Mode.BLACKHOLE) -> dict[str, Any]:
        groups = [[self._cluster.resolve(name) for name in group] for group in groups]
        return self._put_cut(cuts.split(*groups), mode)

    def cut(self, a: str, b: str, one_way: bool = False, mode: Mode = Mode.BLACKHOLE) -> dict[str, Any]:
        return self._put_cut(self._between(a, b, one_way=one_way), mode)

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
            self._must_can("slow_disk")
            cluster.slow_disk(node, latency_ms)
        else:
            # Unlike a scenario, the command does not wait for the node to stop: an idle node may not write for long.
            need, kind, state = DISK_FAULTS[action]
            self._must_can(need)
            cluster.node_faults.command(node, kind, state)
            cluster.note(need, node=node)
        return {"node": node}

    def _must_can(self, need: str) -> None:
        if (reason := self._cluster.why_unsupported(need)) is not None:
            raise ValueError(reason)

    def get(self, key: str, node: str | None = None, freshness: Freshness = Freshness.STALE) -> dict[str, Any]:
        told = self._as_client(node, Get(key, freshness))
        if told.value is None:
            raise ValueError(no_key(key))
        return {"node": told.node, "value": told.value}

    def put(self, key: str, value: str, node: str | None = None) -> dict[str, Any]:
        write = self._as_client(node, Put(key, value))
        return {"node": write.node, "index": write.modify_index}

    def delete(self, key: str, node: str | None = None) -> dict[str, Any]:
        write = self._as_client(node, Delete(key))
        return {"node": write.node, "index": write.modify_index}

    def member(self, action: Literal["join", "leave", "transfer", "snapshot"], node: str) -> dict[str, Any]:
        node = self._cluster.resolve(node)
        requests: dict[str, AdminRequest] = {"join": Join(node), "leave": Leave(node), "transfer": Transfer(node)}
        target, request = (node, TakeSnapshot()) if action == "snapshot" else ("leader", requests[action])
        self._must_can(request.NEED)
        done = self._cluster.client(target).call(request)
        if done.outcome is not Outcome.OK:
            what = "refused" if done.outcome is Outcome.FAILED else "has not said whether it was done"
            raise ValueError(f"{done.node} {what}: {done.response.message or done.reason}")
        return {"node": node}

    def _as_client(self, node: str | None, question: Get | Put | Delete) -> Operation:
        """What a client that follows redirects was told. Raises ValueError if it was not served."""
        told = self._cluster.redirecting_client(self._asked_first(node)).call(question)
        if told.outcome is not Outcome.OK:
            raise ValueError(not_served(told, describe_blockers(self._cluster.blockers())))
        return told

    def _asked_first(self, name: str | None) -> str:
        cluster = self._cluster
        running = [node for node in cluster.nodes if cluster.is_running(node)]
        if name is None and not running:
            raise ValueError("no node runs, so there is nobody to ask; resume or restart one")
        leader = cluster.leader() if name is None else None
        node = cluster.resolve(name) if name is not None else leader.name if leader is not None else running[0]
        if cluster.state(node) == "down":
            raise ValueError(f"{node} is down, and was asked nothing; ask another, or start it with: restart {node}")
        return node

    def heal(self, a: str | None = None, b: str | None = None, only: Kind | None = None) -> dict[str, Any]:
        network = self._cluster.network
        links = self._ends(a, b)
        met, before = sum(network.met(links).values()), network.state()
        network.heal(links, only)
        after = network.state()
        healed = sorted(link for link in after if after[link] != before[link])
        left = {str(link): str(after[link]) for link in healed if after[link] != UP}
        bypassed = sorted(map(str, self._cluster.bypassed().intersection(healed)))
        return {
            "links": list(map(str, healed)),
            "left": left,
            "bypassed": bypassed,
            "met": met,
            "counted": self._cluster.system.counts,
        }

    def _ends(self, a: str | None, b: str | None) -> frozenset[Link] | None:
        if a is None and b is None:
            return None
        if a is None or b is None:
            raise ValueError(f"a link has two ends; name the other one beside {a or b}, or neither to heal everything")
        return self._between(a, b)

    def down(self, by: str = "whoever has its token") -> dict[str, Any]:
        """Answers with what is about to end."""
        ends = [node for node in self._cluster.nodes if self._cluster.pid(node) is not None]
        self._on_down(by)
        return {"nodes": ends, "folder": str(self._cluster.recording.folder)}

    def _put_cut(self, links: frozenset[Link], mode: Mode) -> dict[str, Any]:
        self._cluster.network.cut(links, mode)
        return {"links": sorted(map(str, links))}

    def _between(self, a: str, b: str, *, one_way: bool = False) -> frozenset[Link]:
        source, target = (name if name == CLIENT else self._cluster.resolve(name) for name in (a, b))
        if one_way and target == CLIENT:
            raise ValueError(f"clients have one link, from client to {source}; cut it with: cut client {source}")
        if one_way and source != CLIENT:
            return cuts.one_way([source], [target])
        return cuts.between(source, target)
