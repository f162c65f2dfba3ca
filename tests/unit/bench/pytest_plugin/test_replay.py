"""`--cluster-replay` repeats a failed test until it has reproduced or counts as fixed."""

import json
import shutil
from pathlib import Path

import pytest

from bench import SKIP
from bench.report.export.assembly import export
from bench.runs import store
from tests.repositories import git
from tests.unit.bench.pytest_plugin.projects import APP, FIXED, TEST, Project


def test_the_printed_command_measures_the_failure_and_then_confirms_its_fix(project: Project) -> None:
    (command,) = project.fail()
    result = project.run(*command)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        ["*test_it?b?*", "reproduced: 'test_it.py:6 assert key*' occurred in 6 of * attempts; before, it failed once"]
    )
    result.stdout.fnmatch_lines(["  nothing differs from the failure", "*is fixed if * attempts pass"])

    project.write(app=APP.format(rate=0.5).replace("cluster.plan.seed != 0 and", ""))
    status, answer = project.replay()
    assert (status, answer.split(":")[0]) == (1, "reproduced"), "the failure's own seed alone proves no fix"

    project.write(app=FIXED)
    result = project.run(*command)
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["fixed: * was not reproduced in * attempts; before, 5 of * failed", "*differs*app.py"])
    assert result.ret == 0


def test_a_failure_that_was_never_measured_is_never_fixed(project: Project) -> None:
    project.fail()
    project.write(app=FIXED)
    for _ in range(2):
        result = project.run("--cluster-replay=last")
        result.assert_outcomes(skipped=1)
        result.stdout.fnmatch_lines(["inconclusive: *", "*never measured*"])
        assert result.ret == SKIP


def test_a_failure_of_one_seed_alone_has_no_rate(project: Project) -> None:
    project.write(app=APP.format(rate=0))
    project.fail()
    assert "only its own seed fails" in project.replay()[1]
    project.write(app=FIXED)
    assert project.replay()[0] == SKIP


