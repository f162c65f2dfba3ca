"""The cluster run of a pytest test, and the conversion of its verdict into the test's outcome."""

import contextlib
import errno
import os
import sys
import warnings
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import fields, replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

import pytest

from bench import option_prefix
from bench.backends.live.backend import LiveCluster
from bench.backends.live.watchdog import out_of_descriptors
from bench.checkers.fault_coverage import REAL_PARTITIONS
from bench.core.case import PROFILES
from bench.core.checker import Scope
from bench.core.errors import UnsupportedError
from bench.core.evidence import Evidence
from bench.core.verdict import CheckResult, Verdict, count_waivers
from bench.pytest_plugin import reporting
from bench.pytest_plugin.attempts import ATTEMPT
from bench.pytest_plugin.inspection import Inspection
from bench.pytest_plugin.options import NO_SEEDED_BUG, OPTIONS, PREFIX, with_own_settings
from bench.pytest_plugin.replay import record_run
from bench.pytest_plugin.time_limits import STDERR, TIME_LIMITS, uncaptured
from bench.replays.failed_test import PytestRecord, write_record
from bench.report.brief import early_brief
from bench.report.terminal import reason_and_advice
from bench.runs import store
from bench.runs.checking import CRASHED, OUTCOME
from bench.runs.manifest import RunKind
from bench.runs.result import Run
from bench.runs.runner import open_run
from bench.runs.specs import Announce, Requirements, RunSpec, spec_of
from bench.scenarios.known_bugs import BUGS
from bench.systems import forkserver
from bench.systems.config.threads import mute_drivers
from bench.systems.spec import SystemSpec
from bench.verdicts.table import BUILT_IN
from bench.workloads import check_needs
from faults.arguments import convert
from faults.errors import UserError, printable, require_known
from faults.install.download import find_server
from faults.install.go_build import InstallStep
from faults.processes.syscall_probe import why_unavailable
from faults.unpatched import existing_folder

if TYPE_CHECKING:
    from bench.control.keep import KeepCluster

MARKER = "the cluster marker"
MARKER_DEFAULTS = {field.name: field.default for field in fields(Requirements) if field.name != "name"}
PER_TEST = ("needs", "skip_inconclusive")
"""The arguments of the marker that may differ between the tests of a shared cluster."""
LATE_SKIP = pytest.StashKey[str]()
"""Why the stop of a cluster skips a test. Raised in the teardown, it would leave the other clusters unchecked."""


@contextlib.contextmanager
def as_test_outcome() -> Iterator[None]:
    """Turn a missing capability into a skip, and another user error into a failure without a traceback."""
    try:
        with option_prefix(PREFIX):
            yield
    except UnsupportedError as error:
        raise pytest.skip.Exception(str(error), _use_item_location=True) from None
    except UserError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    except OSError as error:
        if error.errno == errno.EMFILE:
            raise pytest.fail.Exception(out_of_descriptors(), pytrace=False) from None
        raise


def marker_arguments(node: pytest.Item | pytest.Module, /, *nodes: int, **overrides: Any) -> dict[str, Any]:
    """Merge the arguments of the `cluster` markers. The closest marker wins, and `nodes` and `overrides` beat all."""
    arguments: dict[str, Any] = {}
    markers = [(marker.args, marker.kwargs) for marker in node.iter_markers("cluster")]
    for positional, named in (*reversed(markers), (nodes, overrides)):
        if len(positional) > 2:
            raise UserError(f"{MARKER} takes only nodes and system by position; name the other arguments")
        arguments.update(zip(("nodes", "system"), positional, strict=False))
        arguments.update(named)
    return arguments


