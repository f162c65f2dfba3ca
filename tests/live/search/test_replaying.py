"""Replaying and shrinking known failures, including interruption by signals."""

from __future__ import annotations

import json
import os
import re
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest

from bench import SKIP
from bench.backends.live.waiting import wait_until
from bench.core.case import Case, LoadSize, PlannedRound, Rounds, Settings
from bench.core.timeline import RecoveryFinished, RecoveryOutcome
from bench.replays import case_file
from bench.runs import store
from tests import forked
from tests.docs import ROOT
from tests.forked import run_pytest
from tests.live.clusters import TOYS
from tests.register import DIGESTS, describe
from tests.round_cases import write_rounds
from tests.unit.bench.cases import rounds_of

RELIABLE_CASE = ROOT / "bench" / "scenarios" / "known_bugs" / "cases" / "forget_vote.json"
"""A single node that loses its vote when it is killed."""
FORGETFUL = TOYS / "forgetful.toml"
MAIN = """
import os, runpy
from bench.search import shrinker
shrinker.RATE_ATTEMPTS = 1
shrinker.THIN_FAILURES = 0
os.dup2(1, 2)
runpy.run_module("bench", run_name="__main__")
"""
"""The CLI, with all its output on stdout. It replays a failure only once, because those here recur every time."""


Start = Callable[..., forked.Process]


@pytest.fixture
def bench(tmp_path: Path, toxiproxy: Path) -> Iterator[Start]:
    """A function that starts the CLI in its own process group, as a shell does. The test's end kills it."""
    with ExitStack() as running:

        def start(*arguments: str | Path, server: Path = toxiproxy) -> forked.Process:
            environment = {**os.environ, "BENCH_RUNS": str(tmp_path), "TOXIPROXY_SERVER": str(server)}
            return running.enter_context(forked.started("-c", MAIN, *arguments, cwd=ROOT, env=environment))

        yield start


def final_output(process: forked.Process) -> str:
    process.wait()
    return process.stdout()


@pytest.mark.parametrize(
    ("send", "number", "status", "suffix"),
    [
        pytest.param(os.killpg, signal.SIGINT, 130, "", marks=pytest.mark.long),
        (os.kill, signal.SIGTERM, 143, " by SIGTERM"),
    ],
)
def test_signal_stops_all_clusters_and_reports_finished_attempts(
    send: Callable[[int, int], None], number: int, status: int, suffix: str, bench: Start, tmp_path: Path
) -> None:
    """A terminal signals the whole process group, and `kill` a single process."""
    replay = bench("replay", RELIABLE_CASE, "--backend", "live", "--jobs", "2", "--attempts", "99", "--json")
    wait_until(lambda: re.search("(?m)^INVALID", replay.stdout()), "the first attempt ends", 60, describe=replay.stdout)
    wait_until(lambda: len(list(tmp_path.glob("forget_vote/*/nodes/n1/trace.jsonl"))) > 2, "others are under way")
    started = psutil.Process(replay.pid).children(recursive=True)
    send(replay.pid, number)
    output = final_output(replay)
    assert replay.returncode == status, output
    assert re.search(r"(\d+) of \1 INVALID", output), output
    assert '"attempts": {' in output
    assert output.endswith(f"bench: interrupted{suffix}\n")
    assert not psutil.wait_procs(started, timeout=30)[1], "nothing is left running"


@pytest.mark.long
def test_each_attempt_reports_why_its_cluster_did_not_start(bench: Start, tmp_path: Path) -> None:
    broken_toxiproxy = tmp_path / "toxiproxy-server"
    broken_toxiproxy.write_text('#!/bin/sh\n[ "$1" = -version ] && echo toxiproxy-server version 9\n')
    broken_toxiproxy.chmod(0o755)
    replay = bench(
        "replay", RELIABLE_CASE, "--backend", "live", "--attempts", "2", "--repeat", "1", server=broken_toxiproxy
    )
    output = final_output(replay)
    assert replay.returncode == SKIP, output
    assert len(re.findall("ERROR +[0-9].* did not start on", output)) == 2, output


