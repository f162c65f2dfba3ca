"""Helpers that make `explore` and `shrink` cheap, by running their cases on simulated clusters in this process."""

import shlex
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import pytest
from click.testing import CliRunner, Result

from bench.cluster.round_engine.sweep import END
from bench.commands.main import cli
from bench.core.case import Case
from bench.core.verdict import CheckResult
from bench.runs import store
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.rounds import ROUNDS, SWEEPS
from bench.search.case_runner import CaseRunner
from bench.search.pool import WorkerPool
from bench.search.selection import RoundSpec

T = TypeVar("T")

SHORT_ROUND_FILE = shlex.quote(str(Path(__file__).parents[1] / "testdata" / "short_round.py"))
"""Outside any package, because a search reads the whole package of its rounds for a digest."""
SHORT_SEARCH = f"explore --nodes 3 --faults pause --rounds {SHORT_ROUND_FILE}::short"
"""A search whose cases have one round, and pass."""
FAILING_SEARCH = f"{SHORT_SEARCH} --seeded-bug commit_old_term"
"""The same search, in which every case is INVALID."""
INSTALLATION = (
    END,
    "create snapshot.tmp #1",
    "sync snapshot.tmp #1",
    "rename snapshot.tmp snapshot #1",
    "sync state.db #1",
    "sync state.db #2",
    "sync state.db #3",
)
"""The steps that a sweep has listed."""


def specs_of(*prefixes: str) -> tuple[RoundSpec, ...]:
    return tuple(
        RoundSpec(name, round_.weight, round_.place, round_.minimum, round_.needs, name in SWEEPS)
        for name, round_ in ROUNDS.items()
        if name.startswith(prefixes) and round_.weight and round_.place == "any"
    )


class _InProcess(Executor):
    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = Future[T]()
        try:
            future.set_result(fn(*args, **kwargs))
        except KeyboardInterrupt as interrupt:
            future.set_exception(interrupt)
        return future


def this_process() -> WorkerPool:
    return WorkerPool(_InProcess(), lambda _: 1)


def bench(runs: Path, command: str) -> Result:
    return CliRunner().invoke(cli, command, env={"BENCH_RUNS": str(runs)})


def simulate_clusters(monkeypatch: pytest.MonkeyPatch, result_of: Callable[[int], CheckResult] | None = None) -> None:
    """Replace real processes. `result_of` gets the seed of each case, and replaces the findings of its run."""

    def run_simulated(case: Case, **options: Any) -> Run:
        run = run_case(case, **options | {"backend": "simulated"})
        return replace(run, results=(result_of(case.seed),)) if result_of else run

    monkeypatch.setattr("bench.search.case_runner.run_case", run_simulated)
    monkeypatch.setattr(CaseRunner, "workers", lambda _: nullcontext(this_process()))
    monkeypatch.setattr("bench.commands.common.cases.fetch_programs", lambda _: None)
    monkeypatch.setattr("bench.search.shrinker.RATE_ATTEMPTS", 1)
    monkeypatch.setattr("bench.search.shrinker.THIN_FAILURES", 0)
    monkeypatch.setattr("bench.search.shrink.ROUNDS_PER_ATTEMPT", 1)
    monkeypatch.setattr("bench.search.shrink.candidate_steps", lambda *_: [])


def store_results(monkeypatch: pytest.MonkeyPatch, results: Sequence[CheckResult]) -> None:
    """Like `simulate_clusters`, but give each run these `results`, in its folder too, from which its report is made."""

    def run_simulated(case: Case, **options: Any) -> Run:
        run = run_case(case, **options | {"backend": "simulated"})
        store.with_results(run.stored, store.CheckResults(offline=tuple(results)))
        return replace(run, results=tuple(results))

    simulate_clusters(monkeypatch)
    monkeypatch.setattr("bench.search.case_runner.run_case", run_simulated)
