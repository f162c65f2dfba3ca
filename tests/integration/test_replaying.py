"""Replaying and shrinking known failures, including interruption by signals."""

from __future__ import annotations

import json
import math
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest

from bench.live.waiting import wait_until
from bench.runs import case_file
from bench.search.cases import case_of

ROOT = Path(__file__).parents[2]
RELIABLE_CASE = ROOT / "bench" / "corpus" / "cases" / "forget_vote.json"
"""A single node that loses its vote when it is killed."""
FORGETFUL = Path(__file__).parent / "toys" / "forgetful.toml"
FEW_FAULTS = 10
"""Random cases have about twenty faults."""


def bench(runs: Path, toxiproxy: Path, *arguments: str | Path) -> subprocess.Popen[str]:
    """Start the CLI in its own process group, as a shell does."""
    return subprocess.Popen(
        [sys.executable, "-m", "bench", *map(str, arguments)],
        cwd=ROOT,
        env={**os.environ, "BENCH_RUNS": str(runs), "TOXIPROXY_SERVER": str(toxiproxy)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


@pytest.mark.parametrize(
    ("send", "number", "status", "suffix"),
    [
        pytest.param(os.killpg, signal.SIGINT, 130, "", marks=pytest.mark.long),
        (os.kill, signal.SIGTERM, 143, " by SIGTERM"),
    ],
)
def test_signal_stops_all_clusters_and_reports_finished_tries(
    send: Callable[[int, int], None], number: int, status: int, suffix: str, toxiproxy: Path, tmp_path: Path
) -> None:
    """A terminal signals the whole process group, and `kill` a single process."""
    replay = bench(
        tmp_path, toxiproxy, "replay", RELIABLE_CASE, "--world", "live", "--jobs", "2", "--tries", "99", "--json"
    )
    assert replay.stdout is not None
    lines = iter(replay.stdout.readline, "")
    assert any(line.startswith("INVALID") for line in lines), "the first try ends"
    wait_until(lambda: len(list(tmp_path.glob("forget_vote/*/nodes/n1/trace.jsonl"))) > 2, "others are under way")
    started = psutil.Process(replay.pid).children(recursive=True)
    send(replay.pid, number)
    output = "".join(lines)
    assert replay.wait(30) == status, output
    assert re.search(r"(\d+) of \1 INVALID", output), output
    assert '"tries": {' in output
    assert output.endswith(f"bench: interrupted{suffix}\n")
    assert not psutil.wait_procs(started, timeout=30)[1], "nothing is left running"


@pytest.mark.long
def test_each_try_reports_why_its_cluster_did_not_start(tmp_path: Path) -> None:
    broken_toxiproxy = tmp_path / "toxiproxy-server"
    broken_toxiproxy.write_text('#!/bin/sh\n[ "$1" = -version ] && echo toxiproxy-server version 9\n')
    broken_toxiproxy.chmod(0o755)
    replay = bench(
        tmp_path, broken_toxiproxy, "replay", RELIABLE_CASE, "--world", "live", "--tries", "2", "--rounds", "1"
    )
    output, _ = replay.communicate(timeout=60)
    assert replay.returncode == 2, output
    assert len(re.findall("UNKNOWN +[0-9].* did not start on", output)) == 2, output


@pytest.mark.parametrize(("options", "cases"), [((), 1), pytest.param(("--keep-going",), 2, marks=pytest.mark.long)])
def test_live_search_stops_at_a_violation_unless_it_keeps_going(
    options: tuple[str, ...], cases: int, toxiproxy: Path, tmp_path: Path, interceptor: None
) -> None:
    description = tmp_path / "panics.toml"
    description.write_text(FORGETFUL.read_text().replace("{python} ", f"sh panic.sh {{python}} {FORGETFUL.parent}/"))
    (tmp_path / "panic.sh").write_text('echo "panic: at every start"; exec "$@"')
    search = "explore --world live --nodes 2 --seeds 1-2 --length 1 --clients 1 --jobs 1 --no-shrink --json"
    explore = bench(tmp_path, toxiproxy, *search.split(), "--system", description, *options)
    output, _ = explore.communicate(timeout=100)
    assert (explore.returncode, len(json.loads(output.splitlines()[-1])["failed"])) == (1, cases), output


@pytest.mark.long
def test_live_search_gives_up_if_no_cluster_starts(toxiproxy: Path, tmp_path: Path, interceptor: None) -> None:
    description = tmp_path / "exits.toml"
    description.write_text(FORGETFUL.read_text().replace("{python}", "false"))
    explore = bench(tmp_path, toxiproxy, "explore", "--world", "live", "--nodes", "2", "--system", description)
    output, _ = explore.communicate(timeout=100)
    assert (explore.returncode, output.count("did not start"), "giving up" in output) == (2, 10, True), output


def fewest_faults(runs: Path) -> float:
    return min((len(case_file.load(file).schedule.faults) for file in runs.glob("*/*/smallest.json")), default=math.inf)


def test_ctrl_c_ends_shrinking_with_the_smallest_case_so_far(toxiproxy: Path, tmp_path: Path) -> None:
    case, file = case_of(25, 3, "no_prev_check"), tmp_path / "large.json"
    file.write_bytes(case.to_json())
    shrink = bench(tmp_path, toxiproxy, "shrink", file, "--jobs", "1")
    wait_until(lambda: fewest_faults(tmp_path) < len(case.schedule.faults), "a smaller case is saved", 60)
    os.killpg(shrink.pid, signal.SIGINT)
    output, _ = shrink.communicate(timeout=60)
    assert (shrink.returncode, "may reduce it further" in output) == (130, True), output


@pytest.mark.long
@pytest.mark.timeout(900)
def test_lost_writes_in_toy_database_are_found_shrunk_and_replayed(
    toxiproxy: Path, tmp_path: Path, interceptor: None
) -> None:
    """Interrupt `explore` once the case is small, then run the replay command that it prints."""
    explore = bench(tmp_path, toxiproxy, "explore", "--world", "live", "--system", FORGETFUL, "--for", "3m")
    wait_until(lambda: fewest_faults(tmp_path) < FEW_FAULTS, "few", 600)
    os.killpg(explore.pid, signal.SIGINT)
    output, _ = explore.communicate(timeout=90)
    assert explore.returncode == 130, output
    assert "(black-box)" in output
    (line,) = re.findall("python -m bench (replay .*)", output)
    replay = bench(tmp_path, toxiproxy, *line.split(), "--tries", "3")
    output, _ = replay.communicate(timeout=200)
    assert replay.returncode == 1, output
