"""Declaring and selecting rounds."""

from __future__ import annotations

from types import ModuleType
from typing import Any

import pytest

from bench.api import Cluster, fault_round
from bench.cluster.round_engine.fault_round import gather
from bench.core.capabilities import CAPABILITIES
from bench.scenarios.rounds import ROUNDS, Round
from bench.search.selection import find_rounds
from faults.errors import UserError

HEADING = "from bench.api import fault_round\n"
FIRST = "@fault_round(nodes=3)\ndef first(cluster):\n    '''It is there.'''\n"
SECOND = FIRST.replace("first", "second")


def module_of(*parts: str) -> ModuleType:
    module = ModuleType("somebody's")
    exec(HEADING + "".join(parts), vars(module))
    return module


def declare(**options: Any) -> list[Round]:
    def body(cluster: Cluster, size: int = 3, how: object = None) -> None:
        """The property.

        More detail.
        """

    module = ModuleType(__name__)
    vars(module)["body"] = fault_round(**options)(body)
    return list(gather(module).values())


def test_config_is_the_first_docstring_line() -> None:
    (member,) = declare()
    assert member.description == "The property."


def test_one_need_stands_for_a_list() -> None:
    (member,) = declare(needs="cut")
    assert member.needs == ("cut", "workload")


def test_a_family_has_a_member_for_every_combination() -> None:
    members = declare(weight=lambda size, **_: size, each={"size": [3, 5], "how": [min, max]})
    weights = {member.name: member.weight for member in members}
    assert weights == {"body[3-min]": 3, "body[3-max]": 3, "body[5-min]": 5, "body[5-max]": 5}


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"needs": ["slow_disc"]}, f"unknown capability slow_disc; choose from {', '.join(CAPABILITIES)}"),
        ({"nodes": 0}, "invalid nodes"),
        ({"nodes": 10}, "invalid nodes"),
        ({"each": {"size": [3, "3"]}}, r"two rounds are called body\[3\]"),
    ],
)
def test_invalid_arguments_are_rejected_at_declaration(wrong: dict[str, Any], message: str) -> None:
    with pytest.raises(UserError, match=message):
        declare(**wrong)


@pytest.mark.parametrize("docstring", [None, "", "\n   \n"])
def test_round_without_docstring_is_rejected(docstring: str | None) -> None:
    def body(cluster: Cluster) -> None:
        pass

    body.__doc__ = docstring
    with pytest.raises(UserError, match="body has no docstring"):
        fault_round(nodes=3)(body)


def test_rounds_keep_definition_order() -> None:
    assert list(gather(module_of(SECOND, FIRST))) == ["second", "first"]


def test_imported_rounds_are_not_collected() -> None:
    borrowed = "from bench.scenarios.rounds.random_faults import overlapping_faults\n"
    assert list(gather(module_of(borrowed, FIRST))) == ["first"]


def test_alias_is_not_a_second_round() -> None:
    assert list(gather(module_of(FIRST, "other_name = first\n"))) == ["first"]


def test_duplicate_names_are_rejected() -> None:
    with pytest.raises(UserError, match="two rounds are called first"):
        module_of(FIRST, SECOND, FIRST)
    shared = "def body(cluster):\n    'It is.'\nfirst, second = (fault_round(nodes=n)(body) for n in (3, 5))"
    with pytest.raises(UserError, match="two rounds are called body"):
        gather(module_of(shared))


def test_all_selects_everything_unless_shadowed() -> None:
    assert find_rounds("all", ROUNDS) == list(ROUNDS.values())
    assert [member.name for member in find_rounds("all", gather(module_of(FIRST, FIRST.replace("first", "all"))))] == [
        "all"
    ]


@pytest.mark.parametrize(
    ("pattern", "names"),
    [
        ("*", ["first", "grown[3-min]", "grown[5-min]"]),
        ("grown", ["grown[3-min]", "grown[5-min]"]),
        ("gr*", ["grown[3-min]", "grown[5-min]"]),
        ("gro?n", ["grown[3-min]", "grown[5-min]"]),
        ("*[5*]", ["grown[5-min]"]),
        ("grown[*min]", ["grown[3-min]", "grown[5-min]"]),
    ],
)
def test_glob_treats_brackets_literally(pattern: str, names: list[str]) -> None:
    grown = "@fault_round(nodes=3, each={'size': [3, 5], 'how': [min]})\n"
    there = gather(module_of(FIRST, grown + "def grown(cluster, size, how):\n    'It grows.'\n"))
    assert [member.name for member in find_rounds(pattern, there)] == names


@pytest.mark.parametrize("pattern", ["Gr*", "[fg]*", "*hold]", ""])
def test_glob_without_matches_is_an_error(pattern: str) -> None:
    with pytest.raises(UserError, match="there is no round"):
        find_rounds(pattern, gather(module_of(FIRST)))
