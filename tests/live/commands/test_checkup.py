"""From `init` to a system config that works: `doctor --system` passes a right one, and explains a wrong one."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from bench.commands.doctor.checkup.results import StepResult
from bench.commands.doctor.checkup.steps import check_up
from bench.search.changes import snapshots_seen
from bench.search.settings_probe import probe_settings
from bench.systems.spec import SHIPPED, SystemSpec
from tests.docs import PAGES, ROOT, commands, missing_lines
from tests.forked import run_python
from tests.live.clusters import TOYS, time_out_when
from tests.live.terminal import wait_until_unused
from tests.marks import needs_program, require_tool

pytestmark = pytest.mark.usefixtures("interceptor")
needs_etcd = needs_program("etcd")

QUORUMDB = {
    "TODO: the command that runs one node": "{python} quorumdb.py {client.port} {data} {peers...}",
    'ports = { client = "clients", peer = "peers" }': 'ports = { client = "clients and peers" }',
    "TODO: the path of a write, such as /kv/{key}": "/{key}",
    '\nbody = "{value}"': '\nbody = { value = "{value}" }',
    "TODO: the path of a read, such as /kv/{key}": "/{key}",
    '# value = "items.0.value"': 'value = "value"',
}
"""The edits that make the template describe the tutorial's store."""
RAFT = {
    "TODO: the command that runs one node": "{python} -S raft.py {client} {peer} {peers} {data} 1 no no --bug none",
}
RAFT_CLIENT = {
    "DEFINITELY_FAILED = ()": "import sys\nsys.path.append('.')\nimport raft_client",
    'raise NotImplementedError("TODO: return a connection to host and port")': (
        "return raft_client.connect(host, port, timeout_s)"
    ),
    'raise NotImplementedError("TODO: write the value")': 'raft_client.call(db, "put", key, value)',
    'raise NotImplementedError("TODO: return the key\'s value, or None")': 'return raft_client.call(db, "get", key)',
    "# Optional,": 'def leader(db):\n    return raft_client.call(db, "status")["leader"]\n# Optional,',
}
ON_ONE_NODE = """
import pytest

@pytest.mark.cluster(system="./db/etcd.toml", nodes=1)
def test_db(cluster):
    cluster.put("greeting", "hello")
    assert cluster.read_newest("greeting") == "hello"
    assert cluster.read_newest("missing") is None
    assert (cluster.backend.processes.plans["n1"].data / "node0.etcd").is_dir()
"""


class Project:
    """A user's folder, with the tutorial's store and a toy that speaks no HTTP."""

    def __init__(self, folder: Path, toxiproxy: Path) -> None:
        self.folder = folder
        self._environment = os.environ | {
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "BENCH_STATE_DIR": str(folder / "state"),
            "BENCH_RUNS": str(folder / "runs"),
            "TOXIPROXY_SERVER": str(toxiproxy),
            "GITHUB_STEP_SUMMARY": "",
        }
        for file in (ROOT / "docs/tutorials/quorumdb/quorumdb.py", TOYS / "raft.py", TOYS / "raft_client.py"):
            shutil.copy(file, folder)

    def run(self, command: str, status: int | None = 0) -> str:
        """Run ``python -m COMMAND``, check its exit status and that it leaves no process, and return its output."""
        done = run_python("-m", *command.split(), cwd=self.folder, env=self._environment)
        output = done.stdout + done.stderr
        assert status in (None, done.returncode), output
        wait_until_unused(self.folder)
        return output

    def edit(self, name: str, edits: Mapping[str, str]) -> None:
        file = self.folder / name
        text = file.read_text()
        for old, new in edits.items():
            assert old in text
            text = text.replace(old, new)
        file.write_text(text)


@pytest.fixture
def project(tmp_path: Path, toxiproxy: Path) -> Project:
    return Project(tmp_path, toxiproxy)


def steps_in(output: str) -> list[tuple[str, str]]:
    return re.findall(r"(?m)^(ok|skipped|FAILED) +([^:]+):", output)


