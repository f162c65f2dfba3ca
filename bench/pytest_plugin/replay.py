"""`--cluster-replay`: repeats the failed test of a stored run, and reports all attempts as one result.

Under xdist, every worker runs attempts before it takes any test. They share the attempts through a temporary folder,
and each applies the same rule to them. The worker that then gets the test reports the answer.
"""

import sys
import tempfile
import textwrap
from collections.abc import Callable, Generator, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec
import pytest

from bench import SKIP
from bench.core.evidence import Evidence
from bench.core.verdict import Verdict, by_precedence
from bench.pytest_plugin import conditions, repeating
from bench.pytest_plugin.attempts import ATTEMPT, RunningAttempt
from bench.pytest_plugin.options import OPTIONS, REPLAY_INPUT
from bench.pytest_plugin.parameters import digest_of_parameters, find_test
from bench.pytest_plugin.reporting import name_in_file
from bench.pytest_plugin.time_limits import uncaptured
from bench.replays.answers import answer_lines
from bench.replays.build import build_of_test, module_files
from bench.replays.failed_test import FailedTest, PytestRecord, is_same_file, write_record
from bench.replays.project import Project
from bench.replays.records import Attempt
from bench.replays.reproduction import Purpose, ReplayOutcome, Reproduction
from bench.replays.shared_attempts import SharedAttempts
from bench.runs.result import Run
from faults.errors import printable
from faults.unpatched import time

PROJECT = pytest.StashKey[Project]()
FOLDER_INPUT = "cluster_replay_folder"
PROGRESS_INTERVAL_S = 1.0
EXIT_STATUS = {ReplayOutcome.FIXED: pytest.ExitCode.OK, ReplayOutcome.INCONCLUSIVE: SKIP}
"""The other answers have the status of a failed test."""


def record_run(
    item: pytest.Item, run: Run, evidence: Callable[[], Evidence], tests: Sequence[tuple[pytest.Item, int]]
) -> None:
    """Store what the replay of a failed run needs, and count any run towards the current attempt of a replay.

    `run` has the results of the test `item`. `tests` are those of a shared cluster, as in `PytestRecord`.
    """
    stash = item.config.stash
    attempt = stash.get(ATTEMPT, None)
    if not (attempt or run.verdict.is_failure):
        return
    manifest = run.stored.manifest
    if PROJECT not in stash:
        stash[PROJECT] = Project(item.config.rootpath)
    build = build_of_test(stash[PROJECT], manifest, evidence())
    if run.verdict.is_failure and manifest.command:
        digests = {name_in_file(test): digest_of_parameters(test) for test in (item, *(test for test, _ in tests))}
        record = PytestRecord(
            build=build,
            tests=tuple((name_in_file(test), failures) for test, failures in tests),
            replay_of=attempt.failed.source if attempt else "",
            parameters={name: digest for name, digest in digests.items() if digest},
        )
        write_record(run.folder, record)
    if attempt:
        attempt.observe(item, run, build, evidence)


