"""`--cluster-replay`: repeats the failed test of a stored run, and reports all attempts as one result.

Under xdist, every worker runs attempts before it takes any test. They share the attempts through a temporary folder,
and each applies the same rule to them. The worker that then gets the test reports the answer.
"""

import contextlib
import sys
import tempfile
import textwrap
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Literal

import msgspec
import pytest
from _pytest.runner import runtestprotocol  # Pytest has no public way to run a test without reporting it.

from bench.checkers.preconditions import why_unmet
from bench.core.evidence import Evidence
from bench.core.timeline import BenchFroze
from bench.core.verdict import CheckResult, Verdict, by_precedence
from bench.pytest_plugin.options import OPTIONS, REPLAY_INPUT
from bench.pytest_plugin.reporting import name_in_file
from bench.pytest_plugin.time_limits import uncaptured
from bench.replays.build import Build, Project, build_of, module_files
from bench.replays.failed_test import FailedTest, PytestRecord, is_same_file, write_record
from bench.replays.repetition import Attempt, Repetition
from bench.replays.reproduction import SKIP, ReplayOutcome
from bench.replays.shared_attempts import SharedAttempts
from bench.runs.checking import OUTCOME
from bench.runs.result import Run
from faults.errors import printable
from faults.unpatched import time

REPLAY = pytest.StashKey["Replay"]()
PROJECT = pytest.StashKey[Project]()
FOLDER_INPUT = "cluster_replay_folder"
PROGRESS_INTERVAL_S = 1.0
EXIT_STATUS = {ReplayOutcome.FIXED: pytest.ExitCode.OK, ReplayOutcome.INCONCLUSIVE: SKIP}
"""The other answers have the status of a failed test."""


def record_run(item: pytest.Item, run: Run, evidence: Callable[[], Evidence], tests: Sequence[tuple[str, int]]) -> None:
    """Store what the replay of a failed run needs, and count any run towards the current attempt of a replay.

    `run` has the results of the test `item`. `tests` are those of a shared cluster, as in `PytestRecord`.
    """
    replay = item.config.stash.get(REPLAY, None)
    if not (replay or run.verdict.is_failure):
        return
    manifest = run.stored.manifest
    if PROJECT not in item.config.stash:
        item.config.stash[PROJECT] = Project(item.config.rootpath)
    build = build_of(item.config.stash[PROJECT], manifest, evidence())
    if run.verdict.is_failure and manifest.command:
        record = PytestRecord(build=build, tests=tuple(tests), replay_of=replay.failed.source if replay else "")
        write_record(run.folder, record)
    if replay:
        replay.observe(item, run, build, evidence)


