"""Checks of sets and counters in one pass over the sorted calls, however many outcomes are unknown.

For a set that only grows, the check decides linearizability. For a counter that is NP-hard, so each read is compared
with its bounds, as in Jepsen, and a search of limited cost follows. If that search cannot finish, the result says that
only the bounds were checked.
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from bench.checkers.linearizability.checker import Budget, LinearizabilityResult, check_linearizable, why_malformed
from bench.checkers.linearizability.models import (
    READS,
    Call,
    Model,
    amount,
    by_key,
    compared_calls,
    counter,
    format_value,
    set_model,
)
from bench.core.verdict import Verdict
from faults.phrases import counted

SEARCH_STEPS = 300_000
"""The step limit of the search for a counter's order. If it runs out, the bounds alone decide."""
SEARCH_STEPS_PER_CALL = 40
"""Raises that limit for a long history, up to `MAX_SEARCH_STEPS`."""
MAX_SEARCH_STEPS = 3_000_000
UP = 0
"""The index of the sum of a counter's increments."""
DOWN = 1
"""The index of the sum of its decrements."""
Violations = Iterator[tuple[str, tuple[Call, ...]]]
"""The reason for each violation, with the calls that contradict each other."""


def check_in_one_pass(
    calls: Sequence[Call], model: Model, budget: Budget | None = None
) -> LinearizabilityResult | None:
    """Check a grow-only set or a counter quickly. Return None if the calls need the full linearizability search.

    `budget` is that of the whole check. The search for a counter's order gets a part of it.
    """
    if model not in (set_model, counter) or why_malformed(calls, model):
        return None
    if not all(_is_supported(call, model) for call in calls):
        return None
    find_violations = _counter_violations if model is counter else _set_violations
    find_covered = _covered_changes if model is counter else _covered_adds
    covered: list[Call] = []
    unread_key = ""
    for key, part in by_key(sorted(calls, key=lambda call: call.invoked_s)).items():
        adds = [call for call in part if call.function not in READS]
        reads = [call for call in part if call.function in READS and call.known]
        if violation := next(find_violations(adds, reads), None):
            _, involved = violation
            with compared_calls(
                [*adds, *involved]
            ):  # Too slow for a valid history, so only the reason is worded again.
                reason, _ = next(find_violations(adds, reads))
            return LinearizabilityResult(Verdict.INVALID, reason, involved=involved)
        covered_of_key = find_covered(adds, reads)
        covered += covered_of_key
        if key and not covered_of_key and any(add.known for add in adds):
            unread_key = f" of key {key}"
    claim = f"{len(calls)} calls have a legal order"
    if model is counter:
        searched = check_linearizable(calls, model, _search_budget(calls, budget or Budget(MAX_SEARCH_STEPS)))
        if searched.verdict is Verdict.UNKNOWN:
            claim = f"checked only that every read is within its bounds; linearizability is {searched.reason}"
        elif searched.verdict is not Verdict.VALID:
            return searched
    if unread_key or not covered:
        reason = f"no read succeeded after an acknowledged change{unread_key}; add final reads"
        return LinearizabilityResult(Verdict.UNKNOWN, reason)
    return LinearizabilityResult(Verdict.VALID, f"{claim}; {_describe_coverage(calls, covered)}")


def _search_budget(calls: Sequence[Call], whole: Budget) -> Budget:
    """Return the budget of a counter's search.

    It leaves half of the time, so that the result of the bounds is not lost to the time limit. Both searches of every
    key get a slice within the first half of the steps, so that slow keys do not hide a plain violation on a later one.
    """
    steps = min(SEARCH_STEPS + SEARCH_STEPS_PER_CALL * len(calls), MAX_SEARCH_STEPS, whole.steps)
    searches = 2 * len({call.key for call in calls})
    first_slice = min(whole.first_slice, math.ceil(steps / 2 / searches))
    return replace(whole, steps=steps, seconds=whole.seconds / 2, first_slice=first_slice)


def _covered_adds(adds: Sequence[Call], reads: Sequence[Call]) -> list[Call]:
    """Return the adds that were read back, to report coverage. In a valid history, the largest read has them all."""
    largest = max((read.response or () for read in reads), key=len, default=())
    elements = frozenset(largest)
    return [add for add in adds if add.value in elements]


def _covered_changes(adds: Sequence[Call], reads: Sequence[Call]) -> list[Call]:
    """Return the counter changes that the check reports as verified: those acknowledged before the last read began."""
    last_read_s = max((read.invoked_s for read in reads), default=-math.inf)
    return [add for add in adds if add.known and add.completed_s < last_read_s]


def _describe_coverage(calls: Sequence[Call], covered: Sequence[Call]) -> str:
    acknowledged = sum(call.known and call.function not in READS for call in calls)
    read_back = sum(add.known for add in covered)
    phrases = [f"the reads cover {read_back} of {counted(acknowledged, 'acknowledged change')}"]
    if never_read := acknowledged - read_back:
        phrases.append(f"{never_read} never read")
    if recovered := len(covered) - read_back:
        phrases.append(f"{recovered} of unknown outcome recovered")
    return ", ".join(phrases)


