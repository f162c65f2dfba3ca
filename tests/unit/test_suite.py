"""The suite's own tools: the summary of skips, and forked commands."""

import os
import re
import subprocess
from pathlib import Path

import psutil
import pytest

from tests import forked
from tests.docs import ROOT
from tests.marks import require_program
from tests.skips import summarize


def test_the_summary_lists_each_missing_program_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    with pytest.raises(pytest.skip.Exception) as skipped:
        require_program("etcd")
    reasons = [
        str(skipped.value),
        "/clone/etcd/system.toml:2: there is no program etcd on PATH; run: apt install etcd-server",
        "/clone/rabbitmq/client.py:5: ModuleNotFoundError: No module named 'pika'; run: pip install pika",
        "this needs user namespaces",
    ]
    assert summarize(reasons) == [
        "   2 without etcd: apt install etcd-server",
        "   1 without pika: pip install pika",
        "   1 this needs user namespaces",
    ]


def test_the_suite_runs_without_xdist_and_summarizes_its_skips() -> None:
    arguments = ["-p", "no:xdist", "-p", "no:cacheprovider", "tests/unit/faults/disk/test_file_system.py"]
    done = forked.run_python("-m", "pytest", *arguments, cwd=forked.ROOT, env=os.environ | {"PATH": ""})
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("apt install bindfs") == 1


def test_an_example_needs_no_other_plugin() -> None:
    arguments = ["--disable-plugin-autoload", "-p", "no:cacheprovider", "--collect-only", "examples/sentinel_failover"]
    done = forked.run_python("-m", "pytest", *arguments, cwd=forked.ROOT)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(("option", "is_parallel"), [("", True), ("-n0", False), ("--cluster-keep", False)])
def test_the_suite_is_parallel_by_default(option: str, is_parallel: bool) -> None:
    arguments = f"-v -p no:cacheprovider --maxprocesses=1 {option} tests/unit/test_suite.py -k missing_program"
    done = forked.run_python("-m", "pytest", *arguments.split(), cwd=forked.ROOT)
    assert done.returncode == 0, done.stdout + done.stderr
    assert ("WorkStealingScheduling" in done.stdout) is is_parallel


def test_a_forked_command_has_its_own_folder_environment_streams_and_status(tmp_path: Path) -> None:
    code = "import os, sys; print(os.getcwd(), os.environ['COLOUR'], input(), sys.argv[1]); sys.exit('failed')"
    done = forked.run_python("-c", code, "argument", cwd=tmp_path, env={"COLOUR": "red"}, input="typed")
    assert done.stdout == f"{tmp_path} red typed argument\n"
    assert done.stderr == "failed\n"
    assert done.returncode == 1


def test_a_forked_command_ends_with_its_block() -> None:
    with forked.started("-c", "import signal; signal.pause()") as process, pytest.raises(subprocess.TimeoutExpired):
        process.wait(0)
    assert not psutil.pid_exists(process.pid)


def test_a_forked_command_loads_the_sitecustomize_on_its_path(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("import sys; sys.is_customized = True")
    done = forked.run_python("-c", "import sys; sys.is_customized", env={"PYTHONPATH": str(tmp_path)})
    assert done.returncode == 0, done.stderr


def test_no_test_file_is_imported() -> None:
    imports = re.compile(r"(?m)^(?:from|import) tests\.[\w.]*\btest_")
    assert [file for file in (ROOT / "tests").rglob("*.py") if imports.search(file.read_text())] == []
