"""The bench as users install it, and its pytest plugin on real processes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench.live.waiting import wait_until
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
from tests.docs import ROOT, write_files
from tests.live.clusters import find_by_env

PACKAGES = ("bench", "faults", "node")
KILLS_PYTEST = """
import os, signal
def test_it(cluster):
    cluster.pause("n1")
    os.kill(os.getpid(), signal.SIGKILL)
"""
HANGS = """
import threading
import bench.runs.specs
bench.runs.specs.LIMIT_S = 1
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
from bench.runs import case_file
from bench.user_code.loading import execute_file
from bench.scenarios.known_bugs import THIRD_PARTY_BUGS
for bug in THIRD_PARTY_BUGS.values():
    load = execute_file if bug.file.suffix == ".py" else case_file.load
    load(bug.file)
    print(bug.file)
"""
OWN_MODULE = """
import sys
assert not sys.modules.keys() & {packages}
from {name} import MINE
def test_unrelated(): pass
def test_with_a_cluster(cluster): pass
"""


def run(folder: Path, packages: str | Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    env = {**os.environ, "PYTHONPATH": str(packages), "BENCH_RUNS": str(folder / "runs"), "GITHUB_STEP_SUMMARY": ""}
    return subprocess.run([sys.executable, *arguments], cwd=folder, env=env, capture_output=True, text=True)


@pytest.mark.usefixtures("toxiproxy")
def test_no_process_outlives_a_killed_pytest(tmp_path: Path) -> None:
    write_files("README.md", tmp_path)
    (tmp_path / "test_then_kill.py").write_text(KILLS_PYTEST)
    done = run(tmp_path, ROOT, "-m", "pytest", "-v", "--disable-plugin-autoload", "-p", "bench.pytest_plugin")
    assert done.returncode == -9, done.stdout
    assert "a_partition PASSED" in done.stdout
    wait_until(lambda: not find_by_env("BENCH_RUNS", str(tmp_path / "runs")), "all processes are gone")


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.long
def test_a_cluster_works_although_the_test_patches_the_clock_requests_proxies_and_folder(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(PATCHES)
    done = run(tmp_path, ROOT, "-m", "pytest", "-p", "bench.pytest_plugin", "-W", "error")
    assert "1 passed" in done.stdout, done.stdout


@pytest.mark.parametrize("file", ["bench/__init__.py", "faults.py", "node/__init__.py"])
def test_a_module_named_like_one_of_the_bench_fails_only_the_tests_with_a_cluster(tmp_path: Path, file: str) -> None:
    shutil.copytree(ROOT / "bench/pytest_plugin", tmp_path / "raft_bench")  # Pip installs the plugin under this name.
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text("MINE = 1")
    name = file.partition("/")[0].removesuffix(".py")
    (tmp_path / "test_it.py").write_text(OWN_MODULE.format(name=name, packages=PACKAGES))
    (tmp_path / "test_steps.py").write_text("import bench.simulated.backend\ndef test_it(cluster): pass")
    options = ("--disable-plugin-autoload", "--continue-on-collection-errors", "--cluster-seeds=1")
    output = run(tmp_path, ROOT, "-m", "pytest", "-p", "raft_bench.plugin", *options).stdout
    assert "1 passed, 2 errors" in output, output
    assert output.count(f"\ncannot start a cluster: {tmp_path / file} hides raft-bench's package `{name}`;") == 2


@pytest.mark.long  # Downloads the build backend.
@pytest.mark.usefixtures("toxiproxy")
def test_an_installed_copy_is_complete_and_works_in_any_folder(tmp_path: Path) -> None:
    def files(root: Path) -> set[Path]:
        found = (file for package in PACKAGES for file in (root / package).rglob("*.*"))
        return {file.relative_to(root) for file in found if file.suffix != ".pyc"}

    site = tmp_path / "site"
    run(tmp_path, site, "-m", "pip", "install", "--no-deps", "--target", site, ROOT).check_returncode()
    moved = {Path("bench/pytest_plugin", file.name) for file in site.glob("raft_bench/*.py")}
    assert files(site) | moved == files(ROOT)
    assert not (site / "tests").exists()
    write_files("README.md", tmp_path)
    assert "1 passed" in run(tmp_path, site, "-m", "pytest", "test_partition.py").stdout
    assert "3 passed" in run(tmp_path, site, "-m", "pytest", "--pyargs", "bench.scenarios.test_basics").stdout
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
