"""The bench as users install it, and its pytest plugin on real processes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench.backends.live.waiting import wait_until
from bench.runs.manifest import code_digest
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from bench.scenarios.rounds import ROUNDS, SWEEPS
from tests.docs import ROOT, write_files
from tests.live.clusters import find_by_env
from tools.wheel import write_package

PACKAGES = ("bench", "faults", "node")
KILLS_PYTEST = """
import os, signal
def test_it(cluster):
    cluster.pause("n1")
    os.kill(os.getpid(), signal.SIGKILL)
"""
HANGS = """
import threading
from raft_bench.bench.runs import specs
specs.LIMIT_S = 1
def test_it(cluster):
    threading.Event().wait()
"""
PATCHES = """
import os, tempfile
def test_it(monkeypatch, cluster_factory):
    for name, value in (("monotonic", 5.0), ("time", 5.0), ("sleep", None)):
        monkeypatch.setattr(f"time.{name}", lambda *_, value=value: value)
    monkeypatch.delattr("requests.Session.request")
    monkeypatch.delattr("requests.adapters.HTTPAdapter.send")
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.delenv("no_proxy", raising=False)
    with tempfile.TemporaryDirectory() as deleted:
        monkeypatch.chdir(deleted)
    cluster = cluster_factory(1)
    assert "127.0.0.1" in os.environ["no_proxy"]
    cluster.put("x", "1")
    cluster.kill("n1")
"""
LOADS_FINDINGS = """
from raft_bench.bench.replays import case_file
from raft_bench.bench.core.user_code.loading import execute_file
from raft_bench.bench.scenarios.known_bugs import THIRD_PARTY_BUGS
for bug in THIRD_PARTY_BUGS.values():
    load = execute_file if bug.file.suffix == ".py" else case_file.load
    load(bug.file)
    print(bug.file)
"""
LOADS_ROUNDS = """
from pathlib import Path
from raft_bench.bench.runs import round_files
for file in Path("rounds").glob("*.py"):
    for name in round_files.load(file):
        print(name)
"""
OWN_MODULES = """
import sys
assert "raft_bench.faults" not in sys.modules
import bench, faults, node
from raft_bench.api import Cluster
from raft_bench.bench.runs.manifest import code_digest
def test_it(cluster_factory):
    cluster = cluster_factory(1)
    cluster.put("x", bench.MINE + faults.MINE + node.MINE)
    assert isinstance(cluster, Cluster)
    assert code_digest() == "{digest}"
