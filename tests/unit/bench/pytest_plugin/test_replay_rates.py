"""A rate of `--cluster-replay` counts only for what was measured, and no attempt is wasted."""

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench import SKIP
from bench.core.timeline import RecoveryBegan
from bench.replays.failed_test import read_record
from bench.runs import store
from bench.runs.result import Run
from bench.runs.runner import Session
from tests.repositories import git
from tests.unit.bench.pytest_plugin.projects import APP, FIXED, Project

ALWAYS = APP.format(rate=1)
LOGGING = """
import os
def is_right(cluster):
    with open("seeds", "a+") as log:
        log.seek(0)
        if str(len(log.readlines())) == os.environ.get("INTERRUPT_AT"):
            raise KeyboardInterrupt
        print(cluster.plan.seed, file=log)
    return {is_fixed}
"""


@pytest.fixture(autouse=True)
def short_measurements(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """Most of these bugs occur in every attempt, and a build without them would use up the whole measurement."""
    monkeypatch.setattr("bench.replays.reproduction.MEASURING_ATTEMPTS", {"simulated": 6})


def measured(project: Project, *options: str, **modules: str) -> None:
    project.write(**{"app": ALWAYS} | modules)
    project.fail(*options)
    assert project.replay()[0] == 1


def stored_rate(project: Project) -> tuple[int, int]:
    (measurement,) = read_record(project.first_run).measurements
    return measurement.violation.reproduced, measurement.violation.attempts


@pytest.mark.parametrize("afterwards", ["", "WARM_UP = 2"], ids=["the whole file", "its lines"])
def test_a_rate_that_an_edit_has_provoked_confirms_no_fix_once_that_is_undone(
    project: Project, afterwards: str
) -> None:
    app = "LIMIT = {}\ndef is_right(cluster): return 0 < cluster.plan.seed < LIMIT\n"
    project.write(app=app.format(10**12))
    project.fail()
    project.write(app=app.format(1))
    project.replay()
    project.write(app=app.format(10**12) + afterwards, conftest="# no fix")
    project.write(test_it=Path("test_it.py").read_text().replace("app.is", "cluster.plan.seed == 0 or app.is"))
    status, answer = project.replay()
    assert status == SKIP
    assert "measured with a change of app.py that is now undone" in answer


def test_a_rate_that_a_new_conftest_has_provoked_confirms_no_fix_once_that_is_deleted(project: Project) -> None:
    app = "LIMIT = 10**12\ndef is_right(cluster): return 0 < cluster.plan.seed < LIMIT\n"
    project.write(app=app)
    project.fail()
    project.write(conftest="import app\napp.LIMIT = 1")
    project.replay()
    Path("conftest.py").unlink()
    project.write(app=app.replace("0 < ", ""))
    status, answer = project.replay()
    assert status == SKIP
    assert "measured with a change of conftest.py that is now undone" in answer


def test_a_later_build_with_the_bug_can_be_measured_and_is_named(project: Project) -> None:
    project.write(app=ALWAYS)
    project.fail()
    project.write(app=f"{ALWAYS}\nLATER = 1")
    project.replay()
    project.write(app=f"{FIXED}\nLATER = 1")
    status, answer = project.replay()
    assert status == 0
    assert "the rate was measured on other sources than the failure's: app.py" in answer


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("pytest.ini", "[pytest]\ncluster_timeout_scale = 10"),
        ("pytest.ini", "[pytest]\ncluster_profile = high-latency"),
        ("pytest.ini", "[pytest]\ncluster_settings = node.snapshot_threshold = 7"),
        ("pytest.ini", "[pytest]\naddopts = --cluster-timeout-scale=10"),
        (
            "conftest.py",
            "import pytest\ndef pytest_collection_modifyitems(items):\n"
            "    for item in items: item.add_marker(pytest.mark.cluster(timeout_scale=10))",
        ),
        (
            "conftest.py",
            "import pytest\n@pytest.fixture\ndef cluster(cluster_factory): return cluster_factory(timeout_scale=9)",
        ),
        pytest.param(
            "conftest.py",
            "import pytest\ndef pytest_itemcollected(item): item.add_marker(pytest.mark.cluster(timeout_scale=9))",
            id="marker of another hook",
        ),
        pytest.param(
            "conftest.py",
            "import pytest\n@pytest.fixture(autouse=True)\n"
            "def slow(request): request.applymarker(pytest.mark.cluster(timeout_scale=9))",
            id="marker of a fixture",
        ),
    ],
)
def test_a_rate_holds_only_for_the_settings_of_the_suite(project: Project, name: str, text: str) -> None:
    measured(project)
    project.write(app=FIXED)
    Path(name).write_text(text)
    status, answer = project.replay()
    assert status == SKIP
    assert "never measured with " in answer