def spec_of_marker(
    owner: pytest.Item | pytest.Module, *, system: str | Path, workload: str | None = None, **arguments: Any
) -> RunSpec:
    """Build a `RunSpec` from the `cluster` marker and pytest's options, and install the system.

    Raises UserError for an invalid argument, and UnsupportedError if the test must be skipped.
    """
    if unknown := [name for name in arguments if name not in MARKER_DEFAULTS]:
        raise UserError(f"{MARKER} has no argument {', '.join(unknown)}; see: pytest --markers")
    options = owner.config.stash[OPTIONS]
    chosen = parse_system(owner.config, system)
    require_chosen_system(owner.config, chosen)
    if owner.config.getoption("cluster_system"):  # The command line picks the version and the options.
        chosen = options.system
    marked = Requirements(name=owner.name, **arguments)
    backend = options.backend or "live"
    fetch(owner.config, chosen, backend)
    attempt = owner.config.stash.get(ATTEMPT, None)
    required = replace(
        marked,
        profile=require_known("profile", options.profile or str(marked.profile), PROFILES),
        seeded_bug=chosen_seeded_bug(owner.config, marked.seeded_bug),
        timeout_scale=options.timeout_scale or marked.timeout_scale,
        settings=with_own_settings(options.settings, marked.settings),
        seed=marked.seed + (attempt.seed_offset if attempt else 0),
    )
    if required.seeded_bug:
        require_known("seeded bug", required.seeded_bug, BUGS)
    command = reporting.replay_command(owner, marked.seed)
    return spec_of(required, RunKind.TEST, backend=backend, system=chosen.with_workload(workload), command=command)


