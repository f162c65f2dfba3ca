"""The data behind a run's report."""

import math
import urllib.parse
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

from bench.core.analysis.periods import STATUS_LAG_S
from bench.core.case import Case
from bench.core.evidence import Evidence, LogLine
from bench.core.steps import Steps
from bench.core.verdict import CheckResult, Verdict, by_precedence, distinct_violations, first_violation, signature
from bench.replays.violations import find_in
from bench.report.causes import Explanation, explain
from bench.report.logs.stored import read_log
from bench.report.timeline.chart import chart_of
from bench.report.timeline.shapes import Chart
from bench.runs.manifest import RunKind
from bench.runs.store import StoredRun


@dataclass(frozen=True)
class RunView:
    run: StoredRun
    evidence: Evidence
    results: tuple[CheckResult, ...]
    """Empty if the run did not finish."""
    case: Case | None
    log: Iterable[LogLine]
    """Can be iterated repeatedly."""

    @property
    def has_steps(self) -> bool:
        """Whether the run replays from a fixed list of steps, such as those recorded interactively or shrunk."""
        return self.case is not None and isinstance(self.case.body, Steps)

    @cached_property
    def explanation(self) -> Explanation | None:
        """The explanation of the most severe violation, or None if the run has no violation."""
        violation = first_violation(self.results)
        return self.explain(violation) if violation else None

    def explain(self, violation: CheckResult) -> Explanation:
        return explain(violation, self.evidence, self.run.manifest.seconds or self.evidence.end_s)

    @cached_property
    def violations(self) -> list[CheckResult]:
        """The distinct violations, the earliest first."""
        distinct = distinct_violations(self.results)
        has_crash = any(violation.verdict is Verdict.CRASH for violation in distinct)

        def order_s(violation: CheckResult) -> float:
            # A test can fail on a node's exit before a poll records that exit.
            lag_s = STATUS_LAG_S if has_crash and violation.verdict is Verdict.FAILED else 0.0
            return math.inf if violation.at_s is None else violation.at_s + lag_s

        return sorted(distinct, key=order_s)

    @cached_property
    def further_violations(self) -> list[CheckResult]:
        """One violation of each signature that `violations` leaves out, although a search can report it.

        A search reports a run's second INVALID if the first is known or ignored.
        """
        listed = {violation_address(violation) for violation in self.violations}
        further: dict[str, CheckResult] = {}
        for result in by_precedence(self.results):
            if result.verdict.is_violation and (not result.is_secondary or result is self.replay_target):
                further.setdefault(violation_address(result), result)
        return [violation for address, violation in further.items() if address not in listed]

    @cached_property
    def replay_target(self) -> CheckResult | None:
        """The violation that a replay looks for. None if this run lacks it, or if a replay looks for none."""
        if self.case and self.case.violation:
            return find_in(self.results, self.case.violation)
        return first_violation(self.results) if self.run.manifest.kind is RunKind.TEST else None

    @property
    def chart(self) -> Chart:
        """The timeline with the earliest violation, if there is one."""
        return self.chart_with(self.explain(self.violations[0]) if self.violations else None)

    def chart_with(self, explanation: Explanation | None) -> Chart:
        nodes = self.run.manifest.plan.nodes
        if explanation is None:
            return chart_of(self.evidence, nodes, log=self.log)
        return chart_of(self.evidence, nodes, explanation.result, log=self.log, final_burst_s=explanation.final_burst_s)


def violation_address(violation: CheckResult) -> str:
    """Return the URL fragment that opens a run's report on this violation, such as "no+writes+after+cut"."""
    return urllib.parse.quote_plus(str(signature(violation)), errors="backslashreplace")


def view_of(run: StoredRun) -> RunView:
    """Load the records, check results and log that a run's report needs. Raises UserError if they cannot be read."""
    evidence = run.evidence()
    stored = run.results()
    results = stored.all if stored is not None else ()
    return RunView(run, evidence, results, run.case(), read_log(run))