"""


def run(folder: Path, packages: str | Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    env = {**os.environ, "PYTHONPATH": str(packages), "BENCH_RUNS": str(folder / "runs"), "GITHUB_STEP_SUMMARY": ""}
    return subprocess.run([sys.executable, *arguments], cwd=folder, env=env, capture_output=True, text=True)


@pytest.mark.usefixtures("toxiproxy")
def test_no_process_outlives_a_killed_pytest(tmp_path: Path) -> None:
    write_files("docs/guides/pytest.md", tmp_path)
    (tmp_path / "test_then_kill.py").write_text(KILLS_PYTEST)
    options = ("-v", "--disable-plugin-autoload", "-p", "bench.pytest_plugin")
    done = run(tmp_path, ROOT, "-m", "pytest", *options, "test_partition.py", "test_then_kill.py")
    assert done.returncode == -9, done.stdout
    assert "a_partition PASSED" in done.stdout
    wait_until(lambda: not find_by_env("BENCH_RUNS", str(tmp_path / "runs")), "all processes are gone")


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.long
def test_a_cluster_works_although_the_test_patches_the_clock_requests_proxies_and_folder(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(PATCHES)
    done = run(tmp_path, ROOT, "-m", "pytest", "-p", "bench.pytest_plugin", "-W", "error")
    assert "1 passed" in done.stdout, done.stdout


@pytest.mark.usefixtures("toxiproxy")
def test_a_project_may_have_modules_named_like_the_packages_of_the_checkout(tmp_path: Path) -> None:
    write_package(tmp_path / "site")
    for name in PACKAGES:
        (tmp_path / f"{name}.py").write_text("MINE = 'mine'")
    (tmp_path / "test_it.py").write_text(OWN_MODULES.format(digest=code_digest()))
    options = ("--disable-plugin-autoload", "-p", "raft_bench.pytest_plugin")
    done = run(tmp_path, tmp_path / "site", "-m", "pytest", *options, "test_it.py")
    assert "1 passed" in done.stdout, done.stdout + done.stderr


def test_copies_of_the_built_in_rounds_load_in_a_project(tmp_path: Path) -> None:
    write_package(tmp_path / "site")
    internal = shutil.ignore_patterns("__*", "measuring.py", "random_faults.py", "sweeps")
    shutil.copytree(ROOT / "bench/scenarios/rounds", tmp_path / "rounds", ignore=internal)
    done = run(tmp_path, tmp_path / "site", "-c", LOADS_ROUNDS)
    expected = {name for name, declared in ROUNDS.items() if declared.family != "overlapping_faults"} - SWEEPS.keys()
    assert set(done.stdout.splitlines()) == expected, done.stderr


@pytest.mark.long  # Downloads the build backend.
@pytest.mark.usefixtures("toxiproxy")
def test_an_installed_copy_is_complete_and_works_in_any_folder(tmp_path: Path) -> None:
    def files(root: Path) -> set[Path]:
        found = (file for package in PACKAGES for file in (root / package).rglob("*.*"))
        return {file.relative_to(root) for file in found if file.suffix != ".pyc"}

    site = tmp_path / "site"
    run(tmp_path, site, "-m", "pip", "install", "--no-deps", "--target", site, ROOT).check_returncode()
    assert files(site / "raft_bench") == files(ROOT)
    assert {entry.name for entry in site.iterdir() if entry.suffix != ".dist-info"} == {"bin", "raft_bench"}
    write_files("docs/guides/pytest.md", tmp_path)
    assert "1 passed" in run(tmp_path, site, "-m", "pytest", "test_partition.py").stdout
    assert "3 passed" in run(tmp_path, site, "-m", "pytest", "--pyargs", "raft_bench.scenarios.test_basics").stdout
    (tmp_path / "test_hangs.py").write_text(HANGS)
    output = run(tmp_path, site, "-m", "pytest", "-p", "no:timeout", "test_hangs.py").stdout
    assert "the test did not finish within 1 s" in output
    wait_until(lambda: not find_by_env("BENCH_RUNS", str(tmp_path / "runs")), "all processes are gone")
    for name in PACKAGES:
        (tmp_path / f"{name}.py").write_text("raise SystemExit('the user has a module of this name')")
    for path in (site, f"{tmp_path}:{site}"):
        done = run(tmp_path, path, site / "bin/raft-bench", "replay", "konsul_batch", "--system", "konsul")
        assert "1 of 1 VALID" in done.stdout, done.stderr


@pytest.mark.long  # Downloads the build backend.
def test_a_wheel_built_from_the_sdist_has_the_findings(tmp_path: Path) -> None:
    backend = tmp_path / "backend"
    run(tmp_path, backend, "-m", "pip", "install", "--target", backend, "hatchling").check_returncode()
    build = ("-m", "hatchling", "build", "--target", "sdist", "--directory", tmp_path / "dist")
    run(ROOT, backend, *build).check_returncode()
    (sdist,) = (tmp_path / "dist").iterdir()
    site = tmp_path / "site"
    run(tmp_path, site, "-m", "pip", "install", "--no-deps", "--target", site, sdist).check_returncode()

    done = run(tmp_path, site, "-c", LOADS_FINDINGS)
    expected = [str(site / "raft_bench" / bug.file.relative_to(ROOT)) for bug in THIRD_PARTY_BUGS.values()]
    assert done.stdout.splitlines() == expected, done.stderr
    assert "zookeeper_4925" in run(tmp_path, site, site / "bin/raft-bench", "list", "--bugs").stdout