def test_the_http_template_works_once_it_is_filled_in(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    opening = 'os.open(sys.argv[2] + "/synchronous", os.O_CREAT | os.O_WRONLY | os.O_SYNC)'
    project.edit("quorumdb.py", {'print(f"recovered': f'{opening}\n        "/n2/" in sys.argv[2] or print(f"recovered'})

    output = project.run("bench doctor --system mydb.toml")

    (_, shown), *_ = commands("docs/guides/your-database.md", "checkup")
    assert steps_in(output) == steps_in("\n".join(shown))
    assert missing_lines(shown[-5:], output) == []
    assert "runs folder" not in output
    assert "note: n2 logged nothing" in output
    assert "note: O_SYNC: such writes are never lost" in output
    assert "if your system has this feature, add [leader]" in output
    assert "1 passed" in project.run("pytest -p bench.pytest_plugin test_mydb.py")


@pytest.mark.long
def test_the_cluster_log_has_no_colours(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB | {'value = "value"': 'value = "data"'})
    project.edit("quorumdb.py", {'f"recovered {': r'f"\x1b[32mrecovered\x1b[0m {'})
    project.run("bench doctor --system mydb.toml", status=1)
    (log,) = project.folder.glob("runs/doctor/*/cluster.log")
    assert "log: recovered 0 keys" in log.read_text()


@pytest.mark.long
def test_a_node_that_exits_after_opening_its_port_gets_its_log_and_no_guess(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB | {"# [leader]": '[leader]\npath = "/leader"\nname = "who"'})
    exiting = """def do_GET(self):
        if self.path == "/leader" and "doctor-" in str(replica.records):
            print("cannot join", flush=True)
            os._exit(1)"""
    project.edit("quorumdb.py", {"def do_GET(self):": exiting})
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert "cannot join" in output
    assert "to fix" not in output


def test_the_guide_shows_the_edits_that_work() -> None:
    assert [edit for edit in QUORUMDB.values() if edit not in PAGES["docs/guides/your-database.md"]] == []


@pytest.mark.long
def test_the_client_template_names_its_todo_and_works_once_it_is_filled_in(project: Project) -> None:
    project.run("bench init --client")
    project.edit("mydb.toml", RAFT)
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert re.search(r"mydb_client.py:\d+: .*TODO: return a connection", output), output

    project.edit("mydb_client.py", RAFT_CLIENT)
    output = project.run("bench doctor --system mydb.toml")
    assert ("ok", "finds the leader") in steps_in(output)
    assert "if your system has this feature, add [leader]" not in output
    assert re.search(r"(?m)^failovers: [\d.]+ s, [\d.]+ s, [\d.]+ s$", output), output
    assert "1 passed" in project.run("pytest -p bench.pytest_plugin test_mydb.py")


@pytest.mark.long
def test_a_lagging_node_of_a_system_with_a_short_log_receives_a_snapshot(tmp_path: Path, toxiproxy: Path) -> None:
    probe = probe_settings(SystemSpec.parse("konsul"), tmp_path, timeout_scale=None)
    assert probe
    assert snapshots_seen(probe.coverage.rounds) == [True]


@pytest.mark.long
def test_a_violation_ends_the_measurement_of_failovers_and_fails_the_checkup(project: Project) -> None:
    shutil.copytree(ROOT / "tests/acceptance/sample", project.folder / "db")
    output = project.run("bench doctor --system db/full.toml@bug=crash_on_step_down", status=1)
    assert "the measuring run is CRASH" in output
    assert "snapshot for a lagging node: not measured" in output
    assert "the report is runs/doctor/" in output
    assert "bench shrink runs/doctor/" in output.splitlines()[-1]
    assert not re.search(r"\bfile=", project.run("bench show last --as-test"))  # Its rounds are built in.


def mistake(name: str, old: str, new: str, step: str, *shown: str, is_long: bool = True) -> object:
    return pytest.param(old, new, step, shown, id=name, marks=[pytest.mark.long] if is_long else [])


@pytest.mark.parametrize(
    ("old", "new", "step", "shown"),
    [
        mistake("exits", "{client.port} {data}", "{client} {data}", "starts", "ValueError", "mydb.toml:14: correct"),
        mistake("write_method", '"PUT"', '"PATCH"', "writes", "PATCH /doctor-", "501", "the method of [put]"),
        mistake(
            "value_path",
            'value = "value"',
            'value = "data"',
            "reads",
            "request to n1: GET /doctor-",
            'response of n1: 200 {"value": "hello"}',
            "recovered 0 keys",
            'set value = "value"',
            is_long=False,
        ),
        mistake("missing_key", "absent = [404]", "absent = [410]", "reads", "404", "`absent`"),
        mistake("one_key", 'path = "/{key}"', 'path = "/key"', "reads", "the value of another key"),
        mistake("separate_clusters", " {peers...}", " {client}", "reads", "n2 returned no value", "one cluster"),
        mistake("leader_path", "# [leader]", '[leader]\npath = "/x"\nname = "who"', "finds the leader", "`who`"),
        mistake("data_elsewhere", "{client.port} {data}", "{client.port} {folder}", "uses {data}", "state outside"),
    ],
)
def test_a_wrong_config_fails_at_its_step(
    project: Project, old: str, new: str, step: str, shown: tuple[str, ...]
) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    project.edit("mydb.toml", {old: new})

    output = project.run("bench doctor --system mydb.toml", status=1)

    assert steps_in(output)[-1] == ("FAILED", step), output
    assert [text for text in shown if text not in output] == [], output


IN_ONE_FOLDER = {"{client.port} {data}": "{client.port} ."}
NO_SYNC = {"os.fsync(self.log.fileno())": "pass"}
SIDE_FILES = {
    "    replica = Replica(": """    import tempfile
    access_log = open("access.log", "a", buffering=1)
    with open(f"{port}.pid", "w") as pid_file:
        os.fsync(pid_file.fileno())
    replica = Replica(""",
    "    def do_PUT(self):": """    def do_PUT(self):
        print("PUT", self.path, file=access_log)
        with tempfile.NamedTemporaryFile() as temporary:
            os.fsync(temporary.fileno())""",
}
"""The edits that make the tutorial's store write a shared log, a pid file and temporary files."""
LATE = {"self.log.flush()": "pass"}
SYNCED_LOG = {"file=access_log)": "file=access_log); os.fsync(access_log.fileno())"}


def test_nodes_in_one_folder_are_named_before_any_read(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB | IN_ONE_FOLDER)
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert steps_in(output) == [("ok", "starts"), ("ok", "writes"), ("FAILED", "uses {data}")], output
    assert "n1, n2 and n3 keep their state in one folder outside {data}" in output
    assert "n1, n2 and n3 write the same file," in output
    assert re.search(r"the arguments of n1: quorumdb.py \d+ \. 127", output)


@pytest.mark.parametrize("mode", ["ab", "wb", "xb"], ids=["survives", "is lost", "exits"])
def test_files_in_place_of_an_empty_data_folder_explain_another_failure(project: Project, mode: str) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB | IN_ONE_FOLDER)
    project.edit("quorumdb.py", {'open("ab")': f'open("{mode}")'} | ({} if mode == "xb" else NO_SYNC))
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert steps_in(output)[-1] == ("FAILED", "starts" if mode == "xb" else "restarts"), output
    assert re.search(r"every {data} is empty, but\n.* write", output), output
    assert "INVALID" not in output