def test_passes_on_a_build_that_has_failed_are_no_fix(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    project.write(app="import os\ndef is_right(cluster): return 'LUCK' in os.environ")
    project.fail()
    project.replay()
    monkeypatch.setenv("LUCK", "1")
    status, answer = project.replay()
    assert status == SKIP
    assert "this very build has failed before" in answer


def test_a_rate_holds_only_for_its_options(project: Project) -> None:
    project.fail()
    project.replay()
    project.write(app=FIXED)
    status, answer = project.replay("--cluster-replay=last", "--cluster-timeout-scale=3")
    assert status == SKIP
    assert "never measured with timeout_scale 3" in answer
    assert "timeout_scale (1.0 then, 3.0 now)" in answer


@pytest.mark.parametrize(
    ("body", "outcome"),
    [
        ("assert True\n    assert cluster.nodes == ()", "reproduced"),
        ("assert cluster.nodes == ()\n    assert cluster.nodes == ()", "reproduced"),
        ("assert cluster.nodes != ('n1',)", "failed"),
        ("cluster.put('a', '1'); {}['a']", "inconclusive"),
        ("pytest.skip('not today')", "inconclusive"),
    ],
)
def test_an_assertion_counts_by_its_place_even_if_its_line_has_moved(project: Project, body: str, outcome: str) -> None:
    head = "import pytest\n@pytest.mark.cluster(nodes=1)\ndef test_it(cluster):\n    "
    project.write(test_it=f"{head}assert cluster.nodes == ()")
    project.fail()
    project.replay()
    project.write(test_it=head + body)
    assert project.replay()[1].startswith(outcome)


def test_the_same_statement_at_another_line_is_another_failure(project: Project) -> None:
    project.write(test_it="import app\ndef test_it(cluster):\n    assert app.pop()\n    assert app.pop()")
    project.write(app="def pop(): return False")
    project.fail()
    project.write(app="from itertools import cycle\npop = cycle([True, False]).__next__")
    assert project.replay()[1].startswith("failed: an attempt had another violation, FAILED 'test_it.py:4")


@pytest.mark.parametrize(
    ("statement", "signature"),
    [
        ("app.is_right(cluster) or {}['a']", "KeyError at test_it.py:3"),
        ("cluster.wait_until(lambda: app.is_right(cluster), timeout_s=0)", "timeout at test_it.py:3"),
    ],
)
def test_an_exception_or_a_wait_counts_like_an_assertion(project: Project, statement: str, signature: str) -> None:
    project.write(test_it=f"import app\ndef test_it(cluster):\n    {statement}")
    project.fail()
    assert project.replay()[1].startswith(f"reproduced: '{signature} {statement}' occurred in 6 of")
    project.write(app=FIXED)
    assert project.replay()[0] == 0


def test_a_violation_is_fixed_only_by_attempts_that_meet_its_precondition(project: Project) -> None:
    test = """
def test_it(cluster):
    old = cluster.wait_for_leader()
    with cluster.network.isolated(old):
        cluster.client(old).put("a", "1")
        cluster.put("b", "1", among=cluster.others(old))
"""
    project.write(test_it=test)
    project.fail("--cluster-seeded-bug=ack_on_append")
    assert project.replay()[1].startswith("reproduced: ")
    assert project.replay("--cluster-replay=last", "--cluster-seeded-bug=none")[1].startswith("fixed: ")
    project.write(test_it="def test_it(cluster): cluster.put('a', '1')")
    status, answer = project.replay()
    assert status == SKIP
    assert "no cut fault took effect" in answer


SHARED = """
import app, pytest; pytestmark = pytest.mark.cluster(nodes=1)
def test_first(shared_cluster): shared_cluster.put("a", "1")
def test_broken(shared_cluster): assert False
def test_second(shared_cluster): assert shared_cluster.read_newest("a") != "1" or app.is_right(shared_cluster)
def test_later(shared_cluster): raise SystemExit
"""


def test_a_failure_in_a_shared_cluster_repeats_the_earlier_tests(project: Project) -> None:
    project.write(test_it=SHARED, app=APP.format(rate=1))
    first, second = project.fail("-k", "not later")
    assert "test_it.py:3 assert False" not in project.replay(*second)[1]
    assert project.replay(*second)[1].startswith("reproduced: 'test_it.py:4")
    assert project.replay(*first)[1].startswith("reproduced: 'test_it.py:3")
    project.write(app=FIXED)
    assert project.replay(*second)[0] == 0
    project.write(test_it=SHARED.replace("test_first", "test_renamed"))
    assert "the earlier test test_first is gone" in project.replay(*second)[1]
    project.write(test_it=SHARED.replace("def test_first", "@pytest.mark.skip\ndef test_first"))
    status, answer = project.replay(*second)
    assert status == SKIP
    assert "the earlier test test_first has not used the cluster" in answer


@pytest.mark.skipif(not hasattr(pytest, "Subtests"), reason="subtests need pytest 9")
def test_subtests_count_towards_their_attempt_and_are_no_results_of_their_own(project: Project) -> None:
    test = """
import app
def test_it(cluster_factory, subtests):
    with subtests.test():
        assert not hasattr(app, "is_broken")
    cluster = cluster_factory(1)
    with subtests.test():
        assert app.is_right(cluster)
"""
    project.write(test_it=test, app=APP.format(rate=1))
    project.fail()
    result = project.run("--cluster-replay=last", "-x")
    result.assert_outcomes(failed=1)
    assert result.ret == 1
    project.write(app=f"{FIXED}\nis_broken = True")
    assert project.replay()[0] == SKIP, "a subtest fails before the cluster starts"


def test_a_failed_teardown_of_the_session_is_reported_and_confirms_no_fix(project: Project) -> None:
    project.write(app=APP.format(rate=1))
    project.fail()
    project.replay()
    fixture = "import pytest\n@pytest.fixture(scope='session', autouse=True)\ndef leak():\n    yield\n    assert False"
    project.write(app=FIXED, conftest=fixture)
    result = project.run("--cluster-replay=last")
    result.assert_outcomes(skipped=1, errors=1)
    assert result.ret == SKIP


def test_the_printed_command_of_a_built_in_scenario_keeps_the_projects_configuration(project: Project) -> None:
    project.pytester.makeini("[pytest]\ncluster_seeded_bug = ack_on_append")
    (command,) = project.fail("--pyargs", "raft_bench.scenarios.test_basics", "-k", "split_brain")
    _, answer = project.replay(*command)
    assert answer.startswith("reproduced: ")
    assert "nothing differs" in answer


def test_bisect_skips_a_commit_with_a_broken_conftest_or_without_the_tests_file(project: Project) -> None:
    (command,) = project.fail()
    conftest = project.pytester.makeconftest("import missing")
    result = project.run(*command)
    result.stderr.fnmatch_lines(["*No module named 'missing'"])
    assert result.ret == SKIP
    conftest.unlink()
    (project.pytester.path / "test_it.py").unlink()
    status, answer = project.replay(*command)
    assert status == SKIP
    assert "pytest does not find" in answer


def test_last_is_still_the_failure_after_an_interrupted_replay(project: Project) -> None:
    project.fail()
    project.write(app="import pytest\ndef is_right(cluster): pytest.exit('interrupted')")
    assert project.replay()[0] == SKIP
    project.write(app=APP.format(rate=1))
    assert project.replay()[1].startswith("reproduced: ")


def test_each_attempt_has_new_fixtures_except_those_of_the_session(project: Project) -> None:
    test = """
import pytest
made = []
@pytest.fixture(scope="session")
def build(): made.append("build")
class TestIt:
    def test_it(self, build, cluster):
        assert made.count("build") == 1 and cluster not in made and not hasattr(self, "is_used")
        made.append(cluster)
        self.is_used = True
        assert False
"""
    project.write(test_it=test)
    project.fail()
    assert project.replay()[1].startswith("reproduced: 'test_it.py:10 assert False' occurred in 6 of 6")


def test_the_replay_has_the_seed_and_the_options_of_the_run(project: Project) -> None:
    test = """
def test_it(cluster, cluster_seed):
    settings = cluster.plan.settings
    assert (cluster_seed, settings.timeout_scale, settings.client_timeout_s) != (7, 2, 3)
"""
    project.write(test_it=test)
    project.fail("--cluster-seeds=6-8", "--cluster-timeout-scale=2", "-o", "cluster_settings=client_timeout_s = 3")
    project.pytester.makeini("[pytest]\ncluster_seeds = 2\naddopts = -m slow")
    assert project.replay()[1].startswith("reproduced: ")


@pytest.mark.parametrize("kind", ["artifact", "export", "without a build"])
def test_a_run_from_elsewhere_replays_with_the_configuration_of_the_project(
    project: Project, kind: str, tmp_path: Path
) -> None:
    project.pytester.makeini("[pytest]\npython_functions = check_*")
    project.write(test_it=TEST.replace("test_it", "check_it"))
    project.fail()
    copy = tmp_path / "copy"
    if kind == "export":
        export(store.read(project.first_run), copy)
    else:
        shutil.copytree(project.first_run, copy)
    if kind == "without a build":
        (copy / store.PYTEST).unlink()
    shutil.rmtree(project.pytester.path / "runs")
    status, answer = project.replay("--cluster-replay", tmp_path if kind == "artifact" else copy)
    assert (status, answer.split(":")[0]) == (1, "reproduced")
    assert ("nothing differs" in answer) is (kind != "without a build")
    project.write(app=FIXED)
    assert project.replay()[0] == 0, "`last` is an attempt, which stands for the copy"


@pytest.mark.parametrize(
    ("command", "status", "message"),
    [
        ("pytest 'test_it.py::test_it[b]' -p evil --pdb --cluster-keep", 1, "reproduced"),
        ("pytest evil.py::test_evil", SKIP, "cannot replay evil.py::test_evil: pytest does not find"),
        ("pytest other/test_it.py::test_it[b]", SKIP, "pytest does not find"),
        ("pytest test_it.py::test_it[c]", SKIP, "pytest does not find"),
        ("pytest test_it.py::test_it[b] --cluster-system=evil.toml", SKIP, "refusing the run's system 'evil.toml'"),
        ("pytest test_it.py::test_it[b] --cluster-workload=log@/bin/evil", SKIP, "refusing the run's workload"),
        ("pytest 'test_it.py", SKIP, "the run's command is damaged"),
    ],
)
def test_a_run_chooses_only_a_collected_test(project: Project, command: str, status: int, message: str) -> None:
    project.fail()
    project.write(evil="open('imported', 'w')\ndef test_evil(): pass")
    manifest = project.first_run / store.MANIFEST
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"command": command}))
    found_status, answer = project.replay()
    assert found_status == status
    assert message in answer
    assert not (project.pytester.path / "imported").exists()


