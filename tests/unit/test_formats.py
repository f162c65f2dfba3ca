"""Files that version 0.1.0 wrote open with their whole content.

The files in testdata/formats are never recorded again: a new version of a format gets new files beside them.

* `run`: a live run of `up` with the seeded bug `endless_lease`, whose isolated leader served a stale read. It lacks
  the report, the nodes' data and stacks, and all logs but `cluster.log`.
* `export`: the script and the case of an export of `replay ack_on_append`.
* `search`: a search of two seeds with the seeded bug `ack_on_append`, interrupted in the second, and its case.
* `node`: the data folder of a single node, which took a snapshot after three writes and then applied three more.

The expected values are those that 0.1.0 reported.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.verdict import Verdict, signature
from bench.report import page
from bench.report.run_view import view_of
from bench.runs import store
from bench.runs.checking import recheck
from bench.search import search_result
from node.disk.storage import Storage
from node.machine.kv import Value
from node.machine.state_machine import FrozenState, StateMachine
from node.raft import HardState

ROOT = Path(__file__).parents[2]
VIOLATIONS = {
    "one_leader_at_a_time": "one_leader_at_a_time after cut",
    "acknowledged_writes_survive": "stale read on an isolated node",
    "linearizable": "stale read on an isolated node",
    "statuses_are_consistent": "two leaders after cut",
}
TWO_LEADERS = "two leaders at once for 11955 ms: n1 in term 2 from 1.6203 to 22.8951; n2 in term 3 from 10.9398"
STALE_READ = "stale read: n1 returned an old value of colour, 2.8 s after n2 had acknowledged a newer one"
FINDING = "lost write or stale read (faults: kill, power_loss)"


@pytest.fixture(autouse=True)
def copied_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work on a copy, because commands and SQLite write to the folders that they open."""
    shutil.copytree(Path(__file__).parent / "testdata" / "formats", tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))


def bench(*arguments: str) -> Result:
    return CliRunner().invoke(cli, arguments)


def test_a_run_has_all_its_records_and_results() -> None:
    run = store.read(Path("run"))
    assert (run.manifest.format, run.manifest.backend, run.manifest.verdict) == (9, "live", Verdict.INVALID)
    evidence = run.evidence()
    assert len(evidence.history) == 6
    assert {node: len(trace) for node, trace in evidence.traces.items()} == {"n1": 15, "n2": 20, "n3": 21}
    assert Counter(type(record).__name__ for record in evidence.timeline) == {
        "LinksUsed": 73,
        "Status": 66,
        "UserCommand": 5,
        "Overloaded": 4,
        "Started": 3,
        "StacksDumped": 3,
        "Killed": 3,
        "ViewsPolled": 2,
        "Ready": 1,
        "FaultBegan": 1,
        "FaultEnded": 1,
        "ScenarioEnded": 1,
    }
    results = run.results()
    assert results is not None
    assert len(results.all) == 15
    violations = (result for result in results.all if result.verdict.is_violation)
    assert {result.check: str(signature(result)) for result in violations} == VIOLATIONS


def test_checking_a_run_again_finds_the_same_violations() -> None:
    checked = bench("check", "run")
    assert checked.exit_code == 1, checked.output
    for text in TWO_LEADERS, STALE_READ, "56 records of 3 nodes follow Raft", "1 fault affected 57 packets":
        assert text in checked.output
    assert "INVALID, same as the stored results" in checked.output
    results = recheck(store.read(Path("run")))
    violations = (result for result in results.all if result.verdict.is_violation)
    assert {result.check: str(signature(result)) for result in violations} == VIOLATIONS


def test_show_and_the_report_explain_a_run() -> None:
    for output in bench("show", "run").output, page.page(view_of(store.read(Path("run")))):
        for text in TWO_LEADERS, STALE_READ, "put colour = blue", "no heartbeat from the leader n1":
            assert text in output


def test_logs_merges_the_lines_calls_and_faults_of_a_run() -> None:
    lines = bench("logs", "--run", "run", "--calls").output.splitlines()
    levels = Counter(line.split()[2] for line in lines)
    assert levels == {"CRITICAL": 3, "WARNING": 6, "INFO": 9, "CALL": 6, "FAULT": 1}
    assert "-      15.1843 CALL    client 3 to n2: put colour = blue: ok, at index 6 after 0.0818 s" in lines


