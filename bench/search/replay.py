"""The replay of a case, a run or a known bug: the kind of replay, its attempts, and the exit status."""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import NamedTuple

from rich.console import Console

from bench import SKIP
from bench.core.case import Case, Rounds, refuse_too_many
from bench.core.verdict import Verdict, Visibility, worst
from bench.replays import case_file
from bench.replays.build import project_of
from bench.replays.case_attempts import REPRODUCTION_ATTEMPTS, CaseAttempts, retry
from bench.replays.rates import with_repeat
from bench.replays.reproduction import Purpose, Reproduction
from bench.report.brief import early_brief
from bench.report.console import console, print_lines, write_report
from bench.report.progress import showing
from bench.runs.folders import runs_folder
from bench.runs.outcomes import Phase
from bench.runs.result import Run
from bench.runs.runner import OnFailure, run_case
from bench.scenarios.known_bugs import BUGS, FINDINGS, THIRD_PARTY_BUGS
from bench.search.case_options import CaseOptions, find_case
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.phrases import counted

MANY_ATTEMPTS = 40
"""A replay that needs more says so at its start."""
PrepareRunner = Callable[[CaseOptions, str, str | None], CaseRunner]
ReplayUntilKept = Callable[[Callable[[OnFailure], Run], int, Callable[[Run], None]], Iterator[Run]]


class ReplayOptions(NamedTuple):
    """The options of the command `replay`, besides the `CaseOptions`."""

    backend: str | None
    attempts: int | None
    keep: bool
    diagnose: bool
    keep_all: bool
    repeat: int | None
    ignored: tuple[str, ...]
    round_file: str | None


class ReplayKind(Enum):
    SCENARIO = auto()
    """Run the pytest file of a third-party bug."""
    SIMULATE = auto()
    KEEP = auto()
    """Run the case live until it fails, and leave that cluster running."""
    VERIFY = auto()
    """Run the case live until its stored violation is reproduced, fixed or inconclusive."""
    COUNT = auto()
    """Run the case live a fixed number of times."""


def systems_to_replay(source: str, chosen: SystemSpec | None, *, keep: bool) -> list[SystemSpec | None]:
    """Return the systems for a replay: --system (`chosen`), or else a third-party bug's affected and fixed version.

    With `keep`, the fixed version is left out. None stands for the case's own system.
    """
    bug = THIRD_PARTY_BUGS.get(source)
    if chosen or not bug:
        return [chosen]
    return [SystemSpec.parse(name) for name in (bug.affected, None if keep else bug.fixed) if name]