def test_a_failure_names_a_shared_file_even_if_the_data_folders_change_too(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB | IN_ONE_FOLDER | {"\nports =": '\nenv.DATA = "{data}"\nports ='})
    also_in_data = 'self.log.flush(); Path(os.environ["DATA"], "last").write_text(str(entry))'
    project.edit("quorumdb.py", {"self.log.flush()": also_in_data})
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert "outside {data}, n1, n2 and n3 write the same file" in output


@pytest.mark.parametrize(
    ("edits", "keys", "state"),
    [
        pytest.param(SYNCED_LOG, "", "ok", id="at once"),
        pytest.param(LATE, "", "skipped", id="later"),
        pytest.param(LATE | SYNCED_LOG, 'log.files = ["{release}/*.log"]', "skipped", id="later, with a synced log"),
        pytest.param({'(folder / "log")': "Path(os.devnull)"} | NO_SYNC, "", "skipped", id="never"),
    ],
)
def test_logs_pid_files_and_temporary_files_may_be_anywhere(
    project: Project, edits: dict[str, str], keys: str, state: str
) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB | {"\nports =": f"\n{keys}\nports ="})
    project.edit("quorumdb.py", SIDE_FILES | edits)

    def stop_after_the_step(result: StepResult) -> None:
        if result.step == "uses {data}":
            raise RuntimeError(result.state)

    system = SystemSpec.parse(str(project.folder / "mydb.toml"))
    with pytest.raises(RuntimeError, match=state):
        check_up(
            system, runs=project.folder / "runs", timeout_scale=None, on_progress=print, on_result=stop_after_the_step
        )


