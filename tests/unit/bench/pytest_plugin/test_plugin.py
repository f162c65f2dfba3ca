"""The pytest plugin, on simulated clusters."""

from __future__ import annotations

import re
import shlex
import shutil
from unittest import mock

import pytest

from bench.core.case import Case
from bench.core.violation import FailureSignature, StoredViolation
from bench.runs import checking, store
from bench.runs.runner import run_case
from bench.scenarios.known_bugs import BUGS
from bench.search import search_result
from tests.docs import PAGES, differences, write_files
from tests.model.toy import modelled
from tests.register import describe
from tests.round_cases import FAILING, case_of, write_rounds
from tests.unit.bench.operations import CLIENTS
from tests.unit.bench.pytest_plugin.sessions import PLUGIN, run


def test_the_documented_tests_pass_with_each_seed_and_leave_no_runs(pytester: pytest.Pytester) -> None:
    for page in "guides/pytest.md", "guides/own-checks.md", "reference/pytest.md":
        write_files(f"docs/{page}", pytester.path)
    pytester.makeini("[pytest]\ncluster_seeds = 3-4")
    run(pytester, "", "-W", "error:UNKNOWN").assert_outcomes(passed=9)
    assert not list(pytester.path.glob("runs/*/*"))


@pytest.mark.parametrize("step", ["recover", "check_and_store"])
@pytest.mark.parametrize("fixture", ["cluster", "shared_cluster"])
def test_ctrl_c_during_the_checks_raises_nothing_out_of_pytest(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, fixture: str, step: str
) -> None:
    def interrupt(_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(f"bench.runs.runner.Session.{step}", interrupt)
    pytester.makepyfile(f"def test_it({fixture}): pass")
    result = pytester.runpytest(*PLUGIN, "--cluster-backend=simulated", no_reraise_ctrlc=True)
    assert result.ret == pytest.ExitCode.INTERRUPTED


def test_an_exception_in_a_test_has_only_the_traceback_of_pytest(pytester: pytest.Pytester) -> None:
    result = run(pytester, "def test_it(cluster):\n    {}['price']", "--tb=short")
    result.assert_outcomes(failed=1)
    assert result.stdout.str().count("{}['price']") == 1
    (stored,) = pytester.path.glob("runs/*/*/verdict.json")
    assert "{}['price']" in stored.read_text()
    assert "pluggy" not in stored.read_text()


@pytest.mark.parametrize("fixture", ["cluster", "shared_cluster"])
def test_the_summary_lists_the_waivers_of_a_test_that_passes(pytester: pytest.Pytester, fixture: str) -> None:
    tests = f"""
def test_it({fixture}):
    {fixture}.share_keys("a")
    {fixture}.put("a", "1")
    with {fixture}.record("put", "a", "never sent", node="n1"):
        pass
    {fixture}.read_newest("a")

def test_next({fixture}):
    {fixture}.put("b", "1")
"""
    result = run(pytester, tests)

    result.assert_outcomes(passed=2)
    result.stdout.fnmatch_lines(["*= waivers =*", "test_it.py::test_it: waived (not a failure), *: shared key: 'a'"])
    result.stdout.no_fnmatch_line("*test_next: waived*")


def test_a_violation_fails_the_test_with_evidence_and_a_command_that_repeats_it(pytester: pytest.Pytester) -> None:
    result = run(pytester, "def test_it(cluster): cluster.put('bad', '1')", "--cluster-seeds=7-7")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["INVALID no_bad_key*", "report: *", "replay: *"])
    assert sum(line.startswith("INVALID") for line in result.outlines) == 1
    shown = {name: rest.strip() for name, _, rest in (line.partition(":") for line in result.outlines)}
    assert (pytester.path / shown["report"]).exists()
    assert r"test_it[seed7] | INVALID | a \| key is bad |" in (pytester.path / "summary.md").read_text()
    pytester.runpytest(*PLUGIN, *shlex.split(shown["replay"])[1:]).assert_outcomes(failed=1)