def test_a_run_becomes_a_test_with_all_its_steps() -> None:
    source = bench("show", "run", "--as-test").stdout
    compile(source, "test_run.py", "exec")
    assert 'seeded_bug="endless_lease"' in source
    assert 'FailureSignature(symptom="one_leader_at_a_time", faults=["cut"])' in source
    steps = """
        old_leader = cluster.wait_for_leader()
        cluster.put("colour", "red")
        cluster.wait_until_converged()
        cluster.network.isolate(old_leader)
        cluster.wait_for_leader(other_than=old_leader)
        cluster.put("colour", "blue")
        cluster.wait(2.8)
        read = cluster.client(old_leader).call(Get(key="colour", freshness="lease"))  # recorded: "red"
    """
    assert steps.strip() in source


def test_a_case_of_steps_reproduces_its_violation() -> None:
    replayed = bench("replay", "run/case.json", "--backend", "simulated")
    assert replayed.exit_code == 1, replayed.output
    assert "INVALID one_leader_at_a_time: two leaders at once" in replayed.output
    (run,) = store.runs_in(Path("runs")).runs
    results = run.results()
    assert results is not None
    assert VIOLATIONS["linearizable"] in {str(signature(result)) for result in results.all}


def test_a_case_of_rounds_has_its_rounds_settings_and_violation() -> None:
    case = Case.from_json(Path("search/finding.case.json").read_bytes())
    assert (case.seeded_bug, case.workload) == ("ack_on_append", "mixed")
    assert (case.settings.client_timeout_s, case.settings.node.trailing_logs) == (4.0, 20)
    assert isinstance(case.body, Rounds)
    assert (case.body.load.writers, case.body.load.value_bytes) == (6, 600)
    assert case.body.rounds == (
        PlannedRound("power_loss", seed=289509),
        PlannedRound("power_loss", seed=289510, modifier="after_restart"),
    )
    assert case.violation is not None
    assert str(case.violation.signature) == FINDING


def test_a_search_has_its_seeds_findings_and_coverage() -> None:
    search = search_result.read(Path("search/search.json"))
    assert (search.seeds, search.done, search.not_run) == (((0, 1),), ((0, 0),), ((1, 1),))
    assert search.verdict is Verdict.INVALID
    assert search.failing_seeds == {FINDING: ((0, 0),)}
    assert search.failures[FINDING].signature == FINDING
    assert search.failures[FINDING].case == Case.from_json(Path("search/finding.case.json").read_bytes())
    assert search.faults_hit == {"kill", "power_loss"}
    assert {name: runs for name, (runs, _) in search.rounds_run.items()} == {
        "power_loss": 2,
        "power_loss + after_restart": 1,
    }
    assert search.count_pairs() == (1, 6)


def test_the_script_of_an_export_reproduces_its_violation() -> None:
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = {**os.environ, "PATH": path, "PYTHONPATH": str(ROOT)}
    replayed = subprocess.run(["sh", "export/replay.sh"], env=environment, capture_output=True, text=True)
    assert replayed.returncode == 1, replayed.stderr
    assert "INVALID linearizable: stale read: n1 returned an old value of r1" in replayed.stdout


def test_a_data_folder_has_its_term_snapshot_log_and_keys() -> None:
    with closing(Storage(Path("node"), "n1")) as storage:
        hard_state, snapshot, log = storage.load()
    assert hard_state == HardState(2, "n1")
    assert snapshot is not None
    assert (snapshot.meta.index, snapshot.meta.term) == (5, 2)
    assert (log.first_index, log.last_index, log.last_term) == (5, 8, 2)

    machine = StateMachine()
    machine.restore(FrozenState.decode(snapshot.data))
    assert {key: stored.value for key, stored in machine.store.items()} == {
        "colour": "red",
        "gone": "soon",
        "once": "first",
    }
    for index in range(6, 9):
        machine.apply(log[index])
    assert dict(machine.store.items()) == {
        "colour": Value("blue", flags=0, create_index=3, modify_index=6),
        "once": Value("first", flags=7, create_index=5, modify_index=5),
        "a": Value("1", flags=0, create_index=8, modify_index=8),
        "b": Value("ü", flags=0, create_index=8, modify_index=8),
    }
    assert {client: session.sequence for client, session in machine.store.sessions()} == {"c1": 1}
    assert machine.digest.hex() == "9246a8c5c4a7f726"