@pytest.mark.long
def test_a_store_that_acknowledges_early_is_not_taken_for_a_wrong_config(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    write = "merge_on_majority(self.path, [newest[0] + 1, uuid.uuid4().hex, value])"
    project.edit("quorumdb.py", {write: f"threading.Timer(1.5, lambda: {write}).start()"})

    output = project.run("bench doctor --system mydb.toml", status=1)

    assert "acknowledges a write before applying it" in output, output
    assert list(project.folder.glob("runs/*/*/report.html"))


def test_a_store_that_forgets_its_data_fails_at_the_restart(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    project.edit("quorumdb.py", {'open("ab")': 'open("wb")'})
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert steps_in(output)[-1] == ("FAILED", "restarts"), output
    assert "every acknowledged write of the key was lost" in output
    assert "the nodes have files in {data}" in output


def test_an_unflushed_write_is_a_finding_with_a_case(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    project.edit("quorumdb.py", {"self.log.flush()": "self.records or self.log.flush()", '"ab"': '"ab", 2**20'})
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert "lost in a kill, and an older one was not" in output
    assert "the store does not flush" in output
    assert "INVALID lost write" in output
    assert 'cluster.restart(["n1", "n2", "n3"])' in project.run("bench show last --as-test")


def test_an_unapplied_log_is_no_loss_and_a_different_violation_is_no_reproduction(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    # The first cluster hides its data from its restart until a write. The second invents a value instead.
    hiding = """def do_GET(self):
        if not replica.has_written and self.path in replica.records:
            is_second = len(list(Path(__file__).parent.glob("runs/doctor/2*"))) == 2
            return self.respond(200 if is_second else 404, {"value": "invented"})"""
    edits = {
        "def do_GET(self):": hiding,
        "def __init__(self, folder):": "def __init__(self, folder):\n        self.has_written = False",
        "def append(self, entry):": "def append(self, entry):\n        self.has_written = True",
    }
    project.edit("quorumdb.py", edits)

    output = project.run("bench doctor --system mydb.toml", status=1)

    assert "a write of another key brought it back" in output
    assert "persistence" not in output
    assert re.search(r"new cluster reproduces it:\nINVALID (stale|lost)", output), output
    assert re.search(r"a different violation: INVALID .*invented", output), output


def test_a_crash_at_the_restart_has_a_test(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    project.edit("quorumdb.py", {'open("ab")': 'open("xb")'})
    assert "--as-test" in project.run("bench doctor --system mydb.toml", status=1)
    assert "def test_against_crash" in project.run("bench show last --as-test")


def test_a_wrong_local_path_fails_the_step_of_reads(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB | {'# value = "items.0.value"': 'value = "value"\nlocal_path = "/{key}?stale"'})
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert steps_in(output)[-1] == ("FAILED", "reads")
    assert re.search(r"(?s)GET /doctor-\w+\?stale.*response of n1: 404.*correct `local_path`", output)


def test_the_recommended_search_runs_with_a_program_in_the_working_folder(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    project.edit("mydb.toml", {"{python} quorumdb.py": "quorumdb"})
    script = project.folder / "mine"
    script.write_text(f'#!/bin/sh\nexec {sys.executable} {project.folder}/quorumdb.py "$@"\n')
    script.chmod(0o755)

    (search,) = re.findall(r"(bench explore .*) --for", project.run("bench doctor --system mydb.toml@./mine"))

    assert "ran 1 case" in project.run(f"{search} --rounds contention --seeds 1 --for 1s --no-shrink", status=None)


def test_a_limit_on_values_is_measured(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    write = "merge_on_majority(self.path, [newest"
    project.edit("quorumdb.py", {write: f"if len(value) > 4096: return self.respond(400, {{}})\n        {write}"})
    assert "set max_value_bytes = 4096" in project.run("bench doctor --system mydb.toml", status=1)


def test_nodes_that_have_not_joined_are_named(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    project.run("bench init")
    status = '[status]\npath = "/status/{ordinal}"\nleader = "leader"\nmembers = "members"'
    project.edit("mydb.toml", QUORUMDB | {"# [leader]": status})
    only_n1 = """def do_GET(self):
        if self.path.startswith("/status"):
            leader = "n1" if self.path == "/status/0" else ""
            return self.respond(200, {"leader": leader, "members": [leader]})"""
    project.edit("quorumdb.py", {"def do_GET(self):": only_n1})
    results: list[StepResult] = []
    time_out_when(lambda: results and results[-1].step == "reads", monkeypatch)

    system = SystemSpec.parse(str(project.folder / "mydb.toml"))
    check_up(system, runs=project.folder / "runs", timeout_scale=None, on_progress=print, on_result=results.append)

    assert results[-1].summary == "n2 and n3 have not joined"
    assert "add an `init` action" in results[-1].advice


@needs_etcd
def test_the_grpc_example_serves_a_test(project: Project) -> None:
    require_tool("grpc_tools")
    shutil.copytree(ROOT / "examples/grpc_store", project.folder / "db")
    (project.folder / "test_db.py").write_text(ON_ONE_NODE)
    assert "1 passed" in project.run("pytest -p bench.pytest_plugin test_db.py")


@pytest.mark.long
@needs_etcd
def test_the_grpc_example_passes(project: Project) -> None:
    require_tool("grpc_tools")
    shutil.copytree(ROOT / "examples/grpc_store", project.folder / "db")
    steps = steps_in(project.run("bench doctor --system db/etcd.toml"))
    assert ("ok", "finds the leader") in steps
    assert ("ok", "keeps its data in {data}") in steps


@pytest.mark.long
@needs_etcd
@needs_program("etcdctl")
def test_the_command_line_example_passes(project: Project) -> None:
    shutil.copytree(ROOT / "examples/cli_store", project.folder / "db")
    project.run("bench doctor --system db/etcd.toml")


@pytest.mark.long
def test_errors_after_the_restart_are_not_blamed_on_persistence(project: Project) -> None:
    project.run("bench init")
    project.edit("mydb.toml", QUORUMDB)
    refusal = "\n        if replica.has_restarted:\n            return self.respond(503, {})"
    edits = {
        '        print(f"recovered': '        self.has_restarted = bool(self.records)\n        print(f"recovered',
        "def do_GET(self):": f"def do_GET(self):{refusal}",
    }
    project.edit("quorumdb.py", edits)
    output = project.run("bench doctor --system mydb.toml", status=1)
    assert "restarts: the cluster did not form again" in output
    assert "to fix" not in output


@pytest.mark.long
def test_a_config_with_peers_but_without_requests_does_not_pass(project: Project) -> None:
    command = 'command = "{python} quorumdb.py {http.port} {data} {peers...}"'
    (project.folder / "mydb.toml").write_text(command + '\nports = { http = "clients and peers" }')
    assert "add [put]" in project.run("bench doctor --system mydb.toml", status=1)


@pytest.mark.long
@needs_etcd
@pytest.mark.timeout(600)  # The first `doctor` measures failovers, and the second waits twice for the lost messages.
def test_a_queue_passes_unless_its_client_loses_messages(project: Project) -> None:
    shutil.copytree(SHIPPED["etcd"], project.folder / "db")
    project.run("bench doctor --system db --workload queue")

    project.edit("db/client.py", {'f"queue/{uuid.uuid4()}"': '"queue/one"'})
    output = project.run("bench doctor --system db --workload queue", status=1)
    assert re.search(r"FAILED +reads: INVALID: lost message", output), output


@pytest.mark.long
@needs_etcd
def test_a_compare_and_set_that_ignores_its_result_fails(project: Project) -> None:
    shutil.copy(TOYS / "etcd.toml", project.folder)
    project.edit("etcd.toml", {'succeeded = "succeeded"\n': ""})
    output = project.run("bench doctor --system etcd.toml", status=1)
    assert steps_in(output)[-1] == ("FAILED", "compares and sets"), output
