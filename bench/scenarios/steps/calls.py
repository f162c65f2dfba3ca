"""Translation of steps into public API calls. `run_steps` makes these calls, and `codegen` prints them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from operator import attrgetter
from typing import Any, assert_never

from bench.cluster.backend.injector import Resolve
from bench.cluster.cluster import Cluster
from bench.core import steps
from bench.core.history import as_declared
from bench.core.steps import Step
from bench.core.workload import Rate
from bench.workloads import request_types
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Put, SetAll, WriteRequest
from faults.errors import UserError
from faults.kinds import FAULT_CLASSES, AnyFault, Cut, Kill, Pause, PowerLoss, Shutdown
from faults.links import Mode

RETRIED = {"join": "add_member", "leave": "remove_member", "transfer": "transfer_leadership"}
"""The `Cluster` methods that retry an admin request until it takes effect."""


@dataclass(frozen=True)
class MethodCall:
    """A method call as data, such as ``cluster.network.cut(...)``, which can be run or written as source code.

    An argument that is itself a `MethodCall` stands for a lambda that makes that call.
    """

    method: str
    arguments: tuple[object, ...]
    keywords: Mapping[str, object]
    on: "str | MethodCall" = "cluster"
    """The object that has the method: a variable, or the result of another call."""
    variable: str = ""
    """The variable that gets the result."""

    def then(self, method: str, /, *arguments: object, **keywords: object) -> "MethodCall":
        """Return a chained call: `method`, called on the result of this call."""
        return replace(_call(method, *arguments, **keywords), on=self)


def _call(method: str, /, *arguments: object, **keywords: object) -> MethodCall:
    """Return ``cluster.method(...)`` as data, without the keywords that are None."""
    return MethodCall(method, arguments, {name: value for name, value in keywords.items() if value is not None})


def run_steps(cluster: Cluster, all_steps: Iterable[Step]) -> None:
    """Replay recorded steps. Raises WaitTimeoutError if a wait times out, and UserError if a step spawns a program."""
    objects: dict[str, object] = {"cluster": cluster}
    nodes: dict[str, str] = {}
    for step in all_steps:
        if isinstance(step, steps.Spawn):  # Stored steps are untrusted input.
            advice = "a replay never runs programs from a case file; generate a test with `show --as-test`"
            raise UserError(f"refusing to start the application {step.name}: {advice}")
        call = call_of(step, lambda alias: nodes.get(alias, alias))
        result = _execute(call, objects)
        if call.variable and isinstance(result, str):
            nodes[call.variable] = result
        elif call.variable:
            objects[call.variable] = result


def _execute(call: MethodCall, objects: Mapping[str, object]) -> Any:
    if isinstance(call.on, MethodCall):
        owner = _execute(call.on, objects)
    elif call.on in objects:
        owner = objects[call.on]
    else:
        raise UserError(f"cannot {call.method} the {call.on}: no earlier step has started it; remove this step")
    arguments = [
        partial(_execute, value, objects) if isinstance(value, MethodCall) else value for value in call.arguments
    ]
    return attrgetter(call.method)(owner)(*arguments, **call.keywords)


def call_of(step: Step, resolve: Resolve) -> MethodCall:
    """Return the call that performs a step. `resolve` gives the argument for a node's alias or name."""
    match step:
        case steps.Inject(fault):
            return _injection(fault, resolve)
        case steps.Heal():
            return _healing(step, resolve)
        case steps.Restart(nodes, wipe, older, without):
            names = _resolved(nodes, resolve)
            return _call("restart", names, wipe=wipe or None, older=older or None, without=without or None)
        case steps.SetVersion(node, system):
            return _call("set_version", resolve(node), system)
        case steps.CopyDisk(node):
            return _call("copy_disk", resolve(node))
        case steps.Send():
            return _request(step, resolve(step.node))
        case steps.Administer(_, request, True) if request.function in RETRIED and request.arguments[0]:
            return _call(RETRIED[request.function], resolve(request.arguments[0]))
        case steps.Administer(node, request):
            arguments = map(resolve, filter(None, request.arguments))
            return _call("client", resolve(node)).then(request.function, *arguments)
        case steps.Spawn(name, command, folder, waits):
            spawn = _call("spawn", name, command, folder=None if folder == "." else folder)
            return spawn.then("wait_for_exit") if waits else spawn
        case steps.StartClients(workload, clients, rate_per_s):
            start = _call("start_clients", workload, clients=clients, rate=Rate(rate_per_s=rate_per_s))
            return replace(start, variable="load")
        case steps.StopClients():
            return replace(_call("stop"), on="load")
        case steps.AwaitLeader(part, other_than, for_s):
            limit = {} if for_s is None else {"may_stay": True, "timeout_s": for_s}
            wait = _call("wait_for_leader", other_than=other_than and resolve(other_than), **limit)
            return replace(wait, variable=part)
        case steps.PickFollower(part, taken):
            return replace(_call("others", *map(resolve, taken)).then("__getitem__", 0), variable=part)
        case steps.AwaitStepDown(node):
            return _call("wait_until_deposed", resolve(node))
        case steps.AwaitCatchUp(node):
            return _call("wait_until", _call("caught_up", resolve(node)), f"{node} has caught up")
        case steps.AwaitConvergence():
            return _call("wait_until_converged")
        case steps.AwaitDeadline():
            return _call("wait_past_deadline")
        case steps.Wait(seconds, writes=writes) if writes:
            return _call("wait_under_load", seconds, writes=writes)
        case steps.Wait(seconds):
            return _call("wait", seconds)
    assert_never(step)


