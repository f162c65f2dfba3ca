"""The outcome of a test, for each argument of the marker, each fixture and each verdict."""

import errno
from unittest import mock

import pytest

from bench.report.terminal import explain
from bench.runs import store
from tests.unit.bench.pytest_plugin.sessions import run


@pytest.mark.parametrize(
    ("marker", "body", "outcome", "text"),
    [
        ("cluster(5)", "assert len(cluster.nodes) == 5", "passed", ""),
        ("cluster()", "assert cluster.nodes == ()", "failed", "E *assert ('n1'"),
        ("cluster(needs=['cas'])", "pass", "passed", ""),
        ("cluster(needs=['prometheus'])", "pass", "skipped", "needs wall-clock time"),
        ("cluster()", "cluster.begin(ClockJump('n1', 60))", "skipped", "no wall clock"),
        ("cluster()", "cluster.network.isolate('n1', port='peer')", "skipped", "no ports"),
        ("cluster(system='etcd')", "pass", "skipped", "only the bundled node"),
        ("cluster(needs=['magic'])", "pass", "errors", "unknown capability magic"),
        ("cluster(checks=[CLIENTS])", "pass", "errors", "each item to be a function"),
        ("cluster(checks=[lambda _: 1 / 0])", "pass", "failed", "ZeroDivisionError"),
        ("cluster(checks=[lambda _: pytest.fail('first\\nlast')])", "pass", "failed", "the check failed: *: first"),
        ("cluster(system='konsull')", "pass", "errors", "there is no system"),
        ("cluster()", "cluster.network.isolated('n1')", "failed", "a fault never began"),
        ("cluster(node=5)", "pass", "errors", "has no argument node"),
        ("xfail(strict=True)", "cluster.put('bad', '1')", "xfailed", ""),
        ("cluster()", "cluster_factory(nodes=1).put('bad', '1')", "failed", "no_bad_key"),
        ("cluster()", "cluster.put('bad', '1'); cluster_factory(nodes=1).monitor()", "failed", "no_bad_key"),
        ("cluster()", "cluster.network.cut([Link('n1', 'n2')])", "skipped", "inconclusive: faults_hit"),
        ("cluster()", "cluster.timeline.record(BenchFailed(0, 'a proxy died'))", "failed", "a proxy died"),
    ],
)
def test_outcomes(pytester: pytest.Pytester, marker: str, body: str, outcome: str, text: str) -> None:
    result = run(pytester, f"@pytest.mark.{marker}\ndef test_it(cluster, cluster_factory): {body}")
    result.assert_outcomes(**{outcome: 1})
    result.stdout.fnmatch_lines([f"*{text}*"])


def test_a_second_thread_skips_a_simulated_test_unless_a_check_fails(pytester: pytest.Pytester) -> None:
    tests = """
import asyncio
from concurrent.futures import ThreadPoolExecutor
def put_in_thread(cluster):
    with ThreadPoolExecutor() as pool: pool.submit(cluster.put, "x", "1")
def test_raised(cluster): asyncio.run(asyncio.to_thread(cluster.put, "x", "1"))
def test_lost(cluster): put_in_thread(cluster)
def test_asserted(cluster): put_in_thread(cluster); assert cluster.read_newest("x") == "1"
def test_violated(cluster): cluster.put("bad", "1"); put_in_thread(cluster)
"""
    result = run(pytester, tests)
    result.assert_outcomes(skipped=3, failed=1)
    result.stdout.fnmatch_lines(["INVALID no_bad_key*"])


def test_only_a_failed_subtest_fails_the_run(pytester: pytest.Pytester) -> None:
    tests = """
def test_fails(cluster, subtests):
    with subtests.test(): assert cluster.read_newest("x") == "1"
    with subtests.test(): pass
def test_passes(cluster, subtests):
    with subtests.test(): pytest.skip()
    with subtests.test(): pytest.xfail()
    with subtests.test(): raise unittest.SkipTest("not today")
@pytest.mark.usefixtures("cluster")
class TestIt(unittest.TestCase):
    def test_fails(self):
        with self.subTest(): assert self.cluster.read_newest("x") == "1"
    def test_passes(self):
        with self.subTest(): self.skipTest("not today")
"""
    result = run(pytester, tests)
    assert result.parseoutcomes()["passed"] == 2
    result.stdout.fnmatch_lines(["FAILED outcome: *", "report: *"] * 2)


