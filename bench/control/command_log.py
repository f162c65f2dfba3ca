"""The record of the user's interactive commands, from which `bench.scenarios.steps` derives a test."""

import contextlib
import itertools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from bench.backends.live.backend import LiveCluster
from bench.cluster.cluster import Cluster
from bench.core.operations import AdminRequest, Invoke, Join, Leave, Request, Transfer
from bench.core.status import elected_leader, have_converged
from bench.core.steps import Administer, Command, Send
from bench.core.timeline import Probed, UserCommand
from bench.systems.protocol import NodePlan
from bench.workloads import default_workload

ADDRESS_OR_PORT = re.compile(r"(?<![\w.])(?:\d+\.\d+\.\d+\.\d+:)?\d+(?![\w.])")
MAX_EXTERNAL_COMMANDS = 200
"""The limit on recorded requests, because each queries every node's status. More come from a load generator."""


class ExternalCommands:
    """The recorder of the requests that the user sends with another client, such as `curl`."""

    def __init__(self, cluster: LiveCluster) -> None:
        self._cluster = cluster
        self._count = itertools.count()

    def record(self, node: str, request: Request, number: int) -> bool:
        """Record an external client's request before `node` gets it, so that a test generated from the run repeats it.

        Returns False and records nothing if it names an unknown node or address, or after `MAX_EXTERNAL_COMMANDS`.
        """
        if next(self._count) >= MAX_EXTERNAL_COMMANDS or not self._is_repeatable(request):
            return False
        command: Command
        if isinstance(request, Join):
            command = Administer(node, Join(request.node))  # The next cluster may have other ports.
        elif isinstance(request, AdminRequest):
            command = Administer(node, request)
        else:
            command = Send(node, Invoke(request.function, request.arguments, request.access))
        roles = _current_roles(self._cluster)
        self._cluster.timeline.record(replace(roles, commands=(command,), request_number=number))
        return True

    def _is_repeatable(self, request: Request) -> bool:
        match request:
            case Join(node, address):
                return node in self._cluster.nodes and address == str(self._cluster.backend.processes[node].plan.peer)
            case Leave(node) | Transfer(node):
                return node in self._cluster.nodes or request == Transfer()
        return True


@contextlib.contextmanager
def recording_commands(cluster: Cluster) -> Iterator[list[Command]]:
    """Yield a list for the user's commands, and record them on the timeline when the block ends or raises.

    The record also has the leader and followers from before the block.
    """
    before = _current_roles(cluster)
    commands: list[Command] = []
    try:
        yield commands
    finally:
        if commands:
            cluster.timeline.record(replace(before, at_s=cluster.now_s, commands=tuple(commands)))


def record_last_state(cluster: Cluster) -> None:
    """Record the current leader and followers on the timeline, as the state that followed the user's last command."""
    cluster.timeline.record(_current_roles(cluster))
    cluster.backend.poll_views()  # The result names the nodes that do not respond.
    _read_on_each_node(cluster)


def _read_on_each_node(cluster: Cluster) -> None:
    """Measure whether the nodes serve now, if a request has failed or their statuses say nothing about that."""
    backend = cluster.backend
    read = default_workload(backend).read if backend.supports("workload") else None
    if read is None or (backend.supports("leader") and all(op.is_final for op in backend.history)):
        return
    for node in filter(cluster.is_running, backend.membership().with_clients):
        client = next(backend.client_numbers)
        cluster.timeline.record(Probed(cluster.now_s, node, client))
        backend.call(client, node, read(f"probe-{client}"))


def with_placeholders(words: Iterable[str], plans: Mapping[str, NodePlan]) -> tuple[str, ...]:
    """Return the command line `words` with node addresses and ports replaced by placeholders like ``{client:n1}``."""
    fields: dict[str, set[str]] = defaultdict(set)
    for node, plan in plans.items():
        for addresses in (plan.ports, plan.proxies, plan.externals):
            for port, address in addresses.items():
                fields[str(address)].add(f"{{{port}:{node}}}")
                fields[str(address.port)].add(f"{{{port}.port:{node}}}")
    unique = {text: meanings.pop() for text, meanings in fields.items() if len(meanings) == 1}  # A fixed port stays.
    return tuple(ADDRESS_OR_PORT.sub(lambda found: unique.get(found[0], found[0]), word) for word in words)


def _current_roles(cluster: Cluster) -> UserCommand:
    has_one_leader = cluster.backend.supports("leader") and cluster.backend.supports("one_leader")
    statuses = {node: cluster.status(node) for node in cluster.nodes if has_one_leader and cluster.is_running(node)}
    responding = [status for status in statuses.values() if status]
    leader = elected_leader(responding)
    followers = []
    if leader:
        followers = [status.name for status in responding if status.leader == leader and status.name != leader]
    return UserCommand(
        at_s=cluster.now_s,
        since_s=cluster.now_s,
        leader=leader,
        claimants=tuple(node for node, status in statuses.items() if status is None or status.role == "Leader"),
        followers=tuple(followers),
        has_converged=leader is not None and have_converged(statuses),
    )
