"""Reproducibility of a run from its seed."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.runs.store import runs_in
from bench.scenarios import test_basics
from tests.plans import plan

ROOT = Path(__file__).parents[5]


def digest(seed: int) -> str:
    with SimulatedCluster(plan(3, seed=seed, profile="low-latency")) as cluster:
        test_basics.test_kill_leader(cluster)
        cluster.recover()
    return cluster.backend.simulator.run_digest.hexdigest()


def test_seed_determines_the_digest() -> None:
    assert digest(1) == digest(1) != digest(2)


def test_digest_is_independent_of_process_and_hash_seed(tmp_path: Path) -> None:
    """A fork would keep its hash seed, so this takes a new interpreter."""
    command = [sys.executable, "-m", "pytest", "-p", "bench.pytest_plugin", "-o", "addopts="]
    command += [f"{test_basics.__file__}::test_kill_leader", "--cluster-backend=simulated", "--cluster-seeds=1-1"]
    environment = {**os.environ, "PYTHONHASHSEED": "random", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    subprocess.run([*command, f"--cluster-runs={tmp_path}"], cwd=ROOT, env=environment, check=True)
    (run,) = runs_in(tmp_path).runs
    assert run.manifest.digest == digest(1)


@pytest.mark.long
def test_exploration_is_reproducible_across_processes(tmp_path: Path) -> None:
    """The digest covers kills, cuts, membership changes and client requests."""
    arguments = "--seeds 99 --jobs 1 --seeded-bug no_prev_check --no-shrink"
    command = [sys.executable, "-m", "tools.fuzz_node", *arguments.split()]
    digests = []
    for hash_seed in ("0", "4711"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "BENCH_RUNS": str(tmp_path)}
        result = subprocess.run(command, cwd=ROOT, env=environment, check=False, capture_output=True)
        digests += re.findall(rb"digest: (\w+)", result.stdout)
    assert digests[0] == digests[1]


def test_random_generators_are_independent() -> None:
    first, second = (SimulatedCluster(plan(3, seed=5)).backend.simulator.engine for _ in range(2))
    first.random("network").random()
    assert first.random("disk").random() == second.random("disk").random()
