"""The text of a replay's answer. `bench.replays.reproduction` has decided it."""

from collections import Counter
from collections.abc import Iterator

import msgspec

from bench.core.case import Plan
from bench.core.verdict import distinct_violations, signature
from bench.core.violation import is_covered
from bench.replays.reproduction import ENOUGH_FAILURES, Purpose, ReplayOutcome, Reproduction, passes_needed
from faults.phrases import counted, some_of

MAX_NAMES = 5


def answer_lines(reproduction: Reproduction) -> list[str]:
    """Return the outcome with the counts behind it, what differs from the failure, and any other violations."""
    return [
        *_headlines(reproduction),
        *(f"  {line}" for line in _details(reproduction)),
        *_other_violations(reproduction),
        *_next_step(reproduction),
    ]


def _headlines(reproduction: Reproduction) -> list[str]:
    violation = reproduction.violation
    outcome = reproduction.outcome
    is_own_count = reproduction.is_measuring and reproduction.earlier.numbers
    before = f"{violation.reproduced} of {violation.attempts} failed"
    if is_own_count or not violation.attempts:
        before = "it failed once"
    measured = f"'{violation.signature}' {_summary(reproduction)}; before, {before}"
    wider = reproduction.confirmations
    if outcome is ReplayOutcome.FAILED:
        failed, *_ = [each for series in (reproduction, *wider.values()) for each in series.failed]
        other, *_ = failed.violations
        decision = f"an attempt had another violation, {other.verdict} '{signature(other)}'"
    elif still_failing := [name for name, series in wider.items() if series.recurrences]:
        decision = f"{still_failing[0]} still fails"
    else:
        return [f"{outcome}: {measured}"]
    return [f"{outcome}: {decision}", f"  {'in the smallest case, ' if wider else ''}{measured}"]


def _summary(reproduction: Reproduction) -> str:
    """Return a phrase such as "occurred in 2 of 5 attempts", without those of the confirmations."""
    attempts = counted(len(reproduction.earlier.numbers) + len(reproduction.attempts), "attempt")
    if recurrences := reproduction.earlier.recurrences + len(reproduction.recurrences):
        return f"occurred in {recurrences} of {attempts}"
    if reasons := [each.why_inconclusive for each in reproduction.attempts if each.why_inconclusive]:
        return f"was not reproduced in {attempts}, of which {len(reasons)} proved nothing ({reasons[-1]})"
    return f"was not reproduced in {attempts}"


def _details(reproduction: Reproduction) -> Iterator[str]:
    if earlier := reproduction.earlier.numbers:
        yield f"this continues an interrupted replay, which had finished {counted(len(earlier), 'attempt')}"
    yield from _differences(reproduction)
    if precondition := reproduction.violation.precondition:
        yield f"precondition: {precondition}"
    if begun := {name: series for name, series in reproduction.confirmations.items() if series.attempts}:
        yield from (f"in {name}, it {_summary(series)}" for name, series in begun.items())
    elif errors := [each.error for each in reproduction.errors if each.error]:
        yield f"an attempt had an ERROR: {errors[0].reason}"
    elif reproduction.outcome is ReplayOutcome.INCONCLUSIVE:
        aim = "to pass" if reproduction.purpose is Purpose.REGRESSION_TEST else "to confirm a fix"
        needed = counted((reproduction.needed or 0) + reproduction.is_simulated, "attempt")
        yield reproduction.objection or f"{aim}, {needed} must meet the precondition"


def _differences(reproduction: Reproduction) -> Iterator[str]:
    """Yield how this replay's build and the measured one differ from that of the failure."""
    failure = reproduction.failure
    build = reproduction.build
    if build is None:
        return
    phrases = build.differences(failure.build, reproduction.written) if failure.build else []
    plan = next((each.attempt.plan for each in reproduction.attempts if each.attempt.plan), None)
    if plan and failure.plan:
        then = _setup(failure.plan)
        now = _setup(plan)
        phrases += [f"{name} ({then[name]} then, {now[name]} now)" for name in now if now[name] != then[name]]
    git_error = build.git_error or (failure.build.git_error if failure.build else "")
    if phrases:
        yield f"differs from the failure: {some_of(phrases, MAX_NAMES)}"
    elif not failure.build:
        yield "the failure's build is not recorded"
    elif not failure.build.programs:
        yield "nothing is known to differ from the failure, whose files are not recorded"
    elif not git_error:
        yield "nothing differs from the failure"
    if git_error:
        yield f"the files that Git tracks were not compared: {git_error}"
    measurement = reproduction.measurement
    if failure.build and measurement and measurement.builds and not reproduction.is_measuring:
        names = measurement.builds[0].differences(failure.build, reproduction.written)
        if names:
            yield f"the rate was measured on other sources than the failure's: {some_of(names, MAX_NAMES)}"


def _setup(plan: Plan) -> dict[str, object]:
    settings = msgspec.structs.asdict(plan.settings)
    node = msgspec.structs.asdict(settings.pop("node"))
    return {"nodes": len(plan.members), **settings, **node}


def _other_violations(reproduction: Reproduction) -> Iterator[str]:
    attempts = [each for series in (reproduction, *reproduction.confirmations.values()) for each in series.attempts]
    others = Counter[str]()
    for each in attempts:
        if not each.recurrence:
            violations = distinct_violations(each.attempt.results, reproduction.ignored)
            others.update(str(signature(found)) for found in violations)
    for name, count in others.most_common():
        label = "ignored" if is_covered(name, reproduction.ignored) else "another violation"
        yield f"{label}, in {count} of {counted(len(attempts), 'attempt')}: {name}"


def _next_step(reproduction: Reproduction) -> Iterator[str]:
    """Yield what a fix will need, after a measurement."""
    is_stored = reproduction.is_measuring and reproduction.purpose is Purpose.MEASUREMENT_OR_PROOF
    if not (is_stored and reproduction.outcome is ReplayOutcome.REPRODUCED):
        return
    rate = reproduction.measured
    needed = passes_needed(rate)
    if not needed:
        if rate.attempts:
            yield "only its own seed fails, so no replay can confirm a fix; make the test provoke it more often"
        return
    if rate.reproduced < ENOUGH_FAILURES:
        yield "the rate is uncertain; repeat this command before your change, and a fix will need fewer attempts"
    passes = counted(needed + reproduction.is_simulated, "attempt")
    yield f"after your change, repeat this command: the failure is fixed if {passes} pass"
