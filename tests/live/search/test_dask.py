"""Searches on a real Dask cluster."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

import psutil
import pytest

from bench.backends.live.ports import Ports
from bench.backends.live.waiting import wait_until
from bench.core.verdict import Verdict
from bench.runs import store
from bench.runs.manifest import ROOT, SOURCES
from bench.runs.round_files import known_rounds
from bench.search.case_runner import CaseRunner
from bench.search.cases import SearchSpace
from bench.search.dask_cluster import DASK_SETTINGS, dask_workers
from bench.search.explore import Search
from bench.search.summary import SearchSummary
from bench.systems.spec import SystemSpec
from faults.host import host
from faults.processes.proc import DEAD
from tests import forked
from tests.live.clusters import TOYS, find_by_env
from tests.live.shell import BASE
from tests.marks import require_tool
from tests.round_cases import write_rounds
from tests.unit.bench.cases import rounds_of
from tests.unit.bench.searches import FAILING_SEARCH

require_tool("distributed")

PANICS_ONCE = '''
import os
from pathlib import Path

from bench.api import fault_round
from bench.core.timeline import Logged

@fault_round(needs=["kill"], place="last")
def panics_once(cluster, context):
    """At the first attempt, name the worker, crash a node, and never end."""
    node = context.divide().followers[0]
    worker = Path(os.environ["TMPDIR"], "worker")
    cluster.kill(node)
    if not worker.exists():
        worker.write_text(str(os.getppid()))
        cluster.timeline.record(Logged(cluster.now_s, node, "panic: once", panic="panic: once"))
        with context.load.paused():
            cluster.wait_until(lambda: False, "the worker is killed", 120)
    cluster.wait_for_writes()
    context.observe("a follower is down")
'''
NO_DASHBOARD = "--no-dashboard --dashboard-address 127.0.0.1:0"
WORKER = f"distributed.cli.dask_worker --host 127.0.0.1 --nthreads 1 --no-nanny {NO_DASHBOARD}"

Start = Callable[[str, Path], subprocess.Popen[str]]


@pytest.fixture
def python(tmp_path: Path) -> Iterator[Start]:
    """A function that runs a module with the sources in a folder, until the test ends."""
    with ExitStack() as stack:

        def start(command: str, sources: Path) -> subprocess.Popen[str]:
            argv, env = (
                [sys.executable, "-m", *command.split()],
                {**os.environ, "BENCH_RUNS": "runs", "PYTHONPATH": str(sources), "TMPDIR": str(tmp_path)},
            )
            process = stack.enter_context(subprocess.Popen(argv, cwd=tmp_path, env=env, text=True))
            stack.callback(process.kill)
            return process

        yield start


def forked_dask(command: str, folder: Path) -> AbstractContextManager[forked.Process]:
    """Run a module of Dask with the checkout's sources, and with as little monitoring as a local cluster has."""
    settings = {f"DASK_{name.replace('.', '__').upper()}": str(value) for name, value in DASK_SETTINGS.items()}
    environment = {**os.environ, **settings, "TMPDIR": str(folder)}
    return forked.started("-m", *command.split(), cwd=folder, env=environment)


@pytest.fixture
def scheduler(ports: Ports, tmp_path: Path) -> Iterator[str]:
    """The address of a scheduler without workers."""
    address = f"tcp://{ports.first_free(BASE)}"
    with forked_dask(f"distributed.cli.dask_scheduler --host {address} {NO_DASHBOARD}", tmp_path):
        yield address


