"""Shrinking of rounds and steps on real processes, where attempts are slow and failures intermittent.

    many rounds ──> the load alone, or one round ──┬──> no modifier, or plain steps ──> fewer steps
                                                   └──> a smaller load, or fewer kinds of faults

Attempts run side by side, and each new one is derived from the smallest case so far.
"""

import dataclasses
import itertools
import math
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing

from msgspec.structs import replace

from bench.core import steps
from bench.core.analysis.errors import prompt_error
from bench.core.analysis.periods import likely_round
from bench.core.case import Case, LoadSize, PlannedRound, Rounds, Settings
from bench.core.steps import Step, Steps
from bench.core.timeline import Overloaded
from bench.core.verdict import Verdict
from bench.runs.checking import OUTCOME
from bench.runs.outcomes import FAILED_WAIT, STOPPED
from bench.scenarios.rounds import SWEEPS
from bench.scenarios.steps.calls import RETRIED
from bench.scenarios.steps.from_rounds import candidate_steps, steps_without_load
from bench.search.case_result import CaseResult
from faults.kinds import KINDS, Cut, Fault, Stop

ROUNDS_PER_ATTEMPT = 6
"""A smaller case must fail within about this many rounds."""
RARE_FAILURE_FACTOR = 4
"""The factor on `ROUNDS_PER_ATTEMPT` for the most suspect round, in case its failure is rare."""
LOAD_ALONE = (PlannedRound("contention"),)
WRITES_PER_ROUND = 150
"""About the number of writes in the round of `LOAD_ALONE`."""
SMALL_LOAD = LoadSize(writers=3, value_bytes=0)
USUAL_NODES = 3
MANY_STEPS = 12
"""A case with more steps is first cut to a prefix, because leaving out one step at a time takes too long."""
LONG_WAIT_S = 4.0
"""Shrinking tries to halve waits of at least this duration."""


@dataclasses.dataclass(frozen=True)
class ShrinkProgress:
    """The state of shrinking after some attempts."""

    smallest: CaseResult
    """The result of the smallest failing case so far."""
    attempts: int = 0
    minimal: bool = False
    """Whether shrinking has finished: no further reduction preserves the violation."""
    larger: tuple[CaseResult, ...] = ()
    """The previous smallest results, as fallbacks in case `smallest` failed only by chance."""
    may_need_no_fault: bool = True
    """Whether the attempt without any fault is still to come."""

    @property
    def case(self) -> Case:
        return self.smallest.case


def shrink_case(
    failed: CaseResult, run_cases: Callable[[Iterable[Case]], Generator[CaseResult, None, None]]
) -> Generator[ShrinkProgress, None, None]:
    """Shrink a failed case, and yield the progress after each attempt. `run_cases` must take its cases lazily."""
    wanted = failed.wanted
    progress = ShrinkProgress(failed)
    load_alone = _load_alone(failed)
    waiting = list(_candidates(failed, load_alone))
    tried: set[Case] = set()
    running: set[Case] = set()

    def untried() -> Iterator[Case]:
        while waiting:
            if (case := waiting.pop(0)) not in tried:
                tried.add(case)
                running.add(case)
                yield case

    while waiting:  # A late result can bring new candidates.
        running.clear()
        had_several_rounds = has_several_rounds(progress.case)
        with closing(run_cases(untried())) as results:
            for result in results:
                running.discard(result.case.with_violation(None))
                repeat = result.find_recurrence(wanted)
                if repeat and _is_sound(repeat, failed) and size(repeat.case) < size(progress.case):
                    progress = ShrinkProgress(repeat, progress.attempts, larger=(*progress.larger, progress.smallest))
                    waiting[:] = (case for case in _candidates(repeat, load_alone) if case not in tried)
                is_open = has_faults(progress.case) and load_alone in (*waiting, *running)
                progress = dataclasses.replace(progress, attempts=progress.attempts + 1, may_need_no_fault=is_open)
                yield progress
                if had_several_rounds and not has_several_rounds(progress.case) and not is_open:
                    break  # The attempts of the other rounds would hold their workers for long, and then pass.
                if not waiting and all(size(case) >= size(progress.case) for case in running):
                    break  # The attempts that still run can no longer win.
    yield dataclasses.replace(progress, minimal=True, may_need_no_fault=False)


def has_faults(case: Case) -> bool:
    if isinstance(case.body, Steps):
        return not all(map(_is_load, case.body.steps))
    return tuple(case.body.entries) != LOAD_ALONE


def has_several_rounds(case: Case) -> bool:
    body = case.body
    return isinstance(body, Rounds) and (len(body.rounds) > 1 or _is_whole_sweep(body.rounds[0]))


