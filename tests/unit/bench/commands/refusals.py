"""Support for tests of commands that fail with one line."""

from click.testing import CliRunner

from bench import SKIP
from bench.commands.main import cli


def status_of_error(command: str) -> int:
    return SKIP if command == "replay" else 2


def error_of(*arguments: str) -> str:
    """Run a failing command and return its only line."""
    result = CliRunner().invoke(cli, arguments)
    (line,) = result.output.splitlines()
    assert result.exit_code == status_of_error(arguments[0]), result.output
    return line
