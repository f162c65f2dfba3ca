"""The commands of the control API, used by the command line and the dashboard."""

import contextlib
import inspect
import os
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain, permutations
from typing import Annotated, Any, Literal, cast

import msgspec

from bench.backends.live.backend import LiveCluster
from bench.checkers import edn
from bench.cluster.backend.injector import Resolve
from bench.cluster.backend.shards import shard_leaders
from bench.control import handover
from bench.control.background import BackgroundWorkload
from bench.control.command_log import recording_commands, with_placeholders
from bench.control.command_table import COMMANDS
from bench.control.cut_layers import CutLayers
from bench.control.event_feed import EventFeed
from bench.control.groups import parse_groups
from bench.control.link_switches import LinkSwitches, Switchable
from bench.control.observations import Observations
from bench.core import steps
from bench.core.analysis import views
from bench.core.analysis.membership import Membership, MemberState
from bench.core.analysis.stacks import healthy_dumps
from bench.core.cluster_status import ApplicationRow, ClientsRow, ClusterStatus, DisagreementRow, NodeRow
from bench.core.errors import UnknownNodeError
from bench.core.operations import AdminRequest, Invoke, Join, Leave, Operation, Outcome, TakeSnapshot, Transfer
from bench.core.status import NodeStatus, leader_among, members_of
from bench.core.text.phrases import describe_blockers
from bench.core.timeline import (
    HELD,
    DumpReason,
    FaultEnded,
    FileDamaged,
    StacksDumped,
    Triggered,
    UnsyncedDataLost,
    select,
)
from bench.core.values import NO_VALUE, formatted
from bench.report.link_matrix import groups_of, link_label
from bench.report.stacks import stack_lines
from bench.systems.spec import SystemSpec
from bench.systems.stacks.runtimes import attach_commands
from bench.workloads.key_value.requests import Delete, Freshness, Get, Put, not_served
from faults import cuts, freezes, locks
from faults.errors import UserError, require_known
from faults.kinds import (
    FAULT_CLASSES,
    AnyFault,
    ClockJump,
    Cut,
    DamagedFile,
    FailedFsync,
    Fault,
    LinkFault,
    NodeFault,
    Pause,
    Shutdown,
    SlowDisk,
    Stop,
    Strand,
    Target,
)
from faults.kinds.links import OnLinks
from faults.links import CLIENT, UP, Link, Mode
from faults.phrases import listed

STATUS_EVENTS = 50
NO_WORKLOADS = "this system supports no built-in workload"
CommandHandler = tuple[Any, Callable[[Any], dict[str, Any]]]
"""The type of a command's arguments, and the function that performs it."""


