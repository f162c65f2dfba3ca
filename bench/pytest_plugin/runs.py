"""The run around a pytest test, and its result as the test's own."""

import contextlib
import warnings
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Self

import pytest

from bench.checkers.fault_coverage import REAL_PARTITIONS
from bench.commands.keep import Keeper, kept
from bench.commands.prerequisites import fetch_programs
from bench.core.capabilities import CAPABILITIES
from bench.core.case import PROFILES, Settings
from bench.core.errors import UnsupportedError
from bench.core.verdict import Check, Finding, Verdict
from bench.pytest_plugin import reporting
from bench.pytest_plugin.options import NO_FLAW, OPTIONS
from bench.pytest_plugin.time_limits import TIME_LIMITS
from bench.report.writer import try_write_report
from bench.runs import store
from bench.runs.manifest import RunKind
from bench.runs.recurrence import why_not_tested
from bench.runs.runner import Run, open_run
from bench.runs.specs import Requirements, RunSpec, spec_of
from bench.scenarios.known_bugs import BUGS
from bench.systems import forkserver
from bench.systems.described.threads import mute_drivers
from bench.systems.spec import SystemSpec
from faults.arguments import convert
from faults.errors import UserError, require_known
from faults.processes.syscall_probe import why_unavailable
from faults.unpatched import existing_folder

MARKER = "the cluster marker"


@contextlib.contextmanager
def as_test_outcome() -> Iterator[None]:
    """Turn a missing capability into a skip, and another user error into a failure without a traceback."""
    try:
        yield
    except UnsupportedError as error:
        raise pytest.skip.Exception(str(error), _use_item_location=True) from None
    except UserError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


def spec_of_marker(
    owner: pytest.Item | pytest.Module,
    *,
    system: str | Path,
    seed: int,
    workload: str | None = None,
    nodes: int = 3,
    spare: int = 0,
    checks: Sequence[Check] | None = None,
    needs: Sequence[str] = (),
    settings: Settings | None = None,
    profile: str = "low-latency",
    patience: float | None = None,
    flaw: str | None = None,
    **unknown: object,
) -> RunSpec:
    """Return the run that a marker's arguments and the options specify, and install its system. Raises UserError."""
    if unknown:
        raise UserError(f"the cluster marker has no argument {', '.join(unknown)}; see: pytest --markers")
    options = owner.config.stash[OPTIONS]
    flaw = chosen_flaw(owner.config, flaw)
    chosen = chosen_system(owner.config, system)
    required = Requirements(
        name=owner.name,
        nodes=nodes,
        spare=spare,
        checks=tuple(convert(checks or (), Sequence[Check], "checks", MARKER)),
        needs=tuple(_as_list(needs)),
        settings=settings or Settings(),
    )
    world = options.world or "live"
    fetch(owner.config, chosen, world)
    return spec_of(
        required,
        RunKind.TEST,
        world=world,
        system=chosen.with_workload(workload),
        seed=seed,
        profile=require_known("profile", options.profile or profile, PROFILES),
        flaw=require_known("flaw", flaw, BUGS) if flaw else flaw,
        patience=options.patience or patience,
        command=reporting.replay_command(owner, seed),
    )


