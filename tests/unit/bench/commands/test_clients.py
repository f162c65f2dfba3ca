"""Argument validation of `get`, `put` and `delete`."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from bench.commands import clients
from bench.commands.main import cli
from bench.workloads.key_value.requests import check_key

INVALID_KEYS = ["", ".", "..", "x" * 5000, "a\n", "\t", "a\x00b", "\x7f", "\x9b", "\u2028", "\udcff"]


@pytest.mark.parametrize("key", INVALID_KEYS)
def test_invalid_keys_are_rejected(key: str) -> None:
    with pytest.raises(ValueError, match="invalid key"):
        check_key(key)


@pytest.mark.parametrize(
    "key",
    ["a", " ", "...", "/", "/etc/hosts", "a//b", "a/../b", "a.b", "ключ", "a%2Fb", "?", "#", "\N{ZERO WIDTH JOINER}"],
)
def test_unusual_keys_are_accepted(key: str) -> None:
    assert check_key(key) == key


@pytest.fixture(autouse=True)
def forbid_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise AssertionError("a request was sent")

    monkeypatch.setattr(clients, "send_command", fail)


@pytest.mark.parametrize("key", INVALID_KEYS)
@pytest.mark.parametrize("command", ["get", "put", "delete"])
def test_invalid_key_is_refused_before_sending(command: str, key: str) -> None:
    result = CliRunner().invoke(cli, [command, "--", key, *(["v"] if command == "put" else [])])
    assert result.exit_code == 2
    assert len(result.stderr.splitlines()) == 1
    assert result.stdout == ""
    assert "invalid key" in result.stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["get"], "KEY"),
        (["put", "k"], "VALUE"),
        (["put", "k", "\udcff"], "is not valid UTF-8"),
        (["get", "k", "--consistency", "newest"], "'newest' is not one of 'default', 'leader', 'consistent'"),
        (["put", "k", "v", "w"], "unexpected extra argument"),
    ],
)
def test_invalid_arguments_are_refused_before_sending(arguments: list[str], message: str) -> None:
    result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 2, result.stderr
    assert len(result.stderr.splitlines()) == 1
    assert message in result.stderr
