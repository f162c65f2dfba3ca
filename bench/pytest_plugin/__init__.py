"""The pytest plugin: options, fixtures and hooks. docs/pytest.md is the manual.

Pytest loads this module in every project that has the bench installed, so the rest of the bench is imported only when a
test uses a cluster. `options` reads the configuration, `runs` starts and checks clusters, and `reporting` shows
results.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from bench.pytest_plugin import options

if TYPE_CHECKING:
    from bench.core.cluster import Cluster
    from bench.pytest_plugin.runs import ClusterRun

RUNS = pytest.StashKey[list["ClusterRun"]]()
"""The runs of a test, or the shared run of a module."""
IS_RUNNING = pytest.StashKey[bool]()
MARKER = "cluster(nodes=3, system=, checks=, needs=, spare=, settings=, profile=, flaw=): configure the test's cluster"


def pytest_addoption(parser: pytest.Parser) -> None:
    options.add_to(parser)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", MARKER)
    config.stash[options.OPTIONS] = options.read(config)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    seeds = metafunc.config.stash[options.OPTIONS].seeds
    if seeds and "cluster_seed" in metafunc.fixturenames:
        metafunc.parametrize("cluster_seed", seeds, indirect=True, ids="seed{}".format, scope="module")


# Fixtures


@pytest.fixture(scope="session")
def cluster_system(pytestconfig: pytest.Config) -> str | Path:
    """The system under test, from --cluster-system. Override it to return a name or the path of a description."""
    return pytestconfig.stash[options.OPTIONS].system


@pytest.fixture(scope="module")
def cluster_seed(request: pytest.FixtureRequest) -> int:
    """The current one of --cluster-seeds."""
    return getattr(request, "param", next(iter(request.config.stash[options.OPTIONS].seeds), 0))


@pytest.fixture
def cluster_factory(
    request: pytest.FixtureRequest, cluster_system: str | Path, cluster_seed: int
) -> Iterator[Callable[..., Cluster]]:
    """A function that starts a cluster. It takes the marker's arguments. Each cluster is checked when the test ends."""
    with ExitStack() as exits:
        yield lambda *nodes, **arguments: _start(request, exits, cluster_system, cluster_seed, *nodes, **arguments)


@pytest.fixture
def cluster(request: pytest.FixtureRequest, cluster_factory: Callable[..., Cluster]) -> Cluster:
    """A new cluster that is checked when the test ends. In a class it is also `self.cluster`."""
    started = cluster_factory()
    if request.instance is not None:
        request.instance.cluster = started
    return started


@pytest.fixture(scope="module")
def shared_cluster(request: pytest.FixtureRequest, cluster_system: str | Path, cluster_seed: int) -> Iterator[Cluster]:
    """One cluster for the module. It is healed and checked after each test, and keeps its data."""
    with ExitStack() as exits:
        yield _start(request, exits, cluster_system, cluster_seed)


def _start(
    request: pytest.FixtureRequest, exits: ExitStack, system: str | Path, seed: int, /, *nodes: int, **overrides: Any
) -> Cluster:
    from bench.pytest_plugin.runs import ClusterRun, as_test_outcome

    arguments: dict[str, Any] = {"system": system, "seed": seed}
    markers = [(marker.args, marker.kwargs) for marker in request.node.iter_markers("cluster")]
    for positional, named in (*reversed(markers), (nodes, overrides)):
        arguments |= dict(zip(("nodes", "system"), positional, strict=False)) | named
    with as_test_outcome():
        run = exits.enter_context(ClusterRun(request.node, **arguments).started())
    runs = request.node.stash.setdefault(RUNS, [])
    runs.append(run)
    exits.callback(runs.remove, run)
    return run.cluster


# Verdicts


def _runs_of(item: pytest.Item) -> list[ClusterRun]:
    # Unlike the item, its request also lists the fixtures from `getfixturevalue`.
    fixtures = getattr(getattr(item, "_request", item), "fixturenames", ())
    owners = item.listchain() if "shared_cluster" in fixtures else [item]
    return [run for owner in owners for run in owner.stash.get(RUNS, [])]


@pytest.hookimpl(trylast=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for run in _runs_of(item):
        run.before_test(item)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    item.stash[IS_RUNNING] = True
    try:
        yield
    finally:
        del item.stash[IS_RUNNING]


def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Check the test's clusters, and make a violation the result of its call.

    At teardown it would show as "1 passed, 1 error". Before this hook, the result of a unittest method is not known.
    """
    if IS_RUNNING in item.stash:  # The report is a subtest's.
        return
    error = call.excinfo.value if call.excinfo else None
    for run in _runs_of(item) if call.when == "call" or (call.when == "setup" and error) else ():
        check = partial(run.after_test, item, error)
        checked = pytest.CallInfo.from_call(check, call.when, reraise=(KeyboardInterrupt, pytest.exit.Exception))
        call.excinfo = checked.excinfo or call.excinfo


def pytest_terminal_summary(terminalreporter: Any) -> None:
    reports = (report for group in terminalreporter.stats.values() for report in group)
    checked = [report for report in reports if "cluster_verdict" in dict(getattr(report, "user_properties", ()))]
    if (
        checked
        and (file := os.environ.get("GITHUB_STEP_SUMMARY"))
        and not hasattr(terminalreporter.config, "workerinput")
    ):
        from bench.pytest_plugin.reporting import summary_table

        with Path(file).open("a", encoding="utf-8") as summary:
            summary.write(summary_table(checked))


# Case files


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> CaseFile | None:
    return CaseFile.from_parent(parent, path=file_path) if file_path.name.endswith(".case.json") else None


class CaseFile(pytest.File):
    """A case that `explore` found, as a regression test."""

    def collect(self) -> Iterator[pytest.Item]:
        def replay(request: pytest.FixtureRequest, cluster_system: str | Path) -> None:
            from bench.pytest_plugin.runs import replay_case

            replay_case(request.node, cluster_system)

        yield _CaseTest.from_parent(self, name="replay", callobj=replay)


class _CaseTest(pytest.Function):
    def reportinfo(self) -> tuple[Path, int, str]:
        return self.path, 0, self.path.name