def test_the_system_option_skips_what_names_another_system(pytester: pytest.Pytester) -> None:
    shutil.copy(BUGS["forget_vote"].case_file, pytester.path / "found.case.json")
    tests = """
@pytest.mark.cluster(system="konsul")
def test_marker(cluster): pass
def test_factory(cluster_factory): cluster_factory(system="konsul")
@pytest.mark.cluster(system="etcd@reads=serializable")
def test_same(cluster): pass
"""
    result = run(pytester, tests, "--cluster-system=etcd")
    result.assert_outcomes(skipped=4)
    for test in ("replay", "test_marker", "test_factory"):
        result.stdout.fnmatch_lines([f"SKIPPED *::{test}: the test is for konsul, but --cluster-system is etcd; *"])
    result.stdout.fnmatch_lines(["SKIPPED *::test_same: cannot simulate etcd: only the bundled node can be simulated"])


def test_the_documented_split_brain_fails_only_with_its_bug(pytester: pytest.Pytester) -> None:
    _, _, section = PAGES["docs/tutorials/interactive.md"].partition("## Split brain")
    (seeded_bug,) = re.findall(r"--seeded-bug (\w+) --detach", section)
    tests = f"""
@pytest.mark.cluster(seeded_bug="{seeded_bug}", profile="default")
def test_it(cluster):
    old_leader = cluster.wait_for_leader()
    cluster.wait_until_converged()
    cluster.network.isolate(old_leader)
    cluster.wait_for_leader(other_than=old_leader)
"""
    seeds = "--cluster-seeds=5"
    with_bug = run(pytester, tests, seeds)
    with_bug.assert_outcomes(failed=5)
    with_bug.stdout.fnmatch_lines(["INVALID one_leader_at_a_time: two leaders at once*"])
    run(pytester, tests, seeds, "--cluster-seeded-bug=none").assert_outcomes(passed=5)


def test_a_system_in_the_ini_file_skips_nothing(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\ncluster_system = etcd")
    run(pytester, "@pytest.mark.cluster(system='konsul')\ndef test_it(cluster): pass").assert_outcomes(passed=1)


def test_a_violation_fails_a_unittest_method(pytester: pytest.Pytester) -> None:
    tests = """@pytest.mark.usefixtures("cluster")
class TestIt(unittest.TestCase):
    def test_it(self):
        for key in ("good", "bad"):
            with self.subTest(): self.cluster.put(key, "1")"""
    result = run(pytester, tests)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["INVALID no_bad_key*"])


def test_a_shared_cluster_recovers_from_each_test_and_is_replaced_after_a_violation(pytester: pytest.Pytester) -> None:
    tests = """
def test_leaves_a_mess(shared_cluster):
    shared_cluster.kill(shared_cluster.put("x", "1"))
    shared_cluster.network.cut(peer_links(shared_cluster.nodes))
    shared_cluster.start_clients(nodes="n2")
    assert False
def test_finds_it_healed_and_idle(shared_cluster):
    before = len(list(shared_cluster.history))
    shared_cluster.backend.pass_time(shared_cluster.now_s + 1)
    assert len(list(shared_cluster.history)) == before
    assert [shared_cluster.client(node).get("x").value for node in shared_cluster.nodes] == ["1"] * 3
def test_violates(request):
    request.getfixturevalue("shared_cluster").put("bad", "1")
    pytest.skip("a skip does not hide it")
def test_gets_a_new_one(shared_cluster): assert shared_cluster.read_newest("x") is None
"""
    result = run(pytester, tests, "-v")
    result.assert_outcomes(failed=2, passed=2)
    result.stdout.fnmatch_lines(["*healed_and_idle PASSED*", "*gets_a_new_one PASSED*"])


@pytest.mark.parametrize("fixture", ["cluster", "shared_cluster", "cluster_factory()"])
@pytest.mark.parametrize(
    ("body", "key", "outcomes", "verdict"),
    [
        ("db.kill('leader')", "good", {"passed": 1}, "VALID"),
        ("db.kill('leader'); assert False", "good", {"failed": 1}, "FAILED"),
        ("db.put('bad', '1')", "good", {"failed": 1}, "INVALID"),
        ("pass", "bad", {"passed": 1, "errors": 1}, "INVALID"),
    ],
)
def test_a_fixture_can_use_the_cluster_in_its_teardown(
    pytester: pytest.Pytester, fixture: str, body: str, key: str, outcomes: dict[str, int], verdict: str
) -> None:
    tests = f"""
@pytest.fixture
def db({fixture.removesuffix("()")}):
    db = {fixture}
    yield db
    db.put({key!r}, "2")
def test_it(db): {body}
"""
    result = run(pytester, tests)
    assert result.parseoutcomes() == outcomes
    assert f"test_it | {verdict} |" in (pytester.path / "summary.md").read_text()
    if "failed" in outcomes:
        result.stdout.fnmatch_lines(["events before the *", "report: *", "replay: *"])


