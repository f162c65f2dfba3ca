"""The `@scenario` decorator and lookup of scenarios by name."""

import difflib
import fnmatch
import inspect
import itertools
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Annotated, Any, TypeVar

from msgspec import Meta

from bench import PROGRAM
from bench.core.body import ClusterSize
from bench.core.capabilities import CAPABILITIES
from bench.core.case import Settings
from bench.core.verdict import Check
from bench.workloads import FUNCTIONS
from faults.arguments import convert, convert_fields, converts_arguments
from faults.errors import UserError

T = TypeVar("T")
Body = TypeVar("Body", bound=Callable[..., None])

SCENARIOS_ATTRIBUTE = "scenarios"
ALL = "all"
LIMIT_S = 300.0
"""Default time limit, many times the duration of the longest built-in scenario."""
LAZY_KINDS = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)


@dataclass(frozen=True, kw_only=True)
class Requirements:
    """The cluster, checks and time that a scenario, a pytest test or a command requires. Raises UserError."""

    name: str
    nodes: ClusterSize
    spare: Annotated[int, Meta(ge=0)] = 0
    """Number of extra nodes that run outside the cluster until they join."""
    checks: tuple[Check, ...] = ()
    """Checks besides those of every run."""
    needs: tuple[str, ...] = ()
    """Required capabilities (`bench.core.capabilities`). The run is SKIPPED if one is missing."""
    settings: Settings = field(default_factory=Settings)
    """Node and client settings. By default, timeouts come from the profile."""
    limit_s: Annotated[float, Meta(gt=0)] = LIMIT_S
    """Wall-clock time limit, for simulated runs too."""
    file: Path | None = None
    """The user's file, or None for built-in code."""

    def __post_init__(self) -> None:
        convert_fields(self)
        known = (*CAPABILITIES, *FUNCTIONS)
        if unknown := [need for need in self.needs if need not in known]:
            raise UserError(f"{self.name}: unknown capability {', '.join(unknown)}; choose from {', '.join(known)}")


@dataclass(frozen=True, kw_only=True)
class Scenario(Requirements):
    """A function that `@scenario` has declared, with its requirements."""

    family: str
    """The function's name, which all of its parameter combinations share."""
    description: str
    play: Callable[..., None]
    """The function, with all arguments bound except the `Cluster`."""
    minimum: int = 1
    """The smallest supported cluster size."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if not 1 <= self.minimum <= self.nodes:
            raise UserError(f"{self.name}: 1 <= minimum <= nodes must hold")


@converts_arguments
def scenario(
    *,
    nodes: int | Callable[..., int],
    checks: Check | Sequence[Check] = (),
    minimum: int | None = None,
    spare: int = 0,
    needs: Sequence[str] | Callable[..., Sequence[str]] = (),
    settings: Settings | None = None,
    limit_s: float = LIMIT_S,
    each: Mapping[str, Sequence[Any]] | None = None,
) -> Callable[[Body], Body]:
    """Declare a function of a `Cluster` as a scenario, which `run FILE` plays on a new cluster and checks.

        @scenario(nodes=3)
        def write_survives_failover(cluster: Cluster) -> None:
            '''An acknowledged write survives the loss of the leader.'''
            cluster.put("x", "1")
            cluster.kill("leader")
            assert cluster.read_newest("x") == "1"

    The first line of the docstring states the property under test. A failed assertion or a wait that times out makes
    the run FAILED, and any other exception makes it UNKNOWN. The ending and all checks follow in either case.

    Args:
        nodes: The number of members, unless `--nodes` overrides it.
        checks: Functions from `Evidence` to a `Finding`, besides the checks of every run.
        minimum: The smallest `--nodes` that it accepts; by default `nodes`.
        spare: The number of further nodes, which run outside the cluster until they join.
        needs: Capabilities, such as "power_loss". The run is SKIPPED if one is missing.
        settings: Those of the nodes and clients. By default, the timeouts of elections come from the profile.
        limit_s: The limit in real seconds, for simulated runs too.
        each: Values by the name of a parameter. Each combination is one scenario, and `nodes` and `needs` may be
            functions of these parameters.

    Raises:
        UserError: The name is taken, a size is impossible, or a capability is unknown.
    """

    def declare(function: Callable[..., None], arguments: Mapping[str, Any]) -> Scenario:
        family = function.__name__
        size = value_for(nodes, arguments)
        labels = "-".join(map(_label, arguments.values()))
        return Scenario(
            name=f"{family}[{labels}]" if arguments else family,
            family=family,
            description=_description_of(function),
            play=partial(function, **arguments),
            nodes=size,
            minimum=size if minimum is None else minimum,
            spare=spare,
            checks=(checks,) if callable(checks) else tuple(checks),
            needs=convert(value_for(needs, arguments), Sequence[str], "needs", family),
            settings=settings or Settings(),
            limit_s=limit_s,
        )

    def mark(function: Body) -> Body:
        _check_declarable(function)
        parameters = each or {}
        combinations = itertools.product(*parameters.values())
        variants = [declare(function, dict(zip(parameters, values, strict=True))) for values in combinations]
        vars(function)[SCENARIOS_ATTRIBUTE] = tuple(by_name(variants).values())
        return function

    return mark


def _check_declarable(function: Callable[..., None]) -> None:
    """Raise UserError for an async function, a generator, or a name that a scenario of its module already has."""
    if any(is_lazy(function) for is_lazy in LAZY_KINDS):
        problem = "a call of an async function or a generator runs none of its body"
        raise UserError(f"cannot declare {function.__name__}: {problem}; use a plain `def`, with asyncio.run in it")
    if scenarios_of(function.__globals__.get(function.__name__)) or scenarios_of(function):
        raise UserError(f"two scenarios are called {function.__name__}; rename one of them")


def value_for(option: T | Callable[..., T], arguments: Mapping[str, Any]) -> T:
    """Return an option of a decorator for one variant. The option may be a function of the variant's `arguments`."""
    return option(**arguments) if callable(option) else option


