"""`show --export`: a folder that has nothing of this machine, and replays on another."""

import base64
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner, Result

from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds
from bench.runs import case_file, store
from bench.runs.manifest import ROOT, RunKind
from bench.runs.runner import Run, run_case
from bench.scenarios.known_bugs import BUGS
from tests.register import DIGESTS, describe
from tests.round_cases import FAILING, case_of, write_rounds
from tests.unit.bench.cases import rounds_of


@pytest.fixture
def run(tmp_path: Path) -> Run:
    return run_case(case_file.load(BUGS["forget_vote"].case_file), runs=tmp_path / "runs", backend="simulated")


def export(run: Run, folder: Path) -> Result:
    return CliRunner().invoke(cli, ["show", str(run.folder), "--export", str(folder)], env={"CI_TOKEN": "hunter2&env"})


def all_text(folder: Path) -> str:
    text = "".join(file.read_text() for file in folder.rglob("*") if file.is_file())
    return text + "".join(base64.b64decode(it).decode() for it in re.findall(r"json;base64,([\w+/=]+)", text))


def test_paths_and_tokens_are_removed(run: Run, tmp_path: Path) -> None:
    store.pack(run.folder, f"etcd@{tmp_path}/etcd@reads=serializable", None)
    manifest = run.folder / store.MANIFEST
    manifest.write_text(manifest.read_text().replace('"simulated"', '"live"'))
    paths = [f"{Path.home()}/a", sys.executable, "/var/cache/b", str(tmp_path)]
    secrets = 'hunter2&env {"root_token": "hunter2-json"} --password hunter2-flag Bearer hunter2-header'
    (run.folder / store.LOG).write_text(f"GET /v1/sys/leader {' '.join(paths)} {secrets}")
    assert export(run, tmp_path / "sent").exit_code == 0
    text = all_text(tmp_path / "sent")
    assert [it for it in (*paths, "hunter2") if it in text] == []
    assert "GET /v1/sys/leader" in text
    assert "--system etcd@build1/etcd@reads=serializable" in text
    assert "`reads` is `serializable`" in text


def test_a_password_is_replaced_before_its_log_line_is_shortened(run: Run, tmp_path: Path) -> None:
    line = f"ERROR cannot reach postgres://app:{'hunter2' * 100}@db"
    with (run.folder / store.LOG).open("w") as log:
        print(f"n1 {run.decisive.at_s:.4f} INFO log: {line}", file=log)
    assert export(run, tmp_path / "sent").exit_code == 0
    assert "postgres://app:REDACTED@db" in (tmp_path / "sent" / "ISSUE.md").read_text()


def test_a_configs_private_key_is_left_out_and_its_password_reported(run: Run, tmp_path: Path) -> None:
    (tmp_path / "client.key").write_text("-----BEGIN EC PRIVATE KEY-----\nhunter2")
    config = tmp_path / "mydb.toml"
    config.write_text('command = "mydb redis://app:pw@db"\ntls = { cert = "client.key" }')
    store.pack(run.folder, str(config), None)
    manifest = run.folder / store.MANIFEST
    manifest.write_text(manifest.read_text().replace('"simulated"', '"live"'))
    listing = export(run, tmp_path / "sent").output
    assert "client.key: left out" in listing
    assert "mydb.toml: still has a password" in listing
    assert "hunter2" not in all_text(tmp_path / "sent")


def test_a_run_without_a_violation_gives_its_report_and_logs(tmp_path: Path) -> None:
    passed = run_case(case_of("longer_log"), runs=tmp_path / "runs", backend="simulated")
    assert export(passed, tmp_path / "out").exit_code == 0
    assert {file.name for file in (tmp_path / "out").iterdir()} == {"report.html", "logs"}
    assert str(tmp_path) not in all_text(tmp_path / "out")


def test_a_failed_pytest_test_gives_its_report_and_logs_and_asks_for_the_test(run: Run, tmp_path: Path) -> None:
    manifest = run.folder / store.MANIFEST
    manifest.write_bytes(msgspec.json.encode(msgspec.structs.replace(run.stored.manifest, kind=RunKind.TEST)))
    result = export(run, tmp_path / "out")
    assert result.exit_code == 0
    assert "add your test" in result.output
    assert {file.name for file in (tmp_path / "out").iterdir()} == {"report.html", "logs"}


def test_a_folder_with_files_is_refused(run: Run, tmp_path: Path) -> None:
    assert "not empty" in export(run, tmp_path).stderr
    assert not (tmp_path / "ISSUE.md").exists()


def test_a_forged_run_cannot_export_a_private_file(run: Run, tmp_path: Path) -> None:
    (private := tmp_path / "private.toml").write_text('key = "hunter2"')
    store.pack(run.folder, str(private), None)
    assert export(run, tmp_path / "sent").exit_code == 2
    assert not (tmp_path / "sent").exists()
    store.pack(run.folder, "konsul", private)
    assert "no replay.sh" in export(run, tmp_path / "sent").output
    assert "hunter2" not in all_text(tmp_path / "sent")


def test_the_smallest_case_is_exported_with_its_own_evidence(run: Run, tmp_path: Path) -> None:
    case = case_of(FAILING, seeded_bug="ack_on_append")
    smallest = run_case(case, runs=tmp_path / "runs", backend="simulated")
    (run.folder / store.SMALLEST).write_bytes(case.repeated(4).to_json())
    export(run, tmp_path / "sent")
    assert rounds_of(case_file.read(tmp_path / "sent/case.json")).repeat == 4
    assert (tmp_path / "sent/ISSUE.md").read_text().startswith(f"# {smallest.decisive.reason}")


@pytest.mark.long
@pytest.mark.usefixtures("interceptor")
def test_an_own_system_and_round_replay_elsewhere_with_an_empty_home(tmp_path: Path, toxiproxy: Path) -> None:
    for folder in (project := tmp_path / "project"), (home := tmp_path / "home"):
        folder.mkdir()
    case = Case(
        system=describe(project, "diverges", DIGESTS), workload="plain", body=Rounds(rounds=(PlannedRound("harmless"),))
    )
    export(run_case(case, runs=project, backend="live", round_file=write_rounds(project)), tmp_path / "sent")
    shutil.rmtree(project)
    assert str(tmp_path) not in all_text(tmp_path / "sent")
    (program := tmp_path / "python").write_text(f'#!/bin/sh\nPYTHONPATH="{ROOT}" "{sys.executable}" "$@"')
    program.chmod(0o755)
    env = {"HOME": str(home), "PATH": f"{tmp_path}:{os.defpath}", "TOXIPROXY_SERVER": str(toxiproxy)}
    done = subprocess.run(["sh", "../sent/replay.sh"], cwd=home, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 1, done
    assert "INVALID" in done.stdout
