"""A description by content."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from bench.systems.bundle import Bundle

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
def test_the_description_and_the_files_that_it_mentions_travel(folder: Path, tmp_path: Path, file: str) -> None:
    bundle, there = Bundle.of(f"{folder}{file}@1.0,{folder}{file}@2.0@sync=no"), tmp_path / "there"
    shutil.rmtree(folder)
    assert bundle.unpack(there) == f"{there}/system.toml@1.0,{there}/system.toml@2.0@sync=no"
    assert {str(path.relative_to(there)): path.read_text() for path in there.rglob("*") if path.is_file()} == FILES
    assert os.access(there / "bin/mydb", os.X_OK)


def test_files_are_used_in_place_only_if_they_are_the_same(folder: Path, tmp_path: Path) -> None:
    bundle = Bundle.of(str(folder))
    assert bundle.unpack(tmp_path / "there") == str(folder)
    (folder / "protocol.py").write_text("# changed")
    assert bundle.unpack(tmp_path / "there") == f"{tmp_path}/there/system.toml"


def test_the_digest_covers_content_and_options_but_not_the_place(folder: Path, tmp_path: Path) -> None:
    copy, digest = shutil.copytree(folder, tmp_path / "copy"), Bundle.of(str(folder)).digest
    assert Bundle.of(str(copy)).digest == digest
    (copy / "bin/mydb").write_text("rebuilt")
    others = {Bundle.of(name).digest for name in (str(copy), f"{folder}@sync=no", "etcd", "etcd@3.5.2")}
    assert len(others - {digest}) == 4
