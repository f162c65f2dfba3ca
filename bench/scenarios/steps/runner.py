"""The runner of a case's steps."""

from collections.abc import Iterable, Mapping
from functools import partial
from operator import attrgetter
from typing import Any

from bench.cluster.cluster import Cluster
from bench.core.steps import Spawn, Step
from bench.scenarios.steps.calls import MethodCall, call_of
from faults.errors import UserError


def run_steps(cluster: Cluster, all_steps: Iterable[Step]) -> None:
    """Run the steps. Raises WaitTimeoutError if a wait times out, and UserError for a step that spawns a program."""
    objects: dict[str, object] = {"cluster": cluster}
    nodes: dict[str, str] = {}
    for step in all_steps:
        if isinstance(step, Spawn):  # Stored steps are untrusted input.
            advice = "steps run no command; use `show --as-test`"
            raise UserError(f"refusing to start the application {step.name}: {advice}")
        call = call_of(step, lambda alias: nodes.get(alias, alias))
        result = _make(call, objects)
        if call.variable and isinstance(result, str):
            nodes[call.variable] = result
        elif call.variable:
            objects[call.variable] = result


def _make(call: MethodCall, objects: Mapping[str, object]) -> Any:
    if isinstance(call.on, MethodCall):
        owner = _make(call.on, objects)
    elif call.on in objects:
        owner = objects[call.on]
    else:
        raise UserError(f"cannot {call.method} the {call.on}: no earlier step has started it; remove this step")
    arguments = [partial(_make, value, objects) if isinstance(value, MethodCall) else value for value in call.arguments]
    return attrgetter(call.method)(owner)(*arguments, **call.keywords)