class Commands:
    """The control API's commands, one method each. An invalid request raises NoSuchNodeError or ValueError.

    Of two equal requests to change the cluster, only one acts and is recorded, even if they arrive at once. No lock
    covers all commands, because a restart can wait a minute for its node, or for the restart of another.
    """

    def __init__(self, cluster: LiveCluster, on_down: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._backend = cluster.backend
        self._on_down = on_down
        self._workload = BackgroundWorkload(cluster)
        self._layers = CutLayers()
        self._switches = LinkSwitches()
        self._changing_links = locks.RLock()
        self._changing_processes = locks.Lock()
        self._changing_clients = locks.Lock()
        self._healing = defaultdict[tuple[str, ...], contextlib.AbstractContextManager[object]](locks.Lock)
        """A lock for each selection of nodes to heal."""
        self._restarting: set[str] = set()
        self.last_change = object()
        """A token that each command replaces when it ends, if it `changes_status`."""
        self.feed = EventFeed(cluster.backend.recording.log, cluster.timeline)
        self.observations = Observations(cluster.backend)
        self.table = {name: self._command(name) for name in COMMANDS}

    def _command(self, name: str) -> CommandHandler:
        """Return the request type of the API command `name`, derived from its method's parameters, and its handler."""
        method = getattr(self, name.replace("-", "_"))
        fields = []
        for parameter in inspect.signature(method, eval_str=True).parameters.values():
            default = msgspec.NODEFAULT if parameter.default is parameter.empty else parameter.default
            fields.append((parameter.name, parameter.annotation, default))

        def perform(request: msgspec.Struct) -> dict[str, Any]:
            earlier = len(self._backend.warnings)
            of_clients = self._workload.warnings() if COMMANDS[name].needs_clients else []
            try:
                result = method(**msgspec.structs.asdict(request))
            finally:
                if COMMANDS[name].changes_status:
                    self.last_change = object()
            return {**result, "warnings": [*of_clients, *self._backend.warnings[earlier:]]}

        return msgspec.defstruct(name, fields, kw_only=True, forbid_unknown_fields=True), perform

    @freezes.user_request()
    def status(self, *, scan_bypasses: bool = True) -> ClusterStatus:
        """Return the state of nodes, applications, links, alerts and background clients.

        With `scan_bypasses`, first look for traffic that avoids the proxies, which is slow.
        """
        cluster = self._cluster
        links = self._backend.links
        since_s = cluster.now_s
        statuses = self._statuses()
        self.observations.add(statuses, since_s)
        shards = shard_leaders(self._backend)
        members = _reported_members(statuses.values())
        leader = leader_among(statuses.values())
        state = links.proxies.state()
        bypassed = links.scan_bypasses() if scan_bypasses else links.bypasses.links
        descriptions = {link: f"{state[link]}, bypassed" if link in bypassed else str(state[link]) for link in state}
        labels = {str(link): link_label(state[link], bypassed=link in bypassed) for link in state}
        membership = self._backend.membership()
        rows = [self._node_row(node, statuses[node], members.get(node), membership) for node in cluster.nodes]
        for row in rows:
            if row["node"] in shards.values():
                row["role"] = "Leader"
        recording = self._backend.recording
        prometheus = self._backend.prometheus
        firing = prometheus.poll_alerts() if prometheus else []
        workloads = self._workload.choices()
        return {
            "nodes": rows,
            "applications": list(map(self._application_row, self._backend.processes.applications)),
            "leader": leader.name if leader else None,
            "reports_leader": cluster.supports("leader"),
            "has_one_leader": cluster.supports("one_leader"),
            "shards": shards,
            "disagreements": self._disagreements(membership),
            "links": {str(link): text for link, text in descriptions.items() if text != str(UP)},
            "proxies": [
                {"link": str(link), "server": f"http://{server}", "name": name}
                for link, server, name in links.link_proxies()
            ],
            "waiting": [f"{fault.phrase} {fault.on}" for fault in cluster.injector.waiting()],
            "link_labels": {link: text for link, text in labels.items() if text},
            "groups": groups_of(cluster.nodes, [link for link in state if state[link].cut]),
            "prometheus": str(prometheus) if prometheus else None,
            "alerts": [
                {"alert": alert.name, "severity": alert.severity, "words": alert.description} for alert in firing
            ],
            "clients": self._workload.state(),
            "workloads": workloads,
            "why_no_workloads": None if workloads else self._backend.why_unsupported("workload") or NO_WORKLOADS,
            "events": [(event.at_s, event.source, event.message) for event in self.feed.after(0)[-STATUS_EVENTS:]],
            "folder": str(recording.folder),
            "log": str(recording.log),
        }

    def _statuses(self) -> dict[str, NodeStatus | None]:
        since_s = self._cluster.now_s
        statuses = self._backend.statuses()
        self._backend.state.record_views(statuses.values(), since_s)
        return statuses

    def _disagreements(self, membership: Membership) -> list[DisagreementRow]:
        """Return each disagreement between the nodes' status reports, with its start time and duration."""
        found = views.disagreement_starts(self.observations.timeline(), membership)
        now_s = self._cluster.now_s
        return [
            {"words": disagreement.sentence, "since_s": round(since_s, 1), "for_s": round(now_s - since_s)}
            for disagreement, since_s in found.items()
        ]

    def _why_no_member(self, node: str, membership: Membership) -> str | None:
        state = membership.get(node)
        if state is MemberState.SPARE or (state is None and node in self._cluster.plan.spares):
            return "spare"
        return "removed" if state is MemberState.REMOVED else None

    def _node_row(self, node: str, status: NodeStatus | None, member: str | None, membership: Membership) -> NodeRow:
        cluster = self._cluster
        process = self._backend.processes[node]
        faults = [injection.fault for injection in cluster.injector.active(node)]
        # The process's state already shows a pause, or the fault that has ended the process.
        hidden = (Pause,) if process.pid else (Pause, Stop, FailedFsync)
        states = [fault.state for fault in faults if not isinstance(fault, hidden)]
        has_terms = cluster.supports("terms")
        has_progress = cluster.supports("applied_index")
        version = process.plan.version
        address = str(process.plan.external)
        others = {port: str(other) for port, other in process.plan.externals.items() if str(other) != address}
        scheme = self._backend.system.definition.http_scheme
        return {
            "node": node,
            "pid": process.pid,
            "state": process.state,
            "faults": [*states, HELD] if process.is_held else states,
            "is_held": process.is_held,
            "is_restarting": node in self._restarting,
            "version": version.name if version else None,
            "member": member,
            "why_no_member": None if member else self._why_no_member(node, membership),
            "members": list(status.members) if status and "addresses" not in status.inferred else None,
            "role": status.role if status else None,
            "term": status.term if status and has_terms and status.term else None,
            "leader": status.leader if status and "leader" not in status.inferred else None,
            "commit_index": status.commit_index if status and has_progress else None,
            "applied_index": status.applied_index if status and has_progress else None,
            "http": f"{scheme}://{address}" if scheme else None,
            "address": address,
            "other_addresses": others,
            "folder": str(process.plan.folder),
        }

    def _application_row(self, name: str) -> ApplicationRow:
        application = self._backend.processes.applications[name]
        faults = [injection.fault for injection in self._cluster.injector.active(name)]
        states = [fault.state for fault in faults if not isinstance(fault, Pause | Stop)]
        return {
            "name": name,
            "pid": application.pid,
            "state": application.state,
            "exit_code": application.exit_code,
            "faults": [*states, HELD] if application.is_held else states,
            "is_held": application.is_held,
            "is_restarting": name in self._restarting,
        }

    def stacks(self, node: str | None = None, may_pause: bool = False) -> dict[str, Any]:
        """Dump the thread stacks of one node or of all. Return a summary of unusual stacks, and the dump files.

        `may_pause` permits gdb to stop a node of a test.
        """
        backend = self._backend
        nodes = [self._cluster.resolve(node)] if node else []
        dumps = self._dump(nodes, may_pause=may_pause)
        if not dumps:
            raise UserError(f"cannot dump {listed(nodes) or 'any node'}: it is paused or down; start it with `heal`")
        return {
            "lines": stack_lines(dumps, select(backend.timeline, StacksDumped), None),
            "has_baseline": bool(healthy_dumps(select(backend.timeline, StacksDumped))),
            "files": [str(backend.recording.folder / dumped.file) for dumped in dumps if dumped.file],
            "attach": attach_commands(backend.processes[nodes[0]].pids()) if nodes else [],
        }

    def _dump(self, nodes: Sequence[str], *, may_pause: bool) -> list[StacksDumped]:
        return self._backend.stacks.dump(DumpReason.COMMAND, nodes)

    def spawn(self, name: str, waits: bool = False) -> ApplicationRow:
        """Start a user's application and return its status. The caller first stores its command in a `handover` file.

        `waits` says that the caller waits for it to exit, so a test generated from this run must wait too.
        """
        launch = handover.take(f"spawn-{name}")
        processes = self._backend.processes
        if earlier := processes.applications.get(name):
            earlier.reap()
            earlier.accept_exit()  # Only a test fails because of it.
        env = dict.fromkeys(os.environ) | launch["env"]  # The caller's environment replaces that of `up`.
        with recording_commands(self._cluster) as commands:
            self._backend.external.note_unrecorded(name)  # No command can declare the keys that it changes.
            self._cluster.spawn(name, launch["command"], env=env, folder=launch["folder"])
            command = with_placeholders(launch["command"], processes.plans)
            commands.append(steps.Spawn(name, command, launch["folder"], waits))
        return self._application_row(name)

    def output(self, name: str, first_line: Annotated[int, msgspec.Meta(ge=0)] = 0) -> dict[str, Any]:
        """Return an application's exit code and output from `first_line`. An exit seen here does not fail the run."""
        applications = self._backend.processes.applications
        application = applications[require_known("application", name, applications)]
        exit_code = application.exit_code  # First, so that no line can follow.
        if exit_code is not None:  # The caller exits with that status, so the run does not fail.
            application.accept_exit()
        return {"exit_code": exit_code, "lines": list(application.lines()[first_line:])}

    def workload(
        self,
        workload: str | None = None,
        clients: Annotated[int, msgspec.Meta(ge=1, le=64)] = 3,
        rate_per_s: Annotated[float, msgspec.Meta(gt=0, le=10_000)] = 10.0,
    ) -> ClientsRow:
        """Start or replace the background clients, or stop them if `workload` is None. Return their new state."""
        with self._changing_clients, recording_commands(self._cluster) as commands:
            stop = [steps.StopClients()] if self._workload.state()["workload"] else []
            if workload is None:
                self._workload.stop()
                commands += stop
            elif not self._workload.is_running(workload, clients, rate_per_s):
                self._workload.start(workload, clients, rate_per_s)
                commands += [*stop, steps.StartClients(workload, clients, rate_per_s)]
        return self._workload.state()

    def resolve(self, node: str) -> dict[str, Any]:
        return {"node": self._cluster.injector.resolve(node)}

    def name_followers(self, names: tuple[str, ...]) -> dict[str, Any]:
        return {"names": self._cluster.injector.name_followers(names)}

    def _resolve_program(self, name: str) -> str:
        if name == CLIENT:
            raise ValueError(f"{CLIENT} has links, but no process; start your program with: spawn NAME -- COMMAND")
        return self._cluster.injector.resolve(name)

    def _require_up(self, names: Iterable[str]) -> None:
        for node in map(self._resolve_program, names):
            if not self._backend.processes.exists(node):
                raise ValueError(f"{node} is down; start it with: restart {node}")

    def _programs(self) -> list[str]:
        return [*self._cluster.nodes, *self._backend.processes.applications]

    def nodes(self) -> dict[str, Any]:
        processes = self._backend.processes
        down = [name for name in self._programs() if not processes.exists(name)]
        return {"all": self._cluster.nodes, "applications": list(processes.applications), "down": down}

    def inject(self, fault: AnyFault) -> dict[str, Any]:
        """Begin a fault, and return its nodes or links. After a power loss, `losses` has each node's lost data."""
        cluster = self._cluster
        with self._changing_links if isinstance(fault, LinkFault) else self._changing_processes:
            began_s = cluster.now_s
            cut_before = self._cut_links()
            targets = self._begin(fault)
            if isinstance(fault, Cut) and not (fault.on or fault.port):
                self._layers.add(cast("Sequence[Link]", targets), cut_before)
        records = cluster.timeline.since(began_s)
        losses = [f"{loss.node} {loss.phrase}" for loss in select(records, UnsyncedDataLost)]
        damaged = "".join(f"{damage.node} {damage.phrase}" for damage in select(records, FileDamaged))
        affected = {}
        if fault.IS_INSTANT:
            affected = {end.hits.unit: end.hits.amount for end in select(records, FaultEnded) if end.hits}
        return {"targets": list(map(str, targets)), "losses": losses, "damaged": damaged, "affected": affected}

    def _begin(self, fault: AnyFault) -> Sequence[Target]:
        """Begin and record a fault, unless the same one is active or waiting. Return its nodes or links."""
        cluster = self._cluster
        if isinstance(fault, NodeFault) and not (fault.on or fault.OUTLASTS_RESTART or isinstance(fault, DamagedFile)):
            self._require_up(fault.named())
        if fault.on:
            fault = cluster.injector.with_named_followers(fault).renamed(cluster.injector.resolve)
            if fault in cluster.injector.waiting():
                return ()
        elif active := self._targets_if_active(fault):
            return active
        with recording_commands(cluster) as commands:
            targets = cluster.begin(fault)
            commands.append(steps.Inject(_on_targets(fault, targets)))
        return targets

    def _targets_if_active(self, fault: AnyFault) -> Sequence[Target]:
        """Return the fault's nodes or links if an earlier command has put the same fault on all of them."""
        injector = self._cluster.injector
        similar = [other for other in injector.active() if other.by_command and type(other.fault) is type(fault)]
        if not similar or not fault.IS_IDEMPOTENT:
            return ()
        targets = injector.with_named_followers(fault).find_targets(self._cluster.nodes, injector.resolve)
        missing = set[Target](targets)
        for other in similar:
            if targets and _on_targets(cast("AnyFault", other.fault), targets) == _on_targets(fault, targets):
                missing.difference_update(other.targets)
        return () if missing else targets

    def _cut_links(self) -> set[Link]:
        return {link for link, state in self._backend.links.faults.states.items() if state.cut}

    def cut(self, fault: Cut) -> dict[str, Any]:
        """Cut those of the fault's links that are not cut yet, so that `rejoin` can restore the rest."""
        _require_undoable(fault)
        with self._changing_links:
            links = fault.find_targets(self._cluster.nodes, self._cluster.injector.resolve)
            cut_before = self._cut_links()
            if cut_before.isdisjoint(links):
                self._begin(fault)
            elif missing := [link for link in links if link not in cut_before]:
                self._begin(_on_targets(fault, missing))
            self._layers.add(links, cut_before)
        return {}

    def switch(self, control: str, fault: Switchable, is_on: bool) -> dict[str, Any]:
        """Put the fault on its links, or end the faults of its class there. The page's `control` can then undo that."""
        _require_undoable(fault)
        injector = self._cluster.injector
        kind = type(fault)
        with self._changing_links:
            links = fault.find_targets(self._cluster.nodes, injector.resolve)
            states = self._cluster.network.state()
            if unknown := [link for link in links if link not in states]:
                raise UserError(f"there is no link {unknown[0]}")
            on_links = cast("Switchable", _on_targets(fault, links))
            change = self._switches.click(control, on_links, states, is_on=is_on)
            # A new fault replaces that of an earlier command without a gap, but would add to that of a `with` block.
            of_blocks = {link for other in injector.active() if not other.by_command for link in other.targets}
            ending = [link for link in change.links if link not in change.after or link in of_blocks]
            if kind is Cut:
                self._heal_whole_cuts(ending)
            elif ending:
                self.heal(links=tuple(ending), only=kind.__name__)
            for new in change.faults:
                self._begin(new)
        return {}

    def rejoin(self, node: str) -> dict[str, Any]:
        """Undo the isolation of a node or application. Other cuts remain."""
        node = self._cluster.injector.resolve(node)
        with self._changing_links:
            self._heal_whole_cuts(self._layers.rejoin(node, self._cluster.nodes, self._cut_links()))
        return {}

    def partition(self, groups: str, mode: Mode = Mode.BLACKHOLE) -> dict[str, Any]:
        """Cut groups such as ``n1,n2 n3`` off from one another, and heal the cuts within each group."""
        named = parse_groups(groups)
        nodes = iter(self._cluster.injector.resolve_all(list(chain(*named))))
        sides = [[next(nodes) for _ in group] for group in named]
        within = {Link(*pair) for side in sides for pair in permutations(side, 2)}
        with self._changing_links:
            self.inject(Cut(links=tuple(sorted(cuts.split(*sides))), mode=mode))
            self._heal_whole_cuts(within & self._cut_links())
        return {}

    def _heal_whole_cuts(self, links: Collection[Link]) -> None:
        """End the cuts of these links. A recorded heal cannot spare the cuts of single ports, so they begin again."""
        if not links:
            return
        of_ports = [
            _on_targets(other.fault, targets)
            for other in self._cluster.injector.active()
            if isinstance(other.fault, Cut) and other.fault.port
            if (targets := [link for link in other.targets if link in links])
        ]
        self.heal(links=tuple(sorted(links)), only=Cut.__name__)
        for fault in of_ports:
            self._begin(fault)

    def resume(self, nodes: tuple[str, ...] = ()) -> dict[str, Any]:
        """End the pause of these nodes and applications, or of all. Return those that were paused."""
        with self._changing_processes:
            paused = [name for name in self._programs() if self._backend.processes.faults.states[name].paused]
            nodes = nodes or tuple(filter(self._backend.processes.exists, paused))
            self._require_up(nodes)
            resumed: list[str] = []
            if nodes:
                with recording_commands(self._cluster) as commands:
                    resumed = [name for name in self._cluster.resume(nodes) if name in paused]
                    commands += [steps.Heal(name, only=Pause.__name__) for name in resumed]
        return {"resumed": resumed}

    def restart(
        self,
        nodes: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)],
        wipe: bool = False,
        older: bool = False,
        without: str = "",
        system: str | None = None,
        only_if_down: bool = False,
    ) -> dict[str, Any]:
        """Restart nodes. Return the nodes that are still down, and the events that triggered faults meanwhile.

        `wipe` deletes their data, `older` restores an earlier copy, and `without` deletes one kind, such as "log".
        `system` names another version to run. With `only_if_down`, a node that is up is an error, and is not killed,
        and one that another command is restarting is left to that command.
        """
        cluster = self._cluster
        processes = self._backend.processes
        if system is not None and (wipe or older or without):
            raise ValueError("cannot change the version and the disk at once; restart twice")
        if system is not None and not SystemSpec.parse(system).is_trusted(SystemSpec.parse(cluster.plan.system)):
            system = str(handover.take("version"))
        nodes = tuple(map(self._resolve_program, nodes))
        with self._restarting_once(nodes, only_if_down=only_if_down) as nodes, recording_commands(cluster) as commands:
            if not nodes:
                return {"down": [], "triggered": []}
            if system is not None:
                for node in nodes:
                    cluster.set_version(node, system)
                    commands.append(steps.SetVersion(node, system))
                if running := tuple(filter(cluster.is_running, nodes)):
                    cluster.shutdown(running)
                    commands.append(steps.Inject(Shutdown(_one_or_several(running))))
            began_s = cluster.now_s
            starts = processes.starts.copy()
            try:
                cluster.restart(nodes, wipe=wipe, older=older, without=without)
            finally:
                if any(processes.starts[node] > starts[node] for node in nodes):  # A start that fails may be the bug.
                    commands.append(steps.Restart(_one_or_several(nodes), wipe, older, without))
        events = [f"{event.node} {event.phrase}" for event in select(cluster.timeline.since(began_s), Triggered)]
        return {"down": [node for node in nodes if not processes.exists(node)], "triggered": events}

    @contextlib.contextmanager
    def _restarting_once(self, nodes: tuple[str, ...], *, only_if_down: bool) -> Iterator[tuple[str, ...]]:
        """Yield the nodes to restart, and refuse other restarts of them during the block."""
        with self._changing_processes:
            if only_if_down:
                nodes = tuple(node for node in nodes if node not in self._restarting)
            for node in nodes:
                if node in self._restarting:
                    raise UserError(f"cannot restart {node}: another command is restarting it; wait for that one")
                if only_if_down and self._backend.processes.exists(node):
                    raise UserError(f"{node} is up already")
            self._restarting.update(nodes)
        try:
            yield nodes
        finally:
            self._restarting.difference_update(nodes)

    def copy_disk(self, node: str) -> dict[str, Any]:
        node = self._cluster.resolve(node)
        with recording_commands(self._cluster) as commands:
            self._cluster.copy_disk(node)
            commands.append(steps.CopyDisk(node))
        return {"node": node}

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
        try:
            node = self._cluster.resolve(node)
        except UnknownNodeError as error:
            raise UnknownNodeError(f"{error}; `up --spare` starts further nodes that can join") from None
        requests: dict[str, AdminRequest] = {
            "join": Join(node),
            "leave": Leave(node),
            "transfer": Transfer(node),
            "snapshot": TakeSnapshot(),
        }
        request = requests[action]
        target = node if action == "snapshot" else "leader"
        self._backend.state.require(request.function)
        with recording_commands(self._cluster) as commands:
            operation = self._cluster.client(target).call(request)
            commands.append(steps.Administer(operation.node, request, operation.ok))
        if operation.outcome is not Outcome.OK:
            problem = "refused" if operation.outcome is Outcome.FAILED else "did not confirm the change"
            raise ValueError(f"{operation.node} {problem}: {operation.response.message or operation.reason}")
        return {"node": node}

    def _call(self, node: str | None, request: Get | Put | Delete) -> Operation:
        """Send a request, following redirects, and record it for test generation. Raises ValueError unless it is OK."""
        with recording_commands(self._cluster) as commands:
            operation = self._cluster.client(self._first_node(node, request.key), follow_redirects=True).call(request)
            stored = Invoke(request.function, request.arguments, request.access)
            commands.append(steps.Send(operation.node, stored, operation.ok, _describe_outcome(operation)))
        if operation.outcome is not Outcome.OK:
            raise ValueError(not_served(operation, describe_blockers(self._backend.blockers())))
        return operation

    def _first_node(self, name: str | None, key: str) -> str:
        """Return the node that gets a request first: the named one, or else the key's leader, or else any that runs."""
        cluster = self._cluster
        running = [node for node in self._backend.state.with_clients(cluster.nodes) if cluster.is_running(node)]
        if name is not None:
            node = cluster.resolve(name, key)
        elif running:
            leader = self._backend.leader(key)
            node = leader.name if leader is not None else running[0]
        else:
            raise ValueError("no node is running; resume or restart one")
        if not self._backend.processes.exists(node):
            raise ValueError(
                f"{node} is down, so no request was sent; use another node, or start it with: restart {node}"
            )
        return node

    def heal(
        self, nodes: tuple[str, ...] = (), links: tuple[Link, ...] = (), only: str | None = None
    ) -> dict[str, Any]:
        """End the faults on `links`, or those of `nodes` and their links, or else all. `only` names a fault class.

        Returns the healed `nodes` and `links`, the `cancelled` triggered faults, and details on those links.
        """
        if not (nodes or links):
            with self._changing_links:
                self._switches.reset()
        with self._changing_links if links else self._healing[nodes]:
            return self._heal(nodes, links, only)

    def _heal(self, nodes: tuple[str, ...], links: tuple[Link, ...], only: str | None) -> dict[str, Any]:
        cluster = self._cluster
        injector = cluster.injector
        kind = FAULT_CLASSES[require_known("fault", only, FAULT_CLASSES)] if only else Fault
        # Only a node has a disk, and `CLIENT` has no clock.
        resolvers: dict[type[Fault], Resolve] = {SlowDisk: cluster.resolve, ClockJump: self._resolve_program}
        nodes = tuple(map(resolvers.get(kind, injector.resolve), nodes))
        before = cluster.network.state()
        affected = injector.hits(links or [link for link in before if not nodes or set(link) & set(nodes)], kind)
        lasting = self._links_stranded_forever()
        waiting = injector.waiting()
        stopped = [node for node in cluster.nodes if not cluster.is_running(node)]
        faults_before = {name: len(injector.active(name)) for name in self._programs()}
        with recording_commands(cluster) as commands:
            try:
                if links:
                    cluster.network.heal(links, kind)
                else:
                    for node in nodes or [None]:
                        cluster.heal(node, kind)
            finally:  # A node that does not start may be the bug.
                after = cluster.network.state()
                healed = sorted(link for link in after if after[link] != before[link])
                healed_nodes = [name for name, count in faults_before.items() if len(injector.active(name)) < count]
                commands += self._heal_steps(healed_nodes, healed, only)
        return {
            "nodes": healed_nodes,
            "running_again": list(filter(cluster.is_running, stopped)),
            "links": list(map(str, healed)),
            "still_faulty": {str(link): str(after[link]) for link in healed if after[link] != UP},
            "still_silent": [str(link) for link in healed if link in lasting and not after[link].stranded],
            "bypassed": sorted(map(str, self._backend.links.scan_bypasses().intersection(healed))),
            "affected": affected,
            "cancelled": [f"{fault.phrase} {fault.on}" for fault in waiting if fault not in injector.waiting()],
        }

    def _heal_steps(self, nodes: Sequence[str], links: Sequence[Link], only: str | None) -> list[steps.Heal]:
        """Return the steps by which a generated test heals these nodes and links. `only` names a fault class."""
        injector = self._cluster.injector
        if (nodes or links) and not (injector.active() or injector.waiting()):
            return [steps.Heal()]
        heals = [steps.Heal(node, only=only) for node in nodes]
        if other_links := tuple(link for link in links if set(link).isdisjoint(nodes)):
            heals.append(steps.Heal(links=other_links, only=only))
        return heals

    def _links_stranded_forever(self) -> set[Target]:
        active = self._cluster.injector.active()
        strands = [injection for injection in active if isinstance(injection.fault, Strand) and injection.fault.forever]
        return {link for injection in strands for link in injection.targets}

    def down(self, by: str = "a control API client") -> dict[str, Any]:
        """Request shutdown on behalf of the caller named `by`. Return the nodes and applications that will stop."""
        stopping = [name for name in self._programs() if self._backend.processes.exists(name)]
        self._on_down(by)
        return {"nodes": stopping, "folder": str(self._backend.recording.folder)}


