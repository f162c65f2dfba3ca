from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.replays import case_file
from bench.scenarios import known_bugs
from node import seeded_bugs
from tools.fuzz_node.simulation import simulate


def test_third_party_cases_name_their_systems() -> None:
    bugs = [bug for bug in known_bugs.THIRD_PARTY_BUGS.values() if bug.file.suffix == ".json"]
    assert bugs
    releases = ["@".join(part for part in bug.affected.split("@") if "=" not in part) for bug in bugs]
    assert [case_file.load(bug.file).system for bug in bugs] == releases  # A case cannot name an option.


def test_replay_explains_a_seeded_bug(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["replay", "forget_vote"], env={"BENCH_RUNS": str(tmp_path)})
    assert result.exit_code == 1
    assert "PySyncObj#84" in result.output
    assert "events before the violation" in result.output


def test_every_seeded_bug_is_catalogued_and_listed() -> None:
    assert (
        set(known_bugs.BUGS)
        == set(seeded_bugs.names())
        <= set(CliRunner().invoke(cli, ["list", "--bugs"]).output.split())
    )


def test_the_list_leads_from_a_symptom_to_its_bugs() -> None:
    rows = CliRunner().invoke(cli, ["list", "--bugs"]).output.splitlines()
    assert "serve_at_once" in [row.split()[0] for row in rows if "split brain" in row]


@pytest.mark.parametrize("name", known_bugs.BUGS)
def test_correct_node_passes_case_of_each_bug(name: str) -> None:
    """test_regression.py checks that the case reproduces the bug."""
    case = case_file.load(known_bugs.BUGS[name].case_file)
    assert case.seeded_bug == name
    assert simulate(msgspec.structs.replace(case, seeded_bug=None)).violation is None
