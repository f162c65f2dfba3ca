"""The content and layout of `--help`."""

from __future__ import annotations

import re
import subprocess
import sys

import click
import pytest
from click.testing import CliRunner

from bench.commands import main as commands
from bench.commands.main import COMMANDS, cli

WIDTH = 80
ALL = ["", *COMMANDS]


def help_of(command: str, option: str = "--help") -> str:
    result = CliRunner(env={"COLUMNS": str(WIDTH)}).invoke(cli, [*filter(None, [command]), option])
    assert result.exit_code == 0
    return result.output


def options_of(command: str) -> list[click.Option]:
    loaded = cli.get_command(click.Context(cli), command)
    assert loaded is not None
    return [param for param in loaded.params if isinstance(param, click.Option)]


@pytest.mark.parametrize("command", ALL)
def test_help_fits_80_columns_untruncated(command: str) -> None:
    text = help_of(command)
    assert help_of(command, "-h") == text
    assert [line for line in text.splitlines() if len(line) > WIDTH] == []
    _usage, _, rest = text.partition("\n\n")
    assert [line for line in rest.splitlines() if line.endswith("...")] == []


@pytest.mark.parametrize("command", COMMANDS)
def test_each_option_is_explained_in_a_sentence(command: str) -> None:
    undocumented = [
        option.name for option in options_of(command) if not re.fullmatch(r"(?s)[A-Z].*\.", option.help or "")
    ]
    assert undocumented == []


@pytest.mark.parametrize("command", ALL)
def test_help_has_an_example(command: str) -> None:
    assert re.search(rf"Examples?:\s.*python -m bench {command}", help_of(command), re.DOTALL)


@pytest.mark.parametrize("argv", ["up 3 --help", "measure -h", "up -h", "list"])
def test_help_and_list_start_no_forkserver(argv: str, monkeypatch: pytest.MonkeyPatch) -> None:
    preloaded: list[str] = []
    monkeypatch.setattr("bench.systems.forkserver.preload", lambda **_: preloaded.append(argv))
    monkeypatch.setattr("sys.argv", ["bench", *argv.split()])
    with pytest.raises(SystemExit):
        commands.main()
    assert preloaded == []


def test_every_command_is_listed_in_a_group() -> None:
    listed = help_of("").partition("Cluster:")[2].partition("Exit status")[0]
    assert re.findall(r"(?m)^  (\S+)", listed) == list(COMMANDS)


@pytest.mark.parametrize(
    ("command", "heavy"),
    [
        ("--help", {"rich", "msgspec"}),
        ("status --name none", {"node", "flask", "requests", "filelock", "bench.cluster"}),
    ],
)
def test_small_commands_import_nothing_heavy(command: str, heavy: set[str]) -> None:
    argv = [sys.executable, "-X", "importtime", "-m", "bench", *command.split()]
    imported = set(subprocess.run(argv, capture_output=True, text=True, check=False).stderr.split())
    assert "click" in imported
    assert not heavy & imported


def test_a_negative_number_of_hours_is_not_taken_for_the_help_option() -> None:
    result = CliRunner().invoke(cli, ["clock-jump", "n2", "-1h", "--name", "absent"])
    assert result.exit_code == 2
    assert "absent" in result.output
