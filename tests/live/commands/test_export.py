"""`show --export`: a run that has nothing of this machine, and replays on another."""

import os
import shutil
import subprocess
import sys
import webbrowser
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner, Result

from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds
from bench.report.stored_log import read_log
from bench.runs import case_file, store
from bench.runs.manifest import ROOT, RunKind
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.known_bugs import BUGS
from bench.systems.config import reading
from tests.exports import all_text
from tests.register import DIGESTS, describe
from tests.round_cases import FAILING, case_of, write_rounds
from tests.unit.bench.cases import rounds_of


@pytest.fixture
def run(tmp_path: Path) -> Run:
    return run_case(case_file.load(BUGS["forget_vote"].case_file), runs=tmp_path / "runs", backend="simulated")


def bench(*arguments: object) -> Result:
    return CliRunner().invoke(cli, list(map(str, arguments)), env={"CI_TOKEN": "hunter2&env"})


def export(run: Run, folder: Path, *options: str) -> Result:
    return bench("show", run.folder, "--export", folder, *options)


def as_live_run_of(run: Run, system: str) -> None:
    store.pack(run.folder, system, None)
    manifest = run.folder / store.MANIFEST
    manifest.write_text(manifest.read_text().replace('"simulated"', '"live"'))


def test_paths_and_tokens_are_removed(run: Run, tmp_path: Path) -> None:
    as_live_run_of(run, f"etcd@{tmp_path}/etcd@reads=serializable")
    paths = [f"{Path.home()}/a", sys.executable, "/var/cache/b", str(tmp_path)]
    secrets = 'hunter2&env {"root_token": "hunter2-json"} --password hunter2-flag Bearer hunter2-header'
    (run.folder / store.LOG).write_text(f"GET /v1/sys/leader {' '.join(paths)} {secrets}")
    assert export(run, tmp_path / "sent", "--with-logs").exit_code == 0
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
    assert "postgres://app:REDACTED-1@db" in (tmp_path / "sent" / "ISSUE.md").read_text()


def test_by_default_the_only_log_lines_are_those_in_the_issue(run: Run, tmp_path: Path) -> None:
    lines = [f"0.0001 INFO log: heartbeat {number}" for number in range(50)]
    lines.append(f"{run.decisive.at_s:.4f} INFO log: ERROR the vote is gone {'.' * 300} at the end")
    (run.folder / store.LOG).write_text("".join(f"n1 {line}\n" for line in lines))

    assert "sent/ISSUE.md, which has every exported log line" in export(run, tmp_path / "sent").output.replace("\n", "")
    export(run, tmp_path / "whole", "--with-logs")

    messages = [line.message for line in read_log(store.read(tmp_path / "sent"))]
    assert messages[-1].endswith("at the end")
    assert all(message in (tmp_path / "sent/ISSUE.md").read_text() for message in messages)
    assert "heartbeat 49" not in all_text(tmp_path / "sent")
    assert "heartbeat 49" in (tmp_path / "whole" / store.LOG).read_text()


def test_the_secrets_of_a_config_are_replaced_alike_in_all_its_files(run: Run, tmp_path: Path) -> None:
    (tmp_path / "client.py").write_text('def connect(host, password=None): return Db(password="hunter2-login")')
    (tmp_path / "start.sh").write_text('exec mydb --requirepass hunter2-login --token "$TOKEN" /usr/share/mydb/x')
    config = tmp_path / "mydb.toml"
    config.write_text(
        'command = "sh start.sh redis://app:hunter2-url@db {api_key}"\nclient = "client.py"\n'
        'options = { api_key = "hunter2-default" }\nenv = { DB_PASS = "hunter2" }\n'
        'files = { "db.conf" = "port 1\\nmasterauth hunter2-file" }'
    )
    as_live_run_of(run, f"{config}@api_key=hunter2-option@node-arguments=--secret hunter2%2Cargument")

    assert "client.py: a path or a secret was replaced" in export(run, tmp_path / "sent").output

    assert "hunter2" not in all_text(tmp_path / "sent")
    login = (tmp_path / "sent/system/client.py").read_text().split('"')[1]
    assert (
        f'--requirepass {login} --token "$TOKEN" /usr/share/mydb/x' in (tmp_path / "sent/system/start.sh").read_text()
    )
    assert "{api_key}" in reading.read(tmp_path / "sent/system/mydb.toml").command


@pytest.mark.parametrize(
    ("name", "content", "mode", "why"),
    [
        (".env", b"hunter2", 0o644, "it is hidden"),
        (".ssh/config", b"hunter2", 0o644, "it is hidden"),
        ("store.p12", b"hunter2", 0o640, "it has fewer readers"),
        ("private/users", b"hunter2", 0o644, "it has fewer readers"),
        ("client.key", b"-----BEGIN EC PRIVATE KEY-----\nhunter2", 0o644, "it has a private key"),
        ("users.db", "hunter2&env".encode("utf-16"), 0o644, "it is binary, and has a secret"),
    ],
)
def test_a_private_file_stays_out_and_is_listed(
    run: Run, tmp_path: Path, name: str, content: bytes, mode: int, why: str
) -> None:
    (tmp_path / "private").mkdir(mode=0o700)
    store.unpack(
        tmp_path,
        {name: content, "schema.sql": b"CREATE TABLE", "mydb.toml": f'command = "x {name} schema.sql"'.encode()},
    )
    for file, permissions in {name: mode, "schema.sql": 0o644, "mydb.toml": 0o644}.items():
        (tmp_path / file).chmod(permissions)
    as_live_run_of(run, str(tmp_path / "mydb.toml"))

    assert f"system/{name}: left out, because {why}" in export(run, tmp_path / "sent").output
    assert {file.name for file in (tmp_path / "sent/system").iterdir()} == {"mydb.toml", "schema.sql"}


