"""Only the owner can read a run's file that has a given secret. All other files keep the umask."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.core.files import MIB
from bench.core.timeline import Remark
from bench.report.page import write
from bench.runs import store
from bench.runs.manifest import Manifest, RunKind
from bench.runs.private_files import write_atomically
from bench.runs.store import CheckResults, Recording
from tests.unit.bench.runs import recordings

SECRET = "madeUp41xZq7"


@pytest.fixture(autouse=True)
def usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


def private_files(folder: Path) -> set[str]:
    modes = {file.name: stat.S_IMODE(file.stat().st_mode) for file in folder.rglob("*") if file.is_file()}
    assert set(modes.values()) <= {0o600, 0o644}
    return {name for name, mode in modes.items() if mode == 0o600}


@pytest.mark.parametrize(("password", "private"), [(SECRET, {"cluster.log", "secrets.json"}), ("postgres", set())])
def test_only_the_files_with_a_secret_are_private(
    password: str, private: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGPASSWORD", password)
    with recordings.new(tmp_path) as recording:
        recording.log.write_text(f"cannot log in with {password}\n")
        recording.finish(CheckResults())
    write(recording.stored)
    assert private_files(recording.folder) == private


def test_a_growing_file_is_private_before_a_secret_can_reach_it(tmp_path: Path) -> None:
    with recordings.new(tmp_path) as recording:
        recording.secrets.add([SECRET])
        assert private_files(recording.folder) == {"cluster.log", "history.jsonl", "timeline.jsonl"}
        recording.add_to_timeline(Remark(1, SECRET))
        recording.finish(CheckResults())
    assert private_files(recording.folder) == {"timeline.jsonl", "secrets.json"}


def test_the_files_of_a_node_are_searched_but_a_linked_file_keeps_its_mode(tmp_path: Path) -> None:
    own = tmp_path / "own.conf"
    own.write_text(SECRET)
    with recordings.new(tmp_path / "runs") as recording:
        recording.secrets.add([SECRET])
        folder = recording.node_folder("n1")
        (folder / "wal").write_bytes(bytes(MIB - 5) + SECRET.encode())
        (folder / "server.log").write_text(SECRET.encode().hex())
        (folder / "other.log").write_text("ready")
        (folder / "soft.conf").symlink_to(own)
        (folder / "hard.conf").hardlink_to(own)
        recording.finish(CheckResults())
    assert private_files(tmp_path) == {"wal", "server.log"}


def test_a_secret_option_stays_private_in_rewritten_files_and_out_of_the_report(tmp_path: Path) -> None:
    case = recordings.CASE.on(f"mydb.toml@password={SECRET}")
    manifest = Manifest(kind=RunKind.CASE, name="case", backend="simulated", plan=case.plan)
    with Recording(tmp_path / "runs", manifest, case) as recording:
        recording.finish(CheckResults())
    run = store.with_results(recording.stored, CheckResults())
    write_atomically(run.folder / store.SMALLEST, case.to_json())
    write(run)
    store.unpack(tmp_path / "copy", store.pack(run.folder, case.system, None))
    for folder in run.folder, tmp_path / "copy":
        assert private_files(folder) == {"manifest.json", "case.json", "smallest.json", "secrets.json"}
    assert not run.secrets().within(run.report.read_bytes())
