"""Known failures on real processes: how surely they come again, and what is left when somebody has enough."""

from __future__ import annotations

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
from bench.search.explore import case_of

ROOT = Path(__file__).parents[2]
SURE = ROOT / "bench" / "corpus" / "cases" / "forget_vote.json"
"""One node that is killed once, and then does not know for whom it had voted."""
FORGETFUL = Path(__file__).parent / "toys" / "forgetful.toml"
FEW = 10
"""Random cases have some twenty faults."""


def bench(runs: Path, toxiproxy: Path, *arguments: str | Path) -> subprocess.Popen[str]:
    """In a process group of its own, as a shell starts it."""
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
    ("send", "number", "status", "said"),
    [
        pytest.param(os.killpg, signal.SIGINT, 130, "", marks=pytest.mark.long),
        (os.kill, signal.SIGTERM, 143, " by SIGTERM"),
    ],
)
def test_a_signal_ends_every_cluster_and_tells_what_came_of_the_tries_before(
    send: Callable[[int, int], None], number: int, status: int, said: str, toxiproxy: Path, tmp_path: Path
) -> None:
    """A terminal sends it to the whole process group, and `kill` to one process."""
    replay = bench(tmp_path, toxiproxy, "replay", SURE, "--world", "live", "--jobs", "2", "--tries", "99")
    assert replay.stdout is not None
    lines = iter(replay.stdout.readline, "")
    assert any(line.startswith("INVALID") for line in lines), "the first try ends"
    wait_until(lambda: len(list(tmp_path.glob("forget_vote/*/nodes/n1/trace.jsonl"))) > 2, "others are under way")
    started = psutil.Process(replay.pid).children(recursive=True)
    send(replay.pid, number)
    told = "".join(lines)
    assert replay.wait(30) == status, told
    assert re.search(r"(\d+) of \1 INVALID", told), told
    assert told.endswith(f"bench: interrupted{said}\n")
    assert not psutil.wait_procs(started, timeout=30)[1], "nothing is left running"


def test_where_no_cluster_can_be_started_each_try_says_why(tmp_path: Path) -> None:
    ends_at_once = tmp_path / "toxiproxy-server"
    ends_at_once.write_text('#!/bin/sh\n[ "$1" = -version ] && echo toxiproxy-server version 9\n')
    ends_at_once.chmod(0o755)
    replay = bench(tmp_path, ends_at_once, "replay", SURE, "--world", "live", "--tries", "2", "--rounds", "1")
    told, _ = replay.communicate(timeout=60)
    assert replay.returncode == 2, told
    assert len(re.findall("UNKNOWN +[0-9].* did not start on", told)) == 2, told


def fewest_faults(runs: Path) -> float:
    return min((len(case_file.load(file).schedule.faults) for file in runs.glob("*/*/smallest.json")), default=math.inf)


def test_ctrl_c_ends_shrinking_with_the_smallest_case_so_far(toxiproxy: Path, tmp_path: Path) -> None:
    case, file = case_of(25, 3, "no_prev_check"), tmp_path / "large.json"
    file.write_bytes(case.to_json())
    shrink = bench(tmp_path, toxiproxy, "shrink", file, "--jobs", "1")
    wait_until(lambda: fewest_faults(tmp_path) < len(case.schedule.faults), "a smaller case is saved", 60)
    os.killpg(shrink.pid, signal.SIGINT)
    output, _ = shrink.communicate(timeout=60)
    assert (shrink.returncode, "may reduce it further" in output) == (0, True), output


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_tiny_database_that_loses_acknowledged_writes_is_convicted_made_small_and_convicted_again(
    toxiproxy: Path, tmp_path: Path, interceptor: None
) -> None:
    """By one command, which somebody ends when the case is small enough, and the line that it prints."""
    explore = bench(tmp_path, toxiproxy, "explore", "--world", "live", "--system", FORGETFUL, "--for", "3m")
    wait_until(lambda: fewest_faults(tmp_path) < FEW, "few", 600)
    os.killpg(explore.pid, signal.SIGINT)
    told, _ = explore.communicate(timeout=90)
    assert explore.returncode == 1, told
    assert "seen from outside" in told
    (line,) = re.findall("python -m bench (replay .*)", told)
    replay = bench(tmp_path, toxiproxy, *line.split(), "--tries", "3")
    told, _ = replay.communicate(timeout=200)
    assert replay.returncode == 1, told
