import pytest

from tests.unit.bench.pytest_plugin.projects import Project

UNUSED_PLUGINS = ("cacheprovider", "doctest", "faulthandler", "junitxml", "pastebin", "unraisableexception")
"""Each adds to the cost of a session. The last one collects all garbage five times."""


@pytest.fixture(autouse=True)
def isolated(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    monkeypatch.delenv("BENCH_RUNS", raising=False)
    monkeypatch.setenv("PYTEST_ADDOPTS", " ".join(f"-p no:{name}" for name in UNUSED_PLUGINS))


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.setattr("sys.dont_write_bytecode", True)  # An edit may keep a file's size and time.
    monkeypatch.setattr("bench.replays.reproduction.MEASURING_ATTEMPTS", {"simulated": 20})
    monkeypatch.setattr("bench.report.page.try_write_report", lambda _: None)
    return Project(pytester)
