"""The `@fault_round` decorator."""

import inspect
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import chain, product
from types import ModuleType
from typing import Any, TypeVar, overload

from bench.cluster.cluster import Cluster
from bench.cluster.round_engine.context import RoundContext
from bench.cluster.round_engine.modifiers import Place
from bench.core.body import ClusterSize
from bench.core.capabilities import STOPS
from bench.core.timeline import FaultArmed, FaultBegan
from bench.workloads import check_needs
from faults.arguments import convert, converts_arguments
from faults.errors import UserError

T = TypeVar("T")
Body = TypeVar("Body", bound=Callable[..., None])

ROUNDS_ATTRIBUTE = "rounds"
LAZY_KINDS = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)


class Round:
    """One variant of a `@fault_round` scenario, such as ``full_disk[leader]``. `arguments` has its parameter values."""

    def __init__(
        self,
        function: Callable[..., None],
        arguments: Mapping[str, Any],
        needs: Sequence[str] | Callable[..., Sequence[str]],
        sources: str | Callable[..., str],
        weight: int | Callable[..., int],
        nodes: int,
        place: Place,
        needs_writes: bool,
    ) -> None:
        self._function = partial(function, **arguments)
        self.family = function.__name__
        """The function's name, which all of its variants share."""
        labels = [str(getattr(value, "__name__", value)) for value in arguments.values()]
        self.name = f"{self.family}[{'-'.join(labels)}]" if arguments else self.family
        self.config_names: tuple[str, ...] = (self.name, self.family)
        """The names by which `unsupported` in a system config rules the round out."""
        self.declared_needs = convert(_value_for(needs, arguments), Sequence[str], "needs", self.family)
        check_needs(self.family, self.declared_needs)
        self.needs: tuple[str, ...] = self.declared_needs
        if place != "last" and set(STOPS).intersection(self.needs):
            self.needs += ("restart",)  # The next round needs the nodes that this one has stopped.
        if needs_writes:
            self.needs += ("workload",)
        self.description = _description_of(function)
        self.minimum: int = convert(nodes, ClusterSize, "nodes", self.family)
        """The smallest supported cluster size."""
        self.sources: str = _value_for(sources, arguments)
        self.weight: int = _value_for(weight, arguments)
        self.place = place

    def describe(self, point: str) -> str:
        """Return what a run of the round does, given its `PlannedRound.point`."""
        return self.description

    def run(self, cluster: Cluster, context: RoundContext) -> None:
        if "context" in inspect.signature(self._function).parameters:
            self._function(cluster, context=context)
            return
        # A plain test declares no precondition, so require that it completes and that all its faults hit.
        first_record = len(cluster.timeline)
        self._function(cluster)
        records = cluster.timeline[first_record:]
        context.needs.update(record.fault.kind for record in records if isinstance(record, FaultBegan | FaultArmed))
        context.observe("its waits and assertions succeed")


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
    """Declare a function of a `Cluster` as a round, which `explore --rounds FILE` runs under load among the others.

    The function is not changed, so a pytest test stays one. Pytest ignores the arguments below, and cannot run a
    function that takes `context` or the names in `each`:

        @fault_round
        def test_a_write_survives_a_partition(cluster):
            cluster.put("price", "10")
            old = cluster.wait_for_leader()
            with cluster.network.isolated(old):
                cluster.put("price", "12", among=cluster.others(old))

    Such a round meets its precondition if it completes and each kind of fault that it injects has hit. A function with
    a parameter `context` also gets a `RoundContext`, and reports its precondition with `observe`. A wait that times
    out only ends the round, whereas a failed assertion makes the run FAILED.

    Args:
        needs: Its kinds of faults, which must hit, and other capabilities. Without them a search leaves it out.
        sources: The public bugs that it is modelled on, for the summary.
        weight: Its relative frequency in a search. At 0 it runs only on request.
        nodes: The smallest cluster on which it makes sense.
        place: "first" if it needs nodes that have never restarted, "last" if it may harm the cluster for good.
            With "start", no node has run yet, and the round calls `Cluster.start`.
        each: Values by the name of a parameter. Each combination is one round, and `needs`, `sources` and `weight` may
            be functions of these parameters.
        needs_writes: False if it also makes sense in a cluster without data, where no load runs.

    Raises:
        UserError: The function has another parameter, or a capability is unknown. Or it has no docstring, which only a
            name that begins with ``test_`` can replace.
    """

    def declare(function: Body) -> Body:
        parameters = each or {}
        _check_declarable(function, parameters)
        combinations = (dict(zip(parameters, values, strict=True)) for values in product(*parameters.values()))
        vars(function)[ROUNDS_ATTRIBUTE] = tuple(
            Round(function, arguments, needs, sources, weight, nodes, place, needs_writes) for arguments in combinations
        )
        return function

    return declare(function) if function else declare


def gather(module: ModuleType) -> dict[str, Round]:
    """Return the rounds that a module defines (not imports), by name. Raises UserError for duplicate names."""
    functions = [value for value in vars(module).values() if inspect.isfunction(value)]
    own = dict.fromkeys(function for function in functions if function.__module__ == module.__name__)
    rounds: dict[str, Round] = {}
    for variant in chain.from_iterable(map(_variants_of, own)):
        if variant.name in rounds:
            raise UserError(f"two rounds are called {variant.name}; rename one of them")
        rounds[variant.name] = variant
    return rounds


def _variants_of(function: object) -> tuple[Round, ...]:
    return getattr(function, ROUNDS_ATTRIBUTE, ())


def _check_declarable(function: Callable[..., None], each: Collection[str]) -> None:
    """Raise UserError unless `function` is a plain function with a unique name and the parameters of a round."""
    if any(is_lazy(function) for is_lazy in LAZY_KINDS):
        problem = "a call of an async function or a generator runs none of its body"
        raise UserError(f"cannot declare {function.__name__}: {problem}; use a plain `def`, with asyncio.run in it")
    if _variants_of(function.__globals__.get(function.__name__)) or _variants_of(function):
        raise UserError(f"two rounds are called {function.__name__}; rename one of them")
    parameters = list(inspect.signature(function).parameters.values())
    required = [parameter.name for parameter in parameters[1:] if parameter.default is parameter.empty]
    unknown = [name for name in required if name != "context" and name not in each]
    if unknown or not parameters:
        problem = f"no value is provided for {', '.join(unknown)}" if unknown else "it takes no cluster"
        advice = "let it take the cluster first, and then only `context` and the names in `each`"
        raise UserError(f"{function.__name__} cannot be a round: {problem}; {advice}")


def _value_for(option: T | Callable[..., T], arguments: Mapping[str, Any]) -> T:
    """Return ``option(**arguments)`` if this option of `@fault_round` is a function, or else the option itself."""
    return option(**arguments) if callable(option) else option


def _description_of(function: Callable[..., None]) -> str:
    name = function.__name__
    if summary := inspect.cleandoc(function.__doc__ or "").strip().partition("\n")[0]:
        return summary
    if name.startswith("test_"):
        return name.removeprefix("test_").replace("_", " ")
    raise UserError(f"{name} has no docstring; add one that states the property under test")