def _description_of(function: Callable[..., None]) -> str:
    """Return the first line of the docstring, or the words of a pytest test's name. Raises UserError."""
    name = function.__name__
    if summary := inspect.cleandoc(function.__doc__ or "").strip().partition("\n")[0]:
        return summary
    if name.startswith("test_"):
        return name.removeprefix("test_").replace("_", " ")
    raise UserError(f"{name} has no docstring; add one that states the property under test")


def scenarios_of(function: object) -> tuple[Scenario, ...]:
    return getattr(function, SCENARIOS_ATTRIBUTE, ())


def gather(module: ModuleType) -> dict[str, Scenario]:
    """Return the scenarios that a module defines (not imports), in order. Raises UserError for duplicate names."""
    functions = [value for value in vars(module).values() if inspect.isfunction(value)]
    own = dict.fromkeys(function for function in functions if function.__module__ == module.__name__)
    return by_name(variant for function in own for variant in scenarios_of(function))


def by_name(scenarios: Iterable[Scenario]) -> dict[str, Scenario]:
    """Index scenarios by name. Raises UserError for duplicates."""
    named: dict[str, Scenario] = {}
    for scenario in scenarios:
        if scenario.name in named:
            raise UserError(f"two scenarios are called {scenario.name}")
        named[scenario.name] = scenario
    return named


@converts_arguments
def find(
    name: str, among: Mapping[str, Scenario], listing: str = f"{PROGRAM} list", kind: str = "scenario"
) -> list[Scenario]:
    """Return the scenarios selected by a scenario name, a family name, `all` or a glob, tried in that order.

    If none matches, raises a UserError that suggests the command `listing`.
    """
    named = [scenario for scenario in among.values() if name in (scenario.name, scenario.family)]
    if named:
        return named
    matching = [scenario for scenario in among.values() if name == ALL or _matches_glob(scenario, name)]
    if matching:
        return matching
    known = {*among, *(scenario.family for scenario in among.values())}
    similar = difflib.get_close_matches(name, known, n=3)
    hint = f"; did you mean {', '.join(similar)}?" if similar else "."
    raise UserError(f"there is no {kind} {name!r}{hint} See: {listing}")


def _matches_glob(scenario: Scenario, pattern: str) -> bool:
    """Match a glob in which brackets are literal, since scenario names contain them."""
    literal = pattern.replace("[", "[[]")
    return any(fnmatch.fnmatchcase(name, literal) for name in (scenario.name, scenario.family))


def _label(value: object) -> str:
    return str(getattr(value, "__name__", value))
