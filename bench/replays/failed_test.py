"""The pytest test that has failed in a stored run, and what the run records to replay it.

A run is data. It names a test, which the plugin looks up among those that pytest collects in the user's project, and
the values of a few options of the bench. It cannot choose a file to import, a program, or an option of pytest.
"""

import os
import re
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Self

import msgspec

from bench.core.build import Build
from bench.core.coverage import Coverage
from bench.core.verdict import CheckResult, by_precedence
from bench.core.violation import FailureSignature, Place, StoredViolation
from bench.replays.places import in_sources, located, migrated, place_of
from bench.replays.records import Failure, Measurement, Progress
from bench.replays.violations import find_in, stored_violation
from bench.runs import store
from bench.runs.checking import OUTCOME
from bench.runs.manifest import Manifest
from bench.runs.outcomes import INTERRUPTED
from bench.runs.store import StoredRun
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.phrases import some_of

OPTION = re.compile(r"--(?:cluster-([a-z-]+)|override-ini=cluster_(settings))=(.*)", re.DOTALL)
BUILT_IN_FILE = re.compile(r"bench/scenarios/(test_basics|test_extended)\.py$")


class Command(msgspec.Struct, frozen=True):
    """The parts of `Manifest.command`."""

    file: str
    """The test's file, relative to the folder in which pytest was started."""
    test: str
    """The test's name within that file, such as "TestA::test_b[1]". Empty for a module's shared cluster."""
    options: dict[str, str]
    """The plugin's options that the command line had, by names such as "seeded_bug"."""

    def __str__(self) -> str:
        options = (f"{_spelling(name)}={value}" for name, value in self.options.items())
        return shlex.join(["pytest", f"{self.file}::{self.test}" if self.test else self.file, *options])


def _spelling(option: str) -> str:
    return "--override-ini=cluster_settings" if option == "settings" else f"--cluster-{option.replace('_', '-')}"


def parse_command(text: str) -> Command:
    """Parse a stored pytest command, and drop all arguments but the plugin's options. Raises UserError."""
    try:
        _, target, *words = shlex.split(text)
    except ValueError:
        raise UserError(f"the run's command is damaged: {text!r}; repeat the test by its name") from None
    file, _, test = target.partition("::")
    matches = filter(None, map(OPTION.fullmatch, words))
    options = {(match[1] or match[2]).replace("-", "_"): match[3] for match in matches}
    return Command(f"./{file}" if file.startswith(("-", "@")) else file, test, options)  # Pytest would obey those.


def replay_arguments(run: StoredRun, folder: Path, test: str = "") -> list[str]:
    """Return the pytest command that replays a failed test's run, given its `folder` as the user would type it.

    It names the test's file, which pytest may not collect by default, and a system that the run must not choose.
    """
    command = parse_command(run.manifest.command or "")
    source = f"{folder}::{test}" if test and not command.test else folder
    system = command.options.get("system")
    own_system = [f"--cluster-system={system}"] if system and not SystemSpec.parse(system).is_shipped else []
    # Given the path of an installed file, pytest would look for the project's configuration beside that file.
    built_in = BUILT_IN_FILE.search(command.file)
    target = ["--pyargs", f"raft_bench.scenarios.{built_in[1]}"] if built_in else [command.file]
    return ["pytest", f"--cluster-replay={source}", *target, *own_system]


class PytestRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The content of a run's pytest.json. A run without that file has the defaults."""

    build: Build | None = None
    tests: tuple[tuple[str, int], ...] = ()
    """The name of each test that has used a shared cluster, and how many of the run's failed outcomes are its own."""
    replay_of: str = ""
    """For an attempt of a replay, the source that it replayed, as `FailedTest.source` has it."""
    parameters: dict[str, str] = {}
    """A hash of the values of each test's parameters, by its name."""
    measurements: tuple[Measurement, ...] = ()
    unfinished: tuple[Progress, ...] = ()


def read_record(folder: Path) -> PytestRecord:
    """Return the record of the run in `folder`. Raises UserError if it is damaged."""
    file = folder / store.PYTEST
    return store.load(file, msgspec.json.Decoder(PytestRecord).decode) if file.exists() else PytestRecord()


def write_record(folder: Path, record: PytestRecord) -> None:
    """Store the record of the run in `folder`. Raises OSError."""
    store.write_json(folder / store.PYTEST, record)


def store_failure(folder: Path, failure: Failure) -> None:
    """Store the results of the replays of one test of the run in `folder`. Raises OSError and UserError."""
    record = read_record(folder)
    measurements = (*(each for each in record.measurements if each.test != failure.test), *failure.measurements)
    unfinished = (*(each for each in record.unfinished if each.test != failure.test), *failure.unfinished)
    write_record(folder, msgspec.structs.replace(record, measurements=measurements, unfinished=unfinished))


