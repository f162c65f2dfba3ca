"""The pytest plugin: options, fixtures and hooks. docs/guides/pytest.md is the manual.

Pytest loads this module in every project that has the bench installed. It imports the rest of the bench only if the
project sets one of the options or has a test that uses a cluster.
"""

from __future__ import annotations

import os
import sys
import traceback
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from _pytest.config import ConftestImportFailure

from bench import SKIP

if TYPE_CHECKING:
    from bench.cluster.cluster import Cluster
    from bench.pytest_plugin.options import Options
    from bench.pytest_plugin.runs import ClusterRun

RUNS = pytest.StashKey[list["ClusterRun"]]()
"""The runs of a test, or the shared run of a module."""
END_SHARED = pytest.StashKey[Callable[[], None]]()
"""Tears down a module's `shared_cluster`, and the fixtures that depend on it."""
IS_RUNNING = pytest.StashKey[bool]()
"""Present in a test's stash while its body runs."""
MAY_SKIP_LATE = pytest.StashKey[bool]()
"""Whether the test has passed its call phase beside a cluster, whose stop can still make it inconclusive."""
MARKER = (
    "cluster(nodes=3, system=, workload=, checks=, needs=, spare=, settings=, profile=, timeout_scale=, seeded_bug=, "
    "seed=, start=, skip_inconclusive=): the test's cluster"
)
HELP = {
    "system": "the system under test, such as etcd or mydb.toml (default: the bundled node); on the command line, it "
    "replaces the version and options of the same system in a marker, and skips the tests that name another system",
    "workload": "one of the system's workloads, such as log",
    "seeded_bug": "seed this bug into the bundled node, or none; replaces the marker's",
    "profile": "the nodes' timeouts, such as high-latency; replaces the marker's",
    "backend": "live (the default), or simulated for the bundled node in virtual time",
    "seeds": "run each test once per seed: how many (100), or which (0-99 or 0,5,7-9)",
    "timeout_scale": "multiply every deadline for the cluster by this",
    "runs": "store all runs in this folder (default: ./runs, and only those that are not VALID)",
}
FLAGS = {
    "keep": "leave the cluster of a failed test running for inspection, until Ctrl-C",
    "diagnose": "run the whole recovery phase after a failure, to see if a longer wait or a restart ends an outage",
}
REPLAY_OPTION = "--cluster-replay"
REPLAY_HELP = "repeat the failed test of this run (a folder, an ID or last) until it has reproduced or counts as fixed"
NEW_ARGUMENTS = pytest.StashKey[list[str]]()
START_ERROR = pytest.StashKey[BaseException]()
LISTING_OPTIONS = ("collectonly", "help", "markers", "showfixtures", "version")
CASE_KEYS = (
    (b'"schedule"', b'"members"', b'"length_s"'),
    (b'"rounds"', b'"name"'),
    (b'"steps"', b'"step"', b'"version"'),
)
"""The key sets that identify a case file. A damaged file with such keys is collected, and fails."""
CASE_KEYS_WITHIN_BYTES = 16 << 20


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("raft-bench", "clusters with faults")
    for name, text in HELP.items():
        group.addoption(f"--cluster-{name.replace('_', '-')}", metavar=name.upper(), help=text)
        parser.addini(f"cluster_{name}", text)
    for name, text in FLAGS.items():
        group.addoption(f"--cluster-{name.replace('_', '-')}", action="store_true", help=text)
        parser.addini(f"cluster_{name}", text, type="bool", default=False)
    group.addoption(REPLAY_OPTION, metavar="RUN", help=REPLAY_HELP)
    parser.addini("cluster_settings", "fields of Settings for all tests, such as client_timeout_s = 2", type="linelist")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config, args: list[str]) -> None:
    """Prepare to start again if a path follows --cluster-replay after a space.

    Pytest looks for its rootdir and its ini file before it knows the options of plugins. So it has taken that path for
    a test, and has missed the project's configuration if the run is elsewhere.
    """
    given = list(early_config.invocation_params.args)
    position = given.index(REPLAY_OPTION) + 1 if REPLAY_OPTION in given[:-1] else 0
    if position and os.path.exists(given[position].partition("::")[0]):  # noqa: PTH110  # A long name is no error.
        given[position - 1 : position + 1] = [f"{REPLAY_OPTION}={given[position]}"]
        early_config.stash[NEW_ARGUMENTS] = given
        early_config.known_args_namespace.noconftest = True
        args.clear()


