"""Pytest's times include the recovery phase and the checks, and `--durations` splits a suite's time."""

import re
from xml.etree import ElementTree as ET

import pytest

from tests.unit.bench.pytest_plugin.sessions import PLUGIN, run

CLOCK = """
import _pytest.timing, pytest
from bench.backends.simulated.backend import SimulatedCluster
from bench.cluster.recovery.phase import RecoveryPhase
from faults.unpatched import time

skipped_s = 0

def spend(seconds):
    global skipped_s
    skipped_s += seconds

def slowed(method, seconds):
    return lambda *arguments: (spend(seconds), method(*arguments))[1]

def shifted(clock):
    return lambda: clock() + skipped_s

def pytest_configure(config):
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    patch.setattr(_pytest.timing, "perf_counter", shifted(time.perf_counter))
    patch.setattr(time, "monotonic", shifted(time.monotonic))
    patch.setattr(SimulatedCluster, "__enter__", slowed(SimulatedCluster.__enter__, 10))
    patch.setattr(RecoveryPhase, "run", slowed(RecoveryPhase.run, 30))
    patch.setattr(SimulatedCluster, "__exit__", slowed(SimulatedCluster.__exit__, 40))
"""
"""A conftest.py in which a cluster's start takes 10 s, its recovery 30 s and its stop 40 s, without any wait."""
BODY = """
from conftest import spend

def body(cluster):
    cluster.put("a", "1")
    spend(20)
"""
SPLIT = r"(\d+)\.\d\ds in all tests: start (.*)s, test bodies (.*)s, recovery and checks (.*)s, teardown (.*)s"
TESTS = {
    "cluster": ("def test_it(cluster): body(cluster)", [10, 20, 30, 40]),
    "shared": (
        "def test_it(shared_cluster): body(shared_cluster)\ndef test_next(shared_cluster): body(shared_cluster)",
        [10, 40, 60, 40],
    ),
    "factory": ("def test_it(cluster_factory): body(cluster_factory()); body(cluster_factory())", [20, 40, 60, 80]),
    "unittest": (
        '@pytest.mark.usefixtures("cluster")\nclass TestIt(unittest.TestCase):\n'
        "    def test_it(self): body(self.cluster)",
        [10, 20, 30, 40],
    ),
    "steps": ("pytestmark = []\ndef test_it(run_steps): run_steps(body)", [10, 20, 30, 40]),
    "failed setup": (
        "@pytest.fixture\ndef broken(cluster): body(cluster); assert False\ndef test_it(broken): pass",
        [30, 0, 30, 40],
    ),
    "beside a plain test": ("def test_plain(): spend(20)\ndef test_it(cluster): body(cluster)", [10, 40, 30, 40]),
}


def tens(*seconds: str | float) -> list[int]:
    """Round down to tens of seconds, which drops the real time."""
    return [int(float(number) + 0.1) // 10 * 10 for number in seconds]


def split_of(result: pytest.RunResult) -> list[int]:
    (line,) = re.findall(SPLIT, result.stdout.str())
    return tens(*line[1:])


@pytest.mark.parametrize(("tests", "split"), TESTS.values(), ids=TESTS)
def test_the_durations_junit_and_the_split_have_all_of_the_time(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, tests: str, split: list[int]
) -> None:
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:unraisableexception")
    pytester.makeconftest(CLOCK)
    result = run(pytester, BODY + tests, "--durations=0", "--junitxml=junit.xml")
    assert split_of(result) == split
    listed = re.findall(r"(?m)^([\d.]+)s (?:setup|call|teardown) ", result.stdout.str())
    cases = ET.parse(pytester.path / "junit.xml").iter("testcase")
    assert sum(tens(*listed)) == sum(tens(*(case.attrib["time"] for case in cases))) == sum(split)


@pytest.mark.skipif(not hasattr(pytest, "Subtests"), reason="needs pytest 9")
def test_a_subtest_counts_once(pytester: pytest.Pytester) -> None:
    pytester.makeconftest(CLOCK)
    tests = "def test_it(cluster_factory, subtests):\n    with subtests.test(): body(cluster_factory())"
    assert split_of(run(pytester, BODY + tests, "--durations=1")) == [10, 20, 30, 40]


def test_the_split_adds_up_the_workers_of_xdist(pytester: pytest.Pytester) -> None:
    pytest.importorskip("xdist")
    pytester.makeconftest(CLOCK)
    tests = "def test_it(cluster): body(cluster)\ndef test_next(cluster): body(cluster)"
    assert split_of(run(pytester, BODY + tests, "-p", "xdist", "-n2", "--durations=1")) == [20, 40, 60, 80]


def test_the_split_needs_the_option_and_a_cluster(pytester: pytest.Pytester) -> None:
    assert "in all tests" not in run(pytester, "def test_it(cluster): pass").stdout.str()
    pytester.makepyfile(test_it="def test_it(): pass")
    for options in [], ["--cluster-backend=simulated"]:
        assert "in all tests" not in pytester.runpytest(*PLUGIN, "--durations=0", *options).stdout.str()
