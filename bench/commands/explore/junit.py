"""The result of a search as JUnit XML, for CI servers."""

import contextlib
import errno
import xml.etree.ElementTree as ET
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import click

from bench import PROGRAM
from bench.core.secrets import Secrets
from bench.core.text.phrases import xml_safe
from bench.core.verdict import Verdict
from bench.report import terminal
from bench.runs.private_files import write_atomically
from bench.runs.result import Run

JUNIT_SUITE = "explore"
JUNIT_ELEMENTS = {
    **{verdict: "failure" for verdict in Verdict if verdict.is_violation},
    Verdict.ERROR: "error",
    Verdict.UNKNOWN: "skipped",
    Verdict.SKIPPED: "skipped",
}
"""The JUnit element for each verdict. A test case with no such element passed."""
JUNIT_COUNTERS = {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}
"""The attributes of a suite, each with the element that it counts."""
REPLACE_ERRNOS = (errno.EBUSY, errno.EACCES, errno.EPERM)
"""If an atomic replace fails with one of these, as on a bind mount, the file is written in place."""


class JunitCase(NamedTuple):
    name: str
    verdict: Verdict
    run: Run | None = None
    message: str = ""


@contextlib.contextmanager
def writing_junit(file: Path | None, cases: Callable[[], Iterable[JunitCase]]) -> Iterator[None]:
    """Write the cases to the file, if any, when the block ends.

    Until then the file shows an error, in case the bench is killed. That error stays if the block raises. Raises
    UsageError on entry if the file cannot be written.
    """
    if file is None:
        yield
        return
    path = file.absolute()  # A user's round may change the working folder.
    unfinished = [JunitCase(JUNIT_SUITE, Verdict.ERROR, message="did not finish; see the command's output")]
    if not _is_stream(path):
        _write(path, _junit(unfinished))
    try:
        yield
        unfinished.clear()
    finally:
        _write(path, _junit([*cases(), *unfinished]))


def _is_stream(file: Path) -> bool:
    return file.exists() and not file.is_file() and not file.is_dir()


def _write(file: Path, content: bytes) -> None:
    try:
        if file.exists() and not file.is_file():
            file.write_bytes(content)
            return
        try:
            write_atomically(file.resolve(), content, Secrets())
        except OSError as error:
            if error.errno not in REPLACE_ERRNOS:
                raise
            file.write_bytes(content)
    except OSError as error:
        raise click.UsageError(f"--junit {file} cannot be written: {error.strerror}") from error


def _junit(cases: list[JunitCase]) -> bytes:
    suites = ET.Element("testsuites", name=f"{PROGRAM} {JUNIT_SUITE}")
    suite = ET.SubElement(suites, "testsuite", name=JUNIT_SUITE)
    for case in cases:
        _add_case(suite, case)
    counts = {counter: str(len(list(suite.iter(tag)))) for counter, tag in JUNIT_COUNTERS.items()}
    for element in (suites, suite):
        element.attrib |= counts
        element.set("time", _seconds(cases))
    ET.indent(suites)
    return bytes(ET.tostring(suites, encoding="utf-8", xml_declaration=True))


def _add_case(suite: ET.Element, result: JunitCase) -> None:
    case = _add(suite, "testcase", classname=JUNIT_SUITE, name=result.name, time=_seconds([result]))
    if result.verdict in JUNIT_ELEMENTS:
        text = terminal.explain(result.run.stored) if result.run and result.verdict.exit_status else result.message
        _add(case, JUNIT_ELEMENTS[result.verdict], text, type=result.verdict, message=result.message)
    if result.run is not None and result.run.folder.exists():
        _add(case, "system-out", f"evidence in {result.run.folder}")


def _add(parent: ET.Element, tag: str, text: str | None = None, **attributes: str) -> ET.Element:
    added = ET.SubElement(parent, tag, {name: xml_safe(value) for name, value in attributes.items()})
    added.text = xml_safe(text) if text else None
    return added


def _seconds(results: Iterable[JunitCase]) -> str:
    return f"{sum(result.run.seconds for result in results if result.run is not None):.3f}"
