"""A workload that is not about keys, added to a copy of the bench as docs/CONTRIBUTING.md describes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench.core.case import Case, PlannedRound, Rounds
from bench.runs import store
from tests.docs import ROOT
from tests.live.client_only import describe

WORKLOAD = """
from bench.checkers.linearizability.calls import as_calls, check_calls
from bench.checkers.linearizability.models import counter
from bench.core.checker import Checker, Final, Reads, Scope
from bench.core.operations import Access, Invoke
from bench.core.workload import Workload, each_served

READ = Invoke("read", access=Access.LINEARIZABLE_READ)

def generator(client, rng):
    while True:
        yield Invoke("add", (rng.randrange(1, 10),))
        yield READ

def tally_is_linearizable(evidence):
    return check_calls("tally_is_linearizable", list(as_calls(evidence.history)), counter)

TALLY = Workload(
    name="tally",
    generator=generator,
    unread=each_served(lambda history: [READ]),
    checkers=(Checker(tally_is_linearizable, Reads.VALUES, Scope.RUN, Final.ALL),),
    needs=("add", "read"),
)
"""
CLIENT = """
import collections
amounts = collections.defaultdict(list)
def connect(host, port, timeout_s): return amounts[%s]
def add(db, amount): db.append(amount)
def read(db): return sum(db)
"""


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with a copy of the bench, in which one package is added and one file is changed."""
    folder = tmp_path_factory.mktemp("copy")
    workloads = shutil.copytree(ROOT / "bench", folder / "bench") / "workloads"
    (folder / "findings").symlink_to(ROOT / "findings")
    (workloads / "tally").mkdir()
    (workloads / "tally/__init__.py").write_text(WORKLOAD)
    listing = (workloads / "__init__.py").read_text().replace("(*KEY_VALUE,", "(*KEY_VALUE, TALLY,")
    listing = listing.replace("import KEY_VALUE", "import KEY_VALUE\nfrom bench.workloads.tally import TALLY")
    (workloads / "__init__.py").write_text(listing)
    return folder


def bench(folder: Path, *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "bench", *map(str, arguments)]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "BENCH_RUNS": str(folder / "runs")}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize(
    ("shared_by", "verdict"), [pytest.param("'all nodes'", "VALID", marks=pytest.mark.long), ("port", "INVALID")]
)
def test_a_case_is_checked_by_its_workload(copy: Path, tmp_path: Path, shared_by: str, verdict: str) -> None:
    case = Case(workload="tally", body=Rounds(nodes=2, left_out=("delay",), rounds=(PlannedRound("full_restart"),)))
    (tmp_path / "case.json").write_bytes(case.to_json())
    system = describe(tmp_path, CLIENT % shared_by)
    done = bench(copy, "replay", tmp_path / "case.json", "--backend", "live", "--system", system)
    run = store.find(copy / "runs", "last")
    results = run.results()
    assert results is not None, done.stderr
    assert {result.check: result.verdict for result in results.all}["tally_is_linearizable"] == verdict
    # This process lacks the workload, and still reads its history.
    assert {operation.request.function for operation in run.evidence().history} == {"add", "read"}
    assert "add " in (run.folder / "report.html").read_text()


@pytest.mark.long
@pytest.mark.usefixtures("toxiproxy")
def test_explore_chooses_the_workload_that_the_client_serves(copy: Path, tmp_path: Path) -> None:
    system = describe(tmp_path, CLIENT % "port")
    done = bench(copy, "explore", "--system", system, "--seeds", 1, "--no-shrink", "--json")
    assert done.returncode == 1, done.stdout + done.stderr
    assert "tally_is_linearizable" in done.stdout
