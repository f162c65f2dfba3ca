"""The rounds that `list` prints."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.scenarios.rounds import ROUNDS


def rows(*arguments: str) -> list[str]:
    _heading, *lines = CliRunner().invoke(cli, ["list", *arguments]).output.splitlines()
    return [" ".join(line.split()) for line in lines]


def test_all_lists_every_variant() -> None:
    assert [row.split()[0] for row in rows("--all")] == list(ROUNDS)


def test_a_family_has_one_row_with_the_number_of_its_variants() -> None:
    (row,) = rows("slow_disk", "slow_*")
    assert row.startswith(f"slow_disk ({len(rows('--all', 'slow_disk'))}) ")


def test_a_file_gives_its_own_rounds(tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    file.write_text("from bench.api import fault_round\n@fault_round(nodes=5)\ndef mine(cluster): 'It ends.'")
    assert rows(str(file)) == ["mine 5+ It ends."]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [("figure8", "did you mean figure_8"), ("none.py", "does not exist"), ("--bugs --all", "--bugs lists no rounds")],
)
def test_a_wrong_argument_is_refused(arguments: str, message: str) -> None:
    result = CliRunner().invoke(cli, f"list {arguments}")
    assert result.exit_code == 2
    assert message in result.stderr