class ClusterRun:
    """The run of one test, or of a module that shares a cluster. The arguments are the marker's. Raises UserError."""

    def __init__(self, owner: pytest.Item | pytest.Module, *, skip_untested: bool = False, **marker: Any) -> None:
        self._spec = spec_of_marker(owner, **marker)
        self.limit_s = self._spec.limit_s
        self._config = owner.config
        self._options = owner.config.stash[OPTIONS]
        self._is_shared = isinstance(owner, pytest.Module)
        self._skips_untested = skip_untested
        self._life = contextlib.ExitStack()
        self._result: Run | None = None
        self._is_in_test = True
        self._has_failed = False
        """Whether a test has failed on this cluster."""
        self._is_at_prompt = False
        """Whether the run has ended, and its cluster waits for pytest's debugger."""
        self._is_for_pdb = self._spec.manifest.world == "live" and owner.config.getoption("usepdb")
        self._keeper = keeper_of(owner.config) if self._options.keep and not self._is_for_pdb else None

    @contextlib.contextmanager
    def started(self) -> Iterator[Self]:
        """Start the cluster, and stop it when the block ends at the latest. Raises UserError."""
        on_failure = (lambda *_: None) if self._is_for_pdb else self._keeper  # `after_test` keeps it for the prompt.
        with self._life:
            self._session = self._life.enter_context(open_run(self._spec, self._options.runs, on_failure))
            try:
                self.cluster = self._session.started_cluster()
            except Exception:
                report_or_discard(self._config, self._finish())
                raise
            yield self
            if self._result is None:
                self._finish_at_teardown()

    def _finish_at_teardown(self) -> None:
        if self._is_in_test:
            self._session.abort(KeyboardInterrupt())
        run = self._finish()
        _warn_if_unknown(run)
        report_or_discard(self._config, run)
        if run.verdict.is_failure and not (self._has_failed or self._is_in_test):  # No test has reported it.
            pytest.fail(f"{run.decisive.check}: {run.decisive.reason}; see {run.folder}", pytrace=False)

    def before_test(self, item: pytest.Item) -> None:
        """Skip a test that cannot use the shared cluster."""
        self._is_in_test = True
        if self._is_at_prompt:
            report_or_discard(self._config, self._finish())
        with as_test_outcome():
            if self._result is not None:
                raise UnsupportedError(f"the shared cluster failed in an earlier test: {self._result.decisive.reason}")
            for marker in item.iter_markers("cluster"):
                needs = _as_list(marker.kwargs.get("needs", ()))
                self.cluster.backend.require(*(require_known("capability", need, CAPABILITIES) for need in needs))
        instance = getattr(item, "instance", None)
        if self._is_shared and instance is not None:
            instance.shared_cluster = self.cluster

    @existing_folder()
    def after_test(self, item: pytest.Item, error: BaseException | None) -> None:
        """Check the cluster. Raises pytest's skip or failure if that changes the test's result."""
        self._is_in_test = False
        if self._result is None:
            outcome = self._session.end_test(error)
            may_fail = error is None or outcome.verdict is Verdict.SKIPPED
            self._has_failed |= bool(outcome.verdict.exit_status)
            if self._is_for_pdb and (failure := self._keep_for_prompt()):
                if may_fail:
                    pytest.fail(f"{failure.verdict} {failure.check}: {failure.reason}", pytrace=False)
            elif self._is_shared and not self._session.play_ending() and self._can_go_on(outcome, error):
                reporting.attach(item, self._session.folder, outcome)
            else:
                run = self._finish()
                report(item, run, may_fail=may_fail)
                if self._skips_untested and error is None and (why := why_not_tested(run, "")):
                    error = UnsupportedError(f"untested: {why}")
        if isinstance(error, UnsupportedError):
            with as_test_outcome():
                raise error

    def _can_go_on(self, outcome: Finding, error: BaseException | None) -> bool:
        """Return whether further tests can use a shared cluster. A failed assertion alone does not prevent that."""
        has_failed = outcome.verdict.exit_status and (error is None or self._options.keep)
        return not (has_failed or self.cluster.backend.violation or self._session.violation_so_far())

    def _keep_for_prompt(self) -> Finding | None:
        """If the run has failed, leave its cluster as it is until the teardown, and return the failure."""
        from bench.control.serving import StopRequests  # Slow to import.

        self._session.play_ending()
        failure = self._session.failure_so_far()
        if failure is not None:
            self._session.mark_end()
            self._has_failed = True
            self._is_at_prompt = True
            with _uncaptured(self._config):
                self._life.enter_context(kept(self.cluster, failure, StopRequests()))
        return failure

    def _finish(self) -> Run:
        """Stop the cluster, and return its checked run."""
        self._is_at_prompt = False
        self._life.close()
        self._result = self._session.run
        exit_if_terminated(self._keeper, self._result)
        return self._result


