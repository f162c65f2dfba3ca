"""Cases as pytest tests: a file NAME.case.json, and the rounds of the fixture `play_rounds`."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from bench.core.case import Case, LoadSize, PlannedRound, Rounds
from bench.core.errors import UnsupportedError
from bench.core.steps import Steps
from bench.core.verdict import Verdict
from bench.pytest_plugin import runs
from bench.pytest_plugin.options import OPTIONS
from bench.runs import case_file
from bench.runs.recurrence import MAX_FUTILE_TRIES, Answer, Recurrence, why_not_tested
from bench.runs.runner import Run, run_case
from bench.runs.specs import LEFT_OUT
from bench.systems.spec import DEFAULT_SYSTEM, NAMES, SystemSpec
from faults.arguments import converts_arguments
from faults.errors import UserError


def replay_case(item: pytest.Item, system: str | Path) -> None:
    """Run the item's case file. `system` replaces another version, or a system that is not shipped."""
    with runs.as_test_outcome():
        case = _load_case(item.path, runs.parse_system(item.config, system))
        runs.require_chosen_system(item.config, SystemSpec.parse(case.system))
        own_rounds = item.path.with_name("rounds.py")
        round_file = own_rounds if isinstance(case.body, Rounds) and own_rounds.exists() else None
        play, is_live = _player(item, case, item.path.name.removesuffix(".case.json"), round_file)
        if not (is_live and case.violation):
            _conclude(item, [play()])
            return
        recurrence = Recurrence(case.violation)
        played = list(recurrence.settle(play))
        answer = "\n".join(recurrence.lines())
        if case.violation.tries:
            item.add_report_section("call", "replay", answer)
        _conclude(item, played, recurrence.failed)
        if recurrence.answer is Answer.UNTESTED:
            raise UnsupportedError(answer)


def _load_case(file: Path, configured: SystemSpec) -> Case:
    source = SystemSpec.parse(case_file.read(file).system).source
    is_other_version = source == configured.source
    needs_users_system = source not in NAMES and configured != DEFAULT_SYSTEM
    return case_file.load(file, configured if is_other_version or needs_users_system else None)


class RoundPlayer:
    """The value of the fixture `play_rounds`. `marker` has the arguments of the test's marker."""

    def __init__(self, item: pytest.Item, marker: Mapping[str, Any]) -> None:
        self._item = item
        self._marker = dict(marker)

    def __call__(
        self,
        *rounds: PlannedRound,
        tries: int = 1,
        decisive: str | None = None,
        needs_state: bool = True,
        file: str | None = None,
        **options: Any,
    ) -> None:
        """Play the rounds on new clusters, until the `decisive` one, or the last, has reached its state on `tries`.

        Without `needs_state`, it need only complete. Otherwise the test is skipped. `file` has your own rounds, and
        the `options` are those of `_body`.
        """
        item = self._item
        with runs.as_test_outcome():
            case = self._case(_body(rounds, **options))
            play, _ = _player(item, case, item.name, item.config.rootpath / file if file else None, is_live=True)
            played: list[Run] = []
            misses: list[str] = []
            while len(played) - len(misses) < tries and len(misses) < tries + MAX_FUTILE_TRIES:
                played.append(play())
                if runs.is_failure(played[-1]) or played[-1].verdict is Verdict.SKIPPED:
                    break
                if why := why_not_tested(played[-1], decisive or rounds[-1].name, needs_state=needs_state):
                    misses.append(why)
            _conclude(item, played)
            if len(played) - len(misses) < tries:
                raise UnsupportedError(f"untested: {len(misses)} of {len(played)} tries proved nothing; {misses[-1]}")

    def _case(self, body: Rounds) -> Case:
        """Return the case that plays these rounds on the cluster that the fixture `cluster` would start."""
        marker = dict(self._marker)
        if unusable := marker.keys() & {"spare", "checks", "needs", "skip_untested"}:
            raise UserError(f"play_rounds cannot follow {', '.join(sorted(unusable))} in the marker; remove that")
        workload = marker.pop("workload")  # As in a search, it selects the load and leaves the system as it is.
        manifest = runs.spec_of_marker(self._item, **marker).manifest
        plan = manifest.plan
        return Case(
            system=plan.system,
            flaw=plan.flaw,
            seed=plan.seed,
            settings=plan.settings,
            workload=workload or manifest.workload,
            body=msgspec.structs.replace(body, nodes=len(plan.nodes)),
        )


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
        raise UserError('play_rounds needs a round; pass one, as in PlannedRound("power_loss")')
    load = LoadSize(writers, value_bytes)
    return Rounds(load=load, left_out=tuple(left_out), repeat=repeat, rounds=tuple(rounds))


def _player(
    item: pytest.Item, case: Case, name: str, round_file: Path | None, *, is_live: bool = False
) -> tuple[Callable[[], Run], bool]:
    """Return the function that runs a case with the command line's options, and whether that is live."""
    config = item.config
    options = config.stash[OPTIONS]
    case = msgspec.structs.replace(case.with_patience(options.patience), flaw=runs.chosen_flaw(config, case.flaw))
    spec = SystemSpec.parse(case.system)
    is_live |= bool(options.keep or spec.why_not_simulated or case.violation or isinstance(case.body, Steps))
    world = options.world or ("live" if is_live else "simulated")
    runs.fetch(config, spec, world)
    play = partial(run_case, case, runs=options.runs, world=world, name=name, round_file=round_file)
    keeps = options.keep or config.getoption("usepdb")  # A case has no code in which a prompt could be.
    if not (keeps and world == "live"):
        return play, world == "live"
    keeper = runs.keeper_of(config)

    def play_until_kept() -> Run:
        *_, run = keeper.try_until_kept(partial(play, on_failure=keeper))
        runs.exit_if_terminated(keeper, run)
        return run

    return play_until_kept, False


def _conclude(item: pytest.Item, played: Sequence[Run], preferred: Iterable[Run] = ()) -> None:
    """Report a preferred run, or else the worst. Raises pytest's failure or UnsupportedError."""
    decisive = next(iter(preferred), min(played, key=lambda run: (not runs.is_failure(run), run.verdict.rank)))
    for run in played:
        if run is not decisive:
            runs.report_or_discard(item.config, run)
    runs.report(item, decisive, may_fail=True)
    for finding in decisive.findings:  # Passing without one of its faults proves nothing.
        if finding.rule == LEFT_OUT or decisive.verdict is Verdict.SKIPPED:
            raise UnsupportedError(finding.reason)
