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
