"""All fixtures take the same settings from the marker, the options and the system."""

import pytest

from bench.core.case import Case, NodeSettings, PlannedRound, Rounds, Settings
from bench.core.violation import FailureSignature, StoredViolation
from bench.report.generated_test import as_test
from bench.runs import store
from bench.runs.manifest import Manifest
from bench.runs.runner import run_case
from bench.systems.spec import DEFAULT_SYSTEM

ROUND = "clock_jumps"
"""The simulator cannot run it, so its runs are stored as SKIPPED without starting a cluster."""
RUNS_ROUNDS = f"""
from bench.api import PlannedRound

def test_rounds(run_rounds):
    run_rounds(PlannedRound({ROUND!r}))
"""


@pytest.fixture(autouse=True)
def _system_with_a_timeout_scale_of_2(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(type(DEFAULT_SYSTEM.definition), "timeout_scale", 2)


def manifests_of(pytester: pytest.Pytester, tests: str, *options: str) -> list[Manifest]:
    pytester.makepyfile(test_it=tests)
    plugin = ("--disable-plugin-autoload", "-p", "bench.pytest_plugin")
    pytester.runpytest(*plugin, "--cluster-backend=simulated", "--cluster-runs=runs", *options)
    return [store.read(folder).manifest for folder in pytester.path.glob("runs/*/*/")]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ([], Settings(timeout_scale=2).with_profile("low-latency")),
        (["--cluster-timeout-scale=1", "--cluster-profile=tight"], Settings().with_profile("tight")),
    ],
)
def test_all_fixtures_have_the_same_settings(pytester: pytest.Pytester, options: list[str], expected: Settings) -> None:
    tests = RUNS_ROUNDS + "def test_own(cluster): pass\ndef test_shared(shared_cluster): pass"
    assert [manifest.plan.settings for manifest in manifests_of(pytester, tests, *options)] == [expected] * 3


def test_rounds_run_under_the_workload_of_the_command_line(pytester: pytest.Pytester) -> None:
    (manifest,) = manifests_of(pytester, RUNS_ROUNDS, "--cluster-workload=register")
    assert manifest.workload == "register"


def test_the_workload_of_the_marker_replaces_that_of_the_command_line(pytester: pytest.Pytester) -> None:
    tests = "import pytest\npytestmark = pytest.mark.cluster(workload='register')" + RUNS_ROUNDS
    (manifest,) = manifests_of(pytester, tests, "--cluster-workload=log")
    assert manifest.workload == "register"


@pytest.mark.parametrize(
    "settings", [Settings(), Settings(timeout_scale=3, client_timeout_s=2, node=NodeSettings(heartbeat_timeout_s=0.3))]
)
def test_a_generated_test_has_the_settings_of_its_case(pytester: pytest.Pytester, settings: Settings) -> None:
    violation = StoredViolation(verdict="CRASH", signature=FailureSignature("crash"), reproduced=6, attempts=6)
    case = Case(seed=7, settings=settings, violation=violation, body=Rounds(rounds=(PlannedRound(ROUND),)))
    found = run_case(case, runs=pytester.path / "found", backend="simulated")
    (manifest,) = manifests_of(pytester, as_test(found.stored, found.folder / store.CASE).source)
    assert manifest.plan == case.plan
