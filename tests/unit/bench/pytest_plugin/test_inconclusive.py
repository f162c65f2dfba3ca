"""A test whose run is UNKNOWN is skipped, wherever that verdict arises."""

from dataclasses import replace
from typing import Any
from xml.etree import ElementTree

import pytest

from bench.core.case import Case
from bench.core.steps import Steps, Wait
from bench.core.verdict import CheckResult, Verdict
from bench.runs.result import Run
from bench.runs.runner import run_case
from tests.round_cases import write_rounds
from tests.unit.bench.pytest_plugin.sessions import PLUGIN, run

MISS = """
def miss(cluster): cluster.network.cut([Link("n1", "n2")])
@pytest.fixture
def late(cluster): yield; miss(cluster)
@pytest.fixture
def shared_late(shared_cluster): yield; shared_cluster.put("odd", "1")
def no_odd_key(evidence):
    is_odd = any(getattr(op.request, "key", "") == "odd" for op in evidence.history)
    return CheckResult("no_odd_key", Verdict.UNKNOWN if is_odd else Verdict.VALID, "a key is odd")
"""
WITH_A_CLUSTER = {
    "cluster": "def test_it(cluster): miss(cluster)",
    "factory": "def test_it(cluster_factory): miss(cluster_factory()); cluster_factory(1).put('x', '1')",
    "shared": "def test_it(shared_cluster): miss(shared_cluster)",
    "unittest": (
        "@pytest.mark.usefixtures('cluster')\nclass TestIt(unittest.TestCase):\n  def test_it(self): miss(self.cluster)"
    ),
    "teardown": "def test_it(late): pass",
    "shared teardown": "pytestmark = pytest.mark.cluster(checks=[no_odd_key])\ndef test_it(shared_late): pass",
}
WITH_A_CASE = {"steps": "del pytestmark\ndef test_it(run_steps): run_steps(miss)"}
TESTS = WITH_A_CLUSTER | WITH_A_CASE


@pytest.mark.parametrize("name", TESTS)
def test_it_is_skipped_with_its_reason_also_in_junit(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setenv("PYTEST_ADDOPTS", "--junitxml=junit.xml")
    result = run(pytester, MISS + TESTS[name])
    assert result.parseoutcomes() == {"skipped": 1}
    assert result.ret == 0
    result.stdout.fnmatch_lines(["SKIPPED *test_it: inconclusive: *; see *runs*"])
    (case,) = ElementTree.parse(pytester.path / "junit.xml").iter("testcase")
    (skipped,) = case.iter("skipped")
    assert skipped.attrib["message"].startswith("inconclusive: ")
    assert list(pytester.path.glob("runs/*/*/report.html"))


@pytest.mark.parametrize("name", TESTS)
def test_a_warning_filter_turns_it_into_a_failure(pytester: pytest.Pytester, name: str) -> None:
    result = run(pytester, MISS + TESTS[name], "-W", "error:UNKNOWN")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["*UserWarning: UNKNOWN *"])


def test_ignoring_the_warning_does_not_make_it_pass(pytester: pytest.Pytester) -> None:
    assert run(pytester, MISS + TESTS["cluster"], "-W", "ignore").parseoutcomes() == {"skipped": 1}


@pytest.mark.parametrize("name", WITH_A_CLUSTER)
def test_the_marker_lets_it_pass_with_a_warning(pytester: pytest.Pytester, name: str) -> None:
    marker = "\npytestmark = [pytestmark, pytest.mark.cluster(skip_inconclusive=False)]"
    result = run(pytester, MISS + TESTS[name] + marker)
    assert result.parseoutcomes() == {"passed": 1, "warnings": 1}
    result.stdout.fnmatch_lines(["*UserWarning: UNKNOWN *; see *runs*"])


def test_xdist_reports_the_skips_of_its_workers(pytester: pytest.Pytester) -> None:
    tests = "def test_a(cluster): miss(cluster)\ndef test_b(late): pass\ndef test_c(cluster): pass"
    result = run(pytester, MISS + tests, "-p", "xdist.plugin", "-n1")
    assert result.parseoutcomes() == {"passed": 1, "skipped": 2}
    result.stdout.fnmatch_lines(["SKIPPED *test_a: inconclusive: *", "SKIPPED *test_b: inconclusive: *"])


def test_it_hides_no_failure(pytester: pytest.Pytester) -> None:
    tests = """
def test_assertion(late): assert False
def test_first(cluster_factory): cluster_factory(1).put("bad", "1"); miss(cluster_factory())
def test_second(cluster_factory): miss(cluster_factory()); cluster_factory(1).put("bad", "1")
@pytest.fixture
def both(cluster_factory):
    first, second = cluster_factory(1), cluster_factory()
    yield
    first.put("bad", "1")
    miss(second)
def test_teardown(both): pass
"""
    run(pytester, MISS + tests).assert_outcomes(failed=3, passed=1, errors=1)


def make_unknown(monkeypatch: pytest.MonkeyPatch, attempts: int) -> None:
    """Make the first `attempts` runs of a case UNKNOWN."""
    verdicts = iter([Verdict.UNKNOWN] * attempts)

    def run_undecided(*arguments: Any, **options: Any) -> Run:
        done = run_case(*arguments, **options)
        return replace(done, results=(*done.results, CheckResult("mine", next(verdicts, Verdict.VALID), "too slow")))

    monkeypatch.setattr("bench.pytest_plugin.cases.run_case", run_undecided)


@pytest.mark.parametrize(("attempts", "outcome"), [(0, "passed"), (1, "skipped")])
def test_a_case_file_passes_only_if_it_is_conclusive(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, attempts: int, outcome: str
) -> None:
    make_unknown(monkeypatch, attempts)
    (pytester.path / "mine.case.json").write_bytes(Case(body=Steps(steps=(Wait(1),))).to_json())
    assert pytester.runpytest(*PLUGIN, "--cluster-backend=simulated").parseoutcomes() == {outcome: 1}


@pytest.mark.parametrize(("attempts", "outcome", "verdict"), [(1, "passed", "VALID"), (2, "skipped", "UNKNOWN")])
def test_rounds_pass_if_a_later_attempt_is_conclusive(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, attempts: int, outcome: str, verdict: str
) -> None:
    monkeypatch.setattr("bench.replays.case_attempts.MAX_INCONCLUSIVE_ATTEMPTS", 2)
    make_unknown(monkeypatch, attempts)
    write_rounds(pytester.path)
    tests = "del pytestmark\ndef test_it(run_rounds): run_rounds(PlannedRound('harmless'), writers=3, file='rounds.py')"
    assert run(pytester, tests).parseoutcomes() == {outcome: 1}
    assert f"test_it | {verdict} |" in (pytester.path / "summary.md").read_text()