def test_no_copy_has_more_readers_than_its_original(run: Run, tmp_path: Path) -> None:
    (config := tmp_path / "mydb.toml").write_text('command = "mydb"')
    as_live_run_of(run, str(config))
    for file in config, run.folder / store.HISTORY:
        file.chmod(0o600)
    export(run, tmp_path / "sent")
    assert {file.stat().st_mode & 0o777 for file in (tmp_path / "sent").rglob("*") if file.is_file()} == {0o600}


def test_a_moved_export_is_a_run_whose_commands_name_its_new_place(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    export(run, tmp_path / "sent")
    shutil.rmtree(tmp_path / "runs")
    (tmp_path / "sent").rename(tmp_path / "received")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(webbrowser, "open", lambda _: True)

    assert "replay received/case.json" in bench("show", "received").output
    assert "the seeded bug `forget_vote`" in Path("received/ISSUE.md").read_text()
    assert "logs --run received" in bench("show", "received").output
    assert "an export already" in bench("show", "received", "--export", "again").stderr
    assert bench("check", "received").output.endswith("INVALID, same as the stored results\n")
    assert bench("show", "received", "--open").exit_code == 0
    assert bench("logs", "--run", "received").output == Path("received", store.LOG).read_text()
    assert run.decisive.reason in bench("replay", "received").output


def test_the_config_of_an_export_runs_only_if_the_receiver_names_it(run: Run, tmp_path: Path) -> None:
    (config := tmp_path / "mydb.toml").write_text('command = "mydb"')
    as_live_run_of(run, str(config))
    export(run, sent := tmp_path / "sent")
    assert f"--system {sent}/system/mydb.toml" in bench("show", sent).output
    assert f"{sent}/system/mydb.toml" in bench("show", sent, "--as-test").stdout
    assert f"refusing the system '{sent}/system/mydb.toml'" in bench("replay", sent).output


def test_a_run_without_a_violation_has_no_script(tmp_path: Path) -> None:
    passed = run_case(case_of("longer_log"), runs=tmp_path / "runs", backend="simulated")
    assert "no replay.sh, because the run has no violation" in export(passed, tmp_path / "out").output
    assert bench("check", tmp_path / "out").exit_code == 0
    assert str(tmp_path) not in all_text(tmp_path / "out")


def test_the_export_of_a_failed_pytest_test_asks_for_the_test(run: Run, tmp_path: Path) -> None:
    manifest = run.folder / store.MANIFEST
    manifest.write_bytes(msgspec.json.encode(msgspec.structs.replace(run.stored.manifest, kind=RunKind.TEST)))
    assert "add your test" in export(run, tmp_path / "out").output
    assert not (tmp_path / "out/replay.sh").exists()
    assert run.decisive.reason in (tmp_path / "out/ISSUE.md").read_text()


def test_an_export_without_the_config_still_replaces_the_secrets_of_its_files(tmp_path: Path) -> None:
    passed = run_case(case_of("longer_log"), runs=tmp_path / "runs", backend="simulated")
    (tmp_path / "start.sh").write_text("exec mydb --requirepass hunter2-login")
    (config := tmp_path / "mydb.toml").write_text('command = "sh start.sh"')
    as_live_run_of(passed, str(config))
    (passed.folder / store.LOG).write_text("n1 0.0001 INFO log: trying hunter2-login\n")
    assert "no replay.sh" in export(passed, tmp_path / "sent", "--with-logs").output
    assert "hunter2" not in all_text(tmp_path / "sent")


def test_a_well_known_password_leaves_the_command_intact(run: Run, tmp_path: Path) -> None:
    (config := tmp_path / "mydb.toml").write_text('command = "postgres -D {data}"\nenv = { PGPASSWORD = "postgres" }')
    as_live_run_of(run, str(config))
    export(run, tmp_path / "sent")
    assert reading.read(tmp_path / "sent/system/mydb.toml").command == "postgres -D {data}"


def test_a_secret_in_the_name_of_a_file_is_replaced(run: Run, tmp_path: Path) -> None:
    (tmp_path / "hunter2-login.sql").touch()
    (config := tmp_path / "mydb.toml").write_text('command = "mydb --password hunter2-login hunter2-login.sql"')
    as_live_run_of(run, str(config))
    export(run, tmp_path / "sent")
    assert (
        tmp_path / "sent/system" / reading.read(tmp_path / "sent/system/mydb.toml").commands[0].split()[-1]
    ).exists()
    assert not list((tmp_path / "sent").rglob("*hunter2*"))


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
    assert (home / "runs").exists()
    assert not (tmp_path / "sent/runs").exists()
