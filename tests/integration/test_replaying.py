"""Known failures on real processes: how surely they come again, and what is left when somebody has enough."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec
import psutil
import pytest

from bench import cases
from bench.findings import State, kept_in, recheck
from bench.live.waiting import wait_until
from bench.schedule import Clients
from bench.search.explore import case_of
from bench.search.replay import live_tries, rehearsed
from bench.verdict import Fingerprint, Sight

ROOT = Path(__file__).parents[2]
SURE = ROOT / "bench" / "museum" / "cases" / "forget_vote.json"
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


def test_a_sure_failure_comes_again_on_real_processes_and_its_run_is_kept(toxiproxy: Path, tmp_path: Path) -> None:
    to_play = rehearsed(cases.load(SURE), Sight.TRACES, rounds=1)
    (run,) = live_tries(to_play, server=toxiproxy, runs=tmp_path, name="mine", tries=1)
    assert run.fingerprint == to_play.broke == Fingerprint("traces_follow_raft", "votes_last")
    assert cases.load(run.case_file) == to_play.case


@pytest.mark.parametrize(
    ("send", "number", "status", "said"),
    [(os.killpg, signal.SIGINT, 130, ""), (os.kill, signal.SIGTERM, 143, " by SIGTERM")],
)
def test_a_signal_ends_every_cluster_and_tells_what_came_of_the_tries_before(
    send: Callable[[int, int], None], number: int, status: int, said: str, toxiproxy: Path, tmp_path: Path
) -> None:
    """A terminal sends it to the whole process group, and `kill` to one process."""
    replay = bench(tmp_path, toxiproxy, "replay", SURE, "--world", "live", "--jobs", "2", "--rounds", "1")
    assert replay.stdout is not None
    lines = iter(replay.stdout.readline, "")
    assert any(line.startswith("INVALID") for line in lines), "the first try ends"
    wait_until(lambda: len(list(tmp_path.glob("forget_vote/*/nodes/n1/trace.jsonl"))) > 2, "others are under way")
    started = psutil.Process(replay.pid).children(recursive=True)
    send(replay.pid, number)
    told = "".join(lines)
    assert replay.wait(30) == status, told
    assert re.search(r"(\d+) of \1 tries .* broke a promise", told), told
    assert told.endswith(f"bench: interrupted{said}\n")
    assert not psutil.wait_procs(started, timeout=30)[1], "nothing is left running"


def test_where_no_cluster_can_be_started_each_try_says_why(tmp_path: Path) -> None:
    ends_at_once = tmp_path / "toxiproxy-server"
    ends_at_once.write_text('#!/bin/sh\n[ "$1" = -version ] && echo toxiproxy-server version 9\n')
    ends_at_once.chmod(0o755)
    replay = bench(tmp_path, ends_at_once, "replay", SURE, "--world", "live", "--tries", "2", "--rounds", "1")
    told, _ = replay.communicate(timeout=60)
    assert replay.returncode == 2, told
    assert len(re.findall("once not judged: .* did not start on", told)) == 2, told


@pytest.mark.timeout(300)
def test_who_has_enough_of_shrinking_gets_the_smallest_so_far_and_how_sure_it_is(
    toxiproxy: Path, tmp_path: Path
) -> None:
    sure, large, small = cases.load(SURE), tmp_path / "large.json", tmp_path / "small.json"
    clients = [Clients(at_s=0.0, for_s=1.0, number=number) for number in (1, 2, 3)]
    schedule = msgspec.structs.replace(sure.schedule, faults=(*clients, *sure.schedule.faults))
    large.write_bytes(msgspec.structs.replace(sure, schedule=schedule).to_json())
    shrink = bench(tmp_path / "runs", toxiproxy, "shrink", large, "--world", "live", "--to", small)
    wait_until(lambda: kept_in(tmp_path / "runs").kept, "it has failed again", 200)
    os.killpg(shrink.pid, signal.SIGINT)
    told, _ = shrink.communicate(timeout=90)
    assert shrink.returncode == 0, told
    # On a quiet machine it may have come to its end meanwhile.
    assert re.search(r"\nit fails in [1-4] of \d+ tries", told), told
    assert "did not know that it had voted for n1" in told
    assert 1 <= len(cases.load(small).schedule.faults) <= 4


def test_who_kills_a_search_loses_nothing_that_it_had_found(toxiproxy: Path, tmp_path: Path) -> None:
    case = tmp_path / "large.json"
    case.write_bytes(case_of(0, 5, "commit_old_term").to_json())
    shrink = bench(tmp_path / "runs", toxiproxy, "shrink", case)
    wait_until(lambda: list((tmp_path / "runs" / "findings").glob("*.seen.json")), "something is kept")
    os.killpg(shrink.pid, signal.SIGKILL)
    shrink.communicate()
    listed = kept_in(tmp_path / "runs")
    assert listed.unreadable == ()
    (kept,) = listed.kept
    assert kept.case.schedule.faults, "in the end no fault is left, so this was kept on the way"
    assert recheck(kept).state is State.STILL_FAILS


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_tiny_database_that_loses_acknowledged_writes_is_convicted_made_small_and_convicted_again(
    toxiproxy: Path, tmp_path: Path, a_door: None
) -> None:
    """By one command, which somebody ends when the case is small enough, and the line that it prints."""
    explore = bench(tmp_path, toxiproxy, "explore", "--world", "live", "--system", FORGETFUL, "--for", "3m")
    wait_until(lambda: [one for one in kept_in(tmp_path).kept if len(one.case.schedule.faults) < FEW], "few", 600)
    os.killpg(explore.pid, signal.SIGINT)
    told, _ = explore.communicate(timeout=90)
    assert explore.returncode == 1, told
    assert "seen from outside" in told
    (line,) = re.findall("python -m bench (replay .*)", told)
    replay = bench(tmp_path, toxiproxy, *line.split(), "--tries", "3")
    told, _ = replay.communicate(timeout=200)
    assert replay.returncode == 1, told