@pytest.hookimpl(wrapper=True, specname="pytest_load_initial_conftests")
def pytest_defer_start_error(
    early_config: pytest.Config, parser: pytest.Parser, args: list[str]
) -> Generator[None, None, None]:
    """In a replay, keep an error of a conftest.py or of the options for `pytest_set_replay_status`."""
    source = early_config.known_args_namespace.cluster_replay
    try:
        yield
        _, unknown = parser.parse_known_and_unknown_args(args) if source else (None, ())
        if unknown:
            raise pytest.UsageError(f"unrecognized arguments: {' '.join(unknown)}")
    except (Exception, SystemExit) as error:
        if not source:
            raise
        early_config.stash[START_ERROR] = error
        args[:] = [f"{REPLAY_OPTION}={source}"]


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int | None:
    if NEW_ARGUMENTS not in config.stash:
        return None
    if capture := config.pluginmanager.getplugin("capturemanager"):
        capture.stop_global_capturing()
    return pytest.main(config.stash[NEW_ARGUMENTS], config.invocation_params.plugins)


@pytest.hookimpl(tryfirst=True, specname="pytest_cmdline_main")
def pytest_raise_start_error(config: pytest.Config) -> None:
    if START_ERROR in config.stash:
        raise config.stash[START_ERROR]


@pytest.hookimpl(wrapper=True, specname="pytest_cmdline_main")
def pytest_set_replay_status(config: pytest.Config) -> Generator[None, int, int]:
    """Exit with the status of a replay's answer. Without an answer, let `git bisect run` skip the commit.

    It would take any of pytest's own statuses for a good or a bad commit, although no attempt has run.
    """
    runs_nothing = any(config.getoption(name, False) for name in LISTING_OPTIONS)
    if not config.getoption("cluster_replay") or runs_nothing or hasattr(config, "workerinput"):
        return (yield)
    try:
        status = yield
    except pytest.UsageError as error:
        print("ERROR:", *error.args, file=sys.stderr)
        return SKIP
    except (Exception, SystemExit) as error:  # noqa: BLE001  A conftest.py or a plugin can raise anything.
        traceback.print_exception(error.__cause__ if isinstance(error, ConftestImportFailure) else error)
        return SKIP
    if NEW_ARGUMENTS in config.stash:
        return status
    answer = getattr(config.pluginmanager.get_plugin(REPLAY_OPTION), "answer", None)
    return answer[0] if answer else SKIP


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", MARKER)
    is_controller = config.getoption("numprocesses", None)  # It collects nothing.
    if config.getoption("cluster_replay") or (is_controller and _has_options(config)):
        _load(config)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    uses_seed = {"_raft_bench", "cluster_seed"} <= set(metafunc.fixturenames)
    if not uses_seed or not _has_options(metafunc.config):
        return
    with suppress(pytest.UsageError):  # The end of the collection reports it.
        if seeds := _load(metafunc.config).seeds:
            metafunc.parametrize("cluster_seed", seeds, indirect=True, ids="seed{}".format, scope="module")


def pytest_collection_finish(session: pytest.Session) -> None:
    """Import the bench after the project's own modules, and before a fixture can replace `datetime`."""
    tests = [item for item in session.items if "_raft_bench" in getattr(item, "fixturenames", ())]
    if tests or _has_options(session.config):
        from bench.pytest_plugin.parameters import digest_of_parameters

        _load(session.config)
        import_module("bench.pytest_plugin.runs")
        import_module("bench.pytest_plugin.secret_output")
        for item in tests:
            digest_of_parameters(item)  # Before any test can change the values.


def _has_options(config: pytest.Config) -> bool:
    if config.getoption("cluster_replay") or config.getini("cluster_settings"):
        return True
    return any(config.getoption(f"cluster_{name}") or config.getini(f"cluster_{name}") for name in HELP | FLAGS)


def _load(config: pytest.Config) -> Options:
    """Enable time limits and return the options. Raises pytest.UsageError for a wrong option."""
    from bench.pytest_plugin.durations import DURATIONS, Durations
    from bench.pytest_plugin.options import OPTIONS, read
    from bench.pytest_plugin.time_limits import TIME_LIMITS, TimeLimits

    if OPTIONS not in config.stash:
        config.stash[OPTIONS] = read(config)
        config.stash[TIME_LIMITS] = TimeLimits(_runs_of, _runs_around)
        config.pluginmanager.register(config.stash[TIME_LIMITS])
        if failed := config.stash[OPTIONS].replay:
            from bench.pytest_plugin.replay import Replay

            config.pluginmanager.register(Replay(config, failed), REPLAY_OPTION)
        config.stash[DURATIONS] = Durations()
        config.pluginmanager.register(config.stash[DURATIONS])
    return config.stash[OPTIONS]