def _resolved(nodes: str | tuple[str, ...], resolve: Resolve) -> str | list[str]:
    if isinstance(nodes, str):
        return resolve(nodes)
    return resolve(nodes[0]) if len(nodes) == 1 else list(map(resolve, nodes))


def _injection(fault: AnyFault, resolve: Resolve) -> MethodCall:
    """Return the call that begins the fault: a shortcut such as `kill` if there is one, or else `begin`."""
    match fault:
        case Kill(during_fsync=False, on=None) | Shutdown(upgrade=False, on=None) | PowerLoss(on=None) | Pause(on=None):
            return _call(fault.kind, _resolved(tuple(fault.named()), resolve))
        case Cut(targets=(), both_ways=True, on=None):
            options = {"mode": None if fault.mode is Mode.BLACKHOLE else fault.mode, "port": fault.port or None}
            if fault.links:
                return _call("network.cut", fault.renamed(resolve).links, **options)
            return _call("network.isolate", _resolved(fault.sources, resolve), **options)
    return _call("begin", fault.renamed(resolve))


def _healing(step: steps.Heal, resolve: Resolve) -> MethodCall:
    only = FAULT_CLASSES[step.only] if step.only else None
    if step.links:
        return _call("network.heal", links=tuple(link.renamed(resolve) for link in step.links), only=only)
    if step.node is None:
        return _call("heal", only=only)
    if only is Pause:
        return _call("resume", resolve(step.node))
    return _call("heal", resolve(step.node), only=only)


def _request(step: steps.Send, node: str) -> MethodCall:
    request = as_declared(step.request, request_types())
    client = _call("client", node)
    expected = _expected_indexes(request, was_served=step.was_served) if isinstance(request, WriteRequest) else None
    match request, step.how:
        case Put(key, value), "until a leader serves it":
            return _call("put", key, value)
        case Get(key), "until a leader serves it":
            return _call("read_newest", key)
        case Cas(key, value, index), _:
            return client.then("cas", key, value, index) if expected else client.then("put", key, value)
        case SetAll(items), _:
            return client.then("set_all", {item.key: item.value for item in items}, expected=expected)
        case DeleteAll(), _:
            return client.then("delete_all", request.objects, expected=expected)
        case GetAll(keys), _:
            return client.then("get_all", keys)
        case _, "in the background":
            return _call("send", node, request)
        case Put(key, value), _:
            return client.then("put", key, value)
        case Delete(key), _ if not expected:
            return client.then("delete", key)
        case Get(key, Freshness.STALE), _:
            return client.then("get", key)
        case Get(key, Freshness.LINEARIZABLE), _:
            return client.then("get", key, consistent=True)
    return client.then("call", request)


def _expected_indexes(write: WriteRequest, *, was_served: bool) -> dict[str, int] | None:
    """Return the modify index that a conditional write expects for each key, or None to write unconditionally.

    If the write succeeded (`was_served`), a condition with nonzero indexes is dropped: they differ in the next run.
    """
    expected = {item.key: item.expected_index for item in write.items if item.expected_index is not None}
    if was_served and any(expected.values()):
        return None
    return expected or None
