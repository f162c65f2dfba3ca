"""The cleaned copy of a run's data, from which an export renders everything else."""

import json
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

from msgspec import structs

from bench.core.build import Build
from bench.core.case import Case
from bench.core.evidence import Evidence, LogLine
from bench.core.history import HistoryRecord, Invoked
from bench.core.steps import Spawn
from bench.core.timeline import ApplicationStarted, Logged, Record, ShutDown, UserCommand
from bench.core.verdict import CheckResult, combined, first_violation
from bench.replays import case_file
from bench.replays.failed_test import PytestRecord, read_record, write_record
from bench.report.export.redaction import Redactor, map_texts, stored_secrets
from bench.report.logs.stored import headed_lines
from bench.runs import checking, store
from bench.runs.manifest import ROOT, Manifest, RunKind
from bench.runs.sources import OWN, SYSTEM
from bench.runs.store import CheckResults, RunState, StoredRun
from bench.systems.spec import COMMAND, ESCAPES, NODE_ARGUMENTS, NODE_CONFIG, SystemSpec
from faults.errors import UserError
from faults.unpatched import now

LEFT_OUT = "(left out)"
BUILD_PATH = re.compile("(?<=[@=])/[^@,]+")
"""An absolute path in a system's name, which points to one of the user's own builds."""


class RunData(NamedTuple):
    """All that an export takes from a run. It has neither the commands nor the output of applications."""

    manifest: Manifest
    case: Case | None
    shrunk: tuple[tuple[str, Case], ...]
    """The smallest case of each violation that has one, with the name of its file."""
    results: CheckResults
    history: list[HistoryRecord]
    evidence: Evidence
    """The timeline and the traces, without the history."""
    log: list[LogLine]
    log_heads: list[str]
    """The node, the time and the level before each line of `log`."""
    test: PytestRecord

    @classmethod
    def read(cls, run: StoredRun) -> "RunData":
        """Read the run. One that is still running is cut off now. Raises UserError if it cannot be read."""
        manifest = run.manifest
        is_running = run.state is RunState.RUNNING
        evidence = run.evidence()
        until_s = evidence.timeline[-1].at_s if is_running and evidence.timeline else float("inf")
        if is_running and manifest.kind is RunKind.UP:
            manifest = structs.replace(manifest, ended=now(), seconds=until_s)
        headed = [(head, line) for head, line in headed_lines(run) if line.node not in evidence.applications]
        case = run.case()
        files = sorted(run.folder.glob(store.SMALLEST.replace(".", "*.")))
        shrunk = ((file.name, case_file.read(file)) for file in files)
        return cls(
            # With the hash of an original, the receiver could test guesses for the secret that its copy lacks.
            structs.replace(manifest, is_export=True, sources=None),
            _for_receiver(case) if case and not case.applications else None,
            tuple((name, _for_receiver(smallest)) for name, smallest in shrunk if not smallest.applications),
            run.results() or CheckResults(),
            [record for record in run.history_records() if record.at_s <= until_s],
            replace(evidence, history=(), timeline=tuple(map(_without_commands, evidence.timeline))),
            [line for _, line in headed],
            [head for head, _ in headed],
            _without_project(read_record(run.folder)),
        )

    @property
    def build(self) -> Build | None:
        return (self.case and self.case.build) or self.test.build

    def redactor(self, run: StoredRun, given: Iterable[str], builds: Mapping[str, str]) -> Redactor:
        """Return the placeholders for this data. `given` are the secrets that only the caller knows."""
        requests = (record.request for record in self.history if isinstance(record, Invoked))
        known = {*given, *run.secrets(), *stored_secrets(requests)}
        key_blocks = "\n".join(line.message for line in self.log if re.fullmatch(r"\s*(-----.*|\S+)", line.message))
        system = self.manifest.system
        plain_name = unquote(self.manifest.plan.system)
        renamed: dict[str, str] = {}
        folders = local_folders(system, run)
        redactor = Redactor((self._replace(log_heads=[]), key_blocks, plain_name), known, folders, renamed)
        for named in system, system.absolute():
            for version in named, *named.versions:
                renamed[str(version)] = portable_name(version, builds, redactor)
        if file := self.manifest.file:
            renamed[file] = str(OWN / redactor.clean_source(Path(file).name))
        if (command := self.manifest.command) and system.is_path:
            for name in str(system.absolute()), str(system):
                command = command.replace(f"={name}", f"={renamed[name]}")
            renamed[str(self.manifest.command)] = redactor.clean(command)
        return redactor

    def cleaned(self, redactor: Redactor) -> "RunData":
        shrunk = tuple((name, redactor.clean(case)) for name, case in self.shrunk)
        return redactor.clean(self._replace(log_heads=[], shrunk=()))._replace(log_heads=self.log_heads, shrunk=shrunk)

    def with_log_lines(self, kept: Iterable[LogLine]) -> "RunData":
        """Return the data with only these lines of the log, and without the other output that no check needs."""
        unused = set(kept)
        headed = []
        for head, line in zip(self.log_heads, self.log, strict=True):
            if line in unused:
                unused.remove(line)
                headed.append((head, line))
        notes = [note for result in self.results.all for note in result.notes]
        timeline = tuple(_with_needed_output(self.evidence.timeline, notes))
        evidence = replace(self.evidence, timeline=timeline)
        log = [line for _, line in headed]
        return self._replace(log=log, log_heads=[head for head, _ in headed], evidence=evidence)

    def write(self, folder: Path, original: StoredRun) -> None:
        """Write the data as a run, and check it. Raises UserError if the replacements have changed its violation."""
        copy = store.write(folder, self.manifest, self.case, self.history, self.evidence)
        store.unpack(folder, {name: case.to_json() for name, case in self.shrunk})
        lines = (f"{head}{line.message}\n" for head, line in zip(self.log_heads, self.log, strict=True))
        (folder / store.LOG).write_text("".join(lines), encoding="utf-8")
        if self.test != PytestRecord():
            write_record(folder, self.test)
        if not self.results.all:
            return
        rechecked = checking.recheck(store.with_results(copy, self.results))
        outcome = _outcome(rechecked)
        if outcome != _outcome(self.results) and outcome != _outcome(checking.recheck(original)):
            problem = "replacing its secrets would change its verdict"
            raise UserError(f"cannot export {original.id}: {problem}; run it again with other passwords")
        offline = _in_new_words(self.results.offline, rechecked.offline)
        store.with_results(copy, structs.replace(self.results, offline=tuple(offline)))


