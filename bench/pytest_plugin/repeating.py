"""Repeated runs of one test item, for which pytest has no public API."""

import contextlib
import copy
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest
from _pytest.runner import runtestprotocol

from bench.pytest_plugin.parameters import is_plain, parameters_of


def run_unreported(item: pytest.Item, following: pytest.Item | None) -> list[pytest.TestReport]:
    """Run the test without reporting it. Return the reports of its phases, and of its failed subtests."""
    with _diverted_subtests(item) as subtests:
        reports = runtestprotocol(item, log=False, nextitem=following)
    return reports + [report for report in subtests if report.failed]


@contextlib.contextmanager
def restored(item: pytest.Item) -> Iterator[None]:
    """After the block, undo what running the test has left in its item, which pytest expects to run only once."""
    properties = item.user_properties.copy()
    parameters = parameters_of(item)
    originals = {name: (repr(value), copy.deepcopy(value)) for name, value in parameters.items() if is_plain(value)}
    yield
    # Only those that the test has changed, because pytest may set a fixture up again for another object.
    parameters.update({name: value for name, (text, value) in originals.items() if text != repr(parameters[name])})
    item.user_properties = properties
    state = vars(item)
    state["_report_sections"] = []
    if state.pop("_instance", None) is not None:  # The next attempt gets a new instance of the test's class.
        state["_obj"] = None


@contextlib.contextmanager
def other_random_seed(config: pytest.Config, offset: int) -> Iterator[None]:
    """Add `offset` to the seed of pytest-randomly, which would give each attempt the same random numbers."""
    with pytest.MonkeyPatch.context() as patch:
        if isinstance(seed := config.getoption("randomly_seed", None), int):
            patch.setattr(config.option, "randomly_seed", seed + offset)
        yield


def tear_down_session(item: pytest.Item) -> pytest.TestReport:
    """Tear down the session's fixtures as a part of the test. At the session's end, an error would crash pytest."""
    tear_down = partial(item.session._setupstate.teardown_exact, None)  # noqa: SLF001
    call = pytest.CallInfo.from_call(tear_down, "teardown", reraise=(KeyboardInterrupt, pytest.exit.Exception))
    return pytest.TestReport.from_item_and_call(item, call)


@contextlib.contextmanager
def _diverted_subtests(item: pytest.Item) -> Iterator[list[pytest.TestReport]]:
    """Yield a list that gets the reports of subtests during the block. Pytest would count each as a result."""
    reports: list[pytest.TestReport] = []
    hooks = item.ihook

    class Hooks:
        def __getattr__(self, name: str) -> Any:
            return getattr(hooks, name)

        def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
            reports.append(report)

    original = item.session.gethookproxy
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(item.session, "gethookproxy", lambda path: Hooks() if path == item.path else original(path))
        yield reports


def message_of(report: pytest.TestReport) -> str:
    if isinstance(report.longrepr, tuple):
        return report.longrepr[2]
    crash = getattr(report.longrepr, "reprcrash", None)
    return str(crash.message if crash else report.longrepr).partition("\n")[0]