class Replay:
    """A rerun of a case file, a stored run or a known bug on one system. Any other `source` raises UserError."""

    def __init__(self, out: Console, source: str, case_options: CaseOptions, options: ReplayOptions) -> None:
        self._out = out
        self._bug = THIRD_PARTY_BUGS.get(source)
        self._case_options = case_options
        self._options = options
        self._count = options.attempts or (REPRODUCTION_ATTEMPTS if options.keep else 1)
        self.attempts: CaseAttempts | None = None
        """The attempts of a VERIFY replay, once it has begun."""
        self.is_marked = False
        """Whether the case is marked as a known finding."""
        self.is_known_to_fail = self._bug is not None
        """Whether the source has failed on real processes. Only its `attempts` can then confirm a fix."""
        if self._bug and self._bug.file.suffix == ".py":
            self.kind = ReplayKind.SCENARIO
        else:
            self._load_case(source)
            self.kind = self._kind_for_case()

    def _load_case(self, source: str) -> None:
        origin = source
        if self._bug:
            origin = str(self._bug.file)
        elif source in BUGS:
            origin = str(BUGS[source].case_file)
        elif source.isidentifier() and source != "last" and not (Path(source).exists() or (FINDINGS / source).exists()):
            raise UserError(f"there is no bug or run {source!r}; `list --bugs` lists the bugs, and `runs` the runs")
        case, name, self._case_options = find_case(origin, self._case_options, self._options.round_file)
        self.is_marked = case.known is not None
        self._name = source if self._bug else name
        if self._options.repeat and isinstance(case.body, Rounds):
            refuse_too_many("round", len(case.body.rounds), self._options.repeat)
        case = case.with_violation(case.violation)  # The copy in a new run covers nothing.
        self._case = with_repeat(case, self._options.repeat) if self._options.repeat else case
        if case.violation or _is_failed_live_run(origin) or Path(origin).resolve().is_relative_to(FINDINGS):
            self.is_known_to_fail = True

    def _kind_for_case(self) -> ReplayKind:
        case = self._case
        options = self._options
        if (options.backend or case_file.default_backend(case, keep=options.keep)) == "simulated":
            if reason := SystemSpec.parse(case.system).why_not_simulated:
                raise UserError(f"{reason}; add --backend live")
            return ReplayKind.SIMULATE
        if options.keep:
            return ReplayKind.KEEP
        if self._bug or not case.violation:
            return ReplayKind.COUNT
        if str(case.violation.signature) in options.ignored:
            advice = "it is the violation that this case reproduces; name only others"
            raise UserError(f"cannot ignore {case.violation.signature}: {advice}")
        return ReplayKind.VERIFY

    def run(self, prepare_runner: PrepareRunner, replay_until_kept: ReplayUntilKept) -> Iterator[Run]:
        """Run the replay, and yield each attempt's run. With --keep, `replay_until_kept` runs the attempts."""
        if self.kind is ReplayKind.SCENARIO:
            yield from self._run_scenario()
            return
        if self.kind is ReplayKind.SIMULATE:
            yield self._simulate()
            return
        runner = prepare_runner(self._case_options, self._name, self._options.round_file)
        system = SystemSpec.parse(self._case.system)
        project = project_of(system, self._case.build)
        runner = runner.on_build(project, system)
        runner = replace(runner, keep_all=self._options.keep_all, diagnose=self._options.diagnose)
        if self._count == 1:  # Several attempts run in other processes, and each gets only a line.
            runner = replace(runner, announce=lambda *proof: print_lines(self._out, early_brief(*proof)))
        if self.kind is ReplayKind.VERIFY:
            build = runner.build_of(self._case)
            ignored = self._options.ignored
            self.attempts = CaseAttempts(self._case, Purpose.PROOF, ignored=ignored, build=build, project=project)
            yield from self._verify(runner, self.attempts)
        elif self.kind is ReplayKind.KEEP:
            print_lines(self._out, "replaying until the violation reproduces")
            yield from replay_until_kept(partial(runner.record, self._case), self._count, self._print_miss)
        else:
            yield from self._run_attempts(runner)

    def _run_scenario(self) -> Iterator[Run]:
        from bench.replays.scenario_replay import replay_scenario  # Pytest is slow to import.

        system = self._case_options.system
        assert self._bug is not None
        assert system is not None
        print_lines(console(stderr=True), f"running on {system}")
        runs = runs_folder().absolute()
        scale = self._case_options.timeout_scale
        keep = self._options.keep
        run_once = partial(replay_scenario, self._bug.file, system, runs, timeout_scale=scale, keep=keep)
        return retry(run_once, self._count, until=lambda run: keep and run.verdict.exit_status)

    def _simulate(self) -> Run:
        round_file = self._options.round_file
        with showing(self._out, "replaying"):
            run = run_case(
                self._case,
                runs=runs_folder(),
                backend="simulated",
                diagnose=self._options.diagnose,
                name=self._name,
                visibility=self._case_options.visibility or Visibility.TRACES,
                round_file=Path(round_file).absolute() if round_file else None,
            )
        write_report(run.folder)
        return run

    def _verify(self, runner: CaseRunner, attempts: CaseAttempts) -> Iterator[Run]:
        """Yield --attempts runs of a known failure or, by default, as many as its answer needs."""
        run_once = partial(self._run_once, runner, attempts.reproduction)
        if self._options.attempts:
            yield from map(attempts.add, self._run_attempts(runner))
            yield from attempts.run_confirmations(run_once)
        else:
            yield from attempts.run_all(run_once)

    def _run_once(self, runner: CaseRunner, reproduction: Reproduction, case: Case) -> Run:
        left = reproduction.attempts_left
        if left > MANY_ATTEMPTS and not reproduction.attempts:
            advice = "`shrink` it with the bug present for a better rate, or pass --attempts to run them side by side"
            print_lines(console(stderr=True), f"a fix needs {left} attempts; {advice}")
        with showing(self._out, f"replaying, {counted(max(1, left), 'attempt')} to go"):
            result = runner.run(case)
        print_case_result(console(stderr=True), result)
        write_report_if_kept(result)
        return result.finished_run

    def _run_attempts(self, runner: CaseRunner) -> Iterator[Run]:
        if self._count == 1:
            with showing(self._out, "replaying"):
                run = runner.record(self._case)
            write_report(run.folder)
            yield run
        else:
            cases = (self._case for _ in range(self._count))
            with closing(runner.run_all(cases)) as results:
                yield from (result.finished_run for result in follow(self._out, results))

    def _print_miss(self, run: Run) -> None:
        print_case_result(console(stderr=True), CaseResult.of(self._case, run))

    def exit_status(self, runs: Collection[Run]) -> int:
        if self.attempts:
            return self.attempts.reproduction.exit_status
        verdict = worst(run.verdict for run in runs)
        has_started = any(Phase.TEST in run.phases_s for run in runs)
        is_inconclusive = self.is_known_to_fail or not has_started or verdict is Verdict.SKIPPED
        return SKIP if is_inconclusive and not verdict.is_violation else verdict.exit_status


def _is_failed_live_run(source: str) -> bool:
    run = case_file.live_run_of(source)
    verdict = run.manifest.verdict if run else None
    return verdict is not None and verdict.is_violation


def follow(out: Console, results: Iterable[CaseResult]) -> Iterator[CaseResult]:
    """Print and yield each result as its case ends."""
    with showing(out, "replaying"):
        for result in results:
            print_case_result(out, result)
            write_report_if_kept(result)
            yield result


def print_case_result(out: Console, result: CaseResult) -> None:
    run = result.finished_run
    executed = run.executed_case(result.case).body.size
    if result.violation:
        executed += f": {result.signature}"
    elif run.verdict is not Verdict.VALID:
        executed += f": {result.result.reason}"
    print_lines(out, f"{run.verdict:8}{run.seconds:5.1f} s  {run.folder.name}  {executed}")


def write_report_if_kept(result: CaseResult) -> None:
    if result.run and result.run.folder.exists():
        write_report(result.run.folder)
