"""Machine-readable results: JSON, and JUnit XML for CI servers."""

import contextlib
import errno
import json
import os
import sys
import xml.etree.ElementTree as ET
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, TextIO

import click
import psutil

from bench import PROGRAM
from bench.cluster.scenario import Scenario
from bench.core.verdict import Verdict, worst
from bench.report import terminal
from bench.runs.checking import OUTCOME
from bench.runs.runner import Run
from bench.runs.store import write_atomically
from bench.text.phrases import xml_safe
from bench.user_code.timeouts import last_resort

junit_option = click.option("--junit", type=click.Path(path_type=Path), metavar="FILE", help="Also write JUnit XML.")
JUNIT_ELEMENTS = {
    **{verdict: "failure" for verdict in Verdict if verdict.is_violation},
    Verdict.UNKNOWN: "error",
    Verdict.SKIPPED: "skipped",
}
"""The JUnit element for each verdict. A test case with no such element passed."""
JUNIT_COUNTERS = {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}
"""The attributes of a suite, each with the element that it counts."""
FINDING_FIELDS = ("check", "verdict", "reason", "details", "notes", "expected", "detected_by")
"""The fields of a finding that the JSON output has."""
REPLACE_ERRNOS = (errno.EBUSY, errno.EACCES, errno.EPERM)
"""If an atomic replace fails with one of these, as on a bind mount, the file is written in place."""


class JunitCase(NamedTuple):
    """A test case of a JUnit document."""

    group: str
    name: str
    verdict: Verdict
    run: Run | None = None
    message: str = ""


@dataclass(frozen=True)
class ScenarioResult:
    """The result of one scenario with one seed."""

    scenario: Scenario
    seed: int | None
    """None if the scenario never started."""
    run: Run | None
    """None if the run did not finish."""

    @property
    def verdict(self) -> Verdict:
        return self.run.verdict if self.run is not None else Verdict.UNKNOWN


@dataclass
class Report:
    """The results of a `run` command, in order."""

    world: str
    profile: str
    flaw: str | None
    evidence: Path
    waiting: list[Scenario]
    """The scenarios that have not started yet."""
    results: list[ScenarioResult] = field(default_factory=list)
    interrupted: bool = False
    stopped_by: str = "the bench was killed"

    def record(self, scenario: Scenario, seed: int, play: Callable[[], Run]) -> Run:
        """Call `play` and record the result. If it raises or hangs, the result has no run."""
        self.results.append(ScenarioResult(scenario, seed, None))
        run = play()
        self.results[-1] = ScenarioResult(scenario, seed, run)
        return run

    @property
    def runs(self) -> list[Run]:
        """The finished runs."""
        return [result.run for result in self.results if result.run is not None]

    @property
    def all(self) -> list[ScenarioResult]:
        """The results, plus an entry for each scenario that was not run."""
        return self.results + [ScenarioResult(scenario, None, None) for scenario in self.waiting]

    def error_of(self, result: ScenarioResult) -> str:
        """Return why the run did not finish, or "" if it did."""
        if result.run:
            return ""
        return f"not run: {self.stopped_by}" if result.seed is None else self.stopped_by

    def as_json(self) -> dict[str, Any]:
        verdicts = Counter(result.verdict for result in self.all)
        return {
            "world": self.world,
            "profile": self.profile,
            "flaw": self.flaw,
            "verdict": worst(verdicts),
            "totals": {verdict: verdicts[verdict] for verdict in Verdict},
            "seconds": round(sum(run.seconds for run in self.runs), 3),
            "interrupted": self.interrupted,
            "evidence": str(self.evidence),
            "runs": list(map(self._result_as_json, self.all)),
        }

    def _result_as_json(self, result: ScenarioResult) -> dict[str, Any]:
        outcome = as_json(result.run) if result.run else {"verdict": result.verdict, "error": self.error_of(result)}
        return {
            "scenario": result.scenario.name,
            "family": result.scenario.family,
            "file": str(result.scenario.file) if result.scenario.file is not None else None,
            "seed": self.seed_of(result),
            **outcome,
        }

    def seed_of(self, result: ScenarioResult) -> int | None:
        return result.seed if self.world == "simulated" else None

    def junit_cases(self) -> Iterator[JunitCase]:
        for result in self.all:
            scenario = result.scenario
            seed = self.seed_of(result)
            group = f"{self.world}.{scenario.file.stem if scenario.file is not None else 'bench'}"
            name = scenario.name if seed is None else f"{scenario.name}, seed {seed}"
            yield JunitCase(group, name, result.verdict, result.run, self.error_of(result))


@contextlib.contextmanager
def writing_junit(
    file: Path | None,
    command: str,
    cases: Callable[[], Iterable[JunitCase]],
    *,
    suite: str = "",
    properties: Mapping[str, str | None] | None = None,
    lists_unfinished: bool = False,
) -> Iterator[Callable[[], None]]:
    """Write the cases to the file, if any, when the block ends. Yield a function that writes them at once.

    Until then the file shows an error, in case the bench is killed. That error stays if the block raises. With
    `lists_unfinished`, `cases` has its own errors for that. Raises UsageError on entry if the file cannot be written.
    """
    if file is None:
        yield lambda: None
        return
    path = file.absolute()  # A scenario may change the working folder.
    unfinished = []
    if not lists_unfinished:
        message = "did not finish; see the command's output"
        unfinished.append(JunitCase(command, command, Verdict.UNKNOWN, message=message))

    def write(listed: Iterable[JunitCase]) -> None:
        _write(path, _junit(command, suite or command, [*listed, *unfinished], properties or {}))

    if not _is_stream(path):
        write(cases() if lists_unfinished else [])
    try:
        yield lambda: write(cases())
        unfinished.clear()
    finally:
        write(cases())