class Replay:
    """The plugin that selects the test of `failed`, runs its attempts, and sets the answer and the exit status."""

    def __init__(self, config: pytest.Config, failed: FailedTest) -> None:
        self.failed = failed
        self.seed_offset = 0
        """The amount that the current attempt adds to the seeds of its clusters."""
        self._config = config
        self._tests: list[pytest.Item] = []
        """The tests of one attempt. The last is the one that has failed."""
        self._reports: list[pytest.TestReport] | None = None
        """Pytest's reports of the current attempt, or None between attempts."""
        self._parts: list[Attempt] = []
        """The result of each cluster in the current attempt."""
        self._observed = set[pytest.Item]()
        """The tests that have used a cluster in the current attempt."""
        self._precondition = failed.violation.precondition
        self._final: list[pytest.TestReport] = []
        self._answer: tuple[int, list[str]] | None = None
        self._printed_s = 0.0
        folder = getattr(config, "workerinput", {}).get(FOLDER_INPUT)
        if folder is None:
            temporary = tempfile.TemporaryDirectory(prefix="raft-bench-replay-")
            config.add_cleanup(temporary.cleanup)
            folder = temporary.name
        self._folder = Path(folder)
        config.option.runxfail = True  # An expected failure would otherwise look like a skip.

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        node.workerinput |= {FOLDER_INPUT: str(self._folder), REPLAY_INPUT: msgspec.json.encode(self.failed)}

    # Selecting the test

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        is_other_file = collection_path.name != Path(self.failed.command.file).name and collection_path.is_file()
        return is_other_file or collection_path == Path(self.failed.folder) or None

    @pytest.hookimpl(wrapper=True)
    def pytest_collection(self, session: pytest.Session) -> Generator[None, object, object]:
        """Raise no usage error for a missing or broken file: `git bisect run` would take it for a bad commit."""
        try:
            return (yield)
        except pytest.UsageError as error:
            if not (session.testsfailed or str(error).startswith("file or directory not found")):
                raise
            return True

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Generator[None, None, None]:
        """Keep only the failed test, even if a project's default ``-m`` or ``-k`` leaves it out."""
        failed = self.failed
        files = {item.path for item in items if is_same_file(failed.command.file, item.path)}
        files = files & {self._config.invocation_params.dir / failed.command.file} or files
        by_name = {name_in_file(item): item for item in items if files == {item.path}}
        yield
        names = [*failed.earlier, failed.name]
        if not failed.name:
            names = [name for name, item in by_name.items() if "shared_cluster" in getattr(item, "fixturenames", ())]
        if names and names[-1] in by_name:
            self._tests = [by_name[name] for name in names if name in by_name]
        items[:] = self._tests[-1:]

    # Running the attempts

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> None:
        if not self._tests or session.testsfailed or session.config.getoption("collectonly"):
            return
        began_s = time.monotonic()
        repetition = self._new_repetition()
        self._precondition = repetition.violation.precondition
        attempts = SharedAttempts(self._folder, repetition)
        for number in attempts.claim_all():
            self.seed_offset = repetition.seed_offset(number)
            attempt, failure = self._run_attempt(number)
            attempts.finish(attempt, failure and self._serialized(failure))
            self._print_progress(attempt, repetition)
        teardown = _tear_down_session(self._tests[-1])
        if teardown.failed:
            repetition.rule_out_fix(f"the teardown of a session's fixture failed: {_message_of(teardown)}")
        shown = repetition.shown
        serialized = shown and attempts.failure_of(shown)
        self._final = [*self._final_reports(repetition, serialized, time.monotonic() - began_s), teardown]

    def _new_repetition(self) -> Repetition:
        failed = self.failed
        options = self._config.stash[OPTIONS]
        if failed.place:
            place = failed.place.in_sources([str(self._tests[-1].path), *module_files()])
            failed = msgspec.structs.replace(failed, place=place)
        missing = [name for name in failed.earlier if name not in map(name_in_file, self._tests)]
        return Repetition(
            failed,
            {name: value for name, value in options.given.items() if name not in ("system", "seeded_bug", "seeds")},
            is_inspected=options.keep or any(self._config.getoption(name, False) for name in ("usepdb", "trace")),
            objection=f"the earlier test {missing[0]} is gone, so passes prove no fix" if missing else "",
        )

    def _run_attempt(self, number: int) -> tuple[Attempt, pytest.TestReport | None]:
        """Run the tests once. Return the attempt, and pytest's report of its first failure, if any."""
        self._parts = parts = list[Attempt]()
        self._observed.clear()
        self._reports = reports = list[pytest.TestReport]()
        # Only the session's fixtures, such as a build, outlast an attempt.
        for item, following in zip(self._tests, [*self._tests[1:], self._tests[-1].session], strict=True):
            with _restored(item):
                item.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        self._reports = None
        failure = next((report for report in reports if report.failed), None)
        skip = next((report for report in reports if report.skipped and report.nodeid == self._tests[-1].nodeid), None)
        results = [result for part in parts for result in part.results]
        if failure and not any(result.verdict.is_failure for result in results):
            results.append(CheckResult(OUTCOME, Verdict.ERROR, f"the {failure.when} failed: {_message_of(failure)}"))
        elif skip or not results:
            why = _message_of(skip) if skip else "the test has started no cluster"
            results.append(CheckResult(OUTCOME, Verdict.UNKNOWN, why))
        last = parts[-1] if parts else Attempt(number, ())
        missed = last.missed if all(part.missed for part in parts) else None
        for name in (name_in_file(item) for item in self._tests if item not in self._observed):
            if name in self.failed.earlier:
                missed = f"the earlier test {name} has not used the cluster"
        return Attempt(number, tuple(results), missed, last.build, last.plan), failure

    def observe(self, item: pytest.Item, run: Run, build: Build, evidence: Callable[[], Evidence]) -> None:
        """Count the results of one of the test's clusters. Of an earlier test, only a new failure counts."""
        self._observed.add(item)
        if not self._counts(item):
            return
        is_last = item is self._tests[-1]
        results = tuple(result for result in run.results if is_last or result.verdict.is_failure)
        missed = why_unmet(self._precondition, evidence()) if self._precondition else None
        if any(freeze.held for freeze in evidence().records(BenchFroze)):
            missed = "a debugger has changed its timing"
        self._parts.append(Attempt(0, results, missed, build, run.stored.manifest.plan))

    def _counts(self, item: pytest.Item) -> bool:
        return self.failed.earlier.get(name_in_file(item), True)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        """Run a test of an attempt without reporting it. After the attempts, report their answer instead."""
        if self._reports is not None:
            with _diverted_subtests(item) as subtests:
                reports = runtestprotocol(item, log=False, nextitem=nextitem)
            reports += [report for report in subtests if report.failed]
            self._reports += reports if self._counts(item) else []
            return True
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        for report in self._final:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    def _print_progress(self, attempt: Attempt, repetition: Repetition) -> None:
        if time.monotonic() >= self._printed_s + PROGRESS_INTERVAL_S:
            self._printed_s = time.monotonic()
            worst, *_ = by_precedence(attempt.results)
            reason = "" if worst.verdict is Verdict.VALID else f" {textwrap.shorten(worst.reason, 80)}"
            line = f"attempt {attempt.number + 1}, at most {repetition.attempts_left} more: {worst.verdict}{reason}"
            with uncaptured(self._config):
                print(printable(line), file=sys.stderr, flush=True)

    # The answer

    def _serialized(self, report: pytest.TestReport) -> object:
        return self._config.hook.pytest_report_to_serializable(config=self._config, report=report)

    def _final_reports(self, repetition: Repetition, failure: Any, seconds: float) -> list[pytest.TestReport]:
        """Return the test's reports for setup and call. `failure` is the report of the deciding attempt."""
        item = self._tests[-1]
        lines = list(map(printable, repetition.lines()))

        def new_report(when: Literal["setup", "call"]) -> pytest.TestReport:
            return pytest.TestReport(item.nodeid, item.location, {}, "passed", None, when)

        call = new_report("call")
        if repetition.shown:
            call.outcome = "failed"
            call.longrepr = lines[0]
        elif repetition.outcome is ReplayOutcome.INCONCLUSIVE:
            call.outcome = "skipped"
            call.longrepr = (str(item.path), (item.location[1] or 0) + 1, f"Skipped: {lines[0]}")
        if failure:
            shown = self._config.hook.pytest_report_from_serializable(config=self._config, data=failure)
            call.longrepr = shown.longrepr
            call.sections = shown.sections
            call.user_properties = shown.user_properties
        call.duration = seconds
        status = EXIT_STATUS.get(repetition.outcome, pytest.ExitCode.TESTS_FAILED)
        vars(call)["cluster_answer"] = (int(status), lines)  # Xdist sends a report's attributes to its controller.
        return [new_report("setup"), call]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._answer = getattr(report, "cluster_answer", self._answer)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Set the exit status for `git bisect run`, which must skip a commit that lacks the test or cannot run it."""
        is_ready = session.config.getoption("collectonly") and session.testscollected
        if not (hasattr(session.config, "workerinput") or is_ready):
            session.exitstatus = self._answer[0] if self._answer else SKIP
        if not (self._answer or session.testscollected or session.testsfailed):
            test = printable(f"{self.failed.command.file}::{self.failed.name}".removesuffix("::"))
            advice = "run this in its project, and name its file after the option"
            self._answer = (SKIP, [f"cannot replay {test}: pytest does not find exactly one such test; {advice}"])

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if self._answer:
            terminalreporter.section("replay")
            terminalreporter.line("\n".join(self._answer[1]))


@contextlib.contextmanager
def _restored(item: pytest.Item) -> Iterator[None]:
    """After the block, undo what running the test has left in its item, which pytest expects to run only once."""
    properties = item.user_properties.copy()
    yield
    item.user_properties = properties
    state = vars(item)
    state["_report_sections"] = []
    if state.pop("_instance", None) is not None:  # The next attempt gets a new instance of the test's class.
        state["_obj"] = None


def _tear_down_session(item: pytest.Item) -> pytest.TestReport:
    """Tear down the session's fixtures as a part of the test. At the session's end, an error would crash pytest."""
    tear_down = partial(item.session._setupstate.teardown_exact, None)  # noqa: SLF001  # No public way exists.
    call = pytest.CallInfo.from_call(tear_down, "teardown", reraise=(KeyboardInterrupt, pytest.exit.Exception))
    return pytest.TestReport.from_item_and_call(item, call)


@contextlib.contextmanager
def _diverted_subtests(item: pytest.Item) -> Iterator[list[pytest.TestReport]]:
    """Yield a list that gets the reports of subtests during the block. Pytest would count each as a result."""
    reports: list[pytest.TestReport] = []
    hooks = item.ihook

    class Hooks:
        def __getattr__(self, name: str) -> Any:
            return getattr(hooks, name)

        def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
            reports.append(report)

    original = item.session.gethookproxy
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(item.session, "gethookproxy", lambda path: Hooks() if path == item.path else original(path))
        yield reports


def _message_of(report: pytest.TestReport) -> str:
    if isinstance(report.longrepr, tuple):
        return report.longrepr[2]
    crash = getattr(report.longrepr, "reprcrash", None)
    return str(crash.message if crash else report.longrepr).partition("\n")[0]
