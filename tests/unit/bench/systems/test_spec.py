"""A system's name, its shared definition, and its digest."""

from __future__ import annotations

import os
import pickle
import shutil
from pathlib import Path

import pytest

from bench.search.changes import config_changes
from bench.systems.spec import SystemSpec
from faults.errors import UserError

CONFIG = 'command = "{command}"\nclient = "client.py"\noptions = {{ sync = "yes" }}'
CLIENT = """
with open(__file__ + ".loads", "a") as loads:
    loads.write("x")
def connect(host, port, timeout_s): ...
def put(connection, key, value): ...
def get(connection, key): ...
"""


def describe(folder: Path, command: str = "mydb") -> SystemSpec:
    folder.mkdir(exist_ok=True)
    (folder / "system.toml").write_text(CONFIG.format(command=command))
    (folder / "client.py").write_text(CLIENT)
    return SystemSpec.parse(str(folder))


@pytest.mark.parametrize(
    ("text", "source", "versions"),
    [
        ("etcd", "etcd", 1),
        ("etcd@3.5.2@sync=always@workload=log,etcd@3.6", "etcd", 2),
        ("etcd@./bin/etcd@peers=a,b", "etcd", 1),
        ("my,db/system.toml@1.0,my,db/system.toml@2.0", "my,db/system.toml", 2),
        ('command@{"command": "db a@b,command@@c"}', "command", 1),
        ("x" * 5000 + "/y@z", "x" * 5000 + "/y", 1),
    ],
    ids=["name", "versions", "comma in an option", "comma in a path", "command", "too long for a path"],
)
def test_a_name_is_written_as_it_was_typed(text: str, source: str, versions: int) -> None:
    system = SystemSpec.parse(text)
    assert str(system) == text
    assert system.source == source
    assert len(system.versions) == versions


@pytest.mark.parametrize("name", ["MYDB.TOML", "./MYDB.Toml"])
def test_the_extension_of_a_config_may_have_capitals(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(describe(tmp_path).source)
    Path("system.toml").rename(name)
    system = SystemSpec.parse(name)
    assert system.config_file == Path(name)
    assert system.title() == "MYDB"
    before = system.digest()
    Path("client.py").write_text(f"{CLIENT}# changed")
    assert system.digest() != before


def test_a_folder_is_no_config_and_a_file_no_folder(tmp_path: Path) -> None:
    assert describe(tmp_path / "DB.TOML").config_file == tmp_path / "DB.TOML" / "system.toml"
    (tmp_path / "mydb.conf").touch()
    with pytest.raises(UserError, match=r"mydb\.conf is not a system config"):
        SystemSpec.parse(str(tmp_path / "mydb.conf")).digest()


def test_the_client_file_runs_once_and_only_for_its_functions(tmp_path: Path) -> None:
    system = describe(tmp_path)
    system.digest()
    assert not (tmp_path / "client.py.loads").exists()
    config_changes(system)
    copy = pickle.loads(pickle.dumps(system))
    assert copy.create_adapter().definition.why_unsupported("put") is None
    assert (tmp_path / "client.py.loads").read_text() == "x"


def test_each_cluster_has_its_own_adapter(tmp_path: Path) -> None:
    system = describe(tmp_path)
    assert system.create_adapter() is not system.create_adapter()


def test_a_definition_follows_its_files(tmp_path: Path) -> None:
    system = describe(tmp_path)
    assert system.definition.why_unsupported("delete")
    (tmp_path / "client.py").write_text(CLIENT + "def delete(connection, key): ...")
    assert not system.definition.why_unsupported("delete")
    (tmp_path / "system.toml").write_text('command = "mydb"\nnodes = 5')
    assert system.definition.nodes == 5


def test_the_digest_covers_the_options_but_not_the_place(tmp_path: Path) -> None:
    digest = describe(tmp_path / "here").digest()
    assert SystemSpec.parse(str(shutil.copytree(tmp_path / "here", tmp_path / "copy"))).digest() == digest
    assert SystemSpec.parse(f"{tmp_path}/here@sync=no").digest() != digest
    assert SystemSpec.parse(f"{tmp_path}/here@1.0").digest() != digest


@pytest.mark.parametrize(
    ("command", "changed"),
    [
        ("mydb", "db/client.py"),
        ("mydb --config db.conf", "db/db.conf"),
        ("mydb {data}", "bin/mydb"),
        ("sh -c 'exec mydb {data}'", "bin/mydb"),
        ("sh start.sh", "bin/mydb"),
        ("{python} ../src/server.py", "src/server.py"),
        ("{python} {release}/../src/server.py", "src/storage.py"),
    ],
)
def test_the_digest_covers_the_files_and_programs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, changed: str
) -> None:
    files = {"bin/mydb": "", "db/db.conf": "", "db/start.sh": "exec mydb", "src/server.py": "import storage"}
    for name, text in {**files, "src/storage.py": ""}.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "bin/mydb").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    system = describe(tmp_path / "db", command)
    digest = system.digest()
    (tmp_path / changed).write_text("# changed")
    assert system.digest() != digest


def test_a_program_after_an_option_gets_an_absolute_path() -> None:
    system = SystemSpec.parse("nats@sync=always@./bin/nats-server").absolute()
    assert str(system) == f"nats@sync=always@{Path.cwd()}/bin/nats-server"
