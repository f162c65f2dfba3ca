"""`show --export`: a run that has nothing of this machine, and replays on another."""

import errno
import os
import re
import shutil
import subprocess
import sys
import webbrowser
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner, Result

from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.verdict import CheckResult, Verdict
from bench.replays import case_file
from bench.report.export.assembly import export as write_export
from bench.report.export.literals import named_literals
from bench.report.logs.stored import read_log
from bench.runs import store
from bench.runs.manifest import ROOT, RunKind
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.runs.sources import digests
from bench.scenarios.known_bugs import BUGS
from bench.systems.config import reading
from bench.systems.spec import SHIPPED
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
    manifest = msgspec.structs.replace(store.read(run.folder).manifest, backend="live", sources=None)
    store.write_json(run.folder / store.MANIFEST, manifest)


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
    config.chmod(0o600)
    run.folder.chmod(0o700)
    export(run, tmp_path / "sent")
    assert {file.stat().st_mode & 0o777 for file in (tmp_path / "sent").rglob("*") if file.is_file()} == {0o600}


def test_an_export_keeps_the_umask_although_a_secret_has_made_the_history_private(run: Run, tmp_path: Path) -> None:
    history = run.folder / store.HISTORY
    usual = history.stat().st_mode
    history.chmod(0o600)
    export(run, tmp_path / "sent")
    assert {file.stat().st_mode for file in (tmp_path / "sent").rglob("*") if file.is_file()} == {usual}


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


def test_the_named_run_is_exported_with_its_smallest_case(run: Run, tmp_path: Path) -> None:
    case = case_of(FAILING, seeded_bug="ack_on_append")
    smallest = run_case(case, runs=tmp_path / "runs", backend="simulated")
    (run.folder / store.SMALLEST).write_bytes(case.repeated(4).to_json())
    results = run.stored.results()
    assert results is not None
    second = CheckResult("no_crash", Verdict.CRASH, "n2 exited with 7")
    store.with_results(run.stored, msgspec.structs.replace(results, online=(*results.online, second)))

    sent = tmp_path / "sent"
    assert f"export {smallest.folder.name}" in "\n".join(write_export(run.stored, sent))

    issue = (sent / "ISSUE.md").read_text()
    assert issue.startswith(f"# {run.decisive.reason}")
    assert second.reason in issue
    assert store.read(sent).case() == run.stored.case()
    assert rounds_of(case_file.read(sent / store.SMALLEST)).repeat == 4
    assert "replay smallest.json" in (sent / "replay.sh").read_text()


@pytest.mark.parametrize(("bug", "status"), [("forget_vote", 1), ("vote_twice", 3)])
def test_the_issue_promises_the_exit_status_of_the_replay(bug: str, status: int, tmp_path: Path) -> None:
    export(run_case(case_file.load(BUGS[bug].case_file), runs=tmp_path / "runs", backend="simulated"), tmp_path / "a")
    assert bench("replay", tmp_path / "a/case.json").exit_code == status
    assert f"It exits with {status} " in (tmp_path / "a/ISSUE.md").read_text()


def with_config(run: Run, folder: Path, files: dict[str, str]) -> Path:
    """Write the files, and make the run one of the system config among them, mydb.toml."""
    store.unpack(folder, {name: text.encode() for name, text in files.items()})
    as_live_run_of(run, str(folder / "mydb.toml"))
    return folder / "sent"


def script_errors(sent: Path) -> str:
    """Return what replay.sh itself complains of, with a bench that does nothing."""
    (stub := sent.parent / "raft-bench").symlink_to(shutil.which("true") or "")
    env = {"PATH": f"{stub.parent}:{os.defpath}"}
    return subprocess.run(["sh", "replay.sh"], cwd=sent, env=env, capture_output=True, text=True, check=True).stderr


SUSPECT = {
    "mydb.toml": 'command = "mydb users.xml start.sh clean.py"',
    "users.xml": "<user>\n<password>hunter2-xml</password></user>",
    "start.sh": "mysql -p hunter2-xml",
    "clean.py": 'password = os.environ["X"]',
}


def test_a_file_with_a_named_literal_stays_out_and_the_script_names_it(run: Run, tmp_path: Path) -> None:
    sent = with_config(run, tmp_path, SUSPECT)
    (run.folder / store.LOG).write_text("n1 0.0001 INFO log: trying hunter2-xml\n")

    assert "system/users.xml: left out, because line 2" in export(run, sent, "--with-logs").output

    assert "hunter2" not in all_text(sent)
    assert {file.name for file in (sent / "system").iterdir()} == {"mydb.toml", "clean.py"}
    assert "`system/users.xml` is left out" in (sent / "ISSUE.md").read_text()
    (sent / "system/start.sh").touch()
    assert [line.split()[1] for line in script_errors(sent).splitlines()] == ["system/users.xml"]


def test_an_option_adds_such_files_and_asks_the_sender_to_read_them(run: Run, tmp_path: Path) -> None:
    sent = with_config(run, tmp_path, SUSPECT)
    assert "system/users.xml: read it before you send it" in export(run, sent, "--with-suspect-files").output
    assert (sent / "system/users.xml").read_text() == SUSPECT["users.xml"]
    assert script_errors(sent) == ""


@pytest.mark.parametrize("options", [(), ("--with-suspect-files",)])
def test_the_issue_does_not_quote_such_a_config(run: Run, tmp_path: Path, options: tuple[str, ...]) -> None:
    sent = with_config(run, tmp_path, {"mydb.toml": 'command = "mydb sentinel auth-pass main hunter2"'})
    assert export(run, sent, *options).exit_code == 0
    assert "hunter2" not in (sent / "ISSUE.md").read_text()
    assert ("hunter2" in all_text(sent)) == bool(options)


