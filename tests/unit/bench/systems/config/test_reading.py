"""Errors in the syntax, keys and types of a system config, and their positions."""

import re
from pathlib import Path

import pytest

from bench.systems.config.reading import read
from bench.systems.config.schema import ACTIONS
from faults.errors import UserError
from tests.unit.bench.systems.config.configs import load_config


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("command = ", "invalid TOML"),
        ("command = 7", "at command: Expected `str . array`, got `int`"),
        (
            "command = 'mydb'\nport = 1",
            "unknown field `port`; the keys are extends, command, .*, options, choices$",
        ),
        ("command = 'mydb'\n[unseal]", "unknown field `unseal`; the keys are extends, "),
        *(
            (f"command = 'mydb'\n[{table}]\nwrong = 1", f"at {table}: .*`wrong`; the keys are {keys}")
            for table, keys in {
                **dict.fromkeys(ACTIONS, "path, .*command, client"),
                "leader": ".*name, own_id, term",
                "put": "path, .*failed_statuses",
                "get": ".*absent",
                "cas": ".*mismatch",
                "log": "invalid, files",
            }.items()
        ),
        ("command = 'mydb'\nleader = '/status'", "at leader: Expected .*; the keys are path, "),
        ("command = 'mydb'\nports.gossip = 'udp'", "the values are 'clients', 'clients and peers', 'helpers'"),
        ("command = 'mydb'\nports.gossip = 7946", "the values are 'clients', "),
        ("command = 'mydb'\n[get]\npath = '/'\nabsent = [4]", "at get.absent.*Expected `int` >= 100"),
    ],
)
def test_invalid_config_reports_location(tmp_path: Path, text: str, reason: str) -> None:
    with pytest.raises(UserError, match=rf"mydb\.toml(:\d+)?: .*{reason}"):
        load_config(tmp_path, text)


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        ("# a port\nport = 1", ":3: Object contains unknown field `port`"),
        ("[leader]\npath = '/'\nnmae = 'x'", ":4: at leader: Object contains unknown field `nmae`"),
        ("[files]\na = '''\n{data}\n{each:{gossip}}'''", ":5: at files: there is no field {gossip}"),
        ("[files]\n'../a' = ''", ":3: at files: `../a` is outside"),
        ("[ports]\na = 'clients'\nb = 'friends'", ":4: at ports"),
        ("[ports]\na = 'peers'", ":2: at ports: no port is for clients"),
        ("[ports]\ndata = 'clients and peers'", ":3: at ports.data: there is already a field data"),
        ("[init]\nclient = 'init'", ":2: at init: there is no client file"),
    ],
)
def test_an_error_names_its_line(tmp_path: Path, lines: str, error: str) -> None:
    with pytest.raises(UserError, match=re.escape(f"mydb.toml{error}")):
        load_config(tmp_path, f"command = 'mydb'\n{lines}")


def test_binary_file_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "mydb.toml"
    file.write_bytes(b"\xff\x00" * 100)
    with pytest.raises(UserError, match="invalid TOML"):
        read(file)


def test_expected_inside_a_table_is_sent_to_the_top(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"`expected`; .* above the first \[table\]"):
        load_config(tmp_path, "command = 'mydb'\nlog.expected = []")


@pytest.mark.parametrize(
    ("wrong", "reason", "right"),
    [
        ("exit = 1, outage = 5", "both exit and outage", "exit = 0"),
        ('fault = "cut"', "needs exit, outage or log", 'outage = "any", fault = "cut"'),
        ('exit = 1, fault = "shutdwon"', "shutdown", 'exit = "hang", fault = "shutdown"'),
        ('log = "("', "not a regular expression", 'log = "[(]"'),
        ("outage = 0", "> 0", "outage = 0.5"),
        ("status = 1", "the keys are exit, outage, log, fault", "exit = -6"),
    ],
)
def test_entries_of_expected_are_validated(tmp_path: Path, wrong: str, reason: str, right: str) -> None:
    with pytest.raises(UserError, match=rf"mydb\.toml.*{reason}"):
        load_config(tmp_path, f"command = 'mydb'\nexpected = [{{ {wrong} }}]")
    (entry,) = load_config(tmp_path, f"command = 'mydb'\nexpected = [{{ {right} }}]").expected
    assert str(entry) == f"{{ {right} }}"