def keeper_of(config: pytest.Config) -> Keeper:
    def pause() -> contextlib.AbstractContextManager[None]:
        config.stash[TIME_LIMITS].cancel()
        return _uncaptured(config)

    return Keeper(pause)


def exit_if_terminated(keeper: Keeper | None, run: Run) -> None:
    if keeper and keeper.exit_signal:
        pytest.exit(f"terminated; evidence in {run.folder}")


@existing_folder()
def parse_system(config: pytest.Config, system: str | Path) -> SystemSpec:
    """Return the system of a marker or a fixture, whose paths are relative to pytest's root folder."""
    with contextlib.chdir(config.rootpath):
        return SystemSpec.parse(str(system)).absolute()


def chosen_system(config: pytest.Config, system: str | Path) -> SystemSpec:
    """Return a marker's system, or else another version or option of it from the command line, such as a fixed one."""
    spec = parse_system(config, system)
    require_chosen_system(config, spec)
    return config.stash[OPTIONS].system if config.getoption("cluster_system") else spec


def chosen_flaw(config: pytest.Config, flaw: str | None) -> str | None:
    chosen = config.stash[OPTIONS].flaw or flaw
    return None if chosen == NO_FLAW else chosen


def require_chosen_system(config: pytest.Config, system: SystemSpec) -> None:
    """Raise UnsupportedError if --cluster-system names another system, for which a pass would be mistaken."""
    chosen = config.getoption("cluster_system")
    if chosen and system.source != config.stash[OPTIONS].system.source:
        raise UnsupportedError(
            f"the test is for {system}, but --cluster-system is {chosen}; "
            "leave the option out, or change the system that the test names"
        )


def _as_list(needs: Sequence[str]) -> list[str]:
    return list(convert(needs, Sequence[str], "needs", MARKER))


@existing_folder()
def fetch(config: pytest.Config, system: SystemSpec, world: str) -> None:
    """Install what the system needs. Raises UserError."""
    _ = system.definition  # A mistake in the name must fail the test, and not skip it.
    if world == "simulated" and system.why_not_simulated:
        raise UnsupportedError(system.why_not_simulated)
    if world == "live":
        forkserver.preload()
        if system.is_third_party:
            mute_drivers()
        reason = why_unavailable() if system.needs_interceptor else None
        if reason:
            raise UnsupportedError(f"third-party systems need the syscall interceptor: {reason}")
        with _uncaptured(config):  # A first build takes a minute.
            fetch_programs(system, spinner=False)


def report(item: pytest.Item, run: Run, *, may_fail: bool) -> None:
    fails = may_fail and run.verdict.is_failure
    reporting.attach(item, run.folder, run.decisive, has_headline=not fails)
    report_or_discard(item.config, run)
    for finding in run.findings:
        if finding.check == REAL_PARTITIONS:
            warnings.warn(finding.reason, stacklevel=1)
    if fails:
        pytest.fail(f"{run.verdict} {run.decisive.check}: {run.decisive.reason}", pytrace=False)
    if may_fail:
        _warn_if_unknown(run)


def _warn_if_unknown(run: Run) -> None:
    if run.verdict is Verdict.UNKNOWN:
        warnings.warn(f"UNKNOWN {run.decisive.check}: {run.decisive.reason}; see {run.folder}", stacklevel=1)


def report_or_discard(config: pytest.Config, run: Run) -> None:
    if not run.verdict.exit_status and not config.stash[OPTIONS].stores_valid_runs:
        store.remove(run.folder)
    elif error := try_write_report(run.folder):
        warnings.warn(error, stacklevel=1)


def _uncaptured(config: pytest.Config) -> contextlib.AbstractContextManager[None]:
    capture = config.pluginmanager.getplugin("capturemanager")
    return capture.global_and_fixture_disabled() if capture else contextlib.nullcontext()
