"""The effect of each option, on the command line and in the ini file, and of each argument of the marker."""

import inspect
import re
from pathlib import Path

import pytest

from bench.core.case import Settings
from bench.pytest_plugin.options import read
from bench.pytest_plugin.plugin import HELP, MARKER
from bench.pytest_plugin.runs import MARKER_DEFAULTS, spec_of_marker
from bench.runs import store
from bench.runs.manifest import Manifest
from tests.docs import PAGES
from tests.unit.bench.pytest_plugin.sessions import PLUGIN, run

MARKED = """
import pytest
from bench.api import Settings

@pytest.mark.cluster(1, seeded_bug="forget_vote", profile="default", timeout_scale=3, {})
def test_it(cluster): pass
"""
OPTIONS = {
    "system": "konsul",
    "seeded_bug": "forget_term",
    "profile": "tight",
    "backend": "simulated",
    "seeds": "7-7",
    "timeout_scale": "2",
    "runs": "kept",
}
ARGUMENTS = [f"--cluster-{name.replace('_', '-')}={value}" for name, value in OPTIONS.items()]
INI = "[pytest]\n" + "".join(f"cluster_{name} = {value}\n" for name, value in OPTIONS.items())
OTHER_INI = "[pytest]\n" + "".join(f"cluster_{name} = other\n" for name in OPTIONS)


def only_manifest(folder: Path) -> Manifest:
    (stored,) = store.runs_in(folder).runs
    return stored.manifest


def test_the_marker_configures_the_cluster(pytester: pytest.Pytester) -> None:
    tests = MARKED.format("spare=1, seed=5, settings=Settings(client_timeout_s=2)")
    run(pytester, tests, "--cluster-runs=kept").assert_outcomes(passed=1)
    manifest = only_manifest(pytester.path / "kept")
    assert manifest.plan.members == ("n1",)
    assert manifest.plan.nodes == ("n1", "n2")
    assert manifest.plan.seeded_bug == "forget_vote"
    assert manifest.plan.seed == 5
    assert manifest.plan.settings == Settings(client_timeout_s=2, timeout_scale=3).with_profile("default")


@pytest.mark.parametrize(("ini", "arguments"), [(INI, []), (OTHER_INI, ARGUMENTS)], ids=["ini", "command line"])
def test_the_options_replace_the_marker(pytester: pytest.Pytester, ini: str, arguments: list[str]) -> None:
    pytester.makeini(ini)
    pytester.makepyfile(test_it=MARKED.format(""))
    pytester.runpytest(*PLUGIN, *arguments).assert_outcomes(passed=1)
    manifest = only_manifest(pytester.path / "kept")
    assert manifest.backend == "simulated"
    assert manifest.plan.seeded_bug == "forget_term"
    assert manifest.plan.seed == 7
    assert manifest.plan.settings == Settings(timeout_scale=2).with_profile("tight")


def test_the_run_stores_a_command_with_the_options(pytester: pytest.Pytester) -> None:
    run(pytester, "def test_it(cluster): assert False", *ARGUMENTS)
    command = str(only_manifest(pytester.path / "kept").command)
    assert set(ARGUMENTS) - set(command.split()) == {"--cluster-runs=kept"}


def test_the_settings_of_a_suite_apply_unless_a_marker_changes_the_same_field(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\ncluster_settings =\n  client_timeout_s = 2\n  node.trailing_logs = 5, disk = 'ext4'")
    tests = """
def fields(cluster):
    settings = cluster.plan.settings
    return settings.client_timeout_s, settings.node.trailing_logs, settings.node.snapshot_threshold, settings.disk
def test_suite(cluster): assert fields(cluster) == (2, 5, 8192, "ext4")
@pytest.mark.cluster(settings=Settings(client_timeout_s=3, node=NodeSettings(snapshot_threshold=9)))
def test_own(cluster): assert fields(cluster) == (3, 5, 9, "ext4")
"""
    run(pytester, tests).assert_outcomes(passed=2)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("client_timeout = 2", "*client_timeout_s*"),
        ("client_timeout_s = soon", "*client_timeout_s*"),
        ("node", "*node*"),
    ],
)
def test_a_wrong_setting_is_a_usage_error(pytester: pytest.Pytester, line: str, message: str) -> None:
    result = run(pytester, "def test_it(cluster): pass", "-o", f"cluster_settings={line}")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines([f"*cluster_settings is invalid: {message}"])


