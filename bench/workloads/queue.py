"""The queue workload: clients enqueue and dequeue unique messages, and the recovery phase drains the rest.

If taking and confirming are two steps, clients abandon some messages, and each must be redelivered until it is
confirmed. A dequeue in one step may have consumed any one message if its outcome is unknown, so clients send few of
those.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import partial
from random import Random
from typing import Any, ClassVar, Literal

from bench.checkers.linearizability.calls import violation
from bench.checkers.outages.liveness import healed_s, settling_s
from bench.core.analysis.backoff import backoff_end_s
from bench.core.analysis.periods import after_awake
from bench.core.checker import Checker, Final, Reads, Scope
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.text.phrases import time_span
from bench.core.values import quoted
from bench.core.verdict import Anomaly, CheckResult, Remedy, Verdict, passed
from bench.core.workload import OpGenerator, Workload
from faults.phrases import counted, some_of, times

DEQUEUES_PER_ENQUEUE = 0.8
"""Less than one, so that faults find messages in the queue."""
ABANDONED_SHARE = 0.15
"""The share of takes after which the client disconnects, to test redelivery."""
WAIT_SHARE = 0.8
"""The fraction of the settling time to wait for a message that a dequeue of unknown outcome may have consumed.

It is less than one, so that the wait does not become an outage.
"""
ONE_STEP = 'split dequeue into take and confirm, or declare delivery = "at-most-once" if it is atomic'
MISTIMED = "their times do not match every missing message; raise the client timeout, or extend DEFINITELY_FAILED"


class Enqueue(Request, frozen=True, tag_field="ask", tag=str.lower, gc=False):
    """A request to add a message. The client function returns once the system has confirmed it."""

    function: ClassVar[str] = "enqueue"
    value: str

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        if result is False:
            raise ValueError("None once the message is confirmed, and raise an exception otherwise")
        return Response(Outcome.OK)


class Dequeue(Request, frozen=True, tag_field="ask", tag=str.lower, gc=False):
    """A request to remove and return a message. Liveness checks count it as a read, since it may change nothing."""

    function: ClassVar[str] = "dequeue"
    access: ClassVar[Access] = Access.LINEARIZABLE_READ

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        if not isinstance(result, str | bytes | None):
            raise ValueError("one message as text or bytes, or None if the queue is empty")
        return Response(Outcome.OK, result=result.decode(errors="replace") if isinstance(result, bytes) else result)


class Take(Dequeue, frozen=True, gc=False):
    """A request for a message that stays in the queue until it is confirmed. A client that disconnects abandons it."""

    function: ClassVar[str] = "take"
    then: Literal["confirm", "disconnect"] = "confirm"

    def client_arguments(self) -> Iterable[Any]:
        return ()


class Confirm(Enqueue, frozen=True, gc=False):
    """A request to remove a taken message. Liveness checks ignore it, because many protocols send no response."""

    function: ClassVar[str] = "confirm"
    access: ClassVar[Access] = Access.STALE_READ


class _Messages:
    """The operations of a history by message, in order of completion."""

    def __init__(self, history: Iterable[Operation]) -> None:
        self.enqueues: dict[str, list[Operation]] = defaultdict(list)
        self.deliveries: dict[str, list[Operation]] = defaultdict(list)
        """The dequeues and takes that returned the message."""
        self.removals: dict[str, list[Operation]] = defaultdict(list)
        """The dequeues that returned the message, and its confirmations that did not fail."""
        self.empty: list[Operation] = []
        """The dequeues and takes that found the queue empty."""
        self.unknown: dict[str, list[Operation]] = {"dequeue": [], "take": []}
        """The dequeues and takes of unknown outcome, by function."""
        self.redelivered: list[Operation] = []
        """The takes whose message was not confirmed and was redelivered."""
        for op in sorted(history, key=lambda op: op.completed_s):
            self._add(op)

    def _add(self, op: Operation) -> None:
        function = op.request.function
        if function == "enqueue":
            self.enqueues[_message(op)].append(op)
        elif function == "confirm" and op.outcome is not Outcome.FAILED:
            self.removals[_message(op)].append(op)
        elif function in ("dequeue", "take"):
            if op.outcome is Outcome.UNKNOWN:
                self.unknown[function].append(op)
            elif op.ok and op.value is None:
                self.empty.append(op)
            elif op.ok:
                self._add_delivery(op)

    def _add_delivery(self, op: Operation) -> None:
        message = str(op.value)
        deliveries = self.deliveries[message]
        if deliveries and not self.removals[message]:
            self.redelivered.append(deliveries[-1])
        deliveries.append(op)
        if op.request.function == "dequeue":
            self.removals[message].append(op)

    def missing(self) -> list[Operation]:
        """Return an enqueue of each message that was acknowledged or taken, but neither dequeued nor confirmed."""
        missing = []
        for message, enqueues in self.enqueues.items():
            if self.removals[message]:
                continue
            if effective := [op for op in enqueues if op.ok or message in self.deliveries]:
                missing.append(effective[0])
        return missing

    def unexplained(self, until_s: float = math.inf) -> list[Operation]:
        """Return the enqueues of the missing messages that dequeues of unknown outcome cannot account for.

        Each such dequeue invoked before `until_s` may have consumed one message enqueued before it completed.
        """
        dequeue_ends_s = sorted(op.completed_s for op in self.unknown["dequeue"] if op.invoked_s < until_s)
        remaining = []
        for enqueue in sorted(self.missing(), key=lambda op: -op.invoked_s):
            if dequeue_ends_s and enqueue.invoked_s <= dequeue_ends_s[-1]:
                dequeue_ends_s.pop()
            else:
                remaining.append(enqueue)
        return remaining[::-1]

    def overdue(self) -> list[Operation]:
        """Return the enqueues of the messages that are lost, and not merely awaiting redelivery.

        A redelivery is overdue once a message that was taken later has been redelivered.
        """
        due_s = max((op.invoked_s for op in self.redelivered), default=-math.inf)
        held = {message for message, deliveries in self.deliveries.items() if deliveries[-1].completed_s > due_s}
        lost = [op for op in self.unexplained() if _message(op) not in held]
        # Each later take of unknown outcome may hold one more message.
        unknown_takes = [op for op in self.unknown["take"] if op.completed_s > due_s]
        return lost if len(lost) > len(unknown_takes) else []

    def is_duplicated(self, message: str) -> bool:
        """Return whether the message was delivered again after it had been removed once for each of its enqueues."""
        copies = max(1, len(self.enqueues[message]))
        removals = [op for op in self.removals[message] if op.ok]
        if len(removals) < copies:
            return False
        last_removal = removals[copies - 1]
        deliveries = self.deliveries[message]
        if last_removal in deliveries:  # A dequeue in one step.
            return len(removals) > copies
        return any(delivery.invoked_s > last_removal.completed_s for delivery in deliveries)


def _message(op: Operation) -> str:
    return str(op.request.arguments[0])


def _generator(dequeue: Dequeue, client: int, rng: Random) -> OpGenerator:
    for count in itertools.count(1):
        enqueued = yield Enqueue(f"{client}.{count}")
        if not enqueued.ok or rng.random() >= DEQUEUES_PER_ENQUEUE:
            continue
        abandons = dequeue == Take() and rng.random() < ABANDONED_SHARE
        delivery = yield Take("disconnect") if abandons else dequeue
        if delivery.request == Take() and delivery.ok and delivery.value is not None:
            yield Confirm(delivery.value)


def _next_drain_request(dequeue: Dequeue, evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Dequeue]:
    """Return a list with the next request to drain the queue from `since_s` on, or [] once it is drained.

    It is drained once one of `nodes` has delivered a message and then been empty, and no missing message is still
    awaited: a queue may redeliver a message some time after its consumer has disconnected.
    """
    messages = _Messages(evidence.history)
    deliveries = itertools.chain.from_iterable(messages.deliveries.values())
    arrivals = [op for op in deliveries if op.invoked_s >= since_s]
    if dequeue == Take() and not arrivals:
        return [Take("disconnect")]  # See `overdue`.
    delivered_s = max((op.completed_s for op in arrivals if op.node in nodes), default=math.inf)
    if not any(op.node in nodes and op.invoked_s >= delivered_s for op in messages.empty):
        return [dequeue]
    missing = messages.missing()
    enqueued_s = max((op.completed_s for op in missing if op.ok), default=since_s)
    wait_until_s = max(enqueued_s, since_s, backoff_end_s(evidence.timeline))
    if evidence.guarantees.get("delivery") != "at-most-once":
        wait_until_s = after_awake(evidence.timeline, wait_until_s, WAIT_SHARE * settling_s(evidence.settings))
    has_waited = messages.empty[-1].invoked_s >= wait_until_s
    awaited = messages.unexplained() if has_waited else missing
    return [dequeue] if awaited else []


def _next_read(dequeue: Dequeue, served: Operation) -> Request | None:
    if isinstance(served.request, Confirm):
        return dequeue
    if served.value is None:
        return None
    return Confirm(served.value) if served.request == Take() else dequeue


def _settled_s(empty_since_s: float, evidence: Evidence) -> float:
    """Return the time until which a queue must stay empty for its missing messages to count as lost."""
    since_s = max(empty_since_s, backoff_end_s(evidence.timeline))
    return after_awake(evidence.timeline, since_s, settling_s(evidence.settings))


def no_message_is_lost(evidence: Evidence) -> CheckResult:
    """Check that each acknowledged message was dequeued, or was delivered until a client confirmed it."""
    check = "no_message_is_lost"
    messages = _Messages(evidence.history)
    acknowledged = [op for op in itertools.chain.from_iterable(messages.enqueues.values()) if op.ok]
    if not acknowledged:
        return CheckResult(check, Verdict.UNKNOWN, "no enqueue was acknowledged, so nothing was checked")
    total = counted(len(acknowledged), "acknowledged message")
    missing = messages.missing()
    if not missing:
        reason = f"{total}, all dequeued; {len(messages.redelivered)} abandoned and returned"
        return CheckResult(check, Verdict.VALID, reason)

    last_deliveries = [deliveries[-1] for deliveries in messages.deliveries.values()]
    quiet_s = max(healed_s(evidence), *(op.completed_s for op in acknowledged + last_deliveries))
    empty = [op for op in messages.empty if op.invoked_s >= quiet_s]
    unknown = messages.unknown["dequeue"]
    is_at_most_once = evidence.guarantees.get("delivery") == "at-most-once"
    summary = f"{len(missing)} of {total} never dequeued"
    if empty and is_at_most_once and not messages.unexplained(empty[0].invoked_s):
        return CheckResult(check, Verdict.VALID, f"{summary}, but {_may_have_taken(unknown)}")
    if empty and len(missing) <= len(unknown):
        doubt = f"{_may_have_taken(unknown)}; {MISTIMED if is_at_most_once else ONE_STEP}"
    elif not empty or empty[-1].invoked_s < _settled_s(empty[0].invoked_s, evidence):
        doubt = "the queue was not drained by the final reads"
    elif overdue := messages.overdue():
        return _loss(check, messages, overdue[0], empty, summary)
    else:
        doubt = "they may still be redelivered; shorten the system's redelivery timeout"
        return CheckResult(check, Verdict.UNKNOWN, f"{summary}; {doubt}", remedies=(Remedy.TIMEOUT_SCALE,))
    return CheckResult(check, Verdict.UNKNOWN, f"{summary}; {doubt}")


def _may_have_taken(unknown: Sequence[Operation]) -> str:
    spans = some_of([f"{op.node} {time_span(op.invoked_s, op.completed_s)}" for op in unknown])
    return f"{counted(len(unknown), 'dequeue')} of unknown outcome may have taken one each: {spans}"


def _loss(check: str, messages: _Messages, enqueue: Operation, empty: Sequence[Operation], summary: str) -> CheckResult:
    """Return the violation for the loss of the message of `enqueue`. `empty` has the final reads that found nothing."""
    message = _message(enqueue)
    cited = [enqueue]
    last_event = "acknowledged by"
    if deliveries := messages.deliveries.get(message):
        cited.append(deliveries[-1])
        last_event = "delivered and not confirmed on"
    reason = f"{quoted(message)} was {last_event} {cited[-1].node} at {cited[-1].completed_s:.4f}, but the "
    reason += f"queue was empty from {empty[0].invoked_s:.4f} to {empty[-1].invoked_s:.4f} without it ({summary})"
    if unknown := messages.unknown["dequeue"]:
        reason += f"; only {_may_have_taken(unknown)}"
    return violation(check, reason, *cited, empty[-1]).named(Anomaly.LOST_MESSAGE)


def no_message_is_unexpected(evidence: Evidence) -> CheckResult:
    """Check that each dequeued message comes from an earlier enqueue that did not definitely fail."""
    check = "no_message_is_unexpected"
    messages = _Messages(evidence.history)
    for value, (delivery, *_) in messages.deliveries.items():
        sent = [op for op in messages.enqueues[value] if op.invoked_s <= delivery.completed_s]
        if all(op.outcome is Outcome.FAILED for op in sent):
            why = f"{sent[0].node} had refused to enqueue ({sent[0].reason})" if sent else "no client had enqueued"
            reason = f"{delivery.node} delivered {quoted(value)} at {delivery.completed_s:.4f}, which {why}"
            return violation(check, reason, *sent[:1], delivery).named(Anomaly.UNEXPECTED_MESSAGE)
    count = len(messages.deliveries)
    return passed(check, count, f"{counted(count, 'dequeued message')}, each enqueued before", "nothing was dequeued")


def no_message_is_duplicated(evidence: Evidence) -> CheckResult:
    """Check that no message is delivered after its dequeue or confirmation, unless delivery is at-least-once."""
    check = "no_message_is_duplicated"
    messages = _Messages(evidence.history)
    duplicated = [message for message in messages.deliveries if messages.is_duplicated(message)]
    guarantee = evidence.guarantees.get("delivery") or "at-least-once"
    if guarantee == "at-least-once":
        reason = f"{counted(len(duplicated), 'message')} delivered again, which at-least-once delivery allows"
        return CheckResult(check, Verdict.SKIPPED, reason)
    if duplicated:
        message = duplicated[0]
        deliveries = messages.deliveries[message]
        where = some_of([f"by {op.node} at {op.completed_s:.4f}" for op in deliveries])
        reason = f"{quoted(message)} was delivered {times(len(deliveries))} ({where}), "
        reason += f"but the system config claims {guarantee}"
        cited = [*messages.enqueues[message][:1], deliveries[0], deliveries[-1]]
        return violation(check, reason, *cited).named(Anomaly.DUPLICATE_DELIVERY)
    count = len(messages.deliveries)
    return passed(check, count, f"{counted(count, 'dequeued message')}, none twice", "nothing was dequeued")


def _workload(dequeue: Dequeue, *more_needs: str) -> Workload:
    return Workload(
        name="queue",
        generator=partial(_generator, dequeue),
        needs=("enqueue", dequeue.function, *more_needs),
        unread=partial(_next_drain_request, dequeue),
        next_read=partial(_next_read, dequeue),
        reads_consume=True,
        write=lambda name, text: Enqueue(f"{name}={text}"),
        checkers=(
            Checker(no_message_is_lost, Reads.VALUES, Scope.RUN, Final.NONE),
            Checker(no_message_is_unexpected, Reads.VALUES, Scope.RUN, Final.ALL),
            Checker(no_message_is_duplicated, Reads.VALUES, Scope.RUN, Final.ALL),
        ),
        request_types=(Enqueue, Dequeue, Take, Confirm),
    )


QUEUE = _workload(Dequeue())
TWO_STEP_QUEUE = _workload(Take(), "confirm")
