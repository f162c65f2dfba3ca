"""Cases as pytest tests: a file NAME.case.json, and the fixtures `run_rounds` and `run_steps`."""

import itertools
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from bench.core.case import Case, LoadSize, PlannedRound, Rounds, ValueBytes, Writers, refuse_long_case, refuse_too_many
from bench.core.errors import UnsupportedError
from bench.core.steps import Steps
from bench.core.verdict import Verdict, count_waivers, distinct_violations
from bench.core.violation import StoredViolation
from bench.pytest_plugin import reporting, runs
from bench.pytest_plugin.durations import DURATIONS
from bench.pytest_plugin.inspection import Inspection
from bench.pytest_plugin.options import OPTIONS
from bench.pytest_plugin.time_limits import uncaptured
from bench.replays import case_file
from bench.replays.answers import answer_lines
from bench.replays.case_attempts import REPRODUCTION_ATTEMPTS, CaseAttempts, retry, why_inconclusive
from bench.replays.known import has_other_cause
from bench.replays.rates import without_rate
from bench.replays.reproduction import Purpose, ReplayOutcome
from bench.replays.violations import find_in, stored_violation
from bench.report import terminal
from bench.report.failure_causes import with_causes
from bench.runs.outcomes import STOPPED
from bench.runs.result import Run, worst_run
from bench.runs.runner import run_case
from bench.runs.specs import LEFT_OUT, RunSpec, Test, WrittenSteps
from bench.systems.config.threads import mute_drivers
from bench.systems.spec import DEFAULT_SYSTEM, NAMES, SystemSpec
from faults.arguments import convert, converts_arguments
from faults.errors import UserError, printable

DEFAULT_LOAD = LoadSize()


def replay_case(item: pytest.Item, system: str | Path) -> None:
    """Run a NAME.case.json file as a test.

    The configured `system` overrides the file's if both are versions of one system, or the file's is not built in.
    """
    options = item.config.stash[OPTIONS]
    with runs.as_test_outcome():
        case = _load_case(item.path, runs.parse_system(item.config, system))
        case = replace(
            case.with_timeout_scale(options.timeout_scale),
            seeded_bug=runs.chosen_seeded_bug(item.config, case.seeded_bug),
        )
        spec = SystemSpec.parse(case.system)
        runs.require_chosen_system(item.config, spec)
        own_rounds = item.path.with_name("rounds.py")
        round_file = own_rounds if isinstance(case.body, Rounds) and own_rounds.exists() else None
        backend = options.backend or case_file.default_backend(case, keep=options.keep)
        runs.fetch(item.config, spec, backend)
        _replay(item, case, backend, name=item.path.name.removesuffix(".case.json"), round_file=round_file)


def _load_case(file: Path, configured: SystemSpec) -> Case:
    source = SystemSpec.parse(case_file.read(file).system).source
    is_other_version = source == configured.source
    needs_users_system = source not in NAMES and configured != DEFAULT_SYSTEM
    return case_file.load(file, configured if is_other_version or needs_users_system else None)


def run_rounds(
    item: pytest.Item,
    marker: Mapping[str, Any],
    /,
    *rounds: PlannedRound,
    violation: StoredViolation | None = None,
    file: str | None = None,
    **options: Any,
) -> None:
    """Run the fault rounds on new clusters, as a regression test that fails if the `violation` recurs.

    Without a violation, one run must pass in which the last round meets its precondition. `file` defines your own
    rounds. `options` are `repeat`, `writers`, `value_bytes` and `left_out`.
    """
    with runs.as_test_outcome():
        body = _body(rounds, **options)
        case, spec = _case_of_marker(item, marker, violation, "run_rounds", unsupported=("spare", "needs"))
        case = replace(case, body=replace(body, nodes=len(case.plan.nodes)))
        round_file = item.config.rootpath / file if file else None
        _replay(item, case, spec.manifest.backend, rounds[-1].name, name=item.name, round_file=round_file)


