"""The attempts of a test under `--cluster-replay`: runs each, and turns it into a plain `Attempt`."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec
import pytest

from bench.checkers.preconditions import why_unmet
from bench.core.build import Build
from bench.core.evidence import Evidence
from bench.core.timeline import BenchFroze
from bench.core.verdict import CheckResult, Verdict
from bench.pytest_plugin import conditions, repeating
from bench.pytest_plugin.options import OPTIONS
from bench.replays.build import build_of_test
from bench.replays.failed_test import FailedTest
from bench.replays.project import Project
from bench.replays.records import Attempt
from bench.replays.reproduction import Reproduction
from bench.replays.shared_attempts import SharedAttempts
from bench.runs.checking import OUTCOME
from bench.runs.manifest import Manifest
from bench.runs.result import Run
from faults.unpatched import time

ATTEMPT = pytest.StashKey["RunningAttempt"]()
"""Present in the config's stash while an attempt runs."""
SEED_STEP = 1_000_003
"""The distance between the seeds of attempts, so that failures with nearby seeds get different ones."""


class RunningAttempt:
    """One execution of the `tests`, by their names in the `failed` run. The last is the one that has failed."""

    def __init__(
        self,
        number: int,
        failed: FailedTest,
        tests: Mapping[str, pytest.Item],
        project: Project,
        reproduction: Reproduction,
        shared: SharedAttempts,
    ) -> None:
        self.failed = failed
        self.project = project
        self.seed_offset = number * SEED_STEP if reproduction.is_simulated else 0
        """The amount that this attempt adds to the seeds of its clusters."""
        self._number = number
        self._names = {item: name for name, item in tests.items()}
        self._last = list(tests.values())[-1]
        self._running = self._last
        self._config = self._last.config
        self.may_cut_short = reproduction.may_cut_short and not self._config.stash[OPTIONS].diagnose
        """Whether the attempt ends without a recovery phase once its failure is certain."""
        self._reproduction = reproduction
        self._shared = shared
        self.suite_arguments: list[Mapping[str, Any]] = []
        """The arguments that a fixture of the suite, and not the test, has passed to `cluster_factory`."""
        self._is_certain = False
        self._parts: list[Attempt] = []
        """The result of each cluster."""
        self._observed = set[pytest.Item]()
        self._reports: list[pytest.TestReport] = []

    def run(self) -> Attempt:
        """Run the tests, and publish the attempt with pytest's report of its first failure, or else its last report."""
        began_s = time.monotonic()
        self._config.stash[ATTEMPT] = self
        try:
            self._run_tests()
        except KeyboardInterrupt:
            self._shared.interrupt(time.monotonic() - began_s)
            raise
        finally:
            del self._config.stash[ATTEMPT]
        attempt = msgspec.structs.replace(self._result(), seconds=time.monotonic() - began_s)
        last = next(report for report in reversed(self._reports) if report.when == "teardown")
        shown = next((report for report in self._reports if report.failed), last)
        if shown.nodeid == last.nodeid:
            shown.user_properties = last.user_properties
        self._shared.finish(attempt, self._config.hook.pytest_report_to_serializable(config=self._config, report=shown))
        return attempt

    def _run_tests(self) -> None:
        tests = list(self._names)
        # Only the session's fixtures, such as a build, outlast an attempt.
        with repeating.other_random_seed(self._config, self._number * SEED_STEP):
            for item, following in zip(tests, [*tests[1:], self._last.session], strict=True):
                self._running = item
                with repeating.restored(item):
                    self._config.hook.pytest_runtest_protocol(item=item, nextitem=following)

    def add_reports(self, item: pytest.Item, reports: Sequence[pytest.TestReport]) -> None:
        if self._counts(item):
            self._reports += reports

    def _counts(self, item: pytest.Item) -> bool:
        """Return False for an earlier test of a shared cluster that had failed too."""
        return self.failed.earlier.get(self._names[item], True)

    def note_certain(
        self, manifest: Manifest, results: Sequence[CheckResult], evidence: Callable[[], Evidence]
    ) -> bool:
        """Publish the failure now if it is among these final results of a running test. Return whether to end that.

        Otherwise the user could interrupt the attempt, and the passes before it would still count.
        """
        if not self._counts(self._running):
            return False
        recurrence = self._reproduction.recurs_in(self.failed.comparable(results))
        if recurrence and not self._is_certain:
            self._is_certain = True
            part = self._part((recurrence,), manifest, build_of_test(self.project, manifest, evidence()))
            self._shared.add_certain(msgspec.structs.replace(part, is_cut_short=True))
        return bool(recurrence) and self.may_cut_short

    def observe(self, item: pytest.Item, run: Run, build: Build, evidence: Callable[[], Evidence]) -> None:
        """Count the results of one of the test's clusters. Of an earlier test, only a new failure counts."""
        self._observed.add(item)
        if not self._counts(item):
            return
        results = tuple(result for result in run.results if item is self._last or result.verdict.is_failure)
        precondition = self._reproduction.violation.precondition
        missed = why_unmet(precondition, evidence()) if precondition else None
        if any(freeze.held for freeze in evidence().records(BenchFroze)):
            missed = "a debugger has changed its timing"
        self._parts.append(msgspec.structs.replace(self._part(results, run.stored.manifest, build), missed=missed))

    def _part(self, results: tuple[CheckResult, ...], manifest: Manifest, build: Build) -> Attempt:
        of_suite = conditions.of_suite(self._last, self.suite_arguments) | conditions.of_system(manifest, self.failed)
        return Attempt(
            number=self._number,
            results=results,
            build=build.without_lines() if self._reproduction.build else build,  # Only the first one's are compared.
            conditions=conditions.of_options(self._config, self.failed) | of_suite,
            plan=manifest.plan,
        )

    def _result(self) -> Attempt:
        parts = self._parts
        failure = next((report for report in self._reports if report.failed), None)
        own_reports = [report for report in self._reports if report.nodeid == self._last.nodeid]
        skip = next((report for report in own_reports if report.skipped), None)
        results = [result for part in parts for result in part.results]
        if failure and not any(result.verdict.is_failure for result in results):
            reason = f"the {failure.when} failed: {repeating.message_of(failure)}"
            results.append(CheckResult(OUTCOME, Verdict.ERROR, reason))
        elif skip or not results:
            why = repeating.message_of(skip) if skip else "the test has started no cluster"
            results.append(CheckResult(OUTCOME, Verdict.UNKNOWN, why))
        last = parts[-1] if parts else Attempt(number=self._number, results=())
        missed = last.missed if all(part.missed for part in parts) else None
        return msgspec.structs.replace(
            last,
            results=tuple(self.failed.comparable(results)),
            missed=self._why_incomplete() or missed,
            has_started=self._last in self._observed and any(report.when == "call" for report in own_reports),
            is_cut_short=self._is_certain and self.may_cut_short,
            written=self.project.take_written(),
        )

    def _why_incomplete(self) -> str | None:
        """Return which earlier test of the shared cluster has not done its part, if any."""
        items = {name: item for item, name in self._names.items()}
        for name in self.failed.earlier:
            if name not in items:
                return f"the earlier test {name} is gone"
            if items[name] not in self._observed:
                return f"the earlier test {name} has not used the cluster"
        return None
