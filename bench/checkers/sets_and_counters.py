"""Checks of sets and counters in one pass over the sorted calls, however many outcomes are unknown.

For a set that only grows, the check decides linearizability. For a counter that is NP-hard, so each read is compared
with its bounds, as in Jepsen, and a short search follows if few outcomes are unknown.
"""

import math
from collections.abc import Iterator, Sequence

from bench.checkers.linearizability import Budget, LinearizabilityResult, check_linearizable, why_malformed
from bench.checkers.models import READS, Call, Model, amount, by_key, counter, format_value, set_model
from bench.core.verdict import Verdict

MAX_UNKNOWN_IN_SEARCH, SEARCH_STEPS = 200, 300_000
Violations = Iterator[tuple[str, tuple[Call, ...]]]


def check_in_one_pass(calls: Sequence[Call], model: Model) -> LinearizabilityResult | None:
    """Return the result for a set or a counter, or None if the calls need a search, as those with `remove` do."""
    if model not in (set_model, counter) or why_malformed(calls, model) or not all(_fits(it, model) for it in calls):
        return None
    changes, unread, never_read = 0, 0, ""
    for key, part in by_key(sorted(calls, key=lambda call: call.invoked_s)).items():
        adds = [call for call in part if call.function not in READS]
        reads = [call for call in part if call.function in READS and call.known]
        for reason, involved in (_counter_violations if model is counter else _set_violations)(adds, reads):
            return LinearizabilityResult(Verdict.INVALID, reason, involved=involved)
        read_s = max((read.completed_s for read in reads), default=-math.inf)
        changes, unread = changes + len(adds), unread + sum(add.invoked_s > read_s for add in adds)
        if key and any(add.known for add in adds) and adds[0].invoked_s > read_s:
            never_read = f" of key {key}"
    if model is counter and sum(not call.known for call in calls) <= MAX_UNKNOWN_IN_SEARCH:
        result = check_linearizable(calls, model, Budget(SEARCH_STEPS))
        if result.verdict is Verdict.INVALID:
            return result
    if never_read or unread == changes:
        return LinearizabilityResult(Verdict.UNKNOWN, f"no read succeeded after a change{never_read}; add final reads")
    claim = "every read is within its bounds" if model is counter else f"{len(calls)} calls have a legal order"
    return LinearizabilityResult(Verdict.VALID, f"{claim}; the reads cover {changes - unread} of {changes} changes")


def _fits(call: Call, model: Model) -> bool:
    if call.function in READS:
        return isinstance(call.response, int | None if model is counter else tuple | list | frozenset | None)
    is_add = isinstance(call.value, int | None) if model is counter else call.function == "add"
    return is_add and call.response is None


def _set_violations(adds: Sequence[Call], reads: Sequence[Call]) -> Violations:
    """Order the reads by size, with each element's add just before the first read of it, and compare with real time."""
    first_add = {add.value: add for add in reversed(adds)}
    unseen = sorted((add for add in adds if add.known), key=lambda add: -add.completed_s)
    seen: frozenset[object] = frozenset()
    previous = latest = Call(None, "read", invoked_s=-math.inf)  # `latest` has the last invocation in the order so far.
    for read in sorted(reads, key=lambda read: len(frozenset(read.response or ()))):
        elements = frozenset(read.response or ())
        if unexpected := {it for it in elements - seen if it not in first_add}:
            yield f"{format_value(unexpected)} was read, but its add failed or was never invoked", (read,)
        latest = max(latest, read, *(first_add[it] for it in elements - seen), key=lambda call: call.invoked_s)
        while unseen and unseen[-1].value in elements:
            unseen.pop()
        if unseen and (add := unseen[-1]).completed_s < latest.invoked_s:
            yield f"{format_value(add.value)} was acknowledged, but is missing from a later read", (add, latest, read)
        if missing := seen - elements:
            yield f"each of two reads lacks elements of the other, such as {format_value(missing)}", (previous, read)
        if read.completed_s < latest.invoked_s:
            why = "is missing from a later read" if latest.function in READS else "was added only later"
            early = elements.difference(latest.response or ()) if latest.function in READS else latest.value
            yield f"{format_value(early)} was read, but {why}", (read, latest)
        previous, seen = read, elements


def _counter_violations(adds: Sequence[Call], reads: Sequence[Call]) -> Violations:
    """Bound the sum of the increments and that of the decrements. Both only grow, so a read also raises the floors."""
    calls = [*adds, *reads]
    events = [(call.invoked_s, False, number) for number, call in enumerate(calls)]
    events += [(call.completed_s, True, number) for number, call in enumerate(calls) if call.known]
    invoked, acknowledged, floors = [0, 0], [0, 0], [0, 0]  # Each is [increments, decrements].
    floors_at_invocation = {}
    for _, completes, number in sorted(events):
        call = calls[number]
        change = 0 if call.function in READS else amount(call)
        side, size = int(change < 0), abs(change)
        if not completes:
            invoked[side] += size
            floors_at_invocation[number] = tuple(floors)
        elif call.function not in READS:
            acknowledged[side] += size
            floors[side] = max(floors[side], acknowledged[side], floors_at_invocation.pop(number)[side] + size)
        else:
            (up, down), value = floors_at_invocation.pop(number), call.response or 0
            low, high = up - invoked[1], invoked[0] - down
            if not low <= value <= high:
                yield f"{value} was read, but the changes and earlier reads allow only {low} to {high}", (call,)
            floors = [max(floors[0], value + down), max(floors[1], up - value)]
