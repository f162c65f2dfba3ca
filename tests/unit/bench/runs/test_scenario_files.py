"""Loading user scenario files and reporting their errors."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.runs.scenario_files import load, select_scenarios
from faults.errors import UserCodeError, UserError

GOOD = """
from __future__ import annotations
from dataclasses import dataclass
from bench.api import Cluster, scenario

@dataclass
class Plan:
    key: str

@scenario(nodes=3, each={"key": ["a", "b"]})
def mine(cluster: Cluster, key: str) -> None:
    "It is kept."

@scenario(nodes=5)
def other(cluster: Cluster) -> None:
    "It is kept too."
"""

Write = Callable[..., Path]


@pytest.fixture
def write(tmp_path: Path) -> Write:
    def written(content: str | bytes, name: str = "my_scenarios.py") -> Path:
        path = tmp_path / name
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    return written


def test_file_selects_all_its_scenarios_in_order(write: Write) -> None:
    path = write(GOOD)
    selected = select_scenarios([str(path)])
    assert [scenario.name for scenario in selected] == ["mine[a]", "mine[b]", "other"]
    assert {scenario.file for scenario in selected} == {path}


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("mine", ["mine[a]", "mine[b]"]),
        ("mine[b]", ["mine[b]"]),
        ("other", ["other"]),
        ("m*", ["mine[a]", "mine[b]"]),
        ("*[b]", ["mine[b]"]),
        ("all", ["mine[a]", "mine[b]", "other"]),
    ],
)
def test_name_after_the_path_selects_scenarios(write: Write, name: str, meant: list[str]) -> None:
    assert [scenario.name for scenario in select_scenarios([f"{write(GOOD)}::{name}"])] == meant


def test_duplicates_keep_their_first_position(write: Write) -> None:
    path = write(GOOD)
    again = path.parent / "else" / ".." / path.name
    (path.parent / "else").mkdir()
    selected = select_scenarios([f"{path}::other", str(again), "kill_leader", str(path), "kill_*leader"])
    assert [scenario.name for scenario in selected] == ["other", "mine[a]", "mine[b]", "kill_leader"]


def test_files_and_built_in_names_keep_argument_order(write: Write) -> None:
    path = write(GOOD)
    selected = select_scenarios([f"{path}::other", "kill_leader", f"{path}::mine[a]"])
    assert [(scenario.name, scenario.file) for scenario in selected] == [
        ("other", path),
        ("kill_leader", None),
        ("mine[a]", path),
    ]


def test_a_file_that_is_named_twice_is_loaded_once(write: Write, tmp_path: Path) -> None:
    counting = f"with open({str(tmp_path / 'loads')!r}, 'a') as loads:\n    loads.write('x')\n"
    path = write(GOOD + counting)
    select_scenarios([f"{path}::mine", f"{path}::other"])
    assert (tmp_path / "loads").read_text() == "x"


def test_path_is_relative_to_the_working_directory(write: Write, monkeypatch: pytest.MonkeyPatch) -> None:
    path = write(GOOD)
    monkeypatch.chdir(path.parent)
    assert {scenario.file for scenario in select_scenarios(["my_scenarios.py"])} == {path}


def test_file_imports_siblings_and_restores_sys_path(write: Write) -> None:
    write("KEY = 'x'\n", "beside_my_scenarios.py")
    former = list(sys.path)
    assert len(load(write(GOOD + "from beside_my_scenarios import KEY\n"))) == 3
    assert sys.path == former


def test_edited_file_is_reloaded(write: Write) -> None:
    assert len(load(write(GOOD))) == 3
    assert list(load(write(GOOD.replace("def other", "def mended")))) == ["mine[a]", "mine[b]", "mended"]


def test_files_with_the_same_name_stay_distinct(write: Write, tmp_path: Path) -> None:
    (tmp_path / "there").mkdir()
    here, there = write(GOOD), write(GOOD.replace("other", "another"), "there/my_scenarios.py")
    assert [scenario.name for scenario in select_scenarios([f"{here}::other", f"{there}::another"])] == [
        "other",
        "another",
    ]


@pytest.mark.parametrize(
    ("content", "line", "message"),
    [
        ("def f(:\n", "def f(:", "SyntaxError: invalid syntax"),
        ("import no_such_thing\n", "import no_such_thing", "ModuleNotFoundError: No module named 'no_such_thing'"),
        ("from bench.api import nothing\n", "import nothing", "ImportError: cannot import name 'nothing'"),
        ("def f():\n    return {}['k']\nf()\n", "return {}['k']", "KeyError: 'k'"),
        ("import sys\nsys.exit(0)\n", "sys.exit(0)", "SystemExit: 0"),
        ("open('/no/such/file')\n", "open(", "FileNotFoundError"),
        (GOOD.replace("each=", "every="), "@scenario(nodes=3", "unexpected keyword argument 'every'"),
        (GOOD.replace("each=", "needs=['luck'], each="), "@scenario(nodes=3", "unknown capability luck; choose from"),
        (GOOD.replace('"It is kept too."', "pass"), "@scenario(nodes=5", "other has no docstring"),
        (GOOD.replace("def other", "def mine"), "@scenario(nodes=5", "two scenarios are called mine"),
        (b"x = 'caf\xe9'\n", "x = 'caf", "SyntaxError: (unicode error) 'utf-8' codec can't decode byte 0xe9"),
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
    with pytest.raises(UserCodeError, match=r"(?s)my_scenarios\.py.*broken_beside\.py.*ZeroDivisionError"):
        load(write("import broken_beside\n"))


def test_chained_exception_omits_bench_frames(write: Write) -> None:
    content = "from bench.api import NodeSettings\ntry:\n    NodeSettings(heartbeat_timeout_s=9)\nfinally:\n    1 / 0\n"
    with pytest.raises(UserCodeError) as error:
        load(write(content))
    assert "heartbeat_timeout_s >= leader_lease_timeout_s must hold" in str(error.value)
    assert "bench/core/case.py" not in str(error.value)


def test_load_timeout_reports_the_line(write: Write, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.user_code.loading.LOAD_TIMEOUT_S", 0.1)
    with pytest.raises(UserCodeError, match=r"(?s)line 2, in <module>.*still running after 0\.1 s"):
        load(write("import time\ntime.sleep(600)\n"))


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("x = 1\n", "has no scenario"),
        ("from bench.scenarios.built_in import kill_leader\n", "has no scenario"),
        (GOOD + "mine_too = scenario(nodes=3)(other)\n", "two scenarios are called other"),
    ],
)
def test_a_file_without_scenarios_of_its_own_is_refused(write: Write, content: str, message: str) -> None:
    with pytest.raises((UserError, UserCodeError), match=message):
        load(write(content))


def test_missing_or_unreadable_file_gives_a_one_line_error(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"mine\.py does not exist"):
        select_scenarios([str(tmp_path / "mine.py")])
    (tmp_path / "folder.py").mkdir()
    with pytest.raises(UserError, match=r"folder\.py is not a file"):
        select_scenarios([str(tmp_path / "folder.py")])


def test_unknown_name_suggests_names_from_the_file(write: Write) -> None:
    path = write(GOOD)
    with pytest.raises(UserError, match=rf"'othre'; did you mean other.*bench list {path}"):
        select_scenarios([f"{path}::othre"])
    with pytest.raises(UserError, match=rf"there is no scenario ''\. See: python -m bench list {path}"):
        select_scenarios([f"{path}::"])
