"""Options and scheduling for the whole test suite."""

from __future__ import annotations

import contextlib
import fcntl
import gc
import math
import os
import signal
import sys
import zlib
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from _pytest.pytester import SysModulesSnapshot

from bench.systems import forkserver
from faults.errors import UserError
from faults.host import host
from faults.install.download import find_server
from tests import skips

MAX_WORKERS = 8
TIMEOUT_S = 120
"""Not in pyproject.toml, where it would also limit the built-in scenarios and the findings on slow systems."""
TESTS = Path(__file__).parent
FIRST_NAMES = ("three_nodes", "kill_leader", "split_brain", "latency")
FIRST_FILES = [TESTS / f"integration/test_{name}.py" for name in FIRST_NAMES]
"""The tests that the README presents. They run first."""
FAILS_IF_UNKNOWN = pytest.mark.filterwarnings("error:UNKNOWN")
"""For each test with a cluster, which would otherwise be skipped unnoticed. In pyproject.toml, the filter would also
apply to the sessions of pytester, and to the tests that a user writes in a clone."""

collect_ignore = ["acceptance"]  # These tests run only if the command line names them.


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--long", action="store_true", help="also run the tests marked `long`")
    parser.addoption("--regenerate", action="store_true", help="record golden transcripts and regression data again")


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, object, object]:
    """Default to ``-n auto --dist worksteal``. In `addopts`, these would make the examples need pytest-xdist too."""
    has_xdist = hasattr(config.option, "numprocesses")
    is_worker = hasattr(config, "workerinput")
    if has_xdist and not is_worker:
        if config.option.numprocesses is None and not config.getoption("cluster_keep"):
            config.option.numprocesses = "auto"
        if config.option.numprocesses and config.option.dist == "no":
            config.option.dist = "worksteal"
    return (yield)


def pytest_configure(config: pytest.Config) -> None:
    # A background job inherits these as ignored, and so would the commands that the tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    # Many CI images disable the bytecode cache. Each interpreter that a test starts would compile the bench again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False
    os.environ.pop("KONSUL_RAFT_LOG_LEVEL", None)  # Nodes inherit it, and tests read their logs.
    gc.set_threshold(50_000)  # As in the fuzzer: simulations allocate much and leave few cycles.


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Return the number of workers. Unit tests compute, and the others also wait.

    More workers cost CPU time: each collects all tests, and each cluster runs for longer with its heartbeats and polls.
    """
    if config.getoption("pyargs"):  # The built-in scenarios, whose system may need the whole machine.
        return 0
    per_core = 1 if all("tests/unit" in argument for argument in config.args) else 1.5
    return min(MAX_WORKERS, math.ceil(host.cores() * per_core))


@contextlib.contextmanager
def one_worker_at_a_time(path: Path) -> Iterator[None]:
    """Lock the file, so that in a fresh clone one worker fills a cache and the others read it."""
    with path.open() as file:
        with contextlib.suppress(OSError):  # NFS refuses this lock, which only saves time.
            fcntl.flock(file, fcntl.LOCK_EX)
        yield


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    if not isinstance(collector, pytest.Module):
        return (yield)
    with one_worker_at_a_time(collector.path):  # Pytest compiles the file.
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None, None, None]:
    select_and_order(config, items)
    with one_worker_at_a_time(Path(__file__)):  # Hypothesis parses every module of the bench for constants.
        yield


def select_and_order(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not hasattr(config.option, "timeout"):
        raise pytest.UsageError("these tests need pytest-timeout; run: pip install -r requirements.txt")
    if config.getoption("timeout", None) is None:
        for item in items:
            if item.path.is_relative_to(TESTS) and not item.get_closest_marker("timeout"):
                item.add_marker(pytest.mark.timeout(TIMEOUT_S))
    for item in items:
        if item.path.is_relative_to(TESTS) and "_raft_bench" in getattr(item, "fixturenames", ()):
            item.add_marker(FAILS_IF_UNKNOWN, append=False)  # The test's own filter wins.
    if not config.getoption("--long"):
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("long")])
        items[:] = [item for item in items if not item.get_closest_marker("long")]
    if hasattr(config, "workerinput"):
        # Each worker gets a slice of this list. If the files are mixed, some workers compute while the others wait.
        items.sort(key=lambda item: zlib.crc32(item.nodeid.partition("::")[0].encode()))
    items.sort(key=lambda item: item.path not in FIRST_FILES)
    gc.freeze()  # Every full garbage collection would otherwise visit all tests and their modules.


def pytest_collection_finish(session: pytest.Session) -> None:
    """Install Toxiproxy before the first test, because building it can take longer than a test's timeout."""
    if any(map(needs_real_processes, session.items)) and not session.config.option.collectonly:
        with contextlib.suppress(UserError):  # The tests report it.
            find_server(print)


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.path.is_relative_to(TESTS / "live") and (reason := host.LACKS.get("interceptor")):
        pytest.skip(reason)


@pytest.hookimpl(tryfirst=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [report for report in terminalreporter.stats.get("skipped", ()) if report.nodeid.startswith("tests/")]
    if not reports or terminalreporter.hasopt("s"):
        return
    terminalreporter.section("skipped tests (-rs shows where)")
    for line in skips.summarize(report.longrepr[2].removeprefix("Skipped: ") for report in reports):
        terminalreporter.line(line)
    for report in reports:
        getattr(report, "keywords", {}).pop("cluster", None)  # The bench's plugin would list the test again.


def needs_real_processes(item: pytest.Item) -> bool:
    return any(item.path.is_relative_to(TESTS / folder) for folder in ("acceptance", "integration", "live"))


@pytest.fixture(scope="session", autouse=True)
def preloaded_forkserver() -> None:
    """Preload the node. If another test started the forkserver first, every node would spend 0.5 s on imports."""
    forkserver.preload()


@pytest.fixture(scope="session", autouse=True)
def own_temporary_root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep a pytest that a test starts from deleting the folders of earlier sessions. That can take minutes."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_DEBUG_TEMPROOT", str(tmp_path_factory.getbasetemp()))
        yield


@pytest.fixture(autouse=True)
def own_registry(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Hide the clusters of other workers from commands. The integration tests stay within the user's reach."""
    with pytest.MonkeyPatch.context() as patch:
        if any(request.path.is_relative_to(TESTS / folder) for folder in ("unit", "live", "acceptance")):
            patch.setenv("BENCH_STATE_DIR", str(tmp_path_factory.getbasetemp() / "state"))
        yield


@pytest.fixture
def lasting_imports(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Let pytester unload only a test's own files. Each session would otherwise import parts of the bench again."""
    temporary = str(tmp_path_factory.getbasetemp())

    def is_lasting(name: str) -> bool:
        return not str(getattr(sys.modules[name], "__file__", "")).startswith(temporary)

    monkeypatch.setattr("_pytest.pytester.SysModulesSnapshot", lambda preserve: SysModulesSnapshot(is_lasting))


@pytest.fixture
def pytester(lasting_imports: None, pytester: pytest.Pytester) -> pytest.Pytester:
    return pytester
