"""Stored runs for tests that inspect a verdict, which the fixture `cluster` would turn into their own result."""

from collections.abc import Callable
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from bench.core.case import Case, NodeSettings, PlannedRound, Rounds, Settings
from bench.report.run_view import view_of
from bench.runs.manifest import RunKind
from bench.runs.result import Run
from bench.runs.runner import OnFailure, open_run, run_case
from bench.runs.specs import Requirements, spec_of
from bench.scenarios.rounds import ROUNDS, SWEEPS
from bench.systems.spec import SystemSpec
from bench.workloads import default_workload

ROUND_SETTINGS = Settings(
    client_timeout_s=2.0, node=NodeSettings(snapshot_threshold=100, trailing_logs=20, snapshot_interval_s=0.3)
)
"""Settings with early compactions and short client timeouts, as in a search."""
ROUND_ATTEMPTS = 3
"""A round can lose a race on a correct system, but rarely three times."""


def run_test(
    test: Callable[..., None],
    runs: Path,
    *,
    system: str = "konsul",
    limit_s: float | None = None,
    on_failure: OnFailure | None = None,
    diagnose: bool = True,
    **options: Any,
) -> Run:
    """Call `test` with a new cluster. `options` are those of `Requirements` and `spec_of`, and override its marker."""
    options = {
        "name": getattr(test, "__name__", "test").removeprefix("test_"),
        "nodes": 3,
        **marker_of(test),
        **options,
    }
    required = {field.name: options.pop(field.name) for field in fields(Requirements) if field.name in options}
    spec = spec_of(Requirements(**required), RunKind.TEST, system=SystemSpec.parse(system), **options)
    with open_run(replace(spec, limit_s=limit_s or spec.limit_s, diagnose=diagnose), runs, on_failure) as session:
        session.execute(test)
    return session.run


def marker_of(test: Callable[..., None]) -> dict[str, Any]:
    """Return the arguments of the function's `cluster` marker, if it has one."""
    return next((mark.kwargs for mark in getattr(test, "pytestmark", ()) if mark.name == "cluster"), {})


def run_round(
    name: str, runs: Path, *, backend: str = "live", system: str = "konsul", profile: str = "low-latency"
) -> Run:
    """Run a case with one built-in round, and with further seeds while the round does not complete.

    Of a sweep, only the first step runs.
    """
    point = SWEEPS[name].first_step if name in SWEEPS else ""
    definition = SystemSpec.parse(system).definition
    nodes = len(definition.roles) or max(3, ROUNDS[name].minimum, definition.nodes)
    settings = definition.effective_settings(ROUND_SETTINGS, profile=profile)
    for seed in range(ROUND_ATTEMPTS):
        body = Rounds(nodes=nodes, rounds=(PlannedRound(name, seed, point),))
        case = Case(system=system, seed=seed, settings=settings, workload=default_workload(definition).name, body=body)
        run = run_case(case, runs=runs, backend=backend, name=name)
        missed = [ended.missed for ended in run.coverage.rounds if ended.missed]
        if run.verdict.is_violation or not missed:
            return run
    raise AssertionError(f"{name} never completed: {missed}")


def causes_of(run: Run) -> str:
    """Return the events that explain the run's violation, and then its reason, with one unwrapped line for each."""
    explanation = view_of(run.stored).explanation
    assert explanation is not None
    return "\n".join(map(str, explanation.events))