class ClusterRun:
    """A cluster that is healed and checked after each test, and stopped at the teardown of its fixture.

    It takes the `cluster` marker's arguments. Wrong ones raise UserError.
    """

    def __init__(self, owner: pytest.Item | pytest.Module, *, skip_inconclusive: bool = True, **marker: Any) -> None:
        self._spec = spec_of_marker(owner, **marker)
        self.limit_s = self._spec.limit_s
        self._owner = owner
        self._inspection = Inspection(owner)
        self._config = owner.config
        self._options = owner.config.stash[OPTIONS]
        self._skip_inconclusive = skip_inconclusive
        self._reported = set[object]()
        """The `_identity` of each failure and UNKNOWN so far, which the stop must not repeat."""
        self._reported_waivers = Counter[str]()
        self._reported_exceptions = 0
        self._subtest_error: BaseException | None = None
        self._tests: list[tuple[pytest.Item, int]] = []
        """For a shared cluster, `PytestRecord.tests`."""
        self._left_by_fixture: dict[str, list[str]] = {}
        """The faults, applications and clients that each fixture of a class or module has left running."""
        self._exits = contextlib.ExitStack()
        self.item_in_teardown: pytest.Item | None = None
        """The test that gets any new result of the stop. None if pytest is interrupted before a test is checked."""
        is_live = self._spec.manifest.backend == "live"
        self._is_for_pdb = is_live and self._options.keep and owner.config.getoption("usepdb")
        self._keep_cluster = keep_cluster_of(owner.config) if self._options.keep and not self._is_for_pdb else None

    @property
    def has_ended(self) -> bool:
        return self._session.has_ended

    def disconnect_drivers(self) -> None:
        if isinstance(self.cluster, LiveCluster):
            self.cluster.backend.links.proxies.disconnect_own_clients()

    @contextlib.contextmanager
    def started(self) -> Iterator[Self]:
        """Start the cluster, and stop it when the block ends. Raises UserError if it cannot start."""
        # With --pdb, a failure callback only leaves the faults active. `after_test` keeps the cluster for the prompt.
        on_failure = (lambda *_: None) if self._is_for_pdb else self._keep_cluster
        with option_prefix(PREFIX), mute_drivers(), self._exits:
            announce = self._exits.enter_context(announcing(self._owner, self._spec.manifest.backend))
            spec = replace(self._spec, diagnose=self._options.diagnose, announce=announce)
            spec = replace(spec, serving=self._inspection.serving)
            if attempt := self._config.stash.get(ATTEMPT, None):
                spec = replace(spec, announce=lambda _folder, _evidence, found: self._note_certain([found]))
                if attempt.may_cut_short:
                    spec = replace(spec, is_wanted=self._note_certain)
            self._session = self._exits.enter_context(open_run(spec, self._options.runs, on_failure))
            if attempt:  # Even if it is interrupted, its run must not pass for a new failure.
                write_record(self._session.folder, PytestRecord(replay_of=attempt.failed.source))
            try:
                self.cluster = self._session.started_cluster()
            except Exception:
                report_or_discard(self._config, self._finish())
                raise
            yield self
            self._finish_at_teardown()

    def _note_certain(self, results: Sequence[CheckResult]) -> bool:
        """Pass final results to the attempt of a replay, if any, from any thread. Return whether the test may end."""
        attempt = self._config.stash.get(ATTEMPT, None)
        return attempt is not None and attempt.note_certain(self._spec.manifest, results, self._session.evidence_so_far)

    @existing_folder()
    def _finish_at_teardown(self) -> None:
        """Stop the cluster, and report any result that the teardown of fixtures or the stop has added."""
        item = self.item_in_teardown
        had_ended = self.has_ended
        if item is None:
            if not had_ended:
                self._session.abort(KeyboardInterrupt())
                self._session.mark_end()
            with contextlib.suppress(KeyboardInterrupt):  # Pytest is exiting, and would not catch a second Ctrl-C.
                report_or_discard(self._config, self._finish())
            return
        with as_test_outcome():
            run = self._finish()
            self._attach_exceptions(item)
            report_or_discard(self._config, run, is_cited=bool(self._reported))
            if not had_ended:
                exit_if_terminated(self._keep_cluster, run)
            new = [result for result in run.results if self._is_new_at_stop(result)]
            if any(result.verdict.exit_status for result in new):
                added = replace(run, results=tuple(new))
                report(item, added, run.stored.evidence, may_fail=True, tests=self._tests)
                if why_skipped := report_unknown(added, skips=self._skips_inconclusive(item)):
                    item.stash[LATE_SKIP] = why_skipped

    def _is_new_at_stop(self, result: CheckResult) -> bool:
        return _identity(result) not in self._reported

    def before_test(self, item: pytest.Item) -> None:
        """Skip the test if the cluster lacks a capability that its marker needs."""
        self.item_in_teardown = None
        self._subtest_error = None
        self._inspection.test = item.nodeid
        with as_test_outcome():
            self._session.begin_test()
            for marker in item.iter_markers("cluster"):
                needs = convert(marker.kwargs.get("needs", ()), Sequence[str], "needs", MARKER)
                check_needs(item.name, needs)
                self.cluster.backend.state.require(*needs)

    @contextlib.contextmanager
    def watching_fixture(self, name: str) -> Iterator[None]:
        """Note what the setup of a fixture for several tests leaves running, for `check_fixtures`."""
        before = self._ending_with_test()
        yield
        self._left_by_fixture[name] = [phrase for phrase in self._ending_with_test() if phrase not in before]
        self.check_fixtures([name])  # A test that requests the fixture in its body gets no other check.

    def _ending_with_test(self) -> list[str]:
        """Return a phrase for each fault, application and group of clients that the next recovery phase ends."""
        cluster = self.cluster
        processes = cluster.backend.processes
        active = [injection.fault for injection in cluster.injector.active() if not injection.fault.IS_INSTANT]
        phrases = [f"a fault ({fault.phrase})" for fault in (*active, *cluster.armed())]
        phrases += [f"the application {name}" for name in processes.applications if processes.exists(name)]
        phrases += ["background clients" for group in cluster.background_clients if group.is_running]
        return phrases

    def check_fixtures(self, names: Sequence[str]) -> None:
        """Fail a test if one of its fixtures would lose a fault or an application after the first test."""
        for name in names:
            if left := self._left_by_fixture.get(name):
                problem = f"the fixture {name} cannot keep {left[0]} for several tests"
                reason = "each test ends all faults, applications and clients"
                with as_test_outcome():
                    raise UserError(f"{problem}: {reason}; give that fixture function scope")

    def after_subtest(self, error: BaseException | None) -> None:
        """Keep the error of the first failed subtest, which becomes the outcome of a test that raises none itself."""
        if self._subtest_error is None and not isinstance(error, pytest.skip.Exception | pytest.xfail.Exception):
            self._subtest_error = error

    @existing_folder()
    def after_test(self, item: pytest.Item, error: BaseException | None) -> None:
        """Check the cluster after a test that raised `error`, if any. Fail or skip the test if the checks say so."""
        with as_test_outcome():
            if not self.has_ended:
                self._conclude(item, error)
            if isinstance(error, UnsupportedError):
                raise error

    def after_teardown(self) -> None:
        """Report a ``with`` that a fixture's teardown has left out, which would otherwise fail the next test."""
        with as_test_outcome():
            self.cluster.injector.check_blocks()

    def _conclude(self, item: pytest.Item, error: BaseException | None) -> None:
        session = self._session
        outcome = session.end_test(error or self._subtest_error)
        if outcome.verdict.is_failure and self._note_certain([outcome, *self.cluster.backend.fail_fast.certain]):
            session.skip_recovery()
        since_s = session.checked_until_s
        run = session.check_test()
        if error is None and run.verdict.is_failure:
            session.mark_end()
        self._reported.update(_identity(result) for result in run.results if result.verdict.exit_status)
        self._keep_if_failed(run)
        if self.has_ended and run.verdict.is_failure:
            session.stop_recording()
        waivers = count_waivers(run.results)
        reporting.attach_waivers(item, waivers - self._reported_waivers)
        self._reported_waivers |= waivers
        self._attach_exceptions(item)
        may_fail = error is None or outcome.verdict is Verdict.SKIPPED
        if item is not self._owner:
            failures = sum(result.check == OUTCOME and result.verdict.is_failure for result in run.results)
            self._tests.append((item, failures))
        report(item, run, session.evidence_so_far, may_fail=may_fail, since_s=since_s, tests=self._tests)
        why_skipped = report_unknown(run, skips=self._skips_inconclusive(item)) if may_fail else ""
        if outcome.verdict is Verdict.SKIPPED and not isinstance(error, pytest.skip.Exception):
            raise UnsupportedError(outcome.reason)
        if why_skipped and error is None:
            raise UnsupportedError(why_skipped)

    def _attach_exceptions(self, item: pytest.Item) -> None:
        lines = reporting.survived_exceptions(self.cluster.backend.timeline)
        reporting.attach_exceptions(item, lines[self._reported_exceptions :])
        self._reported_exceptions = len(lines)

    def _skips_inconclusive(self, item: pytest.Item) -> bool:
        return self._skip_inconclusive

    def _keep_if_failed(self, run: Run) -> None:
        """With --cluster-keep, let the user inspect a failed cluster before any teardown changes it."""
        if not (run.verdict.is_failure and (self._keep_cluster or self._is_for_pdb)):
            return
        from bench.control.keep import kept  # Slow to import.
        from bench.control.lifecycle import StopRequests

        self._session.mark_end()
        if self._keep_cluster:
            self._keep_cluster(self.cluster, run.decisive)
            exit_if_terminated(self._keep_cluster, run)
        else:
            with uncaptured(self._config):
                self._exits.enter_context(kept(self.cluster, run.decisive, StopRequests()))

    def _finish(self) -> Run:
        self._exits.close()
        return self._session.run