def run_steps(
    item: pytest.Item,
    marker: Mapping[str, Any],
    /,
    steps: Test | Mapping[str, object],
    violation: StoredViolation | None = None,
) -> None:
    """Run the steps on new clusters, as a regression test that fails if the `violation` recurs.

    `steps` is a function that takes the cluster, or a schedule as it appears in a case file.
    """
    with runs.as_test_outcome():
        case, spec = _case_of_marker(item, marker, violation, "run_steps")
        if callable(steps):
            written = WrittenSteps(steps, spec.needs, spec.manifest.command)
            _replay(item, case, spec.manifest.backend, name=item.name, written=written)
            return
        content = msgspec.json.encode(msgspec.to_builtins(case) | {"body": steps})
        refuse_long_case(content)
        case = Case.from_json(content)
        options = item.config.stash[OPTIONS]
        _replay(item, case, options.backend or case_file.default_backend(case, keep=options.keep), name=item.name)


def _case_of_marker(
    item: pytest.Item,
    arguments: Mapping[str, Any],
    violation: StoredViolation | None,
    fixture: str,
    unsupported: Sequence[str] = (),
) -> tuple[Case, RunSpec]:
    """Return a case without steps for the marker's cluster, and the specification of that cluster."""
    marker = dict(arguments)
    if unusable := marker.keys() & {"start", "checks", "skip_inconclusive", *unsupported}:
        raise UserError(f"{fixture} does not support the marker's {', '.join(sorted(unusable))}; remove that")
    workload = marker.pop("workload")  # As in a search, it selects the load and leaves the system as it is.
    spec = runs.spec_of_marker(item, **marker)
    plan = spec.manifest.plan
    case = Case(
        system=plan.system,
        seeded_bug=plan.seeded_bug,
        seed=plan.seed,
        settings=plan.settings,
        workload=workload or spec.manifest.workload,
        body=Steps(nodes=len(plan.members), spare=len(plan.spares), steps=()),
        violation=convert(violation, StoredViolation | None, "violation", fixture),
    )
    return case, spec


@converts_arguments
def _body(
    rounds: Sequence[PlannedRound],
    *,
    repeat: int = 1,
    writers: Writers = DEFAULT_LOAD.writers,
    value_bytes: ValueBytes = DEFAULT_LOAD.value_bytes,
    left_out: Sequence[str] = (),
) -> Rounds:
    if not rounds:
        raise UserError('run_rounds needs a round; pass one, as in PlannedRound("power_loss")')
    refuse_too_many("round", len(rounds), repeat)
    load = LoadSize(writers, value_bytes)
    return Rounds(load=load, left_out=tuple(left_out), repeat=repeat, rounds=tuple(rounds))


def _keeps_cluster(config: pytest.Config, backend: str) -> bool:
    """Return whether to leave a failed live cluster running for inspection, as with --cluster-keep."""
    return backend == "live" and config.stash[OPTIONS].keep


def _replay(item: pytest.Item, case: Case, backend: str, needed_round: str = "", **options: Any) -> None:
    """Run the case, and set the test's outcome. `options` are passed to `run_case`.

    If the case stores no violation, the test is skipped if it is UNKNOWN, or a `needed_round` misses its precondition.
    """
    run_once = partial(_run_once, item, backend, itertools.count(1), **options)
    attempts = REPRODUCTION_ATTEMPTS if _keeps_cluster(item.config, backend) else 1
    if case.violation:
        _verify(item, case, backend, run_once, attempts)
        return

    def why_missed(run: Run) -> str | None:
        return why_inconclusive(run, needed_round) if needed_round else None

    executed = list(retry(partial(run_once, case), attempts, until=_ends_test, inconclusive_reason=why_missed))
    # A conclusive attempt replaces the inconclusive ones before it.
    counted = [run for run in executed if _ends_test(run) or not why_missed(run)]
    decisive = worst_run(counted or executed)
    _report(item, executed, decisive, may_fail=True)
    why_unknown = runs.report_unknown(decisive)
    for result in decisive.results:  # Passing without one of its faults proves nothing.
        if result.rule == LEFT_OUT or decisive.verdict is Verdict.SKIPPED:
            raise UnsupportedError(result.reason)
    if all(map(why_missed, executed)):
        raise UnsupportedError(f"{ReplayOutcome.INCONCLUSIVE}: {why_missed(executed[-1])}")
    if why_unknown:
        raise UnsupportedError(why_unknown)