@pytest.mark.parametrize(("module", "status"), [("fixtures", SKIP), ("test_it", 0)])
def test_only_a_fixture_in_the_file_of_the_test_can_fix_it_by_a_setting(
    project: Project, module: str, status: int
) -> None:
    def sources(scale: int) -> dict[str, str]:
        test = "from fixtures import *\ndef test_it(db): assert db.plan.settings.timeout_scale > 1\n"
        files = {"fixtures": "import pytest\n", "test_it": test}
        files[module] += f"@pytest.fixture\ndef db(cluster_factory): return cluster_factory(1, timeout_scale={scale})"
        return files

    measured(project, **sources(1))
    project.write(**sources(2))
    assert project.replay()[0] == status


def test_a_setting_inside_the_test_can_be_its_fix(project: Project) -> None:
    test = "import pytest\n@pytest.mark.cluster(1, timeout_scale={})\ndef test_it(cluster):\n    assert {}"
    condition = "cluster.plan.settings.timeout_scale > 1"
    measured(project, test_it=test.format(1, condition))
    project.write(test_it=test.format(2, condition))
    assert project.replay()[0] == 0


@pytest.mark.parametrize(
    ("cases", "status"),
    [("['c'], ['a'], ['b']", 1), ("['a'], ['c']", SKIP), ("['b']", 1)],
    ids=["at the top", "replaced", "alone"],
)
def test_a_parametrized_test_is_selected_by_its_values(project: Project, cases: str, status: int) -> None:
    test = (
        "import pytest\n@pytest.mark.parametrize('keys', [{}])\ndef test_it(cluster, keys):\n    assert keys != ['b']"
    )
    measured(project, test_it=test.format("['a'], ['b']"))
    project.write(test_it=test.format(cases))
    assert project.replay()[0] == status


POPPING = """
import app, pathlib, pytest, unittest.mock, uuid
@pytest.mark.cluster(nodes=1)
@pytest.mark.parametrize("value", [{}])
def test_it(cluster, value):
    if isinstance(value, list):
        value.pop()
    assert app.is_right(cluster)
"""


@pytest.mark.parametrize("value", ["['a']", "unittest.mock.Mock(name=str(uuid.uuid4()))"], ids=["changed", "no data"])
def test_a_case_is_found_although_its_value_does_not_stay_the_same(project: Project, value: str) -> None:
    measured(project, test_it=POPPING.format(value))
    assert stored_rate(project) == (5, 5)