def _identity(result: CheckResult) -> object:
    """Return a key that stays the same if a result is found again. A check's time can move with the run's end."""
    at_s = result.at_s if result.check == OUTCOME else None
    return result.check, at_s, result.verdict.is_failure, result.verdict.is_violation


class SharedClusterRun(ClusterRun):
    """The cluster of a module, whose tests' markers must agree with it."""

    def __init__(self, owner: pytest.Module, **marker: Any) -> None:
        super().__init__(owner, **marker)
        self._marker = MARKER_DEFAULTS | {"nodes": len(self._spec.manifest.plan.members)} | marker

    def before_test(self, item: pytest.Item) -> None:
        """Fail the test if its marker asks for another cluster, and skip it if this one lacks a capability it needs."""
        with as_test_outcome():
            self._check_marker(item)
        super().before_test(item)
        instance = getattr(item, "instance", None)
        if instance is not None:
            instance.shared_cluster = self.cluster

    def _conclude(self, item: pytest.Item, error: BaseException | None) -> None:
        super()._conclude(item, error)
        if error is None:  # A test that requests the fixture in its body gets no `before_test`.
            self._check_marker(item)

    def _skips_inconclusive(self, item: pytest.Item) -> bool:
        return bool(marker_arguments(item).get("skip_inconclusive", self._skip_inconclusive))

    def _is_new_at_stop(self, result: CheckResult) -> bool:
        """Leave out the UNKNOWNs about single tests, or the module's last test would get those of a skipped one."""
        is_about_one_test = result.check in BUILT_IN and BUILT_IN[result.check].scope is Scope.TEST
        return super()._is_new_at_stop(result) and (result.verdict.is_failure or not is_about_one_test)

    def _check_marker(self, item: pytest.Item) -> None:
        """Raise UserError if the test's `cluster` marker conflicts with the shared cluster."""
        wanted = marker_arguments(item)
        differing = [name for name in wanted if name not in PER_TEST and wanted[name] != self._marker.get(name)]
        has_own_cluster = {"cluster_factory", "run_rounds", "run_steps"}.intersection(getattr(item, "fixturenames", ()))
        if differing and not has_own_cluster:
            raise UserError(
                f"shared_cluster cannot apply {', '.join(differing)} from the test's marker: the module has one "
                "cluster; move that to `pytestmark`, or use the fixture `cluster`"
            )


