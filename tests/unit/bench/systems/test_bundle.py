"""A system config by content."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from bench.systems.bundle import Bundle
from bench.systems.spec import SystemSpec

FILES = {
    "system.toml": 'command = "{release}/bin/mydb ../outside"\nclient = "client.py"',
    "client.py": "import protocol",
    "protocol.py": "import client",
    "bin/mydb": "",
}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "here" / "bin").mkdir(parents=True)
    for name, text in {**FILES, "unrelated.txt": "", "../outside": ""}.items():
        (tmp_path / "here" / name).write_text(text)
    (tmp_path / "here/bin/mydb").chmod(0o755)
    return tmp_path / "here"


@pytest.mark.parametrize("file", ["", "/system.toml"])
def test_the_config_and_the_files_that_it_mentions_travel(folder: Path, tmp_path: Path, file: str) -> None:
    bundle, there = Bundle.of(SystemSpec.parse(f"{folder}{file}@1.0,{folder}{file}@2.0@sync=no")), tmp_path / "there"
    shutil.rmtree(folder)
    assert str(bundle.unpack(there)) == f"{there}/system.toml@1.0,{there}/system.toml@2.0@sync=no"
    assert {str(path.relative_to(there)): path.read_text() for path in there.rglob("*") if path.is_file()} == FILES
    assert os.access(there / "bin/mydb", os.X_OK)


def test_files_are_used_in_place_only_if_they_are_the_same(folder: Path, tmp_path: Path) -> None:
    bundle = Bundle.of(SystemSpec.parse(str(folder)))
    assert str(bundle.unpack(tmp_path / "there")) == str(folder)
    (folder / "protocol.py").write_text("# changed")
    assert str(bundle.unpack(tmp_path / "there")) == f"{tmp_path}/there/system.toml"