# Fixtures


@pytest.fixture(scope="session")
def _raft_bench(pytestconfig: pytest.Config) -> Options:
    try:
        return _load(pytestconfig)
    except pytest.UsageError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


@pytest.fixture(scope="session")
def cluster_system(_raft_bench: Options) -> str | Path:
    """The system under test, from --cluster-system. Override it to return a name or the path of a system config."""
    return str(_raft_bench.system)


@pytest.fixture(scope="module")
def cluster_seed(request: pytest.FixtureRequest, _raft_bench: Options) -> int:
    """The test's seed, from --cluster-seeds, or 0 without that option."""
    first = next(iter(_raft_bench.seeds), 0)
    return getattr(request, "param", first)


@pytest.fixture
def cluster_factory(
    request: pytest.FixtureRequest, cluster_system: str | Path, cluster_seed: int
) -> Iterator[Callable[..., Cluster]]:
    """A function that starts a cluster. It takes the marker's arguments. Each cluster is checked when the test ends."""
    with ExitStack() as exits:
        yield partial(_start, request, exits, cluster_system, cluster_seed)


@pytest.fixture
def cluster(request: pytest.FixtureRequest, cluster_factory: Callable[..., Cluster]) -> Cluster:
    """A new cluster that is checked when the test ends. In a class it is also `self.cluster`."""
    started = cluster_factory()
    if request.instance is not None:
        request.instance.cluster = started
    return started


@pytest.fixture(scope="module")
def shared_cluster(request: pytest.FixtureRequest, cluster_system: str | Path, cluster_seed: int) -> Iterator[Cluster]:
    """One cluster for the module. It is healed and checked after each test, and replaced if a check fails."""
    # Pytest has no public way to end a fixture early. It makes this same call when a fixture's parameter changes.
    fixture = request._fixturedef  # type: ignore[attr-defined]  # noqa: SLF001
    request.node.stash[END_SHARED] = partial(fixture.finish, request)
    with ExitStack() as exits:
        yield _start(request, exits, cluster_system, cluster_seed)


@pytest.fixture
def run_rounds(request: pytest.FixtureRequest, cluster_system: str | Path, cluster_seed: int) -> Callable[..., None]:
    """A function that runs search rounds under load on new clusters, and fails the test on a violation."""
    from bench.pytest_plugin import cases

    return partial(cases.run_rounds, request.node, _cluster_arguments(request, cluster_system, cluster_seed))


@pytest.fixture
def run_steps(request: pytest.FixtureRequest, cluster_system: str | Path, cluster_seed: int) -> Callable[..., None]:
    """A function that runs the steps of a failure on new clusters, and fails the test if that recurs."""
    from bench.pytest_plugin import cases

    return partial(cases.run_steps, request.node, _cluster_arguments(request, cluster_system, cluster_seed))


def _start(
    request: pytest.FixtureRequest, exits: ExitStack, system: str | Path, seed: int, /, *nodes: int, **overrides: Any
) -> Cluster:
    from bench.pytest_plugin.attempts import ATTEMPT
    from bench.pytest_plugin.durations import DURATIONS, Part
    from bench.pytest_plugin.runs import ClusterRun, SharedClusterRun, as_test_outcome
    from bench.pytest_plugin.time_limits import TIME_LIMITS

    arguments = _cluster_arguments(request, system, seed, *nodes, **overrides)
    attempt = request.config.stash.get(ATTEMPT, None)
    if attempt:
        caller = Path(sys._getframe(1).f_code.co_filename)  # noqa: SLF001  `inspect.stack` scans every module.
        is_shared_fixture = IS_RUNNING not in request.node.stash and caller.name != request.node.path.name
        if is_shared_fixture or caller.name == "conftest.py":
            attempt.suite_arguments.append(overrides)
    run_class = SharedClusterRun if isinstance(request.node, pytest.Module) else ClusterRun
    with as_test_outcome(), request.config.stash[DURATIONS].timing(Part.START):
        run = exits.enter_context(run_class(request.node, **arguments).started())
    runs = request.node.stash.setdefault(RUNS, [])
    runs.append(run)
    exits.callback(runs.remove, run)
    request.config.stash[TIME_LIMITS].start()
    return run.cluster


