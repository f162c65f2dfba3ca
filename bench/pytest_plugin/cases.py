"""Cases as pytest tests: a file NAME.case.json, and the rounds of the fixture `run_rounds`."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import pytest
from msgspec import Meta
from msgspec.structs import replace

from bench.core.case import Case, LoadSize, PlannedRound, Rounds
from bench.core.errors import UnsupportedError
from bench.core.verdict import CheckResult, Verdict, count_waivers, first_violation
from bench.core.violation import Precondition
from bench.pytest_plugin import reporting, runs
from bench.pytest_plugin.options import OPTIONS
from bench.runs import case_file
from bench.runs.reproduction import REPRODUCTION_ATTEMPTS, ReplayOutcome, Reproduction, find_in, retry, why_inconclusive
from bench.runs.runner import Run, run_case, worst_run
from bench.runs.specs import LEFT_OUT
from bench.systems.config.threads import mute_drivers
from bench.systems.spec import DEFAULT_SYSTEM, NAMES, SystemSpec
from faults.arguments import convert, converts_arguments
from faults.errors import UserError, require_known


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
        run_once = partial(_run_once, item, backend, item.path.name.removesuffix(".case.json"), round_file)
        keeps = _keeps_cluster(item.config, backend)
        attempts = REPRODUCTION_ATTEMPTS if keeps else 1
        if backend != "live" or not case.violation:
            _conclude(item, list(retry(partial(run_once, case), attempts, until=_ends_test)))
            return
        reproduction = Reproduction(case)
        for run in reproduction.run_attempts(run_once, at_least=attempts):
            if keeps and _ends_test(run):
                break
        summary = "\n".join(reproduction.lines())
        if case.violation.attempts:
            item.add_report_section("call", "replay", summary)
        _conclude(item, reproduction.runs, reproduction.failed)
        if reproduction.outcome is ReplayOutcome.INCONCLUSIVE:
            raise UnsupportedError(summary)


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
    attempts: int = 1,
    decisive: str | None = None,
    needs_precondition: bool = True,
    file: str | None = None,
    **options: Any,
) -> None:
    """Run the fault rounds on new clusters until a run fails the test, or `attempts` runs have counted.

    A run counts if the round `decisive` (default: the last) met its precondition, the situation that it aims to test,
    or with `needs_precondition=False` just completed. If too few count, the test is skipped as inconclusive. `file`
    defines your own rounds. `options` are `repeat`, `writers`, `value_bytes` and `left_out`.
    """
    with runs.as_test_outcome():
        case, precondition = _case_of_marker(item, marker, _body(rounds, **options))
        attempts = convert(attempts, Annotated[int, Meta(ge=1)], "attempts", "run_rounds")
        if decisive:
            require_known("planned round", decisive, [planned.name for planned in rounds])
        backend = item.config.stash[OPTIONS].backend or "live"
        round_file = item.config.rootpath / file if file else None
        run_once = partial(_run_once, item, backend, item.name, round_file, case, precondition)
        inconclusive_reason = partial(
            why_inconclusive, round_name=decisive or rounds[-1].name, needs_precondition=needs_precondition
        )
        most = max(attempts, REPRODUCTION_ATTEMPTS) if _keeps_cluster(item.config, backend) else attempts
        executed = list(retry(run_once, most, until=_ends_test, inconclusive_reason=inconclusive_reason))
        _conclude(item, executed)
        misses = [why for run in executed if (why := inconclusive_reason(run))]
        if len(executed) - len(misses) < attempts:
            raise UnsupportedError(
                f"inconclusive: {len(misses)} of {len(executed)} attempts proved nothing; {misses[-1]}"
            )


def _case_of_marker(item: pytest.Item, arguments: Mapping[str, Any], body: Rounds) -> tuple[Case, Precondition | None]:
    """Return a case that runs `body` on the marker's cluster, and any events that the marker requires of its run."""
    marker = dict(arguments)
    if unusable := marker.keys() & {"spare", "start", "checks", "needs", "skip_inconclusive"}:
        raise UserError(f"run_rounds does not support the marker's {', '.join(sorted(unusable))}; remove that")
    workload = marker.pop("workload")  # As in a search, it selects the load and leaves the system as it is.
    spec = runs.spec_of_marker(item, **marker)
    manifest = spec.manifest
    plan = manifest.plan
    case = Case(
        system=plan.system,
        seeded_bug=plan.seeded_bug,
        seed=plan.seed,
        settings=plan.settings,
        workload=workload or manifest.workload,
        body=replace(body, nodes=len(plan.nodes)),
    )
    return case, spec.precondition


@converts_arguments
def _body(
    rounds: Sequence[PlannedRound],
    *,
    repeat: int = 1,
    writers: int = LoadSize().writers,
    value_bytes: int = LoadSize().value_bytes,
    left_out: Sequence[str] = (),
) -> Rounds:
    if not rounds:
        raise UserError('run_rounds needs a round; pass one, as in PlannedRound("power_loss")')
    load = LoadSize(writers, value_bytes)
    return Rounds(load=load, left_out=tuple(left_out), repeat=repeat, rounds=tuple(rounds))


def _keeps_cluster(config: pytest.Config, backend: str) -> bool:
    """Return whether to leave a failed live cluster running for inspection, as with --cluster-keep or --pdb."""
    return backend == "live" and (config.stash[OPTIONS].keep or config.getoption("usepdb"))


def _run_once(
    item: pytest.Item,
    backend: str,
    name: str,
    round_file: Path | None,
    case: Case,
    precondition: Precondition | None = None,
) -> Run:
    config = item.config
    keep_cluster = runs.keep_cluster_of(config) if _keeps_cluster(config, backend) else None
    until: Callable[[Sequence[CheckResult]], object] | None = None
    if case.violation:
        until = partial(find_in, wanted=case.violation)
    elif precondition:  # The test of a known failure.
        until = first_violation
    with mute_drivers(), runs.announcing(item, backend) as announce:
        run = run_case(
            case,
            runs=config.stash[OPTIONS].runs,
            backend=backend,
            name=name,
            round_file=round_file,
            on_failure=keep_cluster,
            precondition=precondition,
            diagnose=config.stash[OPTIONS].diagnose,
            announce=announce,
            until=until,
        )
    runs.exit_if_terminated(keep_cluster, run)
    return run


def _ends_test(run: Run) -> bool:
    return run.verdict.is_failure or run.verdict is Verdict.SKIPPED


def _conclude(item: pytest.Item, executed: Sequence[Run], preferred: Iterable[Run] = ()) -> None:
    """Set the test's outcome from the first `preferred` run, or else from the worst of the `executed` runs.

    Raises pytest's failure, or UnsupportedError for a skip.
    """
    decisive = next(iter(preferred), worst_run(executed))
    reporting.attach_waivers(item, count_waivers(result for run in executed for result in run.results))
    try:
        runs.report(item, decisive, decisive.stored.evidence, may_fail=True)
    finally:
        for run in executed:
            runs.report_or_discard(item.config, run)
    for result in decisive.results:  # Passing without one of its faults proves nothing.
        if result.rule == LEFT_OUT or decisive.verdict is Verdict.SKIPPED:
            raise UnsupportedError(result.reason)
