"""What came of runs, for programs: as JSON, and as JUnit's XML, which CI servers read."""

from __future__ import annotations

import contextlib
import errno
import json
import os
import sys
import xml.etree.ElementTree as ET
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TextIO

import click
import psutil

from bench.core.phrases import writable
from bench.core.timeouts import last_resort
from bench.core.verdict import Verdict, worst
from bench.runs.runner import Run
from bench.runs.store import write_atomically
from bench.scenarios import Scenario

ELEMENTS = {
    Verdict.INVALID: ("failure", "failures"),
    Verdict.UNKNOWN: ("error", "errors"),
    Verdict.SKIPPED: ("skipped", "skipped"),
}
"""What JUnit calls one of them and how many; a test without any has passed."""
WRONG = (Verdict.INVALID, Verdict.UNKNOWN)
WRITABLE_ALONE = (errno.EBUSY, errno.EACCES, errno.EPERM)
"""What replacing a file fails with that may be written all the same, such as one that is mounted into a container."""


@dataclass(frozen=True)
class Played:
    """One scenario, played with one seed."""

    scenario: Scenario
    seed: int | None
    """None if it was not begun."""
    run: Run | None
    """None if it did not come to an end."""
    words: str = ""
    """What a reader has to know of it, if it went wrong."""

    @property
    def verdict(self) -> Verdict:
        return self.run.verdict if self.run is not None else Verdict.UNKNOWN


@dataclass
class Report:
    """What was played, in order."""

    world: str
    profile: str
    flaw: str | None
    evidence: Path
    kept: bool
    """Whether anybody wants it; a million runs are many."""
    explained: bool
    """Whether each run that went wrong is to be explained."""
    waiting: list[Scenario]
    """Those not begun yet."""
    played: list[Played] = field(default_factory=list)
    interrupted: bool = False
    stopped_by: str = "the bench was killed"
    """Why no more scenarios are run."""
    playing: tuple[Scenario, int] | None = None
    """The last one that was begun, and its seed."""

    def of(self, scenario: Scenario, seed: int, play: Callable[[], Run]) -> Run:
        """What comes of this play, which is reported even if it is interrupted or fails."""
        self.playing = scenario, seed
        try:
            run = play()
        except KeyboardInterrupt:
            self.played.append(Played(scenario, seed, None, "interrupted"))
            raise
        except Exception as error:
            self.played.append(Played(scenario, seed, None, f"it could not be played: {error}"))
            raise
        if self.kept:
            words = run.explain() if self.explained and run.verdict in WRONG else ""
            self.played.append(Played(scenario, seed, run, words))
        return run

    @property
    def all(self) -> list[Played]:
        """What was played, and each scenario that was not run, with the reason."""
        return [*self.played, *(Played(one, None, None, f"not run: {self.stopped_by}") for one in self.waiting)]

    def as_json(self) -> dict[str, Any]:
        verdicts = Counter(one.verdict for one in self.all)
        return {
            "world": self.world,
            "profile": self.profile,
            "flaw": self.flaw,
            "verdict": worst(verdicts),
            "totals": {verdict: verdicts[verdict] for verdict in Verdict},
            "seconds": round(sum(one.run.seconds for one in self.played if one.run is not None), 3),
            "interrupted": self.interrupted,
            "evidence": str(self.evidence),
            "runs": [
                {
                    "scenario": one.scenario.name,
                    "family": one.scenario.family,
                    "file": str(one.scenario.file) if one.scenario.file is not None else None,
                    "seed": self.seed_of(one),
                    **(as_json(one.run) if one.run is not None else {"verdict": one.verdict, "error": one.words}),
                }
                for one in self.all
            ],
        }

    def seed_of(self, one: Played) -> int | None:
        """None on real processes, which have none."""
        return one.seed if self.world == "simulated" else None

    def as_junit(self) -> bytes:
        suites = ET.Element("testsuites", name="python -m bench run")
        suite = ET.SubElement(suites, "testsuite", name=self.world)
        properties = ET.SubElement(suite, "properties")
        for name, value in {"profile": self.profile, "flaw": self.flaw, "evidence": str(self.evidence)}.items():
            if value is not None:
                _add(properties, "property", name=name, value=value)
        for one in self.all:
            _add_case(suite, one, self.world, self.seed_of(one))
        counted = {"tests": "testcase", **{plural: name for name, plural in ELEMENTS.values()}}
        for element in (suites, suite):
            element.attrib |= {plural: str(len(list(suite.iter(name)))) for plural, name in counted.items()}
            element.set("time", _seconds(self.played))
        ET.indent(suites)
        document: bytes = ET.tostring(suites, encoding="utf-8", xml_declaration=True)
        return document