def _require_undoable(fault: Switchable) -> None:
    if fault.on or (isinstance(fault, Cut) and fault.port):
        raise UserError("cannot undo a fault with a trigger or a port; use inject")


def _on_targets(fault: AnyFault, targets: Sequence[Target]) -> AnyFault:
    """Return the fault with roles such as "leader" replaced by `targets`, the nodes or links that it affected."""
    if fault.on:
        return fault
    if isinstance(fault, OnLinks):
        return msgspec.structs.replace(fault, sources=(), targets=(), both_ways=True, links=targets)
    (field,) = fault.NAMES
    return msgspec.structs.replace(fault, **{field: _one_or_several(tuple(map(str, targets)))})


def _one_or_several(nodes: tuple[str, ...]) -> str | tuple[str, ...]:
    return nodes[0] if len(nodes) == 1 else nodes


def _describe_outcome(operation: Operation) -> str:
    """Describe the outcome of a request, such as "refused", for a comment in the generated test."""
    if not operation.ok:
        return "refused" if operation.outcome is Outcome.FAILED else "not confirmed"
    if not isinstance(operation.request, Get):
        return "acknowledged"
    return NO_VALUE if operation.value is None else formatted(operation.value, edn.text)


def _reported_members(statuses: Iterable[NodeStatus | None]) -> dict[str, str]:
    """Return the kind of each reported member: ``voter``, ``learner``, or ``yes`` if its kind is unknown."""
    reported = [status for status in statuses if status and "addresses" not in status.inferred]
    members = members_of(reported)
    if any("learners" in status.inferred for status in reported):
        return dict.fromkeys(members, "yes")
    return members