@pytest.mark.parametrize(("teardown", "times"), [("pass", 1), ("cluster.put('x', '2')", 2)])
def test_the_history_is_checked_again_only_if_it_has_grown(
    pytester: pytest.Pytester, teardown: str, times: int
) -> None:
    tests = f"@pytest.fixture\ndef db(cluster): yield cluster; {teardown}\ndef test_it(db): db.put('x', '1')"
    with mock.patch.object(checking, "run_check", wraps=checking.run_check) as run_check:
        run(pytester, tests).assert_outcomes(passed=1)
    assert [call.args[0] for call in run_check.call_args_list].count(CLIENTS[0]) == times


@pytest.mark.parametrize("fixture", ["cluster", "shared_cluster"])
def test_each_test_has_its_own_verdict(pytester: pytest.Pytester, fixture: str) -> None:
    tests = f"""
@pytest.fixture
def db({fixture}): return {fixture}
def miss(db): db.network.cut([Link("n1", "n2")])

@pytest.mark.xfail
def test_known_bug(db): assert False
def test_misses(db): miss(db)
def test_passes(db): db.put("x", "1")
def test_misses_again(db): miss(db)
@pytest.mark.cluster(skip_inconclusive=False)
def test_warned(db): miss(db)
def test_error(db): db.timeline.record(BenchFailed(db.now_s, "a proxy died"))
@pytest.mark.xfail
def test_known_violation(db): db.put("bad", "1")
def test_violation(db): db.put("bad", "1")
"""
    result = run(pytester, tests)
    result.assert_outcomes(xfailed=2, passed=2, skipped=2, failed=2, warnings=1)
    assert dict(re.findall(r"::test_(\w+) \| (\w+)", (pytester.path / "summary.md").read_text())) == {
        "known_bug": "FAILED",
        "misses": "UNKNOWN",
        "passes": "VALID",
        "misses_again": "UNKNOWN",
        "warned": "UNKNOWN",
        "error": "ERROR",
        "known_violation": "INVALID",
        "violation": "INVALID",
    }


def test_a_fixture_of_the_module_is_set_up_again_for_a_new_shared_cluster(pytester: pytest.Pytester) -> None:
    tests = """
@pytest.fixture(scope="module")
def filled(shared_cluster):
    shared_cluster.put("x", "1")
    return shared_cluster
def test_violates(filled): filled.put("bad", "1")
def test_reads(filled): assert filled.read_newest("x") == "1"
"""
    run(pytester, tests).assert_outcomes(failed=1, passed=1)


@pytest.mark.parametrize(("key", "errors"), [("good", 0), ("bad", 1)])
def test_an_expected_failure_hides_no_violation_at_teardown(pytester: pytest.Pytester, key: str, errors: int) -> None:
    tests = f"""
@pytest.fixture
def tidy(shared_cluster):
    yield
    shared_cluster.put({key!r}, "1")
@pytest.mark.xfail
def test_known_bug(shared_cluster): assert False
def test_it(tidy): pass
"""
    run(pytester, tests).assert_outcomes(xfailed=1, passed=1, errors=errors)


def test_a_shared_cluster_refuses_a_marker_that_it_cannot_follow(pytester: pytest.Pytester) -> None:
    tests = """
@pytest.mark.cluster(5, seeded_bug="ack_on_append")
def test_differs(shared_cluster): pass
@pytest.mark.cluster(5)
def test_asks_late(request): request.getfixturevalue("shared_cluster")
@pytest.mark.cluster(3, system="konsul", needs=["pause"])
def test_agrees(shared_cluster): pass
@pytest.mark.cluster(1)
def test_has_its_own_too(cluster, shared_cluster): pass
"""
    result = run(pytester, tests)
    result.assert_outcomes(errors=1, failed=1, passed=2)
    result.stdout.fnmatch_lines(["shared_cluster cannot apply nodes, seeded_bug from the test's marker: *"])


