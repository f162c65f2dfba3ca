"""The rules for a system config that the types of its keys cannot express."""

from pathlib import Path

import pytest

from faults.errors import UserError
from tests.unit.bench.systems.config.configs import load_config


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "there is no `command`"),
        ("command = ' '", "at command: the command is empty"),
        ("command = 'mydb \"'", "at command: No closing quotation"),
        ("command = 'mydb {dta}'", r"at command: there is no field \{dta\}; try \{data\}"),
        ("command = 'mydb {peers.http}'", r"at command: there is no list for \{peers.http\}; add \[lists.http\]"),
        ("command = 'mydb {peers.htp...}'\nlists.http.each = '{client}'", r"at command: .*; try \{peers.http...\}"),
        ("command = 'mydb {peers.http:x}'\nlists.http.each = '{client}'", "at command: there is no role `x`"),
        ("command = 'mydb'\nlists.http.each = '{clent}'", r"at lists: there is no field \{clent\}; try \{client\}"),
        ("command = 'mydb'\nlists.http.each = '{peers.http}'", r"at lists: there is no field \{peers.http\}"),
        ("command = 'mydb'\nlists.http.separator = ';'", "missing required field `each`"),
        ("command = 'mydb'\nlists.http = '{client}'", "the keys are each, separator"),
        ("command = 'mydb'\neach = ['{peer}', '{client}']", r"at each: .* add \[lists.NAME\]"),
        ("command = 'mydb'\n[put]\npath = '/{kee}'", r"at put: there is no field \{kee\}; try \{key\}"),
        ("command = 'mydb'\n[put]\npath = '/{key}'", r"at put: there is no \[get\]"),
        ("command = 'mydb'\n[leader]\npath = '/'\nname = 'a[0'", r"at leader: `a\[0` is not a JMESPath expression"),
        ("command = 'mydb'\njoin_arguments = '--join'", r"at join_arguments: .* needs \[join\] and \[leave\]"),
        ("command = 'mydb'\ndata_files = {log = '../*'}", "at data_files: .* is outside"),
        ("command = 'mydb'\n[leader]\nname = 'x'", "at leader: set one of path, command"),
        ("command = 'mydb'\n[leader]\npath = '/'\ncommand = 'x'", "at leader: set one of path, command"),
    ],
)
def test_a_broken_rule_is_reported_with_its_key(tmp_path: Path, text: str, reason: str) -> None:
    with pytest.raises(UserError, match=rf"mydb\.toml(:\d+)?: .*{reason}"):
        load_config(tmp_path, text)