def _verify(item: pytest.Item, case: Case, backend: str, run_once: Callable[[Case], Run], at_least: int) -> None:
    """Pass the test if the case's violation is not seen, fail it at a violation or an error, and otherwise skip it.

    A case that is marked as known is an expected failure, unless a run has another violation.
    """
    if backend == "live":
        attempts = CaseAttempts(case, Purpose.REGRESSION_TEST, min_passes=at_least)
        for run in attempts.run_all(run_once):
            if _keeps_cluster(item.config, backend) and _ends_test(run):
                break
    else:  # Every simulated attempt is the same, and the rate was measured on real processes.
        attempts = CaseAttempts(without_rate(case), Purpose.REGRESSION_TEST)
        attempts.add(run_once(case))
    lines = answer_lines(attempts.reproduction)
    summary = "\n".join(map(printable, lines))
    item.add_report_section("call", "replay", summary)
    failed = attempts.failed or attempts.errors
    is_expected = bool(attempts.failed) and all(_has_only_known(run, case) for run in attempts.failed)
    _report(item, attempts.runs, (failed or attempts.runs)[-1], may_fail=bool(failed) and not is_expected)
    if is_expected:
        pytest.xfail(printable(f"known: {case.known}"))
    if attempts.reproduction.outcome is not ReplayOutcome.NOT_SEEN:
        raise UnsupportedError(summary)
    if why_unknown := runs.report_unknown(attempts.runs[-1]):
        raise UnsupportedError(why_unknown)
    item.user_properties.append(("cluster_note", printable(lines[0])))
    if case.known is not None:
        advice = f"to see whether it is fixed, run: {terminal.command('replay', item.path, '--system', case.system)}"
        warnings.warn(printable(f"the known finding was not seen ({case.known}); {advice}"), stacklevel=1)


def _has_only_known(run: Run, case: Case) -> bool:
    """Return whether the case is marked as known, and the failed run has its violation and no other failure."""
    has_error = any(each.verdict is Verdict.ERROR and each.rule != STOPPED for each in run.results)
    if case.known is None or case.violation is None or has_error:
        return False
    results = with_causes(run).results
    own = find_in(results, case.violation)
    others = (each for each in distinct_violations(results) if each is not own)
    # One bug often fails several safety checks, of which any may come first.
    if own is None or any(not each.verdict is own.verdict is Verdict.INVALID for each in others):
        return False
    return not has_other_cause(case.violation, stored_violation(own, run.coverage))


def _run_once(item: pytest.Item, backend: str, numbers: Iterator[int], case: Case, **options: Any) -> Run:
    config = item.config
    keep_cluster = runs.keep_cluster_of(config) if _keeps_cluster(config, backend) else None
    if backend == "live":  # The attempts can take minutes.
        with uncaptured(config):
            print(f"\n{printable(item.nodeid)}: attempt {next(numbers)} ", end="", file=sys.stderr, flush=True)
    with mute_drivers(), runs.announcing(item, backend) as announce:
        run = run_case(
            case,
            runs=config.stash[OPTIONS].runs,
            backend=backend,
            on_failure=keep_cluster,
            diagnose=config.stash[OPTIONS].diagnose,
            announce=announce,
            serving=Inspection(item).serving,
            until=partial(find_in, wanted=case.violation) if case.violation else None,
            **options,
        )
    config.stash[DURATIONS].add_run(run)
    runs.exit_if_terminated(keep_cluster, run)
    return run


def _ends_test(run: Run) -> bool:
    return run.verdict.is_failure or run.verdict is Verdict.SKIPPED


def _report(item: pytest.Item, executed: Sequence[Run], decisive: Run, *, may_fail: bool) -> None:
    """Attach the `decisive` run to the test's report, and store or discard all. For `may_fail`, see `runs.report`."""
    reporting.attach_waivers(item, count_waivers(result for run in executed for result in run.results))
    for run in executed:
        if run.stored.manifest.backend == "live":
            reporting.attach_exceptions(item, reporting.survived_exceptions(run.stored.evidence().timeline))
    try:
        runs.report(item, decisive, decisive.stored.evidence, may_fail=may_fail)
    finally:
        for run in executed:
            runs.report_or_discard(item.config, run)