@pytest.mark.parametrize("verdict", ["INVALID", "CRASH", "OUTAGE", "FAILED", "ERROR"])
def test_each_failing_verdict_fails_the_test_and_keeps_its_run(pytester: pytest.Pytester, verdict: str) -> None:
    tests = f"""
def mine(evidence): return CheckResult("mine", Verdict.{verdict}, "it broke")
@pytest.mark.cluster(1, checks=[mine])
def test_it(cluster): pass
"""
    result = run(pytester, tests)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines([f"{verdict} mine: it broke"])
    assert list(pytester.path.glob("runs/test_it/*/report.html"))


@pytest.mark.parametrize("verdict", ["OUTAGE", "UNKNOWN"])
def test_advice_names_the_option_of_pytest(pytester: pytest.Pytester, verdict: str) -> None:
    tests = f"""
from bench.core.verdict import Remedy
def slow(evidence): return CheckResult("slow", Verdict.{verdict}, "it was slow", remedies=(Remedy.TIMEOUT_SCALE,))
@pytest.mark.cluster(1, checks=[slow])
def test_it(cluster): pass
"""
    run(pytester, tests).stdout.fnmatch_lines(["* --cluster-timeout-scale *"])
    (stored,) = store.runs_in(pytester.path / "runs").runs
    assert " --timeout-scale " in explain(stored)


def test_a_test_with_several_clusters_has_their_worst_verdict(pytester: pytest.Pytester) -> None:
    tests = """
def test_it(cluster_factory):
    cluster_factory(1, checks=[undecided])
    cluster_factory(1).put("bad", "1")
    cluster_factory(1).put("good", "1")
"""
    run(pytester, tests).assert_outcomes(failed=1)
    assert "test_it | INVALID |" in (pytester.path / "summary.md").read_text()


def test_a_lack_of_descriptors_is_an_error_of_one_line(pytester: pytest.Pytester) -> None:
    with mock.patch("bench.api.Cluster.__enter__", side_effect=OSError(errno.EMFILE, "Too many open files")):
        result = run(pytester, "def test_it(cluster): pass")
    result.stdout.fnmatch_lines(["*ERROR at setup of test_it*", "*ulimit -n", "=*"], consecutive=True)


def test_a_missing_program_is_an_error(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.pytest_plugin.runs.why_unavailable", lambda: None)
    result = run(pytester, "def test_it(cluster): pass", "--cluster-backend=live", "--cluster-system=etcd@./missing")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*/missing *"])


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("0", "invalid nodes for the cluster: 0*"),
        ("'three'", "*nodes*"),
        ("3, 'konsul', 'register'", "*takes only nodes and system by position*"),
        ("spare=-1", "*spare*"),
        ("workload='magic'", "cannot pick a workload* --cluster-system"),
        ("settings={'timeout_scale': 2}", "*settings*"),
        ("profile='magic'", "there is no profile 'magic'*"),
        ("timeout_scale=0", "*timeout_scale*"),
        ("timeout_scale='long'", "*timeout_scale*"),
        ("seeded_bug='magic'", "there is no seeded bug 'magic'*"),
        ("seed='x'", "*seed*"),
    ],
)
def test_a_wrong_marker_is_an_error_of_one_line(pytester: pytest.Pytester, arguments: str, message: str) -> None:
    result = run(pytester, f"@pytest.mark.cluster({arguments})\ndef test_it(cluster): pass")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*ERROR at setup of test_it*", message, "=*"], consecutive=True)