def local_folders(system: SystemSpec, run: StoredRun | None) -> dict[Path, str]:
    """Return a description of each folder of this machine that a run of the system may name."""
    folders = {Path.cwd(): "the working folder", Path.home(): "the home folder", ROOT: "the bench's folder"}
    if sys.prefix != sys.base_prefix:
        folders[Path(sys.prefix)] = "the virtual environment"
    config_file = system.absolute().config_file
    if system.is_path and config_file:
        folders[config_file.parent] = f"the system config's folder, here `{SYSTEM}`"
    if run and run.manifest.file:
        folders[Path(run.manifest.file).absolute().parent] = f"the folder of the rounds, here `{OWN}`"
    return folders | ({run.folder.absolute(): "the run's folder"} if run else {})


def _without_project(record: PytestRecord) -> PytestRecord:
    """Leave out the names of the project's modules and runs, and the rates, which hold only for this machine."""
    return PytestRecord(
        build=record.build and record.build.for_export(), tests=record.tests, parameters=record.parameters
    )


def with_public_builds(case: Case) -> Case:
    """Leave out the names and hashes of the project's files, and keep its commit and the name of its build."""
    return structs.replace(case, build=case.build and case.build.without_files(), measured_on=None)


def _for_receiver(case: Case) -> Case:
    """Apply `with_public_builds`, and drop a build without a commit or a name, which would equal the receiver's."""
    public = with_public_builds(case)
    return public if public.build and public.build.title else structs.replace(public, build=None)


def _outcome(results: CheckResults) -> object:
    violation = first_violation(results.all)
    return combined(results.all), violation and violation.anomaly


def _in_new_words(stored: Iterable[CheckResult], rechecked: Iterable[CheckResult]) -> Iterator[CheckResult]:
    """Yield the stored results with the texts of the rechecked ones, which shortened values only after cleaning them.

    The result of a user's own check, or one that this version no longer reaches, keeps its cleaned text.
    """
    unused = list(rechecked)
    for old in stored:
        same = (new for new in unused if (new.check, new.verdict, new.anomaly) == (old.check, old.verdict, old.anomaly))
        if new := next(same, None):
            unused.remove(new)
            yield replace(new, signature=old.signature, precondition=old.precondition, cause_hash=old.cause_hash)
        else:
            yield old


def _without_commands(record: Record) -> Record:
    if isinstance(record, ApplicationStarted):
        return structs.replace(record, command=LEFT_OUT)
    if isinstance(record, UserCommand):
        steps = (
            structs.replace(step, command=(LEFT_OUT,), folder=".") if isinstance(step, Spawn) else step
            for step in record.commands
        )
        return structs.replace(record, commands=tuple(steps))
    return record


def _with_needed_output(timeline: Iterable[Record], notes: list[str]) -> Iterator[Record]:
    for record in timeline:
        if isinstance(record, ShutDown) and record.is_clean:
            yield structs.replace(record, printed="")
        elif not isinstance(record, Logged) or record.panic or record.matches or any(record.line in n for n in notes):
            yield record


def own_builds(system: SystemSpec) -> dict[str, str]:
    """Map each of the user's own builds in the system's name to the path at which the receiver must place it."""
    if system.source == COMMAND:
        return {}
    paths = dict.fromkeys(BUILD_PATH.findall(str(replace(system.absolute(), source=""))))
    return {path: f"build{number}/{Path(path).name}" for number, path in enumerate(paths, 1)}


def portable_name(system: SystemSpec, builds: Mapping[str, str], redactor: Redactor) -> str:
    """Return the system's name without secrets, and with paths that are relative to the export."""
    if system.source == COMMAND:
        options = json.loads(system.variants[0][0]) | {"folder": "."}
        return f"{COMMAND}@{json.dumps(map_texts(options, lambda text, _: redactor.clean_source(text)))}"
    file = system.config_file
    source = str(SYSTEM / redactor.clean_source(file.name)) if file and system.is_path else system.source

    def portable(word: str) -> str:
        relative = BUILD_PATH.sub(lambda match: builds.get(match[0], match[0]), f"@{word}")[1:]
        if not relative.startswith((NODE_ARGUMENTS, NODE_CONFIG)):
            return redactor.clean_source(relative)
        return redactor.clean(unquote(relative)).translate(ESCAPES)

    return str(SystemSpec(source, tuple(tuple(map(portable, words)) for words in system.absolute().variants)))