def fallbacks(progress: ShrinkProgress) -> list[CaseResult]:
    """Return the smallest failing case, followed by larger ones to use if it does not fail reliably.

    The larger ones are the first case made of steps, the last case made of rounds, and one that still has all its
    faults: the first with a single round, or else the last with any fault.
    """
    failed = (*progress.larger, progress.smallest)
    with_steps = [result for result in failed if isinstance(result.case.body, Steps)]
    with_rounds = [result for result in failed if isinstance(result.case.body, Rounds)]
    with_faults = [result for result in failed if has_faults(result.case)]
    single = [result for result in with_faults if result in with_rounds and len(result.case.body.entries) == 1]
    chosen = (progress.smallest, *with_steps[:1], *with_rounds[-1:], *(single[:1] or with_faults[-1:]))
    return list({result.case: result for result in map(_with_enough_rounds, chosen)}.values())


def _with_enough_rounds(failed: CaseResult) -> CaseResult:
    """If the case has a single round, return a copy that repeats it enough to catch an intermittent failure."""
    body = failed.case.body
    if not isinstance(body, Rounds) or has_several_rounds(failed.case):
        return failed
    return dataclasses.replace(failed, case=failed.case.repeated(max(body.repeat, ROUNDS_PER_ATTEMPT)))


def _is_sound(repeat: CaseResult, found: CaseResult) -> bool:
    """Return whether shrinking can trust `repeat`, a smaller case's failure: no timeout or overload explains it.

    Accept a run only if none of its waits timed out. Accept a crash or an outage only if the machine was not
    overloaded, or the nodes gave the error of the original failure, `found`. Tolerate an overload or a round's timeout
    that `found` also had, but no overload as a stand-in for all of its faults.
    """
    if any(result.rule == FAILED_WAIT for result in repeat.finished_run.results):
        return False
    if _left_out(repeat.case) > _left_out(found.case) and all(ended.missed for ended in repeat.coverage.rounds):
        return False  # The round may wait for the effect of a fault that it no longer injects.
    if repeat.result.verdict is not Verdict.INVALID:
        if not _was_overloaded(repeat):
            return True
        has_error = prompt_error(repeat.result, repeat.finished_run.stored.evidence())
        if has_error and repeat.result.cause_hash == found.result.cause_hash:
            return True
        return _was_overloaded(found) and has_faults(repeat.case) == has_faults(found.case)
    if isinstance(repeat.case.body, Rounds):
        missed_before = {ended.round.name for ended in found.coverage.rounds if ended.missed}
        executed = repeat.coverage.rounds
        return any(
            not ended.missed or ended.stopped_at_violation or ended.round.name in missed_before for ended in executed
        )
    outcomes = (result for result in repeat.finished_run.results if result.check == OUTCOME)
    return all(outcome.verdict is Verdict.VALID or outcome.rule == STOPPED for outcome in outcomes)


def _left_out(case: Case) -> set[str]:
    return set(case.body.left_out) if isinstance(case.body, Rounds) else set()


def _was_overloaded(failed: CaseResult) -> bool:
    violation_s = failed.result.at_s or math.inf
    return any(overload.at_s <= violation_s for overload in failed.finished_run.stored.evidence().records(Overloaded))


def size(case: Case) -> tuple[float, ...]:
    """Return a sort key for the case's size. Any case without faults comes first.

    Otherwise, steps alone precede steps with background clients, and those precede rounds.
    """
    body = case.body
    if isinstance(body, Steps):
        waits_s = sum(step.seconds for step in body.steps if isinstance(step, steps.Wait))
        has_settings = case.settings != _default_settings(case.settings)
        return (has_faults(case), 0, _has_load(body), len(body.steps), has_settings, waits_s)
    assert isinstance(body, Rounds)
    modifiers = sum(bool(planned.modifier) for planned in body.rounds)
    load = (body.load.writers, body.load.value_bytes)
    whole_sweeps = sum(map(_is_whole_sweep, body.rounds))
    return (has_faults(case), 1, whole_sweeps, len(body.rounds), modifiers, body.nodes, -len(body.left_out), *load)


def _is_whole_sweep(planned: PlannedRound) -> bool:
    return planned.name in SWEEPS and not planned.point


def _load_alone(failed: CaseResult) -> Case:
    """Return the case without its faults. For an outage, it writes about as much, since a store may have filled up."""
    case = failed.case.with_violation(None)
    if isinstance(case.body, Steps):
        return case.with_body(steps=_tidied(filter(_is_load, case.body.steps)))
    repeat = ROUNDS_PER_ATTEMPT
    if failed.result.verdict is Verdict.OUTAGE:
        needed = math.ceil(failed.coverage.writes / WRITES_PER_ROUND)
        repeat = min(max(repeat, needed), RARE_FAILURE_FACTOR * repeat)
    return case.with_body(rounds=LOAD_ALONE, left_out=(), repeat=repeat)


