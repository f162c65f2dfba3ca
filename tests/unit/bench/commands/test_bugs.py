from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from bench import corpus
from bench.cli import cli
from bench.runs import case_file
from bench.search.trial import run_trial
from node import flaws


def test_what_is_kept_of_stock_systems_names_theirs() -> None:
    stock = [case_file.load(file) for file in (Path(corpus.__file__).parent / "third_party").glob("*.json")]
    assert {case.system for case in stock} == {"etcd@3.5.2", "konsul-go"}


def test_a_bug_is_told_with_how_it_came_about_and_the_correct_node_beside_it() -> None:
    shown = CliRunner().invoke(cli, ["bugs", "forget_vote"])
    assert shown.exit_code == 0
    assert "PySyncObj#84" in shown.output
    assert "BROKEN" in shown.output
    assert "VALID   the correct node" in shown.output


def test_a_bug_that_the_museum_has_not_is_refused_in_a_sentence() -> None:
    asked = CliRunner().invoke(cli, ["bugs", "forget_vows"])
    assert (asked.exit_code, asked.exception is None or isinstance(asked.exception, SystemExit)) == (2, True)
    assert "there is no bug 'forget_vows'; did you mean forget_vote" in asked.output


def test_every_flaw_is_in_the_catalogue_and_in_the_list() -> None:
    assert set(corpus.BUGS) == set(flaws.names()) <= set(CliRunner().invoke(cli, ["bugs"]).output.split())


@pytest.mark.parametrize("name", corpus.BUGS)
def test_the_correct_node_passes_under_the_case_of_a_bug(name: str) -> None:
    """test_regression.py checks that the case shows the bug."""
    case = case_file.load(corpus.BUGS[name].case_file)
    assert case.flaw == name
    assert run_trial(msgspec.structs.replace(case, flaw=None)).violation is None
