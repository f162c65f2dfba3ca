"""Ordinary tests get the right result on a real store, whose own records say what its bug did in each run.

A run is green if it passes without a warning. That is right only if the bug had no effect, or if limits.md says why
the bench cannot see that effect.
"""

import re
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.acceptance.checkout import SAMPLE, Checkout, PytestResult, Record
from tests.acceptance.sample import ordinary
from tests.acceptance.sample.store import BUGS
from tests.acceptance.sample.truth import Effect, Truth
from tests.docs import PAGES

PYTEST_OPTIONS = "--disable-plugin-autoload --tb=short -W error::UserWarning"
INTERACTIVE = "interactive"
PYTEST_TESTS = [name.removeprefix("test_") for name in vars(ordinary) if name.startswith("test_")]
TESTS = [*PYTEST_TESTS, INTERACTIVE]
VARIANTS = {
    "minimal-forward": "minimal.toml@served_by=all",
    "minimal-redirect": "minimal.toml@served_by=leader",
    "local-forward": "local.toml",
    "full-forward": "full.toml@served_by=all",
    "full-redirect": "full.toml@served_by=leader",
}
MATRIX = {
    "acks_early": {"minimal-forward": ["split_brain"], "full-redirect": ["split_brain"]},
    "big_batch_crashes": {"minimal-redirect": ["short_partition"]},
    "crash_on_step_down": {"minimal-forward": ["readme"], "full-redirect": [INTERACTIVE]},
    "deadlock_on_step_down": {"minimal-redirect": ["readme"], "full-forward": [INTERACTIVE]},
    "follower_reads": {"minimal-redirect": ["restart_all"], "minimal-forward": ["restart_all", "pause_under_load"]},
    "forwards_to_first_leader": {"minimal-forward": ["readme", INTERACTIVE], "full-forward": ["split_brain"]},
    "leader_reads_alone": {"minimal-redirect": ["split_brain"], "full-forward": ["split_brain"]},
    "log_not_flushed": {"minimal-forward": ["restart_all"]},
    "no_backtracking": {"minimal-redirect": ["short_partition"], "full-forward": ["short_partition"]},
    "no_truncation": {"local-forward": ["split_brain"], "full-redirect": ["split_brain"]},
    "reads_before_first_commit": {"minimal-redirect": ["restart_all"]},
    "replay_skips_last": {
        "local-forward": ["kill_leader"],
        "full-forward": ["restart_all"],
        "minimal-redirect": ["kill_leader"],
    },
    "skips_lost_entries": {"minimal-forward": ["kill_leader"], "full-redirect": ["kill_under_load"]},
    "term_not_saved": {"minimal-forward": ["kill_leader"], "full-redirect": ["restart_all"]},
    "timeout_is_failure": {"full-forward": ["latency"]},
    "vote_ignores_log": {"minimal-forward": ["short_partition"], "full-redirect": ["short_partition"]},
    "waits_for_all": {"full-forward": ["short_partition"], "minimal-redirect": ["long_partition"]},
}
"""For each bug, some tests in which it can take effect, by variant. With --long, every combination runs."""

LIMITS = {
    Effect.CONCURRENT_STALE_READ: "A read that overlaps a write may return the old value",
    Effect.TRANSIENT_DIVERGENCE: "A wrong copy that nobody reads can be repaired unnoticed",
    Effect.REPAIRED: "An election or a restart can repair a node unnoticed",
    Effect.SHORT_OUTAGE: "A short outage looks like an election",
    Effect.TERM_LOST: "A lost term can go unseen",
}
"""The effects that a green run may have, each with its entry in limits.md."""
NO_LOCAL_READ = "Without a local read, a broken copy can hide behind forwarding"
UNDECLARED_REFUSAL = "A refusal counts only if it is declared"
NO_RECOVERY_PHASE = "An interactive run shows only what its own requests reveal"
NO_VIOLATION = "no violation found"


class Run(NamedTuple):
    variant: str
    test: str
    result: PytestResult
    effects: set[Effect]

    @property
    def is_green(self) -> bool:
        return self.result.verdict in ("VALID", NO_VIOLATION) and not self.result.problem

    def limit(self, effect: Effect) -> str | None:
        """Return the documented reason why this run may be green despite the effect, if there is one."""
        if effect is Effect.REFUSED_WRITE and self.variant.startswith("minimal"):
            return UNDECLARED_REFUSAL
        if effect is Effect.DIVERGED_COPY and self.variant.startswith("minimal"):
            return NO_LOCAL_READ
        needs_recovery = effect in (Effect.STUCK_FOLLOWER, Effect.LOST_WRITE, Effect.DIVERGED_COPY)
        if needs_recovery and self.result.verdict == NO_VIOLATION:
            return NO_RECOVERY_PHASE
        return LIMITS.get(effect)