@contextlib.contextmanager
def announcing(owner: pytest.Item | pytest.Module, backend: str) -> Iterator[Announce | None]:
    """Yield a function that explains a violation on stderr at once, bypassing pytest's capture, also under xdist.

    If pytest is asked for little output, the explanation is one line.
    Yields None for a simulated test, which ends soon enough, and for one that is expected to fail, as in a replay.
    """
    if backend != "live" or owner.get_closest_marker("xfail") or owner.config.stash[OPTIONS].replay:
        yield None
        return
    is_terse = owner.config.getoption("verbose", 0) < 0 or owner.config.getoption("tbstyle", "") in ("no", "line")
    with uncaptured(owner.config):  # Only here, because no other thread may suspend the capture.
        descriptor = os.dup(STDERR)
    with os.fdopen(descriptor, "w", errors="backslashreplace") as stream:

        def announce(folder: Path, evidence: Evidence, found: CheckResult) -> None:
            if is_terse:
                reason = " ".join(found.reason.split())
                lines = ["", f"{owner.nodeid} is failing: {found.verdict} {found.check}: {reason}"]
            else:
                lines = ["", f"{owner.nodeid} is failing:", *early_brief(folder, evidence, found).splitlines()]
            print("\n".join(map(printable, lines)), file=stream, flush=True)

        yield announce


def keep_cluster_of(config: pytest.Config) -> "KeepCluster":
    from bench.control.keep import KeepCluster  # Slow to import.

    def pause() -> contextlib.AbstractContextManager[None]:
        config.stash[TIME_LIMITS].cancel()
        return uncaptured(config)

    return KeepCluster(pause)


def exit_if_terminated(keep_cluster: "KeepCluster | None", run: Run) -> None:
    if keep_cluster and keep_cluster.exit_signal:
        pytest.exit(f"terminated; evidence in {run.folder}")


@existing_folder()
def parse_system(config: pytest.Config, system: str | Path) -> SystemSpec:
    """Parse a system's name or config path, resolving relative paths against pytest's rootdir."""
    with contextlib.chdir(config.rootpath):
        return SystemSpec.parse(str(system)).absolute()


def chosen_seeded_bug(config: pytest.Config, seeded_bug: str | None) -> str | None:
    chosen = config.stash[OPTIONS].seeded_bug or seeded_bug
    return None if chosen == NO_SEEDED_BUG else chosen