def _is_supported(call: Call, model: Model) -> bool:
    """Return whether the one-pass check supports the call: a well-typed read, or an add or dec without a result."""
    if call.function in READS:
        if model is counter:
            return isinstance(call.response, int | None)
        return isinstance(call.response, tuple | list | frozenset | None)
    is_add = isinstance(call.value, int | None) if model is counter else call.function == "add"
    return is_add and call.response is None


def _set_violations(adds: Sequence[Call], reads: Sequence[Call]) -> Violations:
    """Yield a grow-only set's violations. Losses come first, so that an earlier stale read does not hide them."""
    yield from _lost_elements(adds, reads)
    yield from _duplicate_elements(reads)
    yield from _order_violations(adds, reads)


def _lost_elements(adds: Sequence[Call], reads: Sequence[Call]) -> Violations:
    """Yield a violation for each element that the last read lacks, although it was acknowledged or read earlier."""
    if not reads:
        return
    last = max(reads, key=lambda read: read.invoked_s)
    absent = {add.value for add in adds}.difference(last.response or ())
    proofs: dict[object, Call] = {}
    for call in (*adds, *reads):
        if call.known and call.completed_s < last.invoked_s:
            elements = call.response if call.function in READS else [call.value]
            for element in absent.intersection(elements or ()):
                proofs.setdefault(element, call)
    for element, proof in proofs.items():
        how = "read" if proof.function in READS else "acknowledged"
        reason = f"lost element: {format_value(element)} was {how}, but is missing from the last read"
        yield f"{reason} ({len(proofs)} lost in all)", (proof, last)


def _duplicate_elements(reads: Sequence[Call]) -> Violations:
    for read in reads:
        elements = read.response or ()
        if len(frozenset(elements)) < len(elements):
            element, count = Counter(elements).most_common(1)[0]
            yield f"duplicate element: one read returned {format_value(element)} {count} times", (read,)


def _order_violations(adds: Sequence[Call], reads: Sequence[Call]) -> Violations:
    """Yield the stale reads, unexpected elements and mutually inconsistent reads of a grow-only set.

    Sorts the reads by size, puts each add just before its first read, and compares that order with real time.
    """
    first_add = {add.value: add for add in reversed(adds)}
    unseen = sorted((add for add in adds if add.known), key=lambda add: -add.completed_s)
    seen: frozenset[object] = frozenset()
    previous = latest = Call(None, "read", invoked_s=-math.inf)  # `latest` has the last invocation in the order so far.
    for read in sorted(reads, key=lambda read: len(frozenset(read.response or ()))):
        elements = frozenset(read.response or ())
        new = elements - seen
        if unexpected := {element for element in new if element not in first_add}:
            reason = f"{format_value(unexpected)} was read, but its add failed or was never invoked"
            yield f"unexpected element: {reason}", (read,)
        new_adds = (first_add[element] for element in new)
        latest = max(latest, read, *new_adds, key=lambda call: call.invoked_s)
        while unseen and unseen[-1].value in elements:
            unseen.pop()
        if unseen and unseen[-1].completed_s < latest.invoked_s:
            add = unseen[-1]
            reason = f"{format_value(add.value)} was acknowledged, but is missing from a later read"
            yield f"stale read: {reason}", (add, latest, read)
        if missing := seen - elements:
            yield f"each of two reads lacks elements of the other, such as {format_value(missing)}", (previous, read)
        if read.completed_s < latest.invoked_s and latest.function in READS:
            early = elements.difference(latest.response or ())
            yield f"stale read: {format_value(early)} was read, but is missing from a later read", (read, latest)
        elif read.completed_s < latest.invoked_s:
            yield f"unexpected element: {format_value(latest.value)} was read, but was added only later", (read, latest)
        previous = read
        seen = elements


def _counter_violations(adds: Sequence[Call], reads: Sequence[Call]) -> Violations:
    """Yield a violation for each read of a counter outside the range that the changes and earlier reads allow.

    Increments and decrements are summed separately. Both sums only grow, so a read also raises their lower bounds.
    """
    calls = [*adds, *reads]
    events = [(call.invoked_s, False, number) for number, call in enumerate(calls)]
    events += [(call.completed_s, True, number) for number, call in enumerate(calls) if call.known]
    # Each of these lists is indexed by UP and DOWN.
    invoked = [0, 0]
    acknowledged = [0, 0]
    floors = [0, 0]
    floors_at_invocation = {}
    for _, completes, number in sorted(events):
        call = calls[number]
        change = 0 if call.function in READS else amount(call)
        side = DOWN if change < 0 else UP
        size = abs(change)
        if not completes:
            invoked[side] += size
            floors_at_invocation[number] = tuple(floors)
            continue
        earlier_floors = floors_at_invocation.pop(number)
        if call.function not in READS:
            acknowledged[side] += size
            floors[side] = max(floors[side], acknowledged[side], earlier_floors[side] + size)
            continue
        value = call.response or 0
        low = earlier_floors[UP] - invoked[DOWN]
        high = invoked[UP] - earlier_floors[DOWN]
        if not low <= value <= high:
            allowed = low if low == high else f"{low} to {high}"
            yield f"{value} was read, but the changes and earlier reads allow only {allowed}", (call,)
        floors[UP] = max(floors[UP], value + earlier_floors[DOWN])
        floors[DOWN] = max(floors[DOWN], earlier_floors[UP] - value)