def run_tests(folder: Path, bug: str, variant: str, tests: Sequence[str]) -> Iterator[Run]:
    shutil.copytree(SAMPLE, folder, ignore=shutil.ignore_patterns("__*"))
    checkout = Checkout(folder)
    system = f"{VARIANTS[variant]}@bug={bug}"
    results: dict[str, PytestResult] = {}
    if batch := [test for test in tests if test != INTERACTIVE]:
        selection = " ".join(f"ordinary.py::test_{test}" for test in batch)
        command = f"pytest {selection} --cluster-system {system} {PYTEST_OPTIONS}"
        results.update(zip(batch, checkout.run_pytest(command), strict=True))
    if INTERACTIVE in tests:
        results[INTERACTIVE] = run_interactively(checkout, system)
    for test, result in results.items():
        assert result.verdict not in ("SKIPPED", "no verdict"), f"{test} did not run: {result.problem}"
        yield Run(variant, test, result, Truth(folder / f"{test}.truth").effects())


def run_interactively(checkout: Checkout, system: str) -> PytestResult:
    """Return the worst verdict that `down` prints, and its warnings."""
    done = checkout.run(f"bash interactive.sh {system}")
    done.check_returncode()
    verdicts = re.findall(rf"(?m)^ *([A-Z]{{5,}}|{NO_VIOLATION})", done.stdout)
    warnings = re.findall(r"(?m)^warning: .*", done.stdout)
    return PytestResult(verdicts[0], "\n".join(warnings))


def check_green_runs(bug: str, runs: Sequence[Run], record_property: Record) -> None:
    """Record the runs for the summary, and fail if a green run has an effect that no limit explains."""
    affected = [run for run in runs if run.effects]
    green = [run for run in affected if run.is_green]
    verdicts = ", ".join(run.result.verdict for run in affected)
    record_property("result", f"took effect in {len(affected)} of {len(runs)} runs: {verdicts}")
    missed = []
    for run in green:
        name = f"{bug} {run.variant} {run.test}"
        reasons = sorted(run.limit(effect) or f"WRONG: {effect.value}" for effect in run.effects)
        record_property(f"green {name}", "; ".join(reasons))
        missed += [f"{name}: {effect.value}" for effect in run.effects if not run.limit(effect)]
    assert missed == []


@pytest.mark.parametrize("variant", VARIANTS)
def test_the_correct_store_is_green(variant: str, tmp_path: Path, record_property: Record) -> None:
    runs = list(run_tests(tmp_path / variant, "none", variant, TESTS))
    record_property("result", f"{sum(run.is_green for run in runs)} of {len(runs)} green")
    assert [run for run in runs if run.effects or not run.is_green] == []


@pytest.mark.parametrize("bug", BUGS)
def test_a_visible_bug_is_not_green(bug: str, tmp_path: Path, record_property: Record) -> None:
    runs: list[Run] = []
    for variant, tests in MATRIX[bug].items():
        runs += run_tests(tmp_path / variant, bug, variant, tests)
    check_green_runs(bug, runs, record_property)
    assert any(run.effects for run in runs), "the bug took effect in no run"


def test_background_clients_find_a_leader_that_reads_alone(tmp_path: Path) -> None:
    (run,) = run_tests(tmp_path / "run", "leader_reads_alone", "minimal-redirect", ["cut_under_load"])
    assert run.result.verdict == "INVALID"


@pytest.mark.long
@pytest.mark.parametrize("variant", VARIANTS)
@pytest.mark.parametrize("bug", BUGS)
def test_no_test_misses_a_visible_bug(bug: str, variant: str, tmp_path: Path, record_property: Record) -> None:
    runs = list(run_tests(tmp_path / variant, bug, variant, TESTS))
    check_green_runs(bug, runs, record_property)


def test_every_reason_for_a_green_run_is_documented() -> None:
    reasons = [*LIMITS.values(), NO_LOCAL_READ, UNDECLARED_REFUSAL, NO_RECOVERY_PHASE]
    assert [reason for reason in reasons if f"- **{reason}" not in PAGES["docs/reference/limits.md"]] == []