def test_the_nearest_marker_wins_and_the_factory_overrides_it(pytester: pytest.Pytester) -> None:
    tests = """
pytestmark = pytest.mark.cluster(1)
def test_module(cluster): assert len(cluster.nodes) == 1
@pytest.mark.cluster(2)
def test_own(cluster): assert len(cluster.nodes) == 2
@pytest.mark.cluster(2)
def test_factory(cluster_factory): assert len(cluster_factory(1).nodes) == 1
"""
    run(pytester, tests).assert_outcomes(passed=3)


def test_each_seed_gets_its_own_shared_cluster_and_unittest_gets_the_first(pytester: pytest.Pytester) -> None:
    tests = """
pytestmark = pytest.mark.cluster(1)
def test_shared(shared_cluster, request):
    assert request.node.name == f"test_shared[seed{shared_cluster.backend.plan.seed}]"
@pytest.mark.usefixtures("shared_cluster")
class TestIt(unittest.TestCase):
    def test_it(self): assert self.shared_cluster.backend.plan.seed == 2
"""
    run(pytester, tests, "--cluster-seeds=2,5-6").assert_outcomes(passed=4)


def test_a_project_can_override_the_system_fixture(pytester: pytest.Pytester) -> None:
    tests = """
@pytest.fixture(scope="session")
def cluster_system(): return "etcd"
def test_default(cluster): pass
@pytest.mark.cluster(1, "konsul")
def test_marked(cluster): pass
"""
    result = run(pytester, tests)
    result.assert_outcomes(passed=1, skipped=1)
    result.stdout.fnmatch_lines(["SKIPPED *test_default: cannot simulate etcd*"])


@pytest.mark.parametrize(
    ("arguments", "folder"), [([], "."), (["--cluster-runs=kept", "--cluster-system=etcd@./etcd"], "below")]
)
def test_a_path_is_relative_to_the_place_that_names_it(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, arguments: list[str], folder: str
) -> None:
    pytester.makeini("[pytest]\ncluster_runs = kept\ncluster_system = etcd@./etcd")
    monkeypatch.chdir(pytester.mkdir("below"))
    options = read(pytester.parseconfig(*PLUGIN, *arguments))
    assert options.runs == pytester.path / folder / "kept"
    assert str(options.system) == f"etcd@{pytester.path / folder / 'etcd'}"


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--cluster-backend=mars", "no backend 'mars'"),
        ("--cluster-seeded-bug=magic", "no seeded bug 'magic'"),
        ("--cluster-profile=magic", "no profile 'magic'"),
        ("--cluster-seeds=9-1", "9-1"),
        ("--cluster-seeds=0,5-1000000000", "cannot collect 999,999,997 seeds"),
        ("--cluster-timeout-scale=0", "--cluster-timeout-scale 0 *0.01 to 100"),
        ("--cluster-timeout-scale=long", "--cluster-timeout-scale long *0.01 to 100"),
        ("--cluster-keep", "needs real processes"),
        ("--override-ini=cluster_keep=true", "needs real processes"),
    ],
)
def test_a_bad_option_is_a_usage_error(pytester: pytest.Pytester, option: str, message: str) -> None:
    result = run(pytester, "", option)
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines([f"ERROR: raft-bench: *{message}*"])


def test_the_reference_lists_every_option_and_every_argument_of_the_marker() -> None:
    rows = set(re.findall(r"^\| `([\w-]+)` \|", PAGES["docs/reference/pytest.md"], re.MULTILINE))
    arguments = {"skip_inconclusive", *MARKER_DEFAULTS, *inspect.getfullargspec(spec_of_marker).kwonlyargs}
    assert {f"--cluster-{name.replace('_', '-')}" for name in HELP} <= rows
    assert arguments <= rows
    assert arguments == set(re.findall(r"(\w+)=", MARKER))