def _cluster_arguments(
    request: pytest.FixtureRequest, system: str | Path, seed: int, /, *nodes: int, **overrides: Any
) -> dict[str, Any]:
    """Return a cluster's arguments. `nodes` and `overrides` beat the markers, which beat the plugin's options."""
    from bench.pytest_plugin.runs import as_test_outcome, marker_arguments

    defaults = {"system": system, "seed": seed, "workload": _load(request.config).workload}
    with as_test_outcome():
        return defaults | marker_arguments(request.node, *nodes, **overrides)


# Verdicts


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Exit with status 5 if no test passed or failed, and tests were skipped for a capability this machine lacks."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or session.exitstatus or reporter.stats.get("passed"):
        return
    skips = reporter.stats.get("skipped", ())
    # Under xdist, only the workers have imported the bench.
    uses_bench = "faults.host" in sys.modules or any("cluster" in getattr(skip, "keywords", ()) for skip in skips)
    if not uses_bench:
        return
    from faults.host import mentions_host_limitation

    if mentions_host_limitation([str(skip.longrepr) for skip in skips]):
        reporter.write_line("\nno test ran, because this machine lacks what they need")
        session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED


def _fixtures_of(item: pytest.Item) -> list[str]:
    # Unlike the item, its request also lists the fixtures from `getfixturevalue`.
    request = getattr(item, "_request", item)
    return getattr(request, "fixturenames", [])


def _runs_of(item: pytest.Item) -> list[ClusterRun]:
    return _runs_around(item) if "shared_cluster" in _fixtures_of(item) else item.stash.get(RUNS, []).copy()


def _runs_around(item: pytest.Item) -> list[ClusterRun]:
    """Return the test's own runs, and its module's shared run even if the test does not use it."""
    return [run for owner in item.listchain() for run in owner.stash.get(RUNS, [])]


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, object, object]:
    with ExitStack() as watches:
        if request.scope != "function":
            for run in _runs_around(request.node):
                watches.enter_context(run.watching_fixture(str(request.fixturename)))
        return (yield)


@pytest.hookimpl(trylast=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for run in _runs_of(item):
        run.before_test(item)
        run.check_fixtures(_fixtures_of(item))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    item.stash[IS_RUNNING] = True
    try:
        yield
    finally:
        del item.stash[IS_RUNNING]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, None, None]:
    """Tear down a shared cluster whose run has ended, so that the next test starts a new one."""
    for run in _runs_around(item):
        run.item_in_teardown = item
    try:
        yield
        for run in _runs_around(item):
            run.after_teardown()
    finally:
        for owner in item.listchain():
            if END_SHARED in owner.stash and any(run.has_ended for run in owner.stash.get(RUNS, [])):
                owner.stash[END_SHARED]()