def test_violation_of_a_lost_worker_counts_although_the_other_worker_passes_its_seed(
    scheduler: str, toxiproxy: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", str(toxiproxy))
    own = tmp_path / "rounds.py"
    own.write_text(PANICS_ONCE)
    space = SearchSpace().with_rounds([known_rounds(own)["panics_once"]], 3)
    runner = CaseRunner(tmp_path / "runs", round_file=own)
    search = Search(space, runner, ((0, 0),))

    with (
        forked_dask(f"{WORKER} {scheduler}", tmp_path) as first,
        forked_dask(f"{WORKER} {scheduler}", tmp_path) as second,
        dask_workers(scheduler, None, print) as workers,
    ):
        wait_until(lambda: workers.capacity(0) == 2, "both workers", 60)
        batches = search.run(workers)
        while not search.found:
            next(batches)
        (busy,) = (process for process in (first, second) if process.pid == int((tmp_path / "worker").read_text()))
        descendants = psutil.Process(busy.pid).children(recursive=True)
        busy.kill()
        (retry,) = (result for batch in batches for result in batch)

    assert retry.result.verdict is Verdict.VALID
    assert search.result.verdict is Verdict.CRASH
    case = search.smallest_case("crash (panic: once)")
    assert [planned.name for planned in rounds_of(case).rounds] == ["panics_once"]
    wait_until(lambda: all(host.state(child.pid) in DEAD for child in descendants), "the end of the lost cluster")


@pytest.mark.long
def test_search_survives_a_lost_worker_and_skips_one_with_other_sources(
    python: Start, scheduler: str, tmp_path: Path
) -> None:
    other = tmp_path / "other"
    for package in (*SOURCES, "raft_bench"):
        shutil.copytree(ROOT / package, other / package)
    (other / "node" / "added.py").touch()
    worker = f"{WORKER} {scheduler}"
    first = python(worker, ROOT)
    python(worker, other)
    reports: list[str] = []
    own = write_rounds(tmp_path)
    space = SearchSpace().with_rounds([known_rounds(own)["once"]], 3)
    search = Search(space, CaseRunner(tmp_path / "runs", round_file=own), ((0, 0),))
    with dask_workers(scheduler, search.runner.jobs, reports.append) as workers:
        wait_until(lambda: workers.capacity(0) and "install the same version" in str(reports), "both workers", 60)
        results = search.run(workers)
        first.send_signal(signal.SIGSTOP)
        assert not next(results)
        first.kill()
        python(worker, ROOT)
        list(results)
    assert search.result.done == ((0, 0),)


@pytest.mark.long
def test_config_reaches_a_worker_by_content_and_the_failing_run_comes_back(
    toxiproxy: Path, tmp_path: Path, interceptor: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", str(toxiproxy))
    toys = shutil.copytree(TOYS, tmp_path / "toys")
    config = toys / "panics.toml"
    config.write_text((toys / "register.toml").read_text().replace("{python}", "sh panic.sh {python}"))
    (toys / "panic.sh").write_text('echo "panic: at every start"; exec "$@"')
    own = write_rounds(tmp_path)
    space = SearchSpace(system=SystemSpec.parse(str(config))).with_rounds([known_rounds(own)["once"]], 3)
    search = Search(space, CaseRunner(tmp_path / "runs", jobs=1, round_file=own), ((1, 1),), keep_going=True)
    hidden = toys.rename(tmp_path / "hidden")
    with dask_workers("local", search.runner.jobs, lambda _: None) as workers:
        list(search.run(workers))
    hidden.rename(toys)  # The summary reads the system config.
    (run,) = store.runs_in(tmp_path / "runs").runs
    worst = search.result.failures[search.result.signatures[0]]
    assert "panic: at every start" in worst.result.reason
    assert run.manifest.verdict == "CRASH"
    assert run.manifest.plan.system == str(config)
    assert bool(run.evidence().timeline)
    assert {row.round for row in SearchSummary(search).rounds} == {"once"}
    assert search.activities.count_begun(["once"]), "the case's events have reached the search"
    assert run.manifest.file == str(own), "the replay command names this file"


@pytest.mark.long
def test_local_cluster_listens_on_loopback_and_dies_with_the_bench(python: Start, tmp_path: Path) -> None:
    bench = psutil.Process(python(f"bench {FAILING_SEARCH} --seeds 1000 --dask local --jobs 1", ROOT).pid)
    wait_until(lambda: list(tmp_path.glob("runs/searches/*/*.case.json")), "the first violation", 60)
    children = bench.children(recursive=True)
    sockets = [socket for process in (bench, *children) for socket in process.net_connections()]
    assert {socket.laddr[0] for socket in sockets if socket.laddr and socket.status == "LISTEN"} == {"127.0.0.1"}
    bench.kill()
    wait_until(lambda: not find_by_env("TMPDIR", str(tmp_path)), "the end of the workers")