def as_json(run: Run) -> dict[str, Any]:
    return {
        "verdict": run.verdict,
        "fingerprint": str(run.fingerprint) if run.fingerprint else None,
        "seconds": round(run.seconds, 3),
        "digest": run.digest,
        "folder": str(run.folder),
        "again": run.again,
        "findings": [
            {
                "check": one.check,
                "verdict": one.verdict,
                "reason": one.reason,
                "details": one.details,
                "detected_by": one.detected_by,
            }
            for one in run.findings
        ],
    }


@contextlib.contextmanager
def stdout_for_json(wanted: bool) -> Iterator[TextIO]:
    """Where the document is to be printed, and in the block nothing else: what a scenario prints goes to stderr."""
    stdout = sys.stdout
    with contextlib.redirect_stdout(sys.stderr) if wanted else contextlib.nullcontext():
        yield stdout


@contextlib.contextmanager
def reported(report: Report, json_to: TextIO | None, junit: Path | None) -> Iterator[None]:
    """When the block ends, even if it is interrupted or fails, the report is written there. Raises UsageError before
    the block for a file that cannot be written."""
    file = junit.absolute() if junit is not None else None
    if file is not None and not _is_stream(file):
        # If the bench is killed, this remains, and not an earlier report.
        _write(file, report.as_junit())

    def write() -> None:
        try:
            if file is not None:
                _write(file, report.as_junit())
        finally:
            if json_to is not None:
                click.echo(json.dumps(report.as_json(), indent=2), file=json_to)

    def give_up() -> None:
        assert report.playing is not None
        scenario, seed = report.playing
        report.stopped_by = f"{scenario.name} is blocked in C code that no time limit can interrupt"
        report.played.append(Played(scenario, seed, None, report.stopped_by))
        try:
            write()
            click.echo(f"bench: {report.stopped_by}; not run after it: {len(report.waiting)}", err=True)
            sys.stdout.flush()
        finally:
            # What the scenario waits for, as by `os.system`, would outlive us.
            for child in psutil.Process().children():
                child.kill()
            os._exit(Verdict.UNKNOWN.exit_status)

    try:
        with last_resort(give_up):
            yield
    except KeyboardInterrupt:
        report.interrupted, report.stopped_by = True, "interrupted"
        raise
    except Exception as error:
        report.stopped_by = str(error)
        raise
    finally:
        write()


def _is_stream(file: Path) -> bool:
    """Whether it is a pipe or a device, such as /dev/stdout."""
    return file.exists() and not file.is_file() and not file.is_dir()


def _write(file: Path, content: bytes) -> None:
    try:
        if file.exists() and not file.is_file():
            file.write_bytes(content)
            return
        try:
            write_atomically(file.resolve(), content)
        except OSError as error:
            if error.errno not in WRITABLE_ALONE:
                raise
            file.write_bytes(content)
    except OSError as error:
        raise click.UsageError(f"--junit {file} cannot be written: {error.strerror}") from error


def reasons(run: Run) -> str:
    """Why its verdict is what it is, in one line."""
    decisive = (one for one in run.findings if one.verdict is run.verdict)
    return "; ".join(f"{one.check}: {' '.join(one.reason.split())}" for one in decisive)


def _add_case(suite: ET.Element, one: Played, world: str, seed: int | None) -> None:
    scenario = one.scenario
    where = scenario.file.stem if scenario.file is not None else "bench"
    name = scenario.name if seed is None else f"{scenario.name}, seed {seed}"
    case = _add(suite, "testcase", classname=f"{world}.{where}", name=name, time=_seconds([one]))
    if one.verdict in ELEMENTS:
        message = reasons(one.run) if one.run is not None else one.words
        _add(case, ELEMENTS[one.verdict][0], one.words, type=one.verdict, message=message)
    if one.run is not None:
        _add(case, "system-out", f"evidence in {one.run.folder}")


def _add(parent: ET.Element, tag: str, text: str | None = None, **attributes: str) -> ET.Element:
    added = ET.SubElement(parent, tag, {name: writable(value) for name, value in attributes.items()})
    added.text = writable(text) if text else None
    return added


def _seconds(played: Iterable[Played]) -> str:
    return f"{sum(one.run.seconds for one in played if one.run is not None):.3f}"
