"""Declaring and selecting scenarios."""

from __future__ import annotations

import math
from types import ModuleType
from typing import Any

import pytest

from bench.api import scenario
from bench.checkers.traces.transitions import traces_follow_raft
from bench.cluster import Cluster
from bench.cluster.scenario import Requirements, Scenario, find, gather, scenarios_of
from bench.core.capabilities import CAPABILITIES
from bench.core.case import NodeSettings, Settings
from bench.runs.manifest import RunKind
from bench.runs.scenario_files import SCENARIOS
from bench.runs.specs import spec_of
from faults.errors import UserError

HEADING = "from bench.api import scenario\n"
FIRST = "@scenario(nodes=3)\ndef first(cluster):\n    '''It is there.'''\n"
SECOND = FIRST.replace("first", "second")


def module_of(*parts: str) -> ModuleType:
    module = ModuleType("somebody's")
    exec(HEADING + "".join(parts), vars(module))
    return module


def declare(**more: Any) -> tuple[Scenario, ...]:
    @scenario(**{"nodes": 3, "checks": [traces_follow_raft], **more})
    def body(cluster: Cluster) -> None:
        """The property.

        More detail.
        """

    return scenarios_of(body)


def test_description_is_the_first_docstring_line() -> None:
    (member,) = declare()
    assert (member.name, member.description, member.checks) == ("body", "The property.", (traces_follow_raft,))


def test_scenario_builds_its_cluster_plan() -> None:
    (member,) = declare(spare=1, settings=Settings(node=NodeSettings(trailing_logs=1)))
    plan = spec_of(member, RunKind.SCENARIO, profile="tight", seed=7).manifest.plan
    assert (plan.nodes, plan.members, plan.seed) == (("n1", "n2", "n3", "n4"), ("n1", "n2", "n3"), 7)
    assert (plan.settings.node.trailing_logs, plan.settings.node.heartbeat_timeout_s) == (1, 0.1), (
        "timings are the profile's"
    )
    assert len(spec_of(member, RunKind.SCENARIO, nodes=5).manifest.plan.members) == 5


def test_timeouts_in_the_settings_replace_those_of_the_profile() -> None:
    settings = Settings(node=NodeSettings(election_timeout_s=2))
    required = Requirements(name="slow", nodes=3, settings=settings)
    assert spec_of(required, RunKind.TEST, profile="tight").manifest.plan.settings == settings


def test_one_check_and_one_need_stand_for_lists() -> None:
    (member,) = declare(checks=traces_follow_raft, needs="power_loss")
    assert (member.checks, member.needs) == ((traces_follow_raft,), ("power_loss",))


def test_a_family_has_a_member_for_every_combination() -> None:
    @scenario(nodes=lambda size, **_: size, checks=[traces_follow_raft], each={"size": [3, 5], "how": [min, max]})
    def grown(cluster: Cluster, size: int, how: object) -> None:
        """It grows."""

    names = [(member.name, member.family, member.nodes) for member in scenarios_of(grown)]
    assert names == [(f"grown[{size}-{how}]", "grown", size) for size in (3, 5) for how in ("min", "max")]


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"needs": ["slow_disc"]}, f"unknown capability slow_disc; choose from {', '.join(CAPABILITIES)}"),
        ({"nodes": 0}, "invalid nodes"),
        ({"nodes": 10}, "invalid nodes"),
        ({"minimum": 4}, "1 <= minimum <= nodes"),
        ({"spare": -1}, "invalid spare"),
        ({"limit_s": 0}, "invalid limit_s"),
        ({"limit_s": math.nan}, "invalid limit_s"),
        ({"each": {"size": [3, "3"]}}, r"two scenarios are called body\[3\]"),
    ],
)
def test_invalid_arguments_are_rejected_at_declaration(wrong: dict[str, Any], message: str) -> None:
    with pytest.raises(UserError, match=message):
        declare(**wrong)


@pytest.mark.parametrize("docstring", [None, "", "\n   \n"])
def test_scenario_without_docstring_is_rejected(docstring: str | None) -> None:
    def body(cluster: Cluster) -> None:
        pass

    body.__doc__ = docstring
    with pytest.raises(UserError, match="body has no docstring"):
        scenario(nodes=3)(body)


def test_scenarios_keep_definition_order() -> None:
    assert list(gather(module_of(SECOND, FIRST))) == ["second", "first"]


def test_imported_scenarios_are_not_collected() -> None:
    borrowed = "from bench.scenarios.built_in import kill_leader\nfrom bench.scenarios import built_in\n"
    assert list(gather(module_of(borrowed, FIRST))) == ["first"]


def test_alias_is_not_a_second_scenario() -> None:
    assert list(gather(module_of(FIRST, "other_name = first\n"))) == ["first"]


def test_duplicate_names_are_rejected() -> None:
    with pytest.raises(UserError, match="two scenarios are called first"):
        module_of(FIRST, SECOND, FIRST)
    shared = "def body(cluster):\n    'It is.'\nfirst, second = (scenario(nodes=n)(body) for n in (3, 5))"
    with pytest.raises(UserError, match="two scenarios are called body"):
        gather(module_of(shared))


def test_family_name_selects_all_members() -> None:
    assert len(find("split_brain", SCENARIOS)) == 27
    assert [scenario.name for scenario in find("kill_leader", SCENARIOS)] == ["kill_leader"]


def test_all_selects_everything_unless_shadowed() -> None:
    assert find("all", SCENARIOS) == list(SCENARIOS.values())
    assert [member.name for member in find("all", gather(module_of(FIRST, FIRST.replace("first", "all"))))] == ["all"]


@pytest.mark.parametrize(
    ("pattern", "names"),
    [
        ("*", ["first", "grown[3-min]", "grown[5-min]"]),
        ("gr*", ["grown[3-min]", "grown[5-min]"]),
        ("gro?n", ["grown[3-min]", "grown[5-min]"]),
        ("*[5*]", ["grown[5-min]"]),
        ("grown[*min]", ["grown[3-min]", "grown[5-min]"]),
    ],
)
def test_glob_treats_brackets_literally(pattern: str, names: list[str]) -> None:
    grown = "@scenario(nodes=3, each={'size': [3, 5], 'how': [min]})\n"
    there = gather(module_of(FIRST, grown + "def grown(cluster, size, how):\n    'It grows.'\n"))
    assert [scenario.name for scenario in find(pattern, there)] == names


@pytest.mark.parametrize("pattern", ["Gr*", "[fg]*", "*hold]", ""])
def test_glob_without_matches_is_an_error(pattern: str) -> None:
    with pytest.raises(UserError, match="there is no scenario"):
        find(pattern, gather(module_of(FIRST)))


def test_unknown_name_suggests_similar_ones() -> None:
    with pytest.raises(UserError, match=r"kill_leader.*See: python -m bench list"):
        find("kil_leader", SCENARIOS)
    with pytest.raises(UserError, match=r"kill_leader.*See: python -m bench list mine\.py"):
        find("kil_leader", SCENARIOS, "python -m bench list mine.py")


def test_every_scenario_has_a_description() -> None:
    assert all(scenario.description for scenario in SCENARIOS.values())
