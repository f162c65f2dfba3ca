"""The settings that a run takes from its test, its profile and its system."""

from pathlib import Path

import pytest

from bench.checkers.liveness import liveness_deadline_s
from bench.cluster.scenario import Requirements
from bench.core.case import PROFILES, Case, NodeSettings, PlannedRound, Rounds, Settings
from bench.runs.manifest import RunKind
from bench.runs.specs import prepare_case, spec_of
from bench.systems.spec import SystemSpec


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
    required = Requirements(name="test", nodes=3)
    specs = [spec_of(required, RunKind.TEST, system=SystemSpec.parse(system), profile=profile) for profile in PROFILES]
    assert [liveness_deadline_s(spec.manifest.plan.settings) for spec in specs] == deadlines_s


def test_a_run_stores_only_the_node_settings_that_its_system_follows(tmp_path: Path) -> None:
    node = NodeSettings(heartbeat_timeout_s=0.5, trailing_logs=3, entries_in_flight=4)
    case = Case(
        system=system_with("settings.trailing_logs", tmp_path),
        settings=Settings(outage_after_s=30, node=node),
        body=Rounds(rounds=(PlannedRound("two_votes"),)),
    )
    spec, _ = prepare_case(case, world="live")
    assert spec.case is not None
    expected = Settings(outage_after_s=30, node=NodeSettings(trailing_logs=3))
    assert spec.case.settings == spec.manifest.plan.settings == expected
