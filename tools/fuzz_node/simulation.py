"""Runs cases in the simulator with the invariants. The same case always gives the same run."""

import gc
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import msgspec

from bench.checkers.traces.transitions import traces_follow_raft
from bench.core.case import Case
from bench.core.verdict import CheckResult, by_precedence, signature
from bench.runs.checking import CRASHED
from bench.runs.result import Run
from bench.runs.runner import open_run
from bench.runs.specs import RunSpec, Test, prepare_case
from bench.search.pool import processes
from faults.processes.lifeline import die_with_parent
from tools.fuzz_node.invariants import Invariants

CASES_PER_WORKER = 3
"""The cases in flight. Results are taken in order, so a worker needs some in reserve while another is slow."""
GC_THRESHOLD = 100_000
"""Allocations between garbage collections; Python's default is 700."""


@dataclass(frozen=True)
class Simulation:
    """A case and the result of simulating it."""

    case: Case
    result: CheckResult
    """The result that explains the verdict."""
    digest: str = ""
    """A digest of all events."""
    virtual_s: float = 0.0
    cpu_s: float = field(default=0.0, compare=False)

    @property
    def violation(self) -> CheckResult | None:
        return self.result if self.result.verdict.is_violation else None

    @property
    def symptom(self) -> str | None:
        """The violation's failure signature without the faults, which shrinking removes. None without a violation."""
        return signature(self.violation).symptom if self.violation else None


SimulateAll = Callable[[Iterable[Case]], Iterator[Simulation]]
"""Simulates cases, and yields their results in order. It may run ahead of the consumer."""


def simulate(case: Case) -> Simulation:
    """Simulate the case in memory.

    Raises LookupError for an unknown seeded bug, and RuntimeError for a bug of the bench.
    """
    began_s = time.process_time()
    spec, test = _prepare(case)
    # The invariants include the rules for traces, so a second pass would only cost time.
    checks = tuple(check for check in spec.checks if check is not traces_follow_raft)
    with open_run(replace(spec, checks=checks), runs=None) as session:
        session.execute(test)
    for result in session.results:
        if result.rule == CRASHED:  # No stored run would keep the traceback.
            raise RuntimeError("\n".join((f"cannot simulate seed {case.seed}:", *result.details, result.reason)))
    cluster = session.simulated_cluster
    return Simulation(
        case,
        by_precedence(session.results)[0],
        digest=cluster.backend.simulator.run_digest.hexdigest(),
        virtual_s=cluster.now_s,
        cpu_s=time.process_time() - began_s,
    )


def record(case: Case, runs: Path) -> Run:
    """Simulate the case, and store its run under `runs`. Raises OSError."""
    spec, test = _prepare(case)
    with open_run(spec, runs) as session:
        session.execute(test)
    return session.run


def _prepare(case: Case) -> tuple[RunSpec, Test]:
    spec, test = prepare_case(case, backend="simulated", name="fuzz_node")
    manifest = msgspec.structs.replace(spec.manifest, has_invariants=True)
    return replace(spec, manifest=manifest, observer=Invariants()), test


@contextmanager
def workers(jobs: int) -> Iterator[SimulateAll]:
    """Yield a function that simulates `jobs` cases at a time. Leaving the block ends its processes."""
    if jobs == 1:
        yield partial(map, simulate)
        return
    with processes(jobs, _start_worker, lambda _: jobs * CASES_PER_WORKER) as pool:
        yield partial(pool.map, simulate, in_order=True)


def collect_garbage_rarely() -> None:
    """Tune this process for simulations. Freezing saves 5% of their time, and the threshold another 8%."""
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)


def _start_worker() -> None:
    die_with_parent()
    collect_garbage_rarely()