def _candidates(failed: CaseResult, load_alone: Case) -> Iterator[Case]:
    """Yield smaller cases, the most promising first. For an outage that is `load_alone`, and otherwise it is second."""
    reduced = _reductions(failed)
    if failed.result.verdict is not Verdict.OUTAGE:
        yield from itertools.islice(reduced, 1)
    if has_faults(failed.case) and load_alone.body.entries:
        yield load_alone
    yield from reduced


def _reductions(failed: CaseResult) -> Iterator[Case]:
    case = failed.case.with_violation(None)
    body = case.body
    if isinstance(body, Steps):
        if _has_load(body):
            yield from _without_load(failed, case)
        yield replace(case, settings=_default_settings(case.settings))
        cause = failed.wanted.signature.faults[:1]
        reduced = sorted(_fewer_steps(body.steps, failed.result.verdict), key=lambda fewer: not _injects(fewer, cause))
        yield from (case.with_body(steps=fewer) for fewer in reduced if fewer)
        return
    assert isinstance(body, Rounds)
    if any(map(_is_whole_sweep, body.rounds)) and failed.coverage.rounds:
        as_steps = failed.finished_run.executed_case(case)
        yield from _fewer_rounds(failed, as_steps)
        yield as_steps
        return
    if len(body.rounds) > 1:
        yield from _fewer_rounds(failed, case)
        yield from _without_modifiers(case, body)
        return
    repeated = _with_enough_rounds(failed).case.with_violation(None)
    yield from _without_modifiers(repeated, body)
    if body.rounds[0].name not in SWEEPS:  # The recorded faults of a sweep would miss its syscall.
        yield from _as_steps(failed, case, body)
    yield from _lighter_round(failed, repeated, body)


def _default_settings(settings: Settings) -> Settings:
    """Reset all settings but the timeout scale and disk model, so that a test generated from the case lists few."""
    return Settings(timeout_scale=settings.timeout_scale, disk=settings.disk)


