"""Every argument of the public API is converted or refused. The cases are generated from the signatures."""

import inspect
import typing
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from enum import Enum
from types import UnionType
from typing import Annotated, Any, Literal

import msgspec
import pytest

from bench import api
from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.backend.protocol import ClientGroup
from bench.cluster.client import Client
from bench.cluster.network import Network
from bench.cluster.round_engine.load import Load
from bench.core.operations import Request
from bench.workloads.key_value.generators import distinct_writes
from bench.workloads.key_value.requests import Item
from faults.errors import UserError
from faults.kinds import NodeFault
from tests.plans import plan

WITH_METHODS = (api.Cluster, Network, Client, api.RoundContext, Load)
NOT_CONSTRUCTED = (
    api.DidNotStartError,
    api.Evidence,
    api.LinkProxy,
    api.NoSuchNodeError,
    api.NodeStatus,
    api.Operation,
    api.Request,
    api.UnsupportedError,
    api.UserError,
    api.Sides,
    api.FileSyscall,
    api.WaitTimeoutError,
    *(kind for kind in vars(api).values() if isinstance(kind, type) and issubclass(kind, api.Record)),
)
"""The bench returns or raises these, or they serve only in annotations."""
PARTS = (api.FailureSignature, api.Link, api.Rate, Item)
"""These are converted by the call that receives them."""
EXAMPLES_BY_NAME = {"links": (api.Link("n1", "n2"),), "sources": ("n1",), "call": "sync"}
NODE_PARAMETERS = ("node", "nodes", "among", "other_than", "to", "leader", "groups")


def public_callables() -> Iterator[tuple[str, Any]]:
    for name in api.__all__:
        member = getattr(api, name)
        is_check = inspect.isfunction(member) and "evidence" in inspect.signature(member).parameters
        is_class = isinstance(member, type) and not issubclass(member, Enum)
        if (inspect.isfunction(member) and not is_check) or (
            is_class and member not in (*WITH_METHODS, *NOT_CONSTRUCTED, *PARTS)
        ):
            yield name, member
    for owner in (*WITH_METHODS, api.cuts):
        for name, function in inspect.getmembers(owner, inspect.isfunction):
            if not name.startswith("_") and function.__module__ != "faults.arguments":
                yield f"{owner.__name__}.{name}", function


CALLABLES = dict(public_callables())
PARAMETERS = {
    f"{name}:{parameter}": annotation
    for name, function in CALLABLES.items()
    for parameter, annotation in typing.get_type_hints(function).items()
    if parameter in inspect.signature(function).parameters and annotation not in (Any, tuple[Any, ...])
}


def example(annotation: Any, cluster: api.Cluster) -> Any:
    """Return a value that has exactly the annotated type."""
    kind = typing.get_origin(annotation) or annotation
    parts = typing.get_args(annotation)
    if kind in (Annotated, UnionType, typing.Union):
        return example(parts[0], cluster)
    if isinstance(kind, typing.TypeVar):
        return example(kind.__constraints__[0], cluster)
    if kind in (Literal, type):
        return parts[0]
    if kind in (tuple, Sequence, Collection, Iterable):
        return (example(parts[0], cluster),)
    if issubclass(kind, Enum):
        return list(kind)[-1]
    if kind is ClientGroup:
        return cluster.start_clients()
    if issubclass(kind, NodeFault):
        return kind("n2")
    if issubclass(kind, tuple):
        return kind(*(example(field, cluster) for field in typing.get_type_hints(kind).values()))
    return {
        Any: 1,
        int: 1,
        float: 1.0,
        bool: True,
        str: "n2",
        Mapping: {},
        Callable: print,
        api.Cluster: cluster,
        Item: Item("x", "1"),
        Request: api.Put("x", "1"),
        Generator: distinct_writes(0, 0),
    }.get(kind)


