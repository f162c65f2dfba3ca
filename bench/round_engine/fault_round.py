"""The `@fault_round` decorator."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, overload

from bench.checkers.fault_coverage import some_fault_hit
from bench.cluster.cluster import Cluster
from bench.cluster.scenario import SCENARIOS_ATTRIBUTE, Body, Scenario, scenario, scenarios_of, value_for
from bench.core.capabilities import STOPS
from bench.core.case import NodeSettings, Settings
from bench.core.timeline import FaultArmed, FaultBegan
from bench.round_engine.circumstances import Place
from bench.round_engine.context import RoundContext
from bench.round_engine.runner import RoundFunction, play_alone
from faults.arguments import converts_arguments
from faults.errors import UserError

SETTINGS = Settings(
    client_timeout_s=2.0, node=NodeSettings(snapshot_threshold=100, trailing_logs=20, snapshot_interval_s=0.3)
)
"""The settings of a round that `run` plays alone. Compactions come soon, and clients give up soon."""


@dataclass(frozen=True, kw_only=True)
class Round(Scenario):
    """A declared round. As a scenario, it starts a cluster that plays no other round."""

    function: RoundFunction
    sources: str
    weight: int
    place: Place


@overload
def fault_round(function: Body) -> Body: ...
@overload
def fault_round(
    *,
    needs: Sequence[str] | Callable[..., Sequence[str]] = (),
    sources: str | Callable[..., str] = "",
    weight: int | Callable[..., int] = 1,
    nodes: int = 3,
    place: Place = "any",
    each: Mapping[str, Sequence[Any]] | None = None,
    needs_writes: bool = True,
) -> Callable[[Body], Body]: ...
@converts_arguments
def fault_round(
    function: Callable[..., None] | None = None,
    *,
    needs: Sequence[str] | Callable[..., Sequence[str]] = (),
    sources: str | Callable[..., str] = "",
    weight: int | Callable[..., int] = 1,
    nodes: int = 3,
    place: Place = "any",
    each: Mapping[str, Sequence[Any]] | None = None,
    needs_writes: bool = True,
) -> Any:
    """Declare a function of a `Cluster` as a round, which `explore --rounds FILE` plays under load among the others.

    The function is not changed, so a pytest test stays one. Pytest ignores the arguments below, and cannot run a
    function that takes `context` or the names in `each`:

        @fault_round
        def test_a_write_survives_a_partition(cluster):
            cluster.put("price", "10")
            old = cluster.wait_for_leader()
            with cluster.network.isolated(old):
                cluster.put("price", "12", among=cluster.others(old))

    Such a round reaches its state if it completes and each kind of fault that it injects has hit. A function with a
    parameter `context` also gets a `RoundContext`, and states with `observe` how its state shows. A wait that times
    out only ends the round, whereas a failed assertion makes the run FAILED.

    Args:
        needs: Its kinds of faults, which must hit, and other capabilities. Without them a search leaves it out.
        sources: The public bugs that it is modelled on, for the summary.
        weight: Its share of a search. At 0 it plays only on request.
        nodes: The smallest cluster on which it makes sense.
        place: "first" if it needs nodes that have never restarted, "last" if it may harm the cluster for good.
        each: Values by the name of a parameter. Each combination is one round, and `needs`, `sources` and `weight` may
            be functions of these parameters.
        needs_writes: False if it also makes sense in a cluster without data, where no load runs.

    Raises:
        UserError: The function has another parameter, or a capability is unknown. Or it has no docstring, which only a
            name that begins with ``test_`` can replace.
    """

    def mark(function: Body) -> Body:
        _check_parameters(function, each or {})
        declare = scenario(
            nodes=max(3, nodes), minimum=nodes, needs=needs, each=each, checks=[some_fault_hit], settings=SETTINGS
        )
        variants = scenarios_of(declare(function))
        rounds = (_as_round(variant, sources, weight, place, needs_writes=needs_writes) for variant in variants)
        vars(function)[SCENARIOS_ATTRIBUTE] = tuple(rounds)
        return function

    return mark(function) if function else mark


def _check_parameters(function: Callable[..., None], each: Mapping[str, object]) -> None:
    """Raise UserError for a parameter that no round is given, such as another fixture of a pytest test."""
    parameters = list(inspect.signature(function).parameters.values())
    required = [parameter.name for parameter in parameters[1:] if parameter.default is parameter.empty]
    unknown = [name for name in required if name != "context" and name not in each]
    if unknown or not parameters:
        problem = f"nothing gives it {', '.join(unknown)}" if unknown else "it takes no cluster"
        advice = "let it take the cluster first, and then only `context` and the names in `each`"
        raise UserError(f"{function.__name__} cannot be a round: {problem}; {advice}")


def _as_round(
    variant: Scenario,
    sources: str | Callable[..., str],
    weight: int | Callable[..., int],
    place: Place,
    *,
    needs_writes: bool,
) -> Round:
    assert isinstance(variant.play, partial)
    arguments = variant.play.keywords
    function = RoundFunction(partial(_call, variant.play), variant.needs)
    needs = list(variant.needs)
    if place != "last" and set(STOPS).intersection(needs):
        needs.append("restart")  # The next round needs the nodes that this one has stopped.
    if needs_writes:
        needs.append("workload")
    fields = vars(variant) | {"needs": tuple(needs), "play": partial(play_alone, variant.name, function)}
    return Round(
        **fields,
        function=function,
        sources=value_for(sources, arguments),
        weight=value_for(weight, arguments),
        place=place,
    )


def _call(body: Callable[..., None], cluster: Cluster, context: RoundContext) -> None:
    if "context" in inspect.signature(body).parameters:
        body(cluster, context=context)
        return
    # The body of a test cannot say what it is about. So all its faults must hit, and its waits are its observation.
    first_record = len(cluster.timeline)
    body(cluster)
    faults = [record.fault for record in cluster.timeline[first_record:] if isinstance(record, FaultBegan | FaultArmed)]
    context.needs.update(fault.kind for fault in faults)
    context.observe("its waits and assertions succeed")