def test_a_named_literal_in_an_added_config_line_is_replaced(run: Run, tmp_path: Path) -> None:
    as_live_run_of(run, "redis@node-config=sentinel auth-pass main hunter2")
    assert export(run, tmp_path / "sent").exit_code == 0
    assert "hunter2" not in all_text(tmp_path / "sent")


CONFIGS = [
    *(folder / "system.toml" for folder in SHIPPED.values()),
    *ROOT.glob("docs/tutorials/**/*.toml"),
    *(file for file in ROOT.glob("examples/*/*.toml") if file.name != "Cargo.toml"),
]


@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.parent.name)
def test_no_file_of_a_shipped_system_a_tutorial_or_an_example_is_suspect(config: Path) -> None:
    files = (file for file in config.parent.iterdir() if file.is_file())
    assert [(file.name, *found) for file in files for found in named_literals(file.read_bytes(), file.suffix)] == []


def test_the_files_that_have_changed_since_the_run_are_named(run: Run, tmp_path: Path) -> None:
    files = {
        "mydb.toml": 'command = "mydb a.conf b.conf c.conf same.conf"',
        "a.conf": "",
        "b.conf": "",
        "same.conf": "",
    }
    sent = with_config(run, tmp_path, files)
    manifest = store.read(run.folder).manifest
    store.write_json(run.folder / store.MANIFEST, msgspec.structs.replace(manifest, sources=digests(manifest)))
    assert "changed" not in "".join(write_export(store.read(run.folder), tmp_path / "unchanged"))
    assert "Nodes start as follows" in (tmp_path / "unchanged/ISSUE.md").read_text()

    (tmp_path / "mydb.toml").write_text('command = "mydb a.conf b.conf c.conf same.conf --edited"')
    (tmp_path / "b.conf").rename(tmp_path / "c.conf")
    printed = "\n".join(write_export(store.read(run.folder), sent))

    for text in printed, (sent / "ISSUE.md").read_text():
        assert re.findall(r"`system/(\S+)` (has changed|was not|was among)", text) == [
            ("mydb.toml", "has changed"),
            ("c.conf", "was not"),
            ("b.conf", "was among"),
        ]
        assert "--edited" not in text
    assert "system/b.conf is missing" in script_errors(sent)
    assert store.read(sent).manifest.sources is None


def test_a_run_records_the_hashes_of_its_rounds(tmp_path: Path) -> None:
    file = write_rounds(tmp_path)
    case = case_of(FAILING, seeded_bug="ack_on_append")
    run = run_case(case, runs=tmp_path / "runs", backend="simulated", round_file=file)
    store.pack(run.folder, "konsul", file := file.rename(tmp_path / "at_home.py"))  # As a Dask worker does.
    assert "`own/" not in export(run, tmp_path / "unchanged").output
    file.write_text(f"{file.read_text()}\n# edited")
    assert f"`own/{file.name}` has changed" in export(run, tmp_path / "sent").output


def test_a_run_without_hashes_says_that_a_change_is_not_known(run: Run, tmp_path: Path) -> None:
    sent = with_config(run, tmp_path, {"mydb.toml": 'command = "mydb"'})
    export(run, sent)
    assert "not known whether a file has changed" in (sent / "ISSUE.md").read_text()
    assert "as it is now, nodes start" in (sent / "ISSUE.md").read_text()


@pytest.mark.parametrize("exists", [False, True])
def test_a_failed_export_leaves_nothing_and_can_be_repeated(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, exists: bool
) -> None:
    sent = tmp_path / "out/sent"
    (sent if exists else sent.parent).mkdir(parents=True)
    os_open = os.open

    def open_until_full(path: Path, *arguments: Any, **options: Any) -> int:
        if str(path).endswith("ISSUE.md"):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return os_open(path, *arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", open_until_full)
        assert f"cannot export to {sent}: No space left" in export(run, sent).stderr
    assert list(sent.parent.rglob("*")) == ([sent] if exists else [])
    assert export(run, sent).exit_code == 0
    assert bench("check", sent).exit_code == 1
    assert not list(sent.parent.rglob(".*"))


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


def test_an_export_says_what_to_build_and_its_script_takes_the_receivers_config(run: Run, tmp_path: Path) -> None:
    project = tmp_path / "project"
    for name in ("build/mydb", "tests/lib/store.jar"):
        (project / name).parent.mkdir(parents=True)
        (project / name).touch()
    (config := project / "tests" / "mydb.toml").write_text(
        """command = "/bin/sh ../build/mydb -cp 'lib/*' -tmp /tmp {client} {data}" """
    )
    as_live_run_of(run, str(config))
    exported = export(run, tmp_path / "bug")
    assert exported.exit_code == 0, exported.output
    assert "needs `../build/mydb`, `lib`, which" in (tmp_path / "bug" / "ISSUE.md").read_text()

    (fake := tmp_path / "raft-bench").write_text('#!/bin/sh\necho "$@"')
    fake.chmod(0o755)
    variables = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    script = partial(subprocess.run, cwd=tmp_path, env=variables, capture_output=True, text=True)
    refused = script(["sh", "bug/replay.sh"])
    assert (refused.returncode, refused.stdout) == (125, "")
    assert "needs ../build/mydb" in refused.stderr
    assert script(["sh", "bug/replay.sh", "--system", config]).stdout.endswith(f"--system {config}\n")
