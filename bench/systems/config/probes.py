"""Readiness checks of a new cluster, such as a test write. Each makes one attempt, and returns the problem or "".

Without them, a mistake in the system config would look like an outage or a loss of data.
"""

import contextlib
import re
from base64 import b64encode
from collections.abc import Callable, Mapping
from functools import partial

from bench.core.analysis import views
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.status import NodeStatus, leader_among, view_of
from bench.core.timeline import ViewsPolled
from bench.core.workload import Workload
from bench.systems.config.definition import Definition
from bench.systems.config.functions import CallError
from bench.systems.config.http import ConfiguredConnection, wrong_path
from bench.systems.config.node import ConfiguredNode
from bench.systems.config.schema import GetRequest
from faults.errors import UserError
from faults.unpatched import time

PROBE_NAME = "bench-ready"
"""The key that the first write to a new cluster sets to `PROBE_TEXT`."""
PROBE_TEXT = "yes"

Nodes = Mapping[str, ConfiguredNode]
Statuses = Mapping[str, NodeStatus | None]


def why_action_fails(definition: Definition, nodes: Nodes, name: str, node: str, timeout_s: float) -> str | None:
    action = definition.actions[name]
    client = definition.client
    try:
        result = nodes[node].perform(action, timeout_s)
    except CallError as error:
        return definition.at_action(name, f"{error} (on {node})")
    if name == "ready" and client and action.client and not result:
        return f"{client.locate(action.client)}: {action.client} returned {result!r} (on {node})"
    return None


def why_started_action_is_pending(definition: Definition, node: ConfiguredNode) -> str | None:
    problem = node.started_action_error
    return definition.at_action("started", f"{problem} (on {node.name})") if problem else None


def why_no_connection(node: str, connection: ConfiguredConnection) -> str | None:
    assert connection.functions is not None
    with contextlib.closing(connection):
        try:
            connection.functions.open()
        except CallError as error:
            return f"{error} (on {node})"
    return None


def why_no_service(
    definition: Definition, connections: Mapping[str, ConfiguredConnection], workload: Workload, sent: list[Operation]
) -> str | None:
    """Send test requests to one node after another, and add them to `sent`.

    Return None as soon as one node serves them, or else all errors.
    """

    def call(node: str, request: Request) -> Response:
        invoked_s = time.monotonic()
        response = connections[node].call(request)
        sent.append(Operation(0, node, request, response, invoked_s, time.monotonic()))
        if workload.write and workload.read:
            _check_paths(definition, request.function, response, connections[node].last_body)
        return response

    reasons = []
    for node, connection in connections.items():
        with contextlib.closing(connection):
            reason = _why_not_served(definition, partial(call, node), workload)
        if not reason:
            return None
        reasons.append(reason)
    return "; ".join(dict.fromkeys(reasons))


def _why_not_served(definition: Definition, call: Callable[[Request], Response], workload: Workload) -> str | None:
    """Test a node by writing a value and reading it back, or else with reads alone. Return the error or None.

    These requests are not in the history, so they must not affect any check.
    """
    if workload.write is None or workload.read is None:
        return _why_reads_fail(definition, call, workload)
    write = workload.write(PROBE_NAME, PROBE_TEXT)
    read = workload.read(PROBE_NAME)
    for request in (write, read):
        response = call(request)
        if response.outcome is not Outcome.OK:
            return definition.at_action(request.function, response.reason or response.outcome)
    if response.result == PROBE_TEXT:
        return None
    problem = f"{read.function} returned {response.result!r:.80} after a {write.function} of {PROBE_TEXT!r}"
    return definition.at_action(read.function, problem)


def _why_reads_fail(definition: Definition, call: Callable[[Request], Response], workload: Workload) -> str | None:
    """Test a node without writing, by sending the reads that end a run. Return the first error, or None."""
    for request in workload.unread(Evidence((), {}, ()), (), 0.0):
        response = call(request)
        if response.outcome is not Outcome.OK:
            return definition.at_action(request.function, response.reason or response.outcome)
    return None


def _check_paths(definition: Definition, function: str, response: Response, body: bytes) -> None:
    """Raise UserError if a JSON path in the config fails to find the key's version or the test value in `body`."""
    template = definition.config.http_requests.get(function)
    if isinstance(template, GetRequest) and response.result != PROBE_TEXT:
        written = PROBE_TEXT.encode()
        if re.search(rb"\b(%s|%s)\b" % (written, b64encode(written)), body):
            raise definition.error_at(function, wrong_path(f"value {PROBE_TEXT!r}", template.value, body))
    elif template and template.index and response.outcome is Outcome.OK and response.modify_index is None:
        raise definition.error_at(function, wrong_path("index", template.index, body))


def why_no_leader(definition: Definition, statuses: Statuses, nodes: Nodes, has_written: bool) -> str | None:
    action = "status" if "status" in definition.actions else "leader"
    without_clients = definition.without_clients
    path_errors = [nodes[node].wrong_path for node in statuses if node not in without_clients]
    # After an acknowledged write there is a leader, so a path that matches on no node is wrong.
    if has_written and all(path_errors) and path_errors[0]:
        raise definition.error_at(*path_errors[0])
    leaders = [node for node, status in statuses.items() if status and status.role == "Leader"]
    if len(leaders) > 1 and definition.why_unsupported("terms"):
        problem = f"{', '.join(leaders)} all lead before any fault; if the system is sharded, let `leader` take a key"
        return definition.at_action(action, problem)
    if all(statuses.values()) and leader_among(statuses.values()):
        return None
    reported_leaders = {status.leader for status in statuses.values() if status}
    if named := reported_leaders & set(without_clients):
        problem = f"`leader` names {named.pop()}, to which no client connects; remove it, and aim faults at the role"
        raise UserError(definition.at_action(action, problem))
    # Prefer a node whose query failed, and then one that is queried at all.
    node = min(statuses, key=lambda node: (statuses[node] is not None, node in without_clients))
    return definition.at_action(action, f"{nodes[node].last_query} (on {node})")


def why_not_listed(definition: Definition, statuses: Statuses, nodes: Nodes) -> str | None:
    action = "members" if "members" in definition.actions else "status"
    member_lists = definition.guarantees.get("member_lists", "all")
    reported = []
    for node, status in statuses.items():
        if status is None:
            return definition.at_action(action, f"{nodes[node].last_query} (on {node})")
        reported.append(view_of(status, has_leader=False, member_lists=member_lists))
    found = next(views.of_members(ViewsPolled(0, 0, tuple(reported)), list(statuses)), None)
    if found is None:
        return None
    node = found.nodes[-1]
    return definition.at_action(action, f"{found.sentence}; on {node}, {nodes[node].last_members}")
