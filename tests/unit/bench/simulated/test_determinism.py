"""The same seed is the same run, byte for byte."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from bench.core.case import plan
from bench.runs.store import runs_in
from bench.scenarios import SCENARIOS
from bench.simulated.cluster import SimulatedCluster

ROOT = Path(__file__).parents[4]


def digest(seed: int, scenario: str = "kill_leader") -> str:
    with SimulatedCluster(plan(SCENARIOS[scenario].nodes, seed=seed, profile="low-latency")) as cluster:
        SCENARIOS[scenario].play(cluster)
    return cluster.world.run_digest.digest()


def test_the_same_seed_gives_the_same_digest_and_another_another() -> None:
    digests = [digest(seed) for seed in (1, 2, 3, 1, 2, 3)]
    assert digests[:3] == digests[3:]
    assert len(set(digests)) == 3


def test_neither_the_process_nor_the_hash_seed_shows_in_the_digest(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "bench", "run", "kill_leader", "--world", "simulated", "--seed", "1"]
    for hash_seed in ("0", "4711"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "BENCH_RUNS": str(tmp_path / hash_seed)}
        subprocess.run(command, cwd=ROOT, env=environment, check=True, capture_output=True)
    written = [found.manifest.digest for seed in ("0", "4711") for found in runs_in(tmp_path / seed).runs]
    assert written == [digest(1)] * 2


@pytest.mark.long
def test_what_exploring_finds_it_finds_in_every_process(tmp_path: Path) -> None:
    """Down to the last events before it: crashes, cuts, changes of membership and clients' requests included."""
    asked = "explore --seeds 99 --jobs 1 --flaw no_prev_check --no-shrink --json"
    command = [sys.executable, "-m", "bench", *asked.split()]
    found = []
    for hash_seed in ("0", "4711"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "BENCH_RUNS": str(tmp_path)}
        told = subprocess.run(command, cwd=ROOT, env=environment, check=False, capture_output=True)
        found.append(json.loads(told.stdout)["violation"])
    assert found[0]["digest"] == found[1]["digest"]


def test_a_part_that_draws_more_does_not_shift_the_others_chances() -> None:
    one, other = (SimulatedCluster(plan(3, seed=5)).world.engine for _ in range(2))
    one.random("network").random()
    assert one.random("disk").random() == other.random("disk").random()
