"""The ranking of the changes that would test more."""

from __future__ import annotations

from pathlib import Path

from bench.scenarios.rounds import ROUNDS
from bench.search.cases import SearchSpace
from bench.search.changes import Skipped, config_changes, rank
from bench.systems.spec import SystemSpec

MINIMAL = """
command = "true {http}"
ports = { http = "clients and peers" }
put = { path = "/{key}", body = "{value}" }
get = { path = "/{key}" }
"""
LEADER = 'leader = { path = "/status", name = "leader" }\n'


def describe(file: Path, text: str) -> SystemSpec:
    file.write_text(text)
    return SystemSpec(str(file))


def runnable(system: SystemSpec) -> set[str]:
    return {spec.name for spec in SearchSpace(system=system).with_rounds(ROUNDS.values()).rounds}


def test_the_best_change_enables_exactly_the_rounds_that_it_promises(tmp_path: Path) -> None:
    before = describe(tmp_path / "before.toml", MINIMAL)
    after = describe(tmp_path / "after.toml", MINIMAL + LEADER)
    best, *_ = config_changes(before)
    enabled = runnable(after) - runnable(before)
    assert {skip.name for skip in best.skips} == enabled
    assert str(best) == f"add [leader], or leader() in a client file: tests {len(enabled)} more rounds"
    assert best.advice not in [change.advice for change in config_changes(after)]


def test_a_round_with_two_obstacles_counts_for_neither_change(tmp_path: Path) -> None:
    changes = config_changes(describe(tmp_path / "system.toml", MINIMAL))
    promised = {skip.name for change in changes for skip in change.skips}
    assert "uncommitted_change" in promised, "it needs only leave"
    assert "removed_and_back" not in promised, "it needs join and leave"


def test_what_a_config_lists_as_unsupported_is_not_suggested(tmp_path: Path) -> None:
    changes = config_changes(describe(tmp_path / "system.toml", MINIMAL + 'unsupported = ["cas"]'))
    assert not [change for change in changes if "cas" in change.advice]


def test_a_system_without_a_leader_is_never_advised_to_describe_one(tmp_path: Path) -> None:
    changes = config_changes(describe(tmp_path / "system.toml", MINIMAL + 'unsupported = ["leader"]'))
    assert [change.advice for change in changes if "leader" in change.advice] == []


def test_advice_names_only_the_missing_actions(tmp_path: Path) -> None:
    without = {change.advice for change in config_changes(describe(tmp_path / "without.toml", MINIMAL))}
    assert "add [leave], [members] and [leader], or the functions leave, members and leader" in without
    advice = {change.advice for change in config_changes(describe(tmp_path / "with.toml", MINIMAL + LEADER))}
    assert "add [transfer], or a function transfer" in advice
    assert "add [leave] and [members], or the functions leave and members" in advice


def test_changes_are_ranked_by_weight_and_not_by_number() -> None:
    light = [Skipped(name, "", "light", "round") for name in "ab"]
    skips = [*light, Skipped("c", "", "heavy", "round", weight=3), Skipped("d", "no change helps", weight=9)]
    assert list(map(str, rank(skips))) == ["heavy: tests 1 more round", "light: tests 2 more rounds"]


def test_a_shipped_config_is_to_be_extended_and_not_edited() -> None:
    nomad = SystemSpec.parse("nomad")

    assert {'extends = "nomad"' in change.advice for change in config_changes(nomad)} == {True}
    assert nomad.definition.guarantees["by_design"] == "nothing-else"