@pytest.mark.usefixtures("interceptor")
@pytest.mark.parametrize(
    ("mode", "options", "status", "cases"),
    [
        ("diverges", (), 1, 1),
        ("panics", (), 3, 2),
        ("diverges", ("--keep-going",), 1, 2),
    ],
)
@pytest.mark.long
@pytest.mark.timeout(300)  # A node that keeps panicking fails the recovery phase of both cases.
def test_live_search_stops_only_at_invalid_unless_it_keeps_going(
    mode: str, options: tuple[str, ...], status: int, cases: int, bench: Start, tmp_path: Path
) -> None:
    rounds = f"{write_rounds(tmp_path)},once"
    search = f"explore --nodes 3 --seeds 1-2 --rounds {rounds} --faults pause --jobs 1 --no-shrink --json"
    explore = bench(*search.split(), "--system", describe(tmp_path, mode, DIGESTS), *options)
    output = final_output(explore)
    assert explore.returncode == status, output
    assert len(json.loads(output.splitlines()[-1])["failed"]) == cases


@pytest.mark.long
def test_live_search_gives_up_if_no_cluster_starts(bench: Start, tmp_path: Path, interceptor: None) -> None:
    config = tmp_path / "exits.toml"
    config.write_text(FORGETFUL.read_text().replace("{python}", "false"))
    explore = bench("explore", "--nodes", "2", "--system", config)
    output = final_output(explore)
    assert explore.returncode == 2, output
    assert "did not start" in output
    assert "giving up: the first 10 cases" in output


@pytest.mark.timeout(600)  # Shrinking and its replays may each use their whole time limit.
def test_lost_writes_in_toy_database_are_found_shrunk_replayed_and_kept_as_a_test(
    bench: Start, tmp_path: Path, interceptor: None
) -> None:
    search = "explore --nodes 2 --seeds 9-99 --rounds full_restart --jobs 1"
    explore = bench(*search.split(), "--system", describe(tmp_path, "hoards", ""))
    output = final_output(explore)
    assert explore.returncode == 1, output
    assert "shrunk to " in output
    assert re.search("(lost write|replicas differ|stale read): ", output)
    found = output
    *_, line = re.findall("bench (replay .*smallest.json.*)", found)
    replay = bench(*line.split())
    output = final_output(replay)
    assert replay.returncode == 1, output
    assert re.search("(?m)^(reproduced|failed): ", output)

    (command,) = re.findall("as a test: python -m bench (.*) >", found)
    source, _, _ = final_output(bench(*command.split())).partition("bench: warning: ")
    (tmp_path / "test_finding.py").write_text(source)
    assert "1 failed" in run_pytest(tmp_path, "-x", "test_finding.py").stdout, source


WEDGE = """
from bench.api import fault_round

@fault_round(needs=[])
def wedge(cluster, context):
    'Make all nodes refuse requests.'
    for node in cluster.nodes:
        cluster.backend.processes[node].plan.data.with_name("refuses").touch()
    cluster.wait(0.2)
"""


@pytest.mark.long
@pytest.mark.usefixtures("interceptor")
@pytest.mark.timeout(300)
def test_no_run_of_shrinking_waits_out_an_outage(bench: Start, tmp_path: Path) -> None:
    settings = Settings(timeout_scale=0.15, client_timeout_s=3).with_profile("tight")
    case = Case(
        settings=settings, workload="plain", body=Rounds(nodes=2, load=LoadSize(2, 0), rounds=(PlannedRound("wedge"),))
    )
    (file := tmp_path / "outage.json").write_bytes(case.to_json())
    (rounds := tmp_path / "rounds.py").write_text(WEDGE)
    shrink = bench("shrink", file, "--system", describe(tmp_path), "--rounds", rounds, "--jobs", "1")
    output = final_output(shrink)
    outcomes = [it.outcome for run in store.runs_in(tmp_path).runs for it in run.evidence().records(RecoveryFinished)]
    assert set(outcomes) <= {None, RecoveryOutcome.CUT_SHORT, RecoveryOutcome.GAVE_UP_WITHOUT_RESTART}, output
    (smallest,) = map(case_file.read, tmp_path.rglob("smallest.json"))
    assert smallest.settings == settings
    assert rounds_of(smallest).repeat == 1
    assert "again in 1 of 1" in output
