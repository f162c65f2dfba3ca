"""One more setting needs no copy of a system config, and `doctor` knows what a system config requires."""

import shlex
from pathlib import Path

import pytest

from bench.systems.config.definition import Definition
from bench.systems.spec import SHIPPED, SystemSpec
from faults.errors import UserError


def load(system: SystemSpec) -> Definition:
    definition = SystemSpec.parse(str(system)).definition
    assert isinstance(definition, Definition)
    return definition


def described(folder: Path, text: str) -> Definition:
    (folder / "system.toml").write_text(text)
    return load(SystemSpec(str(folder)))


@pytest.mark.parametrize("name", SHIPPED)
def test_every_shipped_system_takes_further_arguments(name: str) -> None:
    system = SystemSpec(name).with_additions(["--to me@here,100% --log {folder}"], [])

    assert "--to me@here,100% --log {folder}" in load(system).commands_of("n1")[0]
    assert not system.is_shipped, "a case must not add to a command line"


def test_a_line_goes_into_the_configuration_of_the_nodes_with_clients() -> None:
    config = load(SystemSpec("valkey_sentinel").with_additions([], ["maxmemory 64mb"])).config

    assert config.for_node("n1").files["valkey.conf"].endswith("\nmaxmemory 64mb\n")
    assert "maxmemory" not in str(config.for_node("n3").files)


def test_a_line_without_a_file_is_refused() -> None:
    with pytest.raises(UserError, match="add arguments instead"):
        load(SystemSpec("etcd").with_additions([], ["x = 1"]))


def test_expected_failures_add_to_the_shipped_ones_unless_the_list_is_empty(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    *inherited, own = described(tmp_path, 'extends = "nomad"\nexpected = [{ exit = 7 }]').config.expected

    assert inherited == list(load(SystemSpec("nomad")).config.expected)
    assert own.exit == 7
    assert not described(tmp_path / "empty", 'extends = "nomad"\nexpected = []').config.expected


def test_a_config_extends_a_shipped_one(tmp_path: Path) -> None:
    text = 'extends = "pysyncobj"\narguments = "more={mine}"\noptions.mine = "1"\nleader.command = "echo n1"'
    config = described(tmp_path, text).config

    _, script, *_, last = shlex.split(config.commands[0])
    assert Path(script).is_absolute()
    assert last == "more={mine}"
    assert config.options.keys() == {"compact", "mine"}
    assert config.leader is not None
    assert not config.leader.path


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('extends = "redsi"', "toml:1: at extends: there is no shipped system config `redsi`"),
        ('extends = "redis"\noptions.timer = "short"', "toml:2: at options: nothing uses the option `timer`"),
        ('extends = "etcd"\nleader.path = "/"', "change that table instead"),
        ('extends = "patroni_etcd"\ncommand = "mine"', "set roles.postgres.command instead"),
        ('command = "sh -c \'exec mine\'"\narguments = "-v"', "would ignore further arguments"),
    ],
)
def test_a_key_without_effect_is_refused(text: str, problem: str, tmp_path: Path) -> None:
    with pytest.raises(UserError, match=problem):
        described(tmp_path, text)


@pytest.mark.parametrize(("version", "is_too_old"), [("3.9.9", True), ("3.10", False), ("3.10.0-rc1", False)])
def test_a_version_before_the_oldest_is_refused(version: str, is_too_old: bool, tmp_path: Path) -> None:
    definition = described(tmp_path, f'command = "true"\nversion = "{version}"\noldest_version = "3.10.0"')
    if is_too_old:
        with pytest.raises(UserError, match="too old"):
            definition.installation(print)
    else:
        assert definition.installation(print)[0].endswith(f"version {version}")


def test_root_is_refused_if_the_system_refuses_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    definition = described(tmp_path, 'command = "true"\nrefuses_root = true')
    monkeypatch.setattr("os.geteuid", lambda: 0)
    with pytest.raises(UserError, match="as another user"):
        definition.installation(print)


def test_another_program_does_not_inherit_the_stock_version(tmp_path: Path) -> None:
    assert not described(tmp_path, 'extends = "etcd"\ncommand = "./my-etcd"').config.version
