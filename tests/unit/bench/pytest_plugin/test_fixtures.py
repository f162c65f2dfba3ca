"""The effects that a test or a fixture has on the later tests of a shared cluster."""

import pytest

from tests.unit.bench.pytest_plugin.sessions import run


def test_a_forgotten_with_is_named_in_its_own_test(pytester: pytest.Pytester) -> None:
    tests = """
@pytest.fixture
def sloppy(shared_cluster):
    yield
    shared_cluster.run_clients()

def test_fails(shared_cluster):
    shared_cluster.network.isolated("n1")
    assert False

def test_teardown(sloppy): pass

def test_correct(shared_cluster): pass
"""
    result = run(pytester, tests)
    result.assert_outcomes(failed=1, errors=1, passed=2)
    result.stdout.fnmatch_lines(["*teardown of test_teardown*", "run_clients*`with`*", "*test_fails*", "E*`with`*"])


@pytest.mark.parametrize("block", ['network.isolated("n1")', "run_clients()"])
@pytest.mark.parametrize(("scope", "outcome"), [("module", "errors"), ("class", "errors"), ("function", "passed")])
def test_a_fixture_cannot_keep_a_fault_for_several_tests(
    pytester: pytest.Pytester, block: str, scope: str, outcome: str
) -> None:
    tests = f"""
@pytest.fixture(scope="module")
def restarted(shared_cluster):
    shared_cluster.restart("n2")

@pytest.fixture(scope="{scope}")
def disturbed(shared_cluster, restarted):
    with shared_cluster.{block}:
        yield

@pytest.mark.parametrize("price", ["1", "2"])
def test_it(shared_cluster, disturbed, price):
    shared_cluster.put("price", price)
"""
    result = run(pytester, tests)
    assert result.parseoutcomes()[outcome] == 2
    assert "report this bug" not in result.stdout.str()
    assert ("the fixture disturbed cannot keep" in result.stdout.str()) == (outcome == "errors")