@pytest.mark.parametrize(
    ("marker", "arguments", "message"),
    [
        ("", "", "run_rounds needs a round*"),
        ("", "PlannedRound('magic')", "*round*magic*"),
        ("", "PlannedRound('power_loss'), violation='magic'", "*violation*magic*"),
        ("", "PlannedRound('power_loss'), repeat=10**9", "cannot run 1,000,000,000 rounds*"),
        ("", "PlannedRound('power_loss'), writers=10**9", "*writers*"),
        ("spare=1", "PlannedRound('power_loss')", "run_rounds does not support the marker's spare*"),
    ],
)
def test_wrong_rounds_fail_with_one_line(pytester: pytest.Pytester, marker: str, arguments: str, message: str) -> None:
    tests = f"pytestmark = pytest.mark.cluster({marker})\ndef test_it(run_rounds): run_rounds({arguments})"
    result = run(pytester, tests)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*_ test_it _*", message, "=*"], consecutive=True)


def test_a_wrong_marker_on_a_running_cluster_is_not_called_a_bug_of_the_bench(pytester: pytest.Pytester) -> None:
    result = run(pytester, "@pytest.mark.cluster(nodes=5)\ndef test_it(shared_cluster): pass")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["shared_cluster cannot apply nodes *"])
    result.stdout.no_fnmatch_line("*please report this bug*")


def test_the_idle_fault_of_a_skipped_test_causes_no_warning_in_another(pytester: pytest.Pytester) -> None:
    tests = """
def test_skips(shared_cluster):
    with shared_cluster.network.isolated("n1"): pytest.skip()
def test_passes(shared_cluster): pass
"""
    assert run(pytester, tests).parseoutcomes() == {"passed": 1, "skipped": 1}


@pytest.mark.parametrize("failure", ["assert False", "pytest.fail('timeout')"])
def test_a_failure_is_dated_before_the_heal_of_its_block(pytester: pytest.Pytester, failure: str) -> None:
    tests = f"""
def test_it(cluster):
    try:
        with cluster.network.isolated("n1"): {failure}
    finally:
        cluster.wait(1)
"""
    run(pytester, tests)
    (stored,) = store.runs_in(pytester.path / "runs").runs
    assert "n1 ↔ n2, n3</b>, since " in stored.report.read_text(encoding="utf-8")


@pytest.mark.parametrize("ending", ["raise ConnectionError", "assert cluster.client('n3').get('x').value is not None"])
def test_an_exception_is_explained_by_the_faults(pytester: pytest.Pytester, ending: str) -> None:
    result = run(pytester, f"def test_it(cluster):\n    with cluster.inject(Kill('n3')):\n        {ending}")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["events before the failure*", "*n3*killed*"])


def test_with_rp_a_passing_test_shows_its_own_faults_and_events(pytester: pytest.Pytester) -> None:
    tests = """
def test_first(shared_cluster): shared_cluster.kill("n3")
def test_second(shared_cluster): shared_cluster.pause("n2"); shared_cluster.put("price", "10")
"""
    assert "n3 " not in run(pytester, tests).stdout.str()
    first, _, second = run(pytester, tests, "-rP").stdout.str().partition("_ test_second _")
    assert "was killed" in first
    assert "was killed" not in second
    assert "paused" in second
    assert "put price = 10: ok" in second


def test_a_failed_assertion_shows_the_last_requests_of_the_test(pytester: pytest.Pytester) -> None:
    tests = """
def test_it(cluster):
    for number in range(10):
        cluster.put(f"early-{number}", "1")
    with cluster.run_clients():
        write = cluster.client(cluster.wait_for_leader()).put("price", "11")
        cluster.wait_for_writes(20)
        assert not write.ok
"""
    result = run(pytester, tests)
    result.stdout.fnmatch_lines(["events before the failure*", "* client * to n?: put price = 11: ok*"])
    result.stdout.no_fnmatch_line("*put early-0 =*")
    (report,) = pytester.path.rglob("report.html")
    assert "put price = 11: ok" in report.read_text()