def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Check the test's clusters, and report a violation as a failure of the test's call phase.

    A failure at teardown would show as "1 passed, 1 error". Earlier hooks lack the result of a unittest method.
    """
    error = call.excinfo.value if call.excinfo else None
    if IS_RUNNING in item.stash:  # The report is a subtest's.
        for run in _runs_of(item):
            run.after_subtest(error)
        return
    if "_raft_bench" in _fixtures_of(item):
        item.keywords["cluster"] = True  # The report carries this to `_print_skip_reasons`, also under xdist.
    if call.when == "teardown" and not error and item.stash.get(MAY_SKIP_LATE, False):
        from bench.pytest_plugin.runs import raise_late_skip

        call.excinfo = pytest.CallInfo.from_call(partial(raise_late_skip, item), call.when).excinfo
        item.keywords["cluster"] = True
    test_has_ended = call.when == "call" or (call.when == "setup" and error)
    if not test_has_ended:
        return
    for run in _runs_of(item):
        from bench.pytest_plugin.durations import DURATIONS

        check = partial(run.after_test, item, error)
        checked = pytest.CallInfo.from_call(check, call.when, reraise=(KeyboardInterrupt, pytest.exit.Exception))
        item.config.stash[DURATIONS].add_checks(call, checked)
        has_failed = call.excinfo is not None and call.excinfo.value is not error
        if checked.excinfo and not (has_failed and checked.excinfo.errisinstance(pytest.skip.Exception)):
            call.excinfo = checked.excinfo
    item.stash[MAY_SKIP_LATE] = call.excinfo is None and bool(_runs_around(item))
    if error and _runs_of(item):
        from bench.core.user_code.tracebacks import drop_own_frames

        drop_own_frames(error)


@pytest.hookimpl(wrapper=True, tryfirst=True, specname="pytest_runtest_makereport")
def pytest_hide_secrets(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if "_raft_bench" in _fixtures_of(item):
        from bench.pytest_plugin.secret_output import hide_secrets

        hide_secrets(item, report, [run.cluster.backend.state.secrets for run in _runs_around(item)])
    return report


@pytest.hookimpl(trylast=True)  # After pytest's --durations, which must still see the calls of late skips.
def pytest_terminal_summary(terminalreporter: Any) -> None:
    _print_time_split(terminalreporter)
    _uncount_late_skips(terminalreporter.stats)
    _print_skip_reasons(terminalreporter)
    reports = (report for group in terminalreporter.stats.values() for report in group)
    checked = [report for report in reports if "cluster_verdict" in dict(getattr(report, "user_properties", ()))]
    properties = [(report.nodeid, name, value) for report in checked for name, value in report.user_properties]
    if waivers := {f"{test}: {value}" for test, name, value in properties if name == "cluster_waiver"}:
        terminalreporter.section("waivers")
        terminalreporter.line("\n".join(sorted(waivers)))
    for note in sorted({value for _, name, value in properties if name == "cluster_note"}):
        terminalreporter.line(note, yellow=True)
    passed = {report.nodeid for report in terminalreporter.stats.get("passed", ())}
    if logged := [(test, value) for test, name, value in properties if name == "cluster_exception" and test in passed]:
        from bench.pytest_plugin.reporting import exceptions_line

        terminalreporter.line(exceptions_line(logged), yellow=True)
    is_xdist_worker = hasattr(terminalreporter.config, "workerinput")
    file = os.environ.get("GITHUB_STEP_SUMMARY")
    if checked and file and not is_xdist_worker:
        from bench.pytest_plugin.reporting import summary_table

        with Path(file).open("a", encoding="utf-8") as summary:
            summary.write(summary_table(checked))


def _print_time_split(terminalreporter: Any) -> None:
    if terminalreporter.config.getoption("durations") is None:
        return
    reports = (report for group in terminalreporter.stats.values() for report in group)
    timed = [report for report in reports if hasattr(report, "cluster_seconds")]
    if any("cluster" in report.keywords for report in timed):
        from bench.pytest_plugin.durations import summary_line

        terminalreporter.line(summary_line([report.cluster_seconds for report in timed]))


def _uncount_late_skips(stats: dict[str, list[Any]]) -> None:
    """Remove each test that the stop of its cluster has skipped from the passed ones. Pytest counts it as both."""
    skipped = {report.nodeid for report in stats.get("skipped", ()) if _is_late_skip(report)}
    if not skipped:
        return
    if passed := [report for report in stats.pop("passed", ()) if report.nodeid not in skipped]:
        stats["passed"] = passed


def _is_late_skip(report: Any) -> bool:
    return report.when == "teardown" and "cluster" in report.keywords


def _print_skip_reasons(terminalreporter: Any) -> None:
    """Say why each test with a cluster was skipped. Pytest does so only with -rs, and a skip looks like a pass."""
    if terminalreporter.hasopt("s"):
        return
    for report in terminalreporter.stats.get("skipped", ()):
        if "cluster" in getattr(report, "keywords", ()):
            _, _, reason = report.longrepr
            terminalreporter.line(f"SKIPPED {report.nodeid}: {reason.removeprefix('Skipped: ')}", yellow=True)


# Case files


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> CaseFile | None:
    if not file_path.name.endswith(".case.json"):
        return None
    is_stored_by_a_search = file_path.with_name("search.json").exists()
    if is_stored_by_a_search and not parent.session.isinitpath(file_path):  # Collect it only if named.
        return None
    with file_path.open("rb") as file:
        content = file.read(CASE_KEYS_WITHIN_BYTES)
    is_case = any(all(key in content for key in keys) for keys in CASE_KEYS)
    return CaseFile.from_parent(parent, path=file_path) if is_case else None


class CaseFile(pytest.File):
    """A case that `explore` found, as a regression test."""

    def collect(self) -> Iterator[pytest.Item]:
        def replay(request: pytest.FixtureRequest, _raft_bench: Options, cluster_system: str | Path) -> None:
            from bench.pytest_plugin.cases import replay_case

            replay_case(request.node, cluster_system)

        yield _CaseTest.from_parent(self, name="replay", callobj=replay)


class _CaseTest(pytest.Function):
    def reportinfo(self) -> tuple[Path, int, str]:
        return self.path, 0, self.path.name