def as_json(run: Run) -> dict[str, Any]:
    return {
        "verdict": run.verdict,
        "fingerprint": str(run.decisive.fingerprint) if run.verdict.is_violation else None,
        "seconds": round(run.seconds, 3),
        "digest": run.digest,
        "folder": str(run.folder),
        "repeat_command": terminal.repeat_command(run.stored) if run.folder.exists() else "",
        "findings": [{name: getattr(finding, name) for name in FINDING_FIELDS} for finding in run.findings],
    }


@contextlib.contextmanager
def writing_report(report: Report, json_to: TextIO | None, junit: Path | None) -> Iterator[None]:
    """Write the report as JSON and as JUnit XML when the block ends, even if it raises, hangs or is interrupted.

    Raises UsageError on entry if the JUnit file cannot be written.
    """

    def write_json() -> None:
        if json_to is not None:
            click.echo(json.dumps(report.as_json(), indent=2), file=json_to)

    def write_and_exit() -> None:
        last = report.results[-1]
        if last.run:  # The hang began after the run had ended, but the report must still show an error.
            report.results.append(ScenarioResult(last.scenario, last.seed, None))
        report.stopped_by = f"{last.scenario.name} is blocked in C code that no time limit can interrupt"
        try:
            write_json()
            write_junit()
            click.echo(f"bench: {report.stopped_by}; scenarios not run: {len(report.waiting)}", err=True)
            sys.stdout.flush()
        finally:
            # Children of the scenario, such as those of `os.system`, would outlive this process.
            for child in psutil.Process().children():
                child.kill()
            os._exit(Verdict.UNKNOWN.exit_status)

    properties = {"profile": report.profile, "flaw": report.flaw, "evidence": str(report.evidence)}
    with writing_junit(
        junit, "run", report.junit_cases, suite=report.world, properties=properties, lists_unfinished=True
    ) as write_junit:
        try:
            with last_resort(write_and_exit):
                yield
        except KeyboardInterrupt:
            report.interrupted = True
            report.stopped_by = "interrupted"
            raise
        except Exception as error:
            report.stopped_by = str(error)
            raise
        finally:
            write_json()


def _is_stream(file: Path) -> bool:
    """Return whether the file is a pipe or a device, such as /dev/stdout."""
    return file.exists() and not file.is_file() and not file.is_dir()


def _write(file: Path, content: bytes) -> None:
    try:
        if file.exists() and not file.is_file():
            file.write_bytes(content)
            return
        try:
            write_atomically(file.resolve(), content)
        except OSError as error:
            if error.errno not in REPLACE_ERRNOS:
                raise
            file.write_bytes(content)
    except OSError as error:
        raise click.UsageError(f"--junit {file} cannot be written: {error.strerror}") from error


def reasons(run: Run) -> str:
    """Return the reasons for the run's verdict as one line."""
    decisive = [finding for finding in run.findings if finding.verdict is run.verdict]
    if run.verdict is Verdict.SKIPPED:  # Skipped checks do not matter if the scenario itself was skipped.
        decisive = [finding for finding in decisive if finding.check == OUTCOME] or decisive
    return "; ".join(f"{finding.check}: {' '.join(finding.reason.split())}" for finding in decisive)


def _junit(command: str, title: str, cases: list[JunitCase], properties: Mapping[str, str | None]) -> bytes:
    suites = ET.Element("testsuites", name=f"{PROGRAM} {command}")
    suite = ET.SubElement(suites, "testsuite", name=title)
    listing = ET.SubElement(suite, "properties")
    for name, value in properties.items():
        if value is not None:
            _add(listing, "property", name=name, value=value)
    for case in cases:
        _add_case(suite, case)
    counts = {counter: str(len(list(suite.iter(tag)))) for counter, tag in JUNIT_COUNTERS.items()}
    for element in (suites, suite):
        element.attrib |= counts
        element.set("time", _seconds(cases))
    ET.indent(suites)
    return bytes(ET.tostring(suites, encoding="utf-8", xml_declaration=True))


def _add_case(suite: ET.Element, result: JunitCase) -> None:
    case = _add(suite, "testcase", classname=result.group, name=result.name, time=_seconds([result]))
    if result.verdict in JUNIT_ELEMENTS:
        message = result.message
        if result.run and not message:
            message = reasons(result.run)
        text = terminal.explain(result.run.stored) if result.run and result.verdict.exit_status else result.message
        _add(case, JUNIT_ELEMENTS[result.verdict], text, type=result.verdict, message=message)
    if result.run is not None and result.run.folder.exists():
        _add(case, "system-out", f"evidence in {result.run.folder}")


def _add(parent: ET.Element, tag: str, text: str | None = None, **attributes: str) -> ET.Element:
    added = ET.SubElement(parent, tag, {name: xml_safe(value) for name, value in attributes.items()})
    added.text = xml_safe(text) if text else None
    return added


def _seconds(results: Iterable[JunitCase]) -> str:
    return f"{sum(result.run.seconds for result in results if result.run is not None):.3f}"