def require_chosen_system(config: pytest.Config, system: SystemSpec) -> None:
    """Raise UnsupportedError, which skips the test, if --cluster-system names a system other than `system`."""
    chosen = config.getoption("cluster_system")
    if chosen and system.source != config.stash[OPTIONS].system.source:
        raise UnsupportedError(
            f"the test is for {system}, but --cluster-system is {chosen}; "
            "leave the option out, or change the system that the test names"
        )


@existing_folder()
def fetch(config: pytest.Config, system: SystemSpec, backend: str) -> None:
    """Install the system and Toxiproxy for a live run. Raises UnsupportedError if `backend` cannot run it here."""
    _ = system.definition  # A mistake in the name must fail the test, and not skip it.
    if backend == "simulated" and system.why_not_simulated:
        raise UnsupportedError(system.why_not_simulated)
    if backend == "live":
        forkserver.preload(node=not system.is_third_party)
        reason = why_unavailable() if system.is_third_party else None
        if reason:
            raise UnsupportedError(f"third-party systems need the syscall interceptor: {reason}")
        with uncaptured(config):  # A first build takes a minute.
            for version in system.versions:
                version.definition.fetch(_print_step)
            find_server(_print_step)


def _print_step(step: InstallStep) -> None:
    if not step.is_transient:
        print(printable(str(step)), file=sys.stderr)


def report(
    item: pytest.Item,
    run: Run,
    evidence: Callable[[], Evidence],
    *,
    may_fail: bool,
    since_s: float = 0.0,
    tests: Sequence[tuple[pytest.Item, int]] = (),
) -> None:
    """Attach the worst check result to the report of the test that began at `since_s`.

    With `may_fail`, also fail the test if that result is a failure. For `tests`, see `record_run`.
    """
    evidence = cache(evidence)
    record_run(item, run, evidence, tests)
    decisive = run.decisive
    fails = may_fail and decisive.verdict.is_failure
    if not may_fail and (decisive.check, decisive.rule) == (OUTCOME, CRASHED):
        decisive = replace(decisive, details=())  # Pytest prints the traceback of the test's own exception.
    reporting.attach(item, run, decisive, evidence, has_headline=not fails)
    if not decisive.verdict.is_failure:
        reporting.attach_events(item, run, evidence, since_s)
    for result in run.results:
        if result.check == REAL_PARTITIONS:
            warnings.warn(result.reason, stacklevel=1)
    if fails:
        pytest.fail(f"{decisive.verdict} {decisive.check}: {decisive.reason}", pytrace=False)


def raise_late_skip(item: pytest.Item) -> None:
    """Skip the test if one of its runs has turned UNKNOWN during its teardown."""
    if why_skipped := item.stash.get(LATE_SKIP, ""):
        del item.stash[LATE_SKIP]  # A replay runs the test again.
        with as_test_outcome():
            raise UnsupportedError(why_skipped)


def report_unknown(run: Run, *, skips: bool = True) -> str:
    """Return why the test of an UNKNOWN run is skipped, or "" for another run. Without `skips`, warn and return "".

    A skip passes through the warning filters too, so that ``-W error:UNKNOWN`` fails the test either way.
    """
    __tracebackhide__ = True
    if run.verdict is not Verdict.UNKNOWN:
        return ""
    reason = f"{run.decisive.check}: {reason_and_advice(run.decisive)}; see {run.folder}"
    with warnings.catch_warnings(record=True) if skips else contextlib.nullcontext():
        warnings.warn(f"{Verdict.UNKNOWN} {reason}", stacklevel=1)
    return f"inconclusive: {reason}" if skips else ""


def report_or_discard(config: pytest.Config, run: Run, *, is_cited: bool = False) -> None:
    """Write the run's report, or delete a run that has passed, unless a test's output cites it."""
    if not (run.verdict.exit_status or is_cited or config.stash[OPTIONS].stores_valid_runs):
        store.remove(run.folder)
        return
    from bench.report.page import try_write_report  # Slow to import.

    if error := try_write_report(run.folder):
        warnings.warn(error, stacklevel=1)