def test_an_interrupted_test_is_an_error_of_its_shared_cluster(pytester: pytest.Pytester) -> None:
    tests = """
def test_passes(shared_cluster): shared_cluster.put("x", "1")
def test_is_interrupted(shared_cluster):
    shared_cluster.wait(0.1)
    shared_cluster.kill("leader")
    pytest.exit("interrupted")
"""
    run(pytester, tests)
    (stored,) = store.runs_in(pytester.path / "runs").runs
    assert stored.manifest.verdict == "ERROR"


def test_case_files_are_regression_tests(pytester: pytest.Pytester) -> None:
    case = BUGS["forget_vote"].case_file
    shutil.copy(case, "open.case.json")
    pytester.makefile(
        ".case.json", fixed=case.read_text().replace('"forget_vote"', "null"), damaged=case.read_text()[:-9]
    )
    pytester.makefile(".case.json", other='{"schedule": {"members": []}}', not_json="{")
    result = run(pytester, "", "--cluster-runs=kept")
    result.assert_outcomes(failed=2, passed=1)
    result.stdout.fnmatch_lines(["*damaged.case.json: invalid JSON*", "FAILED open.case.json*"])
    assert list(pytester.path.glob("kept/fixed/*/verdict.json"))


def test_a_case_that_a_search_has_stored_is_a_test_only_if_it_is_named(pytester: pytest.Pytester) -> None:
    folder = pytester.mkdir("stored")
    (folder / search_result.FILE).touch()
    shutil.copy(BUGS["forget_vote"].case_file, folder / "found.case.json")
    run(pytester, "").assert_outcomes()
    run(pytester, "", "stored/found.case.json").assert_outcomes(failed=1)


def test_the_documented_failure_is_what_pytest_prints(pytester: pytest.Pytester) -> None:
    page = "docs/guides/pytest.md"
    write_files(page, pytester.path)
    _, _, block = PAGES[page].partition("<!-- pytest -->\n```console\n$ pytest ")
    arguments, *shown = block.partition("```")[0].splitlines()
    result = pytester.runpytest(*PLUGIN, *arguments.split())
    assert differences(shown, str(result.stdout)) == []


@pytest.mark.parametrize("system", ["notes.py", 'command@{"command": "true", "folder": "."}', "etcd@./x", "etcd@-x"])
def test_only_the_configuration_names_a_path_or_a_command(pytester: pytest.Pytester, system: str) -> None:
    case = Case.from_json(BUGS["forget_vote"].case_file.read_bytes()).on(system)
    (pytester.path / "sent.case.json").write_bytes(case.to_json())
    pytester.makepyfile(notes="open('executed', 'w').close()")
    run(pytester, "").stdout.fnmatch_lines(["*refusing the system *--cluster-system*", "*1 failed*"])
    run(pytester, "", "--cluster-system=etcd").stdout.fnmatch_lines(["*cannot simulate etcd*"])
    assert not (pytester.path / "executed").exists()


def test_a_case_of_rounds_is_a_regression_test_with_the_rounds_beside_it(pytester: pytest.Pytester) -> None:
    write_rounds(pytester.path)
    (pytester.path / "own.case.json").write_bytes(case_of("harmless").to_json())
    (pytester.path / "open.case.json").write_bytes(case_of(FAILING, seeded_bug="ack_on_append").to_json())
    result = run(pytester, "")
    result.assert_outcomes(failed=1, passed=1)
    result.stdout.fnmatch_lines(["INVALID *", "FAILED open.case.json*"])


