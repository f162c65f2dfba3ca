"""The settings that a run takes from its test, its profile and its system."""

from pathlib import Path
from typing import Any

import pytest

from bench.core.case import PROFILES, Case, NodeSettings, PlannedRound, Rounds, Settings
from bench.runs.manifest import RunKind
from bench.runs.specs import Requirements, prepare_case, spec_of
from bench.systems.spec import SystemSpec
from faults.errors import UserError


def system_with(field: str, folder: Path) -> str:
    """Return a system whose command uses this field."""
    file = folder / "system.toml"
    file.write_text(f'command = "sleep {{client}} {{{field}}}"\n')
    return str(file)


@pytest.mark.parametrize(
    ("field", "deadlines_s"),
    [
        ("settings.trailing_logs", [10, 10, 10, 10]),
        ("settings.heartbeat_timeout_ms", [10, 10, 20, 5]),
        ("settings.election_timeout_s", [10, 10, 20, 5]),
    ],
)
def test_a_profile_changes_the_deadline_only_of_a_system_whose_timeouts_it_sets(
    field: str, deadlines_s: list[float], tmp_path: Path
) -> None:
    system = system_with(field, tmp_path)
    requirements = [Requirements(name="test", profile=profile) for profile in PROFILES]
    specs = [spec_of(required, RunKind.TEST, system=SystemSpec.parse(system)) for required in requirements]
    assert [spec.manifest.plan.settings.deadline_s for spec in specs] == deadlines_s


def test_a_run_stores_only_the_node_settings_that_its_system_follows(tmp_path: Path) -> None:
    node = NodeSettings(heartbeat_timeout_s=0.5, trailing_logs=3, entries_in_flight=4)
    case = Case(
        system=system_with("settings.trailing_logs", tmp_path),
        settings=Settings(outage_after_s=30, node=node),
        body=Rounds(rounds=(PlannedRound("two_votes"),)),
    )
    spec, _ = prepare_case(case, backend="live")
    assert spec.case is not None
    expected = Settings(outage_after_s=30, node=NodeSettings(trailing_logs=3))
    assert spec.case.settings == spec.manifest.plan.settings == expected


def test_requirements_give_the_cluster_plan() -> None:
    settings = Settings(node=NodeSettings(trailing_logs=1))
    required = Requirements(name="test", nodes=3, spare=1, settings=settings, profile="tight", seed=7)
    plan = spec_of(required, RunKind.TEST).manifest.plan
    assert plan.nodes == ("n1", "n2", "n3", "n4")
    assert plan.members == ("n1", "n2", "n3")
    assert plan.seed == 7
    assert plan.settings.node.trailing_logs == 1, "timings are the profile's"
    assert plan.settings.node.heartbeat_timeout_s == 0.1
    assert len(spec_of(required, RunKind.TEST, nodes=5).manifest.plan.members) == 5


def test_timeouts_in_the_settings_replace_those_of_the_profile() -> None:
    settings = Settings(node=NodeSettings(election_timeout_s=2))
    required = Requirements(name="slow", nodes=3, settings=settings, profile="tight")
    assert spec_of(required, RunKind.TEST).manifest.plan.settings == settings


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"needs": ["luck"]}, "unknown capability luck"),
        ({"nodes": 10}, "invalid nodes"),
        ({"spare": -1}, "invalid spare"),
    ],
)
def test_impossible_requirements_are_refused(wrong: dict[str, Any], message: str) -> None:
    with pytest.raises(UserError, match=message):
        Requirements(**{"name": "test", "nodes": 3, **wrong})


def test_a_system_that_cannot_run_alone_refuses_one_node_at_once(tmp_path: Path) -> None:
    config = tmp_path / "pair.toml"
    config.write_text('command = "sleep {peer} {peers}"\nnodes = 2')
    with pytest.raises(UserError, match="cannot run alone: it needs 2 nodes"):
        spec_of(Requirements(name="alone", nodes=1), RunKind.TEST, system=SystemSpec.parse(str(config)))
