"""A system config's action after each start, its helper programs, and its own operations."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from bench.cluster.cluster import Cluster
from bench.core.operations import Perform
from bench.core.timeline import Evicted, select
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.rounds import ROUNDS
from bench.search.cases import SearchSpace
from bench.systems.spec import SystemSpec
from faults.kinds import Damage, DamagedFile
from tests.live.clusters import descendants
from tests.runs import run_test

SEALED = """
command = "sh -c 'rm -f $0/open; exec $1 -S -m http.server -b 127.0.0.1 $2' {data} {python} {client.port}"
client = "client.py"
operations = { compact = {} }
"""
CLIENT = """
from pathlib import Path
def connect(host, port, timeout_s, fields): return Path(fields["data"]), Path(fields["shared"])
def init(db): (db[1] / "key").write_text("secret")
def started(db): (db[0] / "open").write_text((db[1] / "key").read_text())
def compact(db): (db[0] / "compacted").touch()
def put(db, key, value): (db[0] / "open").read_text(), (db[1] / key).write_text(value)
def get(db, key, linearizable): return (db[1] / key).read_text() if (db[1] / key).exists() else None
"""
WITH_HELPER = 'ports = { client = "clients", peer = "peers", mapper = "helpers" }\nhelpers = ["%s"]'


def run(
    folder: Path, scenario: Callable[[Cluster], object], more: str = "", functions: str = "", nodes: int = 2
) -> Run:
    def run_and_write(cluster: Cluster) -> None:
        scenario(cluster)
        assert cluster.client("n2").put("a", "value").ok

    (folder / "system.toml").write_text(SEALED + more)
    (folder / "client.py").write_text(CLIENT + functions)
    return run_test(run_and_write, folder / "runs", system=str(folder), nodes=nodes)


@pytest.mark.usefixtures("toxiproxy")
def test_a_node_is_unsealed_after_each_start_and_its_helper_outlives_it(tmp_path: Path) -> None:
    def helpers() -> list[int]:
        return [child.pid for child, words in descendants("cmdline").items() if str(tmp_path) in " ".join(words or ())]

    def scenario(cluster: Cluster) -> None:
        before = helpers()
        for node in cluster.nodes:
            cluster.restart(node)
        assert len({*before} & {*helpers()}) == 1
        assert cluster.client("n1").perform("compact").ok

    done = run(tmp_path, scenario, WITH_HELPER % "{python} -S -m http.server -b 127.0.0.1 -d {shared} {mapper.port}")
    assert done.verdict is Verdict.VALID, explain(done.stored)
    assert [path.parents[1].name for path in done.folder.glob("nodes/*/data/compacted")] == ["n1"]
    assert not helpers()


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize("started", [["n1", "n2"], []], ids=["by the test", "by the recovery phase"])
def test_a_cluster_is_initialised_after_a_deferred_start(started: list[str], tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert cluster.client("n1").put("a", "early").reason == "n1 is not running"
        if started:
            cluster.start(started)
            cluster.put("a", "value")

    (tmp_path / "system.toml").write_text(SEALED)
    (tmp_path / "client.py").write_text(CLIENT)
    done = run_test(scenario, tmp_path / "runs", system=str(tmp_path), nodes=2, start=False)
    assert done.verdict is Verdict.VALID, explain(done.stored)


@pytest.mark.usefixtures("toxiproxy")
def test_a_helper_that_exits_is_named_with_its_line(tmp_path: Path) -> None:
    done = run(tmp_path, lambda _: None, WITH_HELPER % "false")
    assert done.verdict is Verdict.ERROR
    assert "system.toml:6: a helper: false exited with status 1" in done.decisive.reason


@pytest.mark.long
@pytest.mark.usefixtures("toxiproxy")
def test_a_search_performs_the_operations(tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text(SEALED)
    (tmp_path / "client.py").write_text(CLIENT)
    case = SearchSpace(system=SystemSpec(str(tmp_path))).with_rounds([ROUNDS["interrupted_operation"]]).case_of(0)
    done = run_case(case.with_body(rounds=case.body.entries[:1]), runs=tmp_path / "runs", backend="live")
    assert Perform("compact") in [operation.request for operation in done.stored.evidence().history]


EVICTING = """
def leader(db): return "n1"
def members(db): return ["n1"] if (db[1] / "evicted").exists() else ["n1", "n2"]
"""


@pytest.mark.usefixtures("toxiproxy")
def test_an_eviction_is_a_note_of_a_failed_scenario(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        (shared,) = tmp_path.glob("runs/*/*/shared")
        (shared / "evicted").touch()
        cluster.wait_until(lambda: any(select(cluster.timeline, Evicted)), "the leader has removed n2")
        (shared / "evicted").unlink()
        cluster.wait_until(lambda: any(it.is_back for it in select(cluster.timeline, Evicted)), "n2 is back")
        raise AssertionError("a minority acknowledged a write")

    done = run(tmp_path, scenario, functions=EVICTING)
    assert done.verdict is Verdict.FAILED, explain(done.stored)
    *_, last = done.stored.evidence().records(Evicted)
    assert last.is_back
    assert any(note.endswith(f"n2 {last.phrase}") for note in done.decisive.notes)


ASTRAY = """
def is_astray(db): return db[0].parent.name == "n2" and (db[1] / "astray").exists()
def get(db, key, linearizable, get=get): return "garbage" if is_astray(db) else get(db, key, linearizable)
def get_all(db, keys): return {key: value for key in keys if (value := get(db, key, False)) is not None}
def status(db):
    members = %s if (db[1] / "astray").exists() else ["n1", "n2", "n3"]
    return {"leader": None if is_astray(db) else "n1", "members": members, "index": 1}
"""
STATUS = """
[status]
leader = "leader"
members = "members"
last_index = "index"
commit_index = "index"
applied_index = "index"
"""


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize("why", ["evicted", "damaged"])
@pytest.mark.long
def test_a_node_that_the_recovery_leaves_behind_must_not_serve_wrong_data(why: str, tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        assert cluster.client("n1").put("a", "value").ok
        (astray := next(tmp_path.glob("runs/*/*/shared")) / "astray").touch()
        if why == "damaged":
            cluster.begin(DamagedFile("n2", Damage.FLIP, "open"))
            cluster.recover()
            astray.unlink()

    members = ["n1", "n3"] if why == "evicted" else ["n1", "n2", "n3"]
    done = run(tmp_path, scenario, f"timeout_scale = 0.15{STATUS}", ASTRAY % members, nodes=3)
    assert done.verdict is Verdict.INVALID, explain(done.stored)
    assert "garbage" in explain(done.stored)


PROMOTING_LATE = """
polls = []
def leader(db): return "n1"
def join(db, target): polls.append(0)
def members(db):
    polls.extend([0] * bool(polls))
    return ["n1", "n2"] if len(polls) > 20 else ["n1"]
"""


@pytest.mark.usefixtures("toxiproxy")
def test_adding_a_member_waits_for_a_promotion_after_the_response(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.add_member("n2")
        assert "n2" in cluster.members()

    done = run(tmp_path, scenario, functions=PROMOTING_LATE)
    assert done.verdict is Verdict.VALID, explain(done.stored)