def call(case: str, value: object, cluster: api.Cluster) -> object:
    """Call the function of `case` with this value for its parameter, and examples for the required others."""
    name, tested = case.split(":")
    function = CALLABLES[name]
    annotations = typing.get_type_hints(function)
    owners = {"Cluster": cluster, "Network": cluster.network, "Client": cluster.client("n1")}
    positional: list[object] = []
    named: dict[str, object] = {}
    for parameter in inspect.signature(function).parameters.values():
        if parameter.name == tested:
            argument = value
        elif parameter.name == "self":
            argument = owners.get(name.partition(".")[0])
        elif parameter.default is not parameter.empty or parameter.kind is parameter.VAR_KEYWORD:
            continue
        elif parameter.name in EXAMPLES_BY_NAME:
            argument = EXAMPLES_BY_NAME[parameter.name]
        else:
            argument = example(annotations[parameter.name], cluster)
        if parameter.default is parameter.empty and parameter.kind < parameter.KEYWORD_ONLY:
            positional.append(argument)
        else:
            named[parameter.name] = argument
    if "groups" in annotations:
        positional.append(["n1"])
    if "both_ways" in annotations and tested not in ("sources", "targets", "links"):
        named["sources"] = ["n1"]
    if name == "Cluster.clock_offset":
        named["hours"] = 1
    result = function(*positional, **named)
    if isinstance(result, AbstractContextManager):
        with result:
            cluster.wait(0.5)
        return None
    return result


def effect(case: str, value: object) -> str:
    """Return the result, error and records of the call on a new cluster. `repr` distinguishes a word from an enum."""
    with SimulatedCluster(plan(3)) as cluster:
        try:
            result = call(case, value, cluster)
        except ValueError as error:
            result = error
        is_data = isinstance(result, msgspec.Struct | api.CheckResult | Collection | ValueError)
        return repr((result if is_data else None, cluster.timeline, list(cluster.history)))


def other_spellings(value: object) -> list[object]:
    """Return what a user may write in place of a value."""
    if isinstance(value, Enum):
        return [value.value]
    if type(value) is int:
        return [float(value)]
    if type(value) is tuple:
        (item,) = value
        plain_items = [[list(item)], tuple(item)] if isinstance(item, tuple) else []
        return [[item], iter(value), item, *plain_items]
    return []


def exact_value(case: str) -> object:
    if case.endswith(":links"):
        return EXAMPLES_BY_NAME["links"]
    return example(PARAMETERS[case], SimulatedCluster(plan(3)))


ON_A_CLUSTER = [case for case in PARAMETERS if not case.startswith(("RoundContext.", "Load."))]


@pytest.mark.parametrize("case", PARAMETERS)
def test_a_value_of_another_type_is_refused_by_name(case: str) -> None:
    _, parameter = case.split(":")
    with pytest.raises(UserError, match=f"invalid {parameter} for .*; expected"):
        call(case, object(), SimulatedCluster(plan(3)))


@pytest.mark.parametrize("case", [case for case in ON_A_CLUSTER if other_spellings(exact_value(case))])
def test_another_spelling_has_the_same_effect(case: str) -> None:
    value = exact_value(case)
    expected = effect(case, value)
    assert 'UserError("invalid' not in expected
    for spelling in other_spellings(value):
        assert effect(case, spelling) == expected


@pytest.mark.parametrize("case", [case for case in PARAMETERS if isinstance(exact_value(case), Enum)])
def test_a_misspelt_word_is_refused_with_the_right_ones(case: str) -> None:
    word = str(exact_value(case))
    with pytest.raises(UserError, match=f"expected one of .*'{word}'"):
        call(case, word[:-1], SimulatedCluster(plan(3)))


def takes_a_node(case: str) -> bool:
    name, parameter = case.split(":")
    first, *_ = inspect.signature(CALLABLES[name]).parameters
    return first in ("self", "cluster") and parameter in NODE_PARAMETERS


@pytest.mark.parametrize("case", [case for case in ON_A_CLUSTER if takes_a_node(case)])
def test_a_misspelt_node_is_refused(case: str) -> None:
    assert effect(case, "leeder").startswith(("(UnknownNodeError('there is no node leeder", "(UnsupportedError"))


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda cluster: cluster.supports("power_los"), "did you mean power_loss"),
        (lambda cluster: cluster.clock_offset("n1", hour=1), "did you mean hours"),
        (lambda cluster: cluster.restart("n1", wiped=True), "it takes nodes, wipe"),
        (lambda cluster: cluster.network.partitioned(["n1", "n2"]), "needs two groups"),
        (lambda cluster: cluster.start_clients(rate=api.Rate(rate_per_s=0)), "invalid rate"),
        (lambda cluster: cluster.client("n1").set_all({"x": 1}), "expected a string"),
    ],
)
def test_other_mistakes_are_refused(mistake: Callable[[api.Cluster], object], message: str) -> None:
    with pytest.raises(UserError, match=message):
        mistake(SimulatedCluster(plan(3)))