@pytest.mark.parametrize("options", [[], ["--cluster-keep"], ["--pdb"]])
def test_a_case_that_never_meets_its_precondition_is_skipped(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, options: list[str]
) -> None:
    violation = StoredViolation(
        verdict="CRASH", signature=FailureSignature("crash"), round="hopeless", reproduced=6, attempts=6
    )
    write_rounds(pytester.path)
    (pytester.path / "found.case.json").write_bytes(case_of("hopeless").with_violation(violation).to_json())
    monkeypatch.setattr("bench.pytest_plugin.runs.fetch", lambda *_: None)
    monkeypatch.setattr("bench.replays.reproduction.MAX_INCONCLUSIVE_ATTEMPTS", 1)
    monkeypatch.setattr(
        "bench.pytest_plugin.cases.run_case", lambda case, backend, **rest: run_case(case, backend="simulated", **rest)
    )
    result = pytester.runpytest(*PLUGIN, *options)
    result.assert_outcomes(skipped=1)
    result.stdout.fnmatch_lines(["SKIPPED *inconclusive: 'crash' was not reproduced*"])


def test_rounds_are_run_by_name_and_prove_nothing_unless_they_complete(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.replays.case_attempts.MAX_INCONCLUSIVE_ATTEMPTS", 1)
    write_rounds(pytester.path)
    tests = f"""
del pytestmark

@pytest.mark.parametrize("name", ["harmless", "hopeless"])
def test_correct(run_rounds, name):
    run_rounds(PlannedRound(name), writers=3, file="rounds.py")

@pytest.mark.cluster(seeded_bug="ack_on_append")
def test_bug(run_rounds):
    run_rounds(PlannedRound({FAILING!r}))
"""
    result = run(pytester, tests, "-rsf")
    result.assert_outcomes(passed=1, skipped=1, failed=1)
    result.stdout.fnmatch_lines(["SKIPPED * inconclusive: *two nodes lead", "FAILED *::test_bug - *"])


def test_a_failed_assertion_is_listed_below_a_worse_violation(pytester: pytest.Pytester) -> None:
    tests = """
def late(evidence):
    return CheckResult("late", Verdict.INVALID, "the recovery phase lost a write", at_s=evidence.end_s + 1)

@pytest.mark.cluster(checks=[late])
def test_it(cluster):
    assert False, "mine"
"""
    result = run(pytester, tests)
    result.stdout.fnmatch_lines(
        ["E *AssertionError: mine", "INVALID late: the recovery phase lost a write", "FAILED  outcome: *mine"]
    )
    assert "| INVALID | the recovery phase lost a write |" in (pytester.path / "summary.md").read_text()


def test_the_traceback_of_a_timeout_ends_in_the_test(pytester: pytest.Pytester) -> None:
    result = run(pytester, "def test_it(cluster):\n    cluster.wait_until(lambda: False, 'it rains', 1)\n")
    result.stdout.fnmatch_lines([">*cluster.wait_until(*", "E*timed out after 1 s waiting until: it rains*"])
    result.stdout.no_fnmatch_line("*bench/cluster/cluster.py*")


def run_wedged(pytester: pytest.Pytester, option: str) -> pytest.RunResult:
    tests = f"""
        import pytest
        from tests.register import turn_on

        @pytest.mark.cluster(system={describe(pytester.path)!r}, timeout_scale=0.1)
        def test_wedged(cluster):
            cluster.put("x", "1")
            for node in cluster.nodes:
                turn_on(cluster, node, "wedged")
    """
    pytester.makepyfile(tests)
    with modelled(), mock.patch("bench.pytest_plugin.runs.fetch"):
        return pytester.runpytest(*PLUGIN, option)


def test_a_certain_failure_is_explained_past_the_capture_and_diagnosed_on_request(
    pytester: pytest.Pytester, capfd: pytest.CaptureFixture[str]
) -> None:
    result = run_wedged(pytester, "--cluster-diagnose")
    assert "test_wedged is failing:\nOUTAGE" in capfd.readouterr().err
    result.stdout.fnmatch_lines(["*served only after a restart*"])


@pytest.mark.parametrize("option", ["-q", "--tb=no", "--tb=line"])
def test_a_certain_failure_gets_one_line_if_pytest_is_to_print_little(
    pytester: pytest.Pytester, capfd: pytest.CaptureFixture[str], option: str
) -> None:
    run_wedged(pytester, option)
    lines = list(filter(None, capfd.readouterr().err.splitlines()))
    assert lines
    assert all(re.search(r"test_wedged is failing: OUTAGE \w+: \w", line) for line in lines)
