"""A given secret reaches neither pytest's output, JUnit XML nor the report, whichever way a test quotes it."""

import pytest

from tests.unit.bench.pytest_plugin import sessions

SECRET = "madeUp41xZq7Long"
TESTS = """
import os
LINES = [f"cannot log in with {os.environ['DB_PASSWORD']}"]

def test_request(cluster):
    cluster.put("copied", LINES[0])
    assert False

def test_assertion(cluster):
    assert "ready" in LINES

@pytest.mark.parametrize("padding", range(0, 24, 3))
def test_abbreviated(cluster, padding):
    lines = ["x" * padding + os.environ["DB_PASSWORD"]] * 9
    assert lines == []

def test_diff_after_the_secret(cluster):
    assert "x" * 50 + LINES[0] + ": refused" == "x" * 50 + LINES[0] + ": retried"

def test_diff_before_the_secret(cluster):
    assert "1 " + os.environ["DB_PASSWORD"] + "x" * 50 == "2 " + os.environ["DB_PASSWORD"] + "x" * 50

def test_contained(cluster):
    assert "refused" not in "x" * 50 + LINES[0] + ": refused"

def test_exception(cluster):
    print(LINES)
    try:
        int(LINES[0])
    except ValueError as error:
        raise KeyError("no port") from error

def test_skip(cluster, record_property):
    record_property("output", LINES)
    pytest.skip(LINES[0])

@pytest.fixture
def late(cluster):
    yield
    assert not LINES

def test_teardown(late):
    pass
"""


def output_with(password: str, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, *options: str) -> str:
    monkeypatch.setenv("DB_PASSWORD", password)
    monkeypatch.delenv("PYTEST_ADDOPTS")
    result = sessions.run(pytester, TESTS, "--showlocals", "--junitxml=j.xml", "-ojunit_logging=all", *options)
    files = [pytester.path / "j.xml", pytester.path / "summary.md", *pytester.path.rglob("report.html")]
    return "\n".join([result.stdout.str(), *(file.read_text() for file in files)])


def test_no_part_of_a_secret_is_shown(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    output = output_with(SECRET, pytester, monkeypatch)
    assert "put copied" in output
    assert "assert 'ready' in ['cannot log in with REDACTED']" in output
    assert [line[:200] for line in output.splitlines() if SECRET[:5] in line or SECRET[-6:] in line] == []


def test_a_default_password_garbles_nothing(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "REDACTED" not in output_with("postgres", pytester, monkeypatch, "-k", "test_assertion")