class FailedTest(msgspec.Struct, frozen=True, kw_only=True):
    """A failure of one test, with all that its replay needs from the run."""

    folder: str
    manifest: Manifest
    record: PytestRecord
    command: Command
    name: str
    """The test's name within its file. Empty if the run of a shared cluster does not list its tests."""
    earlier: dict[str, bool]
    """The tests that had used its shared cluster before, and whether each had passed."""
    violation: StoredViolation
    place: Place | None
    """Where the test itself failed, if it did."""
    is_own: bool
    """Whether that failure is the `violation`. Otherwise a check has found a worse one."""

    def comparable(self, results: Iterable[CheckResult]) -> list[CheckResult]:
        """Return an attempt's results, with the signatures by which `find_in` recognizes this failure.

        One bug can be a lost write in one attempt, and differing replicas in the next. If the test has also failed at
        the same place both times, a violation of the same verdict counts as the same.
        """
        results = located(results, self.place)
        if self.is_own or not any(str(result.signature) == str(self.place) for result in results):
            return results
        wanted = self.violation
        return [
            replace(each, signature=wanted.signature) if each.verdict == wanted.verdict else each for each in results
        ]

    def in_sources(self, files: Iterable[str]) -> Self:
        """Return the failure as it would appear in these `files`, in which its statement may have moved."""
        if self.place is None:
            return self
        place = in_sources(self.place, files)
        signature = FailureSignature(str(place)) if self.is_own else self.violation.signature
        violation = msgspec.structs.replace(self.violation, signature=signature)
        return msgspec.structs.replace(self, place=place, violation=violation)

    @property
    def failure(self) -> Failure:
        return Failure(
            violation=self.violation,
            test=self.name,
            build=self.record.build,
            plan=self.manifest.plan,
            measurements=tuple(each for each in self.record.measurements if each.test == self.name),
            unfinished=tuple(each for each in self.record.unfinished if each.test == self.name),
        )

    @property
    def source(self) -> str:
        """The argument for `find_failed_test` that selects this failure."""
        return f"{self.folder}::{self.name}" if self.record.tests else self.folder


def find_failed_test(runs: Path, source: str) -> FailedTest:
    """Return the failure that `source` names: a run's folder, its ID under `runs`, or "last".

    ``RUN::test_name`` selects one of several failures of a shared cluster. "last" is the newest failed run of a test.
    An attempt of a replay stands for the failure that it replayed, which has the measurement, unless it is named and
    has failed in another way. Raises UserError if there is no such failure.
    """
    name, _, test = source.partition("::")
    run = _last_failed(runs) if name == "last" else store.find(runs, _run_in_artifact(name))
    failed = _failure_in(run, test)
    folder, _, test = failed.record.replay_of.partition("::")
    if folder and Path(folder, store.MANIFEST).is_file():
        original = _failure_in(store.read(Path(folder)), test)
        if name == "last" or find_in(original.comparable(_results_of(run)), original.violation):
            return original
    return failed


def _run_in_artifact(name: str) -> str:
    """Return the folder of the only run at most three levels below the folder `name`, or else `name` itself."""
    if not os.path.isdir(name) or Path(name, store.MANIFEST).exists():  # noqa: PTH112  A long name is no error.
        return name
    files = [file for levels in ("*", "*/*", "*/*/*") for file in Path(name).glob(f"{levels}/{store.VERDICT}")]
    folders = sorted(str(file.parent) for file in files)
    if len(folders) > 1:
        raise UserError(f"cannot replay {name}: it has several runs; name one of {some_of(folders)}")
    return next(iter(folders), name)


def _last_failed(runs: Path) -> StoredRun:
    for run in store.runs_in(runs).runs:
        manifest = run.manifest
        if manifest.command and manifest.verdict and manifest.verdict.is_failure and not _is_only_interrupted(run):
            store.require_readable_since(runs, manifest.began.timestamp())
            return run
    raise UserError(f"there is no failed test's run in {runs}; name the folder of a run")


def _is_only_interrupted(run: StoredRun) -> bool:
    """Return whether Ctrl-C is the only reason for the run's ERROR, as in the last attempt of an interrupted replay."""
    return {result.rule for result in _results_of(run) if result.verdict.is_failure} == {INTERRUPTED}


def _results_of(run: StoredRun) -> tuple[CheckResult, ...]:
    results = run.results()
    return tuple(map(migrated, results.all)) if results else ()


def _failure_in(run: StoredRun, test: str) -> FailedTest:
    """Return the failure of the named `test` in the run, or by default its first failure."""
    if not run.manifest.command:
        raise UserError(f"cannot replay {run.id} with pytest: it is not a test's run; use the command `replay`")
    command = parse_command(run.manifest.command)
    record = read_record(run.folder)
    failures = _failures_by_test(_results_of(run), record.tests or [(command.test, 0)])
    name = test or next((name for name in failures if failures[name]), "")
    if not failures.get(name):
        problem = f"it has no failure{f' of {test}' if test else ''}" if run.manifest.verdict else "it has not ended"
        raise UserError(f"cannot replay {run.id}: {problem}; to run its test again: {command}")
    worst, *others = by_precedence(failures[name])
    is_own = place_of(worst) is not None
    place = place_of(worst) or next((place_of(other) for other in others if other.check == OUTCOME), None)
    (worst,) = located([worst], place)
    names = list(failures)
    return FailedTest(
        folder=str(run.folder.absolute()),
        manifest=run.manifest,
        record=record,
        command=command,
        name=name,
        earlier={earlier: not failures[earlier] for earlier in names[: names.index(name)]},
        violation=stored_violation(worst, Coverage()),
        place=place,
        is_own=is_own,
    )


def _failures_by_test(results: Iterable[CheckResult], tests: Sequence[tuple[str, int]]) -> dict[str, list[CheckResult]]:
    """Map each test to its failures. Those of checks belong to the last test, because they end the run."""
    failures: dict[str, list[CheckResult]] = {name: [] for name, _ in tests}
    owners = (name for name, count in tests for _ in range(count))
    last, _ = tests[-1]
    for result in results:
        if result.verdict.is_failure:
            failures[next(owners, last) if result.check == OUTCOME else last].append(result)
    return failures


def is_same_file(stored: str, file: Path) -> bool:
    """Return whether `file` can be the one that a stored command names, relative to an unknown folder."""
    parts = Path(re.sub(r"^.*(/site-packages/|\.\./)", "", stored)).parts
    return file.parts[-len(parts) :] == parts