def test_workers_share_the_attempts_and_give_one_answer(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(Path(store.__file__).parents[2]))
    project.write(app=APP.format(rate=0.9))
    project.fail()
    result = project.run("--cluster-replay=last", "-p", "xdist", "-n2")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["reproduced: *"])
    project.write(app=FIXED)
    result = project.run("--cluster-replay=last", "-p", "xdist", "-n2")
    result.assert_outcomes(passed=1)
    assert result.ret == 0


def test_an_attempt_that_a_crashed_worker_has_left_unfinished_is_named(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.write(app=APP.format(rate=1))
    project.fail()
    project.replay()
    project.write(app=FIXED)
    monkeypatch.setattr("bench.replays.shared_attempts.SharedAttempts.finish", lambda *_: None)
    status, answer = project.replay()
    assert status == SKIP
    assert "pytest's worker crashed in attempt 1" in answer


def test_the_answer_names_a_new_commit_and_uncommitted_changes(project: Project) -> None:
    source = project.pytester.makefile(".go", server="one")
    git(Path.cwd(), "init")
    git(Path.cwd(), "add", "server.go")
    git(Path.cwd(), "commit", "-m", "first")
    project.fail()
    git(Path.cwd(), "commit", "--allow-empty", "-m", "second")
    source.write_text("two")
    assert "now), server.go\n" in project.replay()[1]
