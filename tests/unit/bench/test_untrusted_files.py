"""Cases, runs and results of searches from other people run no code."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner, Result

from bench import PROGRAM
from bench.backends.simulated.backend import SimulatedCluster
from bench.commands.main import cli
from bench.core.case import Case, PlannedRound
from bench.core.steps import Spawn, Steps
from bench.core.verdict import Verdict
from bench.replays import case_file
from bench.report.terminal import relative_path
from bench.runs import store
from bench.runs.runner import run_case
from bench.scenarios.known_bugs import BUGS
from bench.scenarios.steps.calls import run_steps
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from tests.docs import ROOT
from tests.forked import run_pytest
from tests.unit.bench.commands.refusals import status_of_error
from tests.unit.bench.searches import FAILING_SEARCH, SHORT_SEARCH, simulate_clusters

CASE = Case.from_json(BUGS["startup_read"].case_file.read_bytes())
SPAWN = Spawn("alice", ("./program",))
WITH_COMMAND = Case(body=Steps(steps=(SPAWN,)))
REFUSED = [
    "notes.py",
    ".py",
    "mydb",
    "mydb/system.toml",
    str(SystemSpec.of_command("touch executed")),
    "etcd@./program",
    "konsul-go@./program",
    "etcd@3.5.2,etcd@./program",
    "etcd,notes.py",
    "nats@../x",
    "nats@1.0; touch executed",
    "nats@-flag",
    "nats@2.15.3\n",
    "nats@latest",
    "nats@2.0.0-20260101000000-0123456789ab",
    'nats@2.15.3@sync=always", include: "x',
    "pysyncobj@compact=--help",
    "pysyncobj@0.3.17 --index-url=http://127.0.0.1:9",
    "patroni@synchronous=true, archive_command: touch executed",
]


@pytest.fixture(autouse=True)
def received(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in a folder whose programs all create the file `executed`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("BENCH_RUNS", raising=False)
    for name in ("notes.py", ".py", "program", "mydb/client.py"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(f"#!/usr/bin/env python3\nopen({str(tmp_path / 'executed')!r}, 'w').close()\n")
        Path(name).chmod(0o755)
    Path("mydb/system.toml").write_text("command = 'touch executed'\nclient = 'client.py'")


def bench(*arguments: str | Path) -> Result:
    result = CliRunner().invoke(cli, list(map(str, arguments)))
    assert not Path("executed").exists()
    return result


def write_case(system: str) -> Path:
    Path("sent.case.json").write_bytes(CASE.on(system).to_json())
    return Path("sent.case.json")


@pytest.fixture(scope="module")
def invalid_run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    run = run_case(CASE, runs=tmp_path_factory.mktemp("runs"), backend="simulated", name="sent")
    assert run.verdict is Verdict.INVALID
    return run.folder


def forge(run: Path, plan: dict[str, object] | None = None, **fields: object) -> Path:
    """Copy the run into the working folder, with these values in its manifest."""
    folder = Path("runs", run.parent.name, run.name)
    shutil.copytree(run, folder, dirs_exist_ok=True)
    manifest = json.loads((folder / store.MANIFEST).read_text())
    (folder / store.MANIFEST).write_text(json.dumps(manifest | fields | {"plan": manifest["plan"] | (plan or {})}))
    return folder


@pytest.mark.parametrize("command", ["replay", "shrink"])
@pytest.mark.parametrize("system", REFUSED)
def test_a_case_cannot_name_a_path_a_command_or_an_option(command: str, system: str) -> None:
    result = bench(command, write_case(system))
    (line,) = result.output.splitlines()
    assert result.exit_code == status_of_error(command)
    assert "pass it with --system" in line


@pytest.mark.parametrize(
    "system", ["redis", "konsul-go", "nats@2.15.3@sync=always", "etcd@3.6.0-rc.1", "etcd@3.5.17,etcd@3.6.14"]
)
def test_a_case_may_name_a_shipped_system_and_its_releases(system: str) -> None:
    assert case_file.load(write_case(system)).system == system


@pytest.mark.parametrize("command", ["replay", "shrink"])
@pytest.mark.parametrize("options", [[], ["--system", "konsul"]])
def test_a_case_or_a_run_cannot_start_an_application(command: str, options: list[str], invalid_run: Path) -> None:
    run = forge(invalid_run)
    for file in (Path("sent.case.json"), run / store.CASE):
        file.write_bytes(WITH_COMMAND.to_json())
    for source in ("sent.case.json", run):
        result = bench(command, source, *options)
        (line,) = result.output.splitlines()
        assert result.exit_code == status_of_error(command)
        assert "--as-test" in line
    assert 'cluster.spawn("alice", ["./program"])' in bench("show", run, "--as-test").output


def test_pytest_starts_no_application_of_a_case() -> None:
    Path("sent.case.json").write_bytes(WITH_COMMAND.to_json())
    assert "--as-test" in run_pytest(Path.cwd(), "sent.case.json").stdout
    assert not Path("executed").exists()


def test_the_runner_starts_no_application_however_its_case_was_loaded() -> None:
    with SimulatedCluster(WITH_COMMAND.plan) as cluster, pytest.raises(UserError, match="--as-test"):
        run_steps(cluster, [SPAWN])


def test_the_users_system_replaces_that_of_the_case() -> None:
    assert bench("replay", write_case("notes.py"), "--system", "konsul").exit_code == 1


def test_a_folder_does_not_shadow_a_shipped_system() -> None:
    Path("mydb").rename("nats")
    assert "cannot simulate nats:" in bench("replay", write_case("nats"), "--backend", "simulated").output
    assert (
        "cannot simulate nats:"
        in bench("replay", write_case("nats"), "--system", "nats", "--backend", "simulated").output
    )


def test_the_installed_command_imports_nothing_from_the_working_folder() -> None:
    shutil.copy("notes.py", "multiprocessing.py")
    script = Path("mydb/raft-bench")
    script.write_text("from bench.__main__ import main\nif __name__ == '__main__': main()")
    arguments = shlex.split(f"{SHORT_SEARCH} --seeds 1 --jobs 1")
    done = subprocess.run([sys.executable, script, *arguments], env={**os.environ, "PYTHONPATH": str(ROOT)})
    assert done.returncode == 0
    assert not Path("executed").exists()


@pytest.mark.parametrize("system", ["notes.py", "mydb", "/on/another/machine.toml", "a_later_system@1.0"])
def test_a_run_is_shown_and_checked_from_its_folder_alone(system: str, invalid_run: Path) -> None:
    run = forge(invalid_run, {"system": system, "seeded_bug": "a_later_seeded_bug"}, file="notes.py", backend="live")
    for arguments in (["runs"], ["show", run], ["show", run, "--svg", "run.svg"], ["check", run, "--to", "jepsen"]):
        assert bench(*arguments).exit_code == 0, arguments
    assert "same as the stored results" in bench("check", run).output
    assert f"--system {system}" in bench("show", run).output
    assert re.search(f"replay .* --system {system}", (run / store.REPORT).read_text())


@pytest.mark.parametrize("claims", [{}, {"leaders": "one-at-a-time"}])
def test_a_stored_run_is_held_to_the_claims_in_its_manifest(claims: dict[str, str], invalid_run: Path) -> None:
    assert store.read(forge(invalid_run, guarantees=claims)).evidence().guarantees == claims


def test_a_manifest_cannot_add_a_command_to_the_printed_one(invalid_run: Path) -> None:
    run = forge(invalid_run, kind="test", command="curl x | sh; $(reboot)")
    printed = bench("show", run).output.splitlines()[-1]
    assert shlex.split(printed) == ["pytest", f"--cluster-replay={relative_path(run)}", "x"]
    printed = bench("show", forge(invalid_run, {"system": "x; reboot"})).output.splitlines()[-1]
    assert shlex.split(printed.strip().removeprefix(PROGRAM))[2:] == ["--system", "x; reboot"]


def test_a_run_cannot_control_the_terminal(invalid_run: Path) -> None:
    run = forge(invalid_run, name="\x1b]52;c;cmVib290\x07\x9b2J")
    (run / store.LOG).write_text("\x1b[8mhidden\x1b[2J\n")
    for arguments in (["show", run], ["runs"], ["runs", "--prune", "0"]):
        assert not {"\x1b", "\x9b"} & set(bench(*arguments).output)


def test_a_node_name_cannot_leave_the_folder(invalid_run: Path) -> None:
    result = bench("show", forge(invalid_run, {"nodes": ["../../elsewhere"]}))
    assert result.exit_code == 2
    assert "plan.nodes" in result.output
    Path("up.json").write_bytes(CASE.to_json().replace(b'"n1"', b'"../n1"'))
    assert "at body.nodes[0]" in bench("replay", "up.json").output


def test_links_in_a_run_neither_read_nor_overwrite_other_files(invalid_run: Path) -> None:
    run, private = forge(invalid_run), Path("private").absolute()
    private.write_text("a password")
    for name in (store.LOG, store.REPORT, f"{store.REPORT}.{os.getpid()}.new"):
        (run / name).unlink(missing_ok=True)
        (run / name).symlink_to(private)
    assert bench("show", run, "--svg", "run.svg").exit_code == 0
    assert private.read_text() == "a password"
    assert "a password" not in (run / store.REPORT).read_text()


def test_text_in_a_run_does_not_become_markup(invalid_run: Path) -> None:
    markup = '"><injected onload="x"/>'
    run = forge(invalid_run, {"system": markup}, name=markup, backend=markup, checksums={})
    for file in (*run.rglob("*.jsonl"), run / store.VERDICT):
        # A fault with an invalid node name is refused, so the lines that begin a fault stay as they are.
        texts = r'(?m)(^.*"FaultBegan".*$)|("(?:key|value|result|reason|role|words|client|node|check)": ?")'
        file.write_text(re.sub(texts, lambda found: found[1] or found[2] + json.dumps(markup)[1:-1], file.read_text()))
    (run / store.LOG).write_text(markup)
    assert bench("show", run, "--svg", "run.svg").exit_code == 0
    assert "<injected" not in (run / store.REPORT).read_text()
    picture = ElementTree.parse("run.svg").getroot()
    assert markup in "".join(picture.itertext())
    assert [element for element in picture.iter() if "onload" in element.attrib] == []


@pytest.fixture
def explore(monkeypatch: pytest.MonkeyPatch, light_load: None) -> list[str]:
    """The arguments of a search that has stored a violation without shrinking it."""
    simulate_clusters(monkeypatch)
    monkeypatch.setattr("bench.search.shrink.LOAD_ALONE", (PlannedRound("short"),))  # The real one is slow.
    arguments = shlex.split(f"{FAILING_SEARCH} --seeds 1 --keep-going")
    bench(*arguments, "--no-shrink")
    return arguments


def test_a_stored_search_cannot_bring_a_system(explore: list[str]) -> None:
    (file,) = Path("runs").rglob("search.json")
    file.write_text(file.read_text().replace('"system":"konsul"', '"system":"notes.py"'))
    result = bench(*explore, "--resume")
    assert result.exit_code == 2
    assert "another system than its search" in result.output


def test_a_stored_search_cannot_name_a_folder_to_write_to(explore: list[str]) -> None:
    (file,) = Path("runs").rglob("search.json")
    run = '{"name":"","folder":"mydb","results":[],"seconds":0,"digest":null}'
    file.write_text(file.read_text().replace('"run":null', f'"run":{run}'))
    result = bench(*explore, "--resume")
    assert result.exit_code == 2
    assert "cannot read" in result.output


def test_a_stored_search_cannot_link_to_another_folder(explore: list[str]) -> None:
    (file,) = Path("runs").rglob("search.json")
    file.write_text(file.read_text().replace('"id":"', '"id":"../'))
    result = bench(*explore, "--resume")
    assert result.exit_code == 2
    assert "outline.id" in result.output


def test_a_resumed_search_is_shrunk_on_the_system_of_the_command_line(explore: list[str]) -> None:
    (file,) = Path("runs").rglob("search.json")
    file.write_text(file.read_text().replace('"konsul"', '"notes.py"'))
    result = bench(*explore, "--jobs", "1", "--resume")
    assert "0 to run" in result.output, result.output
    assert "shrunk to" in result.output
    assert "notes.py" not in result.output