def test_a_case_with_a_path_is_found_in_another_clone(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    project.write(app=ALWAYS, test_it=POPPING.format("pathlib.Path(__file__).with_name('a.json')"))
    project.fail()
    run = project.first_run
    clone = project.pytester.mkdir("clone")
    (clone / "pytest.ini").touch()
    Path("test_it.py").rename(clone / "test_it.py")
    Path("app.py").rename(clone / "app.py")
    monkeypatch.chdir(clone)
    assert project.replay(f"--cluster-replay={run}")[0] == 1


def test_an_earlier_failure_of_a_shared_cluster_at_the_same_place_is_no_recurrence(project: Project) -> None:
    test = """
import app, pytest; pytestmark = pytest.mark.cluster(nodes=1)
@pytest.mark.parametrize("key", ["a", "b"])
def test_it(shared_cluster, key): assert key in app.RIGHT
"""
    project.write(app="RIGHT = ()", test_it=test)
    project.fail()
    second = f"--cluster-replay={project.first_run}::test_it[b]"
    assert project.replay(second)[0] == 1
    project.write(app="RIGHT = ('b',)")
    assert project.replay(second)[0] == 0


def test_a_tracked_file_that_the_teardown_of_the_session_writes_is_no_change(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    conftest = """
import pathlib, pytest, uuid
@pytest.fixture(scope="session", autouse=True)
def results():
    yield
    pathlib.Path("results.txt").write_text(str(uuid.uuid4()))
"""
    Path("results.txt").write_text("first")
    for arguments in ["init"], ["add", "results.txt"], ["commit", "-m", "first"]:
        git(Path.cwd(), *arguments)
    measured(project, app="import os\ndef is_right(cluster): return 'LUCK' in os.environ", conftest=conftest)
    monkeypatch.setenv("LUCK", "1")
    assert "this very build has failed before" in project.replay()[1]


def test_a_named_case_may_get_another_value_as_its_fix(project: Project) -> None:
    test = "import pytest\n@pytest.mark.parametrize('n', [{}], ids=['big'])\ndef test_it(cluster, n):\n    assert n > 1"
    measured(project, test_it=test.format(1))
    project.write(test_it=test.format(2))
    assert project.replay()[0] == 0


@pytest.mark.parametrize("when", ["True", "'LUCK' not in os.environ"], ids=["always", "only if it fails"])
def test_a_tracked_file_that_the_test_writes_is_no_change(
    project: Project, when: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = f"""
import os, uuid
def is_right(cluster):
    if {when}: print(uuid.uuid4(), file=open("results.txt", "w"), flush=True)
    return "LUCK" in os.environ
"""
    for name in "results.txt", "server.go":
        Path(name).write_text("first")
    for arguments in ["init"], ["add", "results.txt", "server.go"], ["commit", "-m", "first"]:
        git(Path.cwd(), *arguments)
    measured(project, app=app)
    monkeypatch.setenv("LUCK", "1")
    assert "this very build has failed before" in project.replay()[1]
    Path("server.go").write_text("fixed")
    assert project.replay()[0] == 0


def test_a_refusal_names_an_error_of_git_and_the_way_past_it(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    Path(".git").write_text("no repository")
    measured(project, app="import os\ndef is_right(cluster): return 'NEW_CLASSES' in os.environ")
    monkeypatch.setenv("NEW_CLASSES", "1")
    status, answer = project.replay()
    assert status == SKIP
    assert "cannot tell whether the build has changed: `git rev-parse` failed" in answer
    assert "BENCH_BUILD=" in answer
    monkeypatch.setenv("BENCH_BUILD", "2")
    assert project.replay()[0] == 0


def test_each_attempt_has_another_seed_of_pytest_randomly(project: Project) -> None:
    conftest = """
def pytest_addoption(parser): parser.addoption("--randomly-seed", type=int, default=7)
def pytest_runtest_call(item): print(item.config.getoption("randomly_seed"), file=open("seeds", "a"), flush=True)
"""
    measured(project, "-k", "b]", conftest=conftest)
    _, *seeds = Path("seeds").read_text().split()
    assert len(set(seeds)) == len(seeds) == 6


@pytest.mark.parametrize("problem", ["raise OSError('disk full')", "pytest.skip()"])
def test_an_attempt_that_cannot_start_is_not_measured(project: Project, problem: str) -> None:
    project.write(app=ALWAYS)
    project.fail()
    conftest = f"""
import itertools, os, pytest
count = itertools.count()
@pytest.fixture(autouse=True)
def disk():
    if next(count) >= 2 and os.path.exists("full"): {problem}
"""
    project.write(conftest=conftest)
    Path("full").touch()
    project.replay()
    Path("full").unlink()
    project.replay()
    assert stored_rate(project) == (5, 5)


def test_an_attempt_that_misses_the_precondition_is_measured(project: Project) -> None:
    test = """
def test_it(cluster):
    old = cluster.wait_for_leader()
    if cluster.plan.seed % 2 == 0:
        with cluster.network.isolated(old):
            cluster.client(old).put("a", "1")
            cluster.put("b", "1", among=cluster.others(old))
"""
    measured(project, "--cluster-seeded-bug=ack_on_append", test_it=test)
    reproduced, attempts = stored_rate(project)
    assert attempts >= 2 * reproduced


@pytest.mark.parametrize(
    "files",
    [
        {"pytest.ini": "[pytest]\naddopts = --db=small", "conftest.py": "import gone"},
        {"pytest.ini": "[pytest]\naddopts = --db=small"},
        {"conftest.py": "pytest_plugins = ['helpers']", "helpers.py": "import gone"},
        {"conftest.py": "def pytest_configure(): raise OSError('no build')"},
        {"conftest.py": "def pytest_sessionstart(): raise OSError('no build')"},
        {"conftest.py": "import pytest\ndef pytest_sessionstart(): pytest.exit('no build', 0)"},
        {"pytest.ini": "[pytest]\ncluster_system = missing.toml"},
    ],
)
def test_a_commit_on_which_nothing_runs_is_skipped(project: Project, files: dict[str, str]) -> None:
    project.fail()
    for name, text in files.items():
        Path(name).write_text(text)
    assert project.replay()[0] == SKIP


def test_a_wrong_path_is_no_bad_commit(project: Project) -> None:
    status, message = project.replay("--cluster-replay=../missing")
    assert (status, "there is no run" in message) == (SKIP, True)


@pytest.mark.parametrize(("app", "verdict"), [(ALWAYS, "FAILED"), (FIXED, "VALID")], ids=["reproduced", "fixed"])
def test_junit_xml_has_the_properties(
    project: Project, app: str, verdict: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    measured(project)
    project.write(app=app)
    monkeypatch.delenv("PYTEST_ADDOPTS")
    project.replay("--cluster-replay=last", "--junitxml=j.xml")
    properties = {each.get("name"): each.get("value") for each in ElementTree.parse("j.xml").iter("property")}
    assert properties["cluster_verdict"] == verdict


@pytest.mark.parametrize("is_fixed", [False, True], ids=["measurement", "proof"])
def test_an_interrupted_replay_goes_on_where_it_stopped(
    project: Project, is_fixed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    project.write(app=LOGGING.format(is_fixed=False))
    project.fail()
    if is_fixed:
        project.replay()
        project.write(app=LOGGING.format(is_fixed=True))
    Path("seeds").unlink()
    monkeypatch.setenv("INTERRUPT_AT", "3")
    status, answer = project.replay()
    assert (status, answer.split(";")[0]) == (SKIP, "interrupted")
    monkeypatch.delenv("INTERRUPT_AT")
    status, answer = project.replay()
    assert status == (0 if is_fixed else 1)
    assert "which had finished 3 attempts" in answer
    seeds = Path("seeds").read_text().split()
    assert len(set(seeds)) == len(seeds) == (5 if is_fixed else 6)
    assert stored_rate(project) == (5, 5)
    assert read_record(project.first_run).unfinished == ()


def test_the_passes_of_an_interrupted_proof_do_not_count_for_another_build(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    measured(project)
    project.write(app=LOGGING.format(is_fixed=True))
    monkeypatch.setenv("INTERRUPT_AT", "3")
    project.replay()
    monkeypatch.delenv("INTERRUPT_AT")
    project.write(app=LOGGING.format(is_fixed="not False"))
    project.replay()
    assert len(Path("seeds").read_text().split()) == 3 + 5


def test_a_recurrence_cancels_the_passes_even_if_its_attempt_is_interrupted(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    measured(project)
    project.write(app="import os\ndef is_right(cluster): return cluster.plan.seed < 3e6 or 'LUCK' in os.environ")

    def interrupt_a_failed_attempt(self: Session) -> Run:
        if self._outcomes[-1].verdict.is_failure:
            raise KeyboardInterrupt
        return check_test(self)

    check_test = Session.check_test
    with monkeypatch.context() as patch:
        patch.setattr(Session, "check_test", interrupt_a_failed_attempt)
        project.replay()
    assert read_record(project.first_run).unfinished == ()
    monkeypatch.setenv("LUCK", "1")
    assert "this very build has failed before" in project.replay()[1]


def test_only_the_shown_attempt_of_a_measurement_has_a_recovery_phase(project: Project) -> None:
    project.write(app=ALWAYS)
    project.fail()
    output = project.run("--cluster-replay=last").stdout.str()
    *attempts, _ = store.runs_in(Path("runs")).runs
    (whole,) = (run for run in attempts if any(run.evidence().records(RecoveryBegan)))
    assert len(attempts) == 6
    assert whole.id in output


@pytest.mark.parametrize(
    "statement",
    ["assert app.is_right(cluster)", "app.is_right(cluster) or json.loads('')"],
    ids=["assert", "exception"],
)
def test_a_run_without_a_stored_place_still_replays(project: Project, statement: str) -> None:
    project.write(app=ALWAYS, test_it=f"import app, json\ndef test_it(cluster):\n    {statement}")
    project.fail()
    file = project.first_run / store.VERDICT
    results = json.loads(file.read_text())
    assert any([result.pop("place") for result in results["online"]])  # noqa: C419  Every result must lose it.
    file.write_text(json.dumps(results))
    assert project.replay()[1].startswith("reproduced: ")
