"""The data behind a run's report."""

from collections.abc import Sequence
from dataclasses import dataclass

from bench.core.case import Case
from bench.core.evidence import Evidence, LogLine
from bench.core.steps import Steps
from bench.core.verdict import CheckResult, first_violation
from bench.report.causes import Explanation
from bench.report.chart import chart_of
from bench.report.explain import explain_stored_run
from bench.report.log_excerpts import read_log
from bench.report.shapes import Chart
from bench.runs.store import StoredRun


@dataclass(frozen=True)
class RunView:
    run: StoredRun
    evidence: Evidence
    results: tuple[CheckResult, ...]
    """Empty if the run did not finish."""
    case: Case | None
    explanation: Explanation | None
    """The explanation of the first violation."""
    chart: Chart
    log: Sequence[LogLine]
    with_applications: bool = True
    """Whether the report quotes the output of applications. That of an export does not."""

    @property
    def has_steps(self) -> bool:
        """Whether the run was interactive, or replays such a run."""
        return self.case is not None and isinstance(self.case.body, Steps)


def view_of(run: StoredRun) -> RunView:
    """Load the run and build its chart. Raises UserError if its files cannot be read."""
    evidence = run.evidence()
    stored = run.results()
    results = stored.all if stored is not None else ()
    return view_with(run, evidence, results, run.case())


def view_with(run: StoredRun, evidence: Evidence, results: tuple[CheckResult, ...], case: Case | None) -> RunView:
    """Return the view of a run with this evidence and these results, which need not be stored yet."""
    violation = first_violation(results)
    explanation = explain_stored_run(evidence, run.manifest, violation) if violation else None
    log = list(read_log(run))
    chart = chart_of(
        evidence,
        run.manifest.plan.nodes,
        results,
        log=log,
        final_burst_s=explanation.final_burst_s if explanation is not None else None,
    )
    return RunView(run, evidence, results, case, explanation, chart, log)