def _fewer_rounds(failed: CaseResult, case: Case) -> Iterator[Case]:
    """Yield cases with a subset of the rounds, starting with the round that most likely caused the violation."""
    executed = failed.coverage.rounds
    rounds = tuple(case.body.entries)
    likely = likely_round(failed.result, executed)
    place = executed.index(likely) % len(rounds) if likely else 0
    nearest_first = sorted(range(len(rounds)), key=lambda number: abs(number - place))
    alone = [(rounds[number],) for number in nearest_first]
    three_up_to_it = rounds[: place + 1][-3:]
    six_up_to_the_next = rounds[: place + 2][-6:]

    def cases_of(*subsets: Sequence[object], factor: int = 1) -> Iterator[Case]:
        for subset in subsets:
            if len(subset) < len(rounds):
                yield case.with_body(rounds=subset, repeat=factor * max(1, ROUNDS_PER_ATTEMPT // len(subset)))

    yield from cases_of(*alone[:3], three_up_to_it)
    yield from cases_of(alone[0], factor=RARE_FAILURE_FACTOR)
    yield from cases_of(*alone[3:], six_up_to_the_next)


def _without_modifiers(case: Case, body: Rounds) -> Iterator[Case]:
    for place, planned in enumerate(body.rounds):
        if planned.modifier:
            plain = replace(planned, modifier="")
            yield case.with_body(rounds=(*body.rounds[:place], plain, *body.rounds[place + 1 :]))


def _as_steps(failed: CaseResult, case: Case, body: Rounds) -> Iterator[Case]:
    """Yield cases that spell out the failed round as faults, requests and waits, each with two seeds for two tries."""
    if failed.result.at_s is None:
        return
    derived = candidate_steps(failed.result, failed.finished_run.stored.evidence(), case)
    candidates = [_tidied(found) or found for found in derived if found]
    for seed in (case.seed, case.seed + 1):
        for found in candidates:
            yield replace(case, seed=seed, body=Steps(nodes=body.nodes, steps=found))


def _lighter_round(failed: CaseResult, case: Case, body: Rounds) -> Iterator[Case]:
    """Yield simpler variants of a one-round case: fewer nodes, one kind of fault less, a lighter load."""
    if body.rounds != LOAD_ALONE:
        if body.nodes > USUAL_NODES and not failed.finished_run.stored.manifest.system.definition.roles:
            yield case.with_body(nodes=USUAL_NODES)
        for kind in reversed(failed.wanted.signature.faults):
            if kind not in body.left_out and body.rounds[0].name not in SWEEPS:
                yield case.with_body(left_out=(*body.left_out, kind))
    if body.load != SMALL_LOAD:
        yield case.with_body(load=SMALL_LOAD)


# Steps


def _is_load(step: Step) -> bool:
    """Return whether the step only sends requests or waits, in a way that needs no earlier fault."""
    if isinstance(
        step, steps.Inject | steps.Heal | steps.Restart | steps.Administer | steps.SetVersion | steps.CopyDisk
    ):
        return False
    return not _awaits_failover(step)


def _has_load(body: Steps) -> bool:
    return any(isinstance(step, steps.StartClients) for step in body.steps)


def _without_load(failed: CaseResult, case: Case) -> Iterator[Case]:
    """Yield cases with single requests in place of the background clients, first without any fixed wait."""
    found = steps_without_load(failed.result, failed.finished_run.stored.evidence(), case)
    without_waits = tuple(step for step in found if not isinstance(step, steps.Wait))
    yield from (case.with_body(steps=fewer) for fewer in (without_waits, found) if fewer)


def _injects(all_steps: Sequence[Step], kinds: Sequence[str]) -> bool:
    return any(isinstance(step, steps.Inject) and step.fault.kind in kinds for step in all_steps)


def _fewer_steps(all_steps: Sequence[Step], verdict: Verdict) -> Iterator[tuple[Step, ...]]:
    """Yield reduced step lists: prefixes, lists without a fault or command, and lists with a long wait halved."""
    if len(all_steps) > MANY_STEPS:  # The recovery phase may detect the damage from a prefix alone.
        yield from (_tidied(all_steps[: len(all_steps) // parts]) for parts in (4, 2))
    needed = [step for position, step in enumerate(all_steps) if _is_needed(step, all_steps[position + 1 :])]
    kinds = dict.fromkeys(type(step.fault) for step in all_steps if isinstance(step, steps.Inject))
    for kind in kinds:
        of_kind = [step for step in all_steps if isinstance(step, steps.Inject) and type(step.fault) is kind]
        if not any(step in needed for step in of_kind):
            yield _tidied(step for step in all_steps if step not in of_kind)
    for position, step in enumerate(all_steps):
        before, after = all_steps[:position], all_steps[position + 1 :]
        if isinstance(step, steps.Inject | steps.Send | steps.Administer | steps.Heal) and not _is_needed(step, after):
            yield _tidied((*before, *after))
        elif isinstance(step, steps.Wait) and step.seconds >= LONG_WAIT_S and verdict is not Verdict.OUTAGE:
            yield (*before, steps.Wait(round(step.seconds / 2, 1), writes=math.ceil(step.writes / 2)), *after)


def _is_needed(step: Step, later: Sequence[Step]) -> bool:
    """Return whether a correct system might fail one of the `later` steps without this one.

    An attempt cannot show that, because it stops at the violation, and never reaches the remaining steps.
    """
    match step:
        case steps.Inject(fault=fault) if isinstance(fault, Cut | Stop) or KINDS[fault.kind].halts:
            return any(map(_awaits_failover, later))
        case steps.Heal():
            return not all(map(_always_succeeds, later))
        case steps.Administer(request=request, was_served=True) if request.function in RETRIED:
            return not all(map(_always_succeeds, later))
    return False


def _awaits_failover(step: Step) -> bool:
    if isinstance(step, steps.AwaitLeader):
        return step.other_than is not None and step.for_s is None
    return isinstance(step, steps.AwaitStepDown)


def _always_succeeds(step: Step) -> bool:
    if isinstance(step, steps.Send):
        return step.how != "until a leader serves it"
    return isinstance(step, steps.Wait | steps.AwaitDeadline | steps.Heal | steps.StopClients)


def _is_halted(nodes: str | Sequence[str], faults: Iterable[Fault]) -> bool:
    """Return whether one of the faults may have left one of the `nodes` frozen, or made it exit."""
    halting = (fault for fault in faults if KINDS[fault.kind].halts)
    halted = {node for fault in halting for node in fault.named()}
    return not halted.isdisjoint([nodes] if isinstance(nodes, str) else nodes)


def _tidied(remaining: Iterable[Step]) -> tuple[Step, ...]:
    """Drop redundant steps and merge adjacent waits. Return () if the remaining steps cannot work."""
    kept: list[Step] = []
    for step in remaining:
        faults = [earlier.fault for earlier in kept if isinstance(earlier, steps.Inject)]
        has_stop = any(isinstance(fault, Stop) for fault in faults)
        match step:
            case steps.Heal(only=str(only)) if only not in {type(fault).__name__ for fault in faults}:
                continue
            case steps.Restart(nodes, wipe=False, older=False, without="") if not (
                has_stop or _is_halted(nodes, faults)
            ):
                continue
            case _ if _awaits_failover(step) and not faults:
                return ()
            case steps.Wait(seconds) if kept and isinstance(kept[-1], steps.Wait):
                kept[-1] = steps.Wait(round(kept[-1].seconds + seconds, 1), writes=kept[-1].writes + step.writes)
            case _:
                kept.append(step)
    return tuple(kept)