class Replay:
    """The plugin that selects the test of `failed`, runs its attempts, and sets the answer."""

    def __init__(self, config: pytest.Config, failed: FailedTest) -> None:
        self._failed = failed
        self._config = config
        self._tests: dict[str, pytest.Item] = {}
        """The tests of one attempt, by their names in the failed run. The last is the one that has failed."""
        self._final: list[pytest.TestReport] = []
        self.answer: tuple[int, list[str]] | None = None
        """The exit status, and the lines that explain it."""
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
        node.workerinput |= {FOLDER_INPUT: str(self._folder), REPLAY_INPUT: msgspec.json.encode(self._failed)}

    # Selecting the test

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        is_other_file = collection_path.name != Path(self._failed.command.file).name and collection_path.is_file()
        return is_other_file or collection_path == Path(self._failed.folder) or None

    @pytest.hookimpl(wrapper=True)
    def pytest_collection(self, session: pytest.Session) -> Generator[None, object, object]:
        """Raise no usage error for a missing or broken file, so that the answer can name the test."""
        try:
            return (yield)
        except pytest.UsageError as error:
            if not (session.testsfailed or str(error).startswith("file or directory not found")):
                raise
            return True

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_itemcollected(self, item: pytest.Item) -> Generator[None, None, None]:
        item.stash[conditions.OWN_MARKERS] = list(item.iter_markers("cluster"))
        return (yield)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Generator[None, None, None]:
        """Keep only the failed test, even if a project's default ``-m`` or ``-k`` leaves it out."""
        failed = self._failed
        files = {item.path for item in items if is_same_file(failed.command.file, item.path)}
        files = files & {self._config.invocation_params.dir / failed.command.file} or files
        by_name = {name_in_file(item): item for item in items if files == {item.path}}
        yield
        names = [*failed.earlier, failed.name]
        if not failed.name:
            names = [name for name, item in by_name.items() if "shared_cluster" in getattr(item, "fixturenames", ())]
        tests = {name: find_test(name, failed.record.parameters.get(name, ""), by_name) for name in names}
        items[:] = filter(None, list(tests.values())[-1:])
        if items:
            self._tests = {name: item for name, item in tests.items() if item}

    # Running the attempts

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> None:
        config = self._config
        if not self._tests or session.testsfailed or config.getoption("collectonly"):
            return
        began_s = time.monotonic()
        *_, item = self._tests.values()
        failed = self._failed.in_sources([str(item.path), *module_files()])
        project = Project(config.rootpath, failed.record.build.commit if failed.record.build else "")
        config.stash[PROJECT] = project
        is_inspected = config.stash[OPTIONS].keep or any(config.getoption(name, False) for name in ("usepdb", "trace"))
        purpose = Purpose.INSPECTION if is_inspected else Purpose.MEASUREMENT_OR_PROOF
        reproduction = Reproduction(failed.failure, purpose, conditions.of_options(config, failed))
        shared = SharedAttempts(self._folder, reproduction, Path(failed.folder))
        for number in shared.claim_all():
            attempt = RunningAttempt(number, failed, self._tests, project, reproduction, shared)
            self._print_progress(attempt.run(), reproduction)
        teardown = repeating.tear_down_session(item)
        error = f"the teardown of a session's fixture failed: {repeating.message_of(teardown)}"
        shared.conclude(error if teardown.failed else "", project.take_written())
        setup, call = self._final_reports(item, reproduction, shared)
        call.duration = time.monotonic() - began_s
        teardown.user_properties = call.user_properties  # JUnit XML takes them from this report.
        self._final = [setup, call, teardown]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        """Run a test of an attempt without reporting it. After the attempts, report their answer instead."""
        if attempt := self._config.stash.get(ATTEMPT, None):
            attempt.add_reports(item, repeating.run_unreported(item, nextitem))
            return True
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        for report in self._final:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    def _print_progress(self, attempt: Attempt, reproduction: Reproduction) -> None:
        if time.monotonic() >= self._printed_s + PROGRESS_INTERVAL_S:
            self._printed_s = time.monotonic()
            worst, *_ = by_precedence(attempt.results)
            reason = "" if worst.verdict is Verdict.VALID else f" {textwrap.shorten(worst.reason, 80)}"
            finished = len(reproduction.earlier.numbers) + len(reproduction.attempts)
            line = f"attempt {finished}, at most {reproduction.attempts_left} more: {worst.verdict}{reason}"
            with uncaptured(self._config):
                print(printable(line), file=sys.stderr, flush=True)

    # The answer

    def _final_reports(
        self, item: pytest.Item, reproduction: Reproduction, shared: SharedAttempts
    ) -> tuple[pytest.TestReport, pytest.TestReport]:
        """Return the test's reports for setup and call, with the failure and the properties of the deciding attempt."""
        lines = [printable(line) for line in (*answer_lines(reproduction), shared.storage_error) if line]
        status = EXIT_STATUS.get(reproduction.outcome, pytest.ExitCode.TESTS_FAILED)

        def new_report(when: Literal["setup", "call"]) -> pytest.TestReport:
            return pytest.TestReport(item.nodeid, item.location, {}, "passed", None, when)

        call = new_report("call")
        if status == pytest.ExitCode.TESTS_FAILED:
            call.outcome = "failed"
            call.longrepr = lines[0]
        elif status == SKIP:
            call.outcome = "skipped"
            call.longrepr = (str(item.path), (item.location[1] or 0) + 1, f"Skipped: {lines[0]}")
        if serialized := reproduction.shown and shared.report_of(reproduction.shown):
            shown = self._config.hook.pytest_report_from_serializable(config=self._config, data=serialized)
            call.user_properties = list(map(tuple, shown.user_properties))
            if shown.failed and status != pytest.ExitCode.OK:
                call.outcome = "failed"
                call.longrepr = shown.longrepr
                call.sections = shown.sections
        vars(call)["cluster_answer"] = (int(status), lines)  # Xdist sends a report's attributes to its controller.
        return new_report("setup"), call

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.answer = getattr(report, "cluster_answer", self.answer)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self.answer or session.testsfailed:
            return
        if session.exitstatus == pytest.ExitCode.INTERRUPTED:
            self.answer = (SKIP, ["interrupted; to go on after the attempts that have finished, repeat this command"])
        elif not session.testscollected:
            failed = self._failed
            test = printable(f"{failed.command.file}::{failed.name}".removesuffix("::"))
            such = "test with these parameters" if failed.name in failed.record.parameters else "such test"
            advice = "run this in its project, and name its file after the option"
            self.answer = (SKIP, [f"cannot replay {test}: pytest does not find exactly one {such}; {advice}"])

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if self.answer:
            terminalreporter.section("replay")
            terminalreporter.line("\n".join(self.answer[1]))
