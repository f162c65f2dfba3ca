"""Loading user round files and reporting their errors."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.core.case import Case, PlannedRound, Rounds
from bench.core.verdict import Verdict
from bench.runs.round_files import load
from bench.runs.runner import run_case
from faults.errors import UserCodeError, UserError
from tests.docs import write_files

GOOD = """
from __future__ import annotations
from dataclasses import dataclass
from bench.api import Cluster, fault_round

@dataclass
class Plan:
    key: str

@fault_round(nodes=3, each={"key": ["a", "b"]})
def mine(cluster: Cluster, key: str) -> None:
    "It is kept."

@fault_round(nodes=5)
def other(cluster: Cluster) -> None:
    "It is kept too."
"""

Write = Callable[..., Path]


@pytest.fixture
def write(tmp_path: Path) -> Write:
    def written(content: str | bytes, name: str = "my_rounds.py") -> Path:
        path = tmp_path / name
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    return written


def test_a_file_gives_all_its_rounds_in_order(write: Write) -> None:
    assert list(load(write(GOOD))) == ["mine[a]", "mine[b]", "other"]


def test_file_imports_siblings_and_restores_sys_path(write: Write) -> None:
    write("KEY = 'x'\n", "beside_my_rounds.py")
    former = list(sys.path)
    assert len(load(write(GOOD + "from beside_my_rounds import KEY\n"))) == 3
    assert sys.path == former


def test_edited_file_is_reloaded(write: Write) -> None:
    assert len(load(write(GOOD))) == 3
    assert list(load(write(GOOD.replace("def other", "def mended")))) == ["mine[a]", "mine[b]", "mended"]


@pytest.mark.parametrize(
    ("content", "line", "message"),
    [
        ("def f(:\n", "def f(:", "SyntaxError: invalid syntax"),
        ("import no_such_thing\n", "import no_such_thing", "ModuleNotFoundError: No module named 'no_such_thing'"),
        ("from bench.api import nothing\n", "import nothing", "ImportError: cannot import name 'nothing'"),
        ("def f():\n    return {}['k']\nf()\n", "return {}['k']", "KeyError: 'k'"),
        ("import sys\nsys.exit(0)\n", "sys.exit(0)", "SystemExit: 0"),
        ("open('/no/such/file')\n", "open(", "FileNotFoundError"),
        (GOOD.replace("each=", "every="), "@fault_round(nodes=3", "unexpected keyword argument 'every'"),
        (
            GOOD.replace("each=", "needs=['luck'], each="),
            "@fault_round(nodes=3",
            "unknown capability luck; choose from",
        ),
        (GOOD.replace('"It is kept too."', "pass"), "@fault_round(nodes=5", "other has no docstring"),
        (GOOD.replace("def other", "def mine"), "@fault_round(nodes=5", "two rounds are called mine"),
        (b"x = 'caf\xe9'\n", "x = 'caf", "xe9"),  # The wording depends on Python's version.
        (b"x = 1\0\n", "", "null bytes"),
    ],
)
def test_error_shows_the_users_traceback(write: Write, content: str | bytes, line: str, message: str) -> None:
    path = write(content)
    with pytest.raises(UserCodeError) as error:
        load(path)
    text = str(error.value)
    assert line in text
    assert message in text.splitlines()[-1]
    files = [frame.split('"')[1] for frame in text.splitlines() if frame.startswith('  File "')]
    assert set(files) <= {str(path)}, "the bench's own frames are no help"


def test_error_in_a_sibling_module_shows_both_frames(write: Write) -> None:
    write("1 / 0\n", "broken_beside.py")
    with pytest.raises(UserCodeError, match=r"(?s)my_rounds\.py.*broken_beside\.py.*ZeroDivisionError"):
        load(write("import broken_beside\n"))


def test_chained_exception_omits_bench_frames(write: Write) -> None:
    content = "from bench.api import NodeSettings\ntry:\n    NodeSettings(heartbeat_timeout_s=9)\nfinally:\n    1 / 0\n"
    with pytest.raises(UserCodeError) as error:
        load(write(content))
    assert "heartbeat_timeout_s >= leader_lease_timeout_s must hold" in str(error.value)
    assert "bench/core/case.py" not in str(error.value)


def test_load_timeout_reports_the_line(write: Write, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.core.user_code.loading.LOAD_TIMEOUT_S", 0.1)
    with pytest.raises(UserCodeError, match=r"(?s)line 2, in <module>.*still running after 0\.1 s"):
        load(write("import time\ntime.sleep(600)\n"))


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("x = 1\n", "has no round"),
        ("from bench.scenarios.rounds.random_faults import overlapping_faults\n", "has no round"),
        (GOOD + "mine_too = fault_round(nodes=3)(other)\n", "two rounds are called other"),
    ],
)
def test_a_file_without_rounds_of_its_own_is_refused(write: Write, content: str, message: str) -> None:
    with pytest.raises((UserError, UserCodeError), match=message):
        load(write(content))


def test_missing_or_unreadable_file_gives_a_one_line_error(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"mine\.py does not exist"):
        load(tmp_path / "mine.py")
    (tmp_path / "folder.py").mkdir()
    with pytest.raises(UserError, match=r"folder\.py is not a file"):
        load(tmp_path / "folder.py")


@pytest.mark.parametrize("file", ["test_price.py", "rounds.py"])
def test_a_documented_round_is_valid_and_meets_its_precondition(file: str, tmp_path: Path) -> None:
    write_files("docs/guides/own-rounds.md", tmp_path)
    (name,) = load(tmp_path / file)
    case = Case(body=Rounds(rounds=(PlannedRound(name),)))
    run = run_case(case, runs=tmp_path / "runs", backend="simulated", round_file=tmp_path / file)
    assert run.verdict is Verdict.VALID
    assert run.coverage.preconditions_met
