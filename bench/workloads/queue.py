"""The queue workload: clients enqueue and dequeue unique messages, and the recovery drains the rest.

If taking and confirming are two steps, clients abandon some messages, and each must come again until it is confirmed.
A dequeue in one step may have consumed any one message if its outcome is unknown, so clients send few of those.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Collection, Iterable
from functools import partial
from random import Random
from typing import Any, ClassVar, Literal

from bench.checkers.calls import violation
from bench.checkers.liveness import healed_s, settling_s
from bench.core.backoff import backoff_end_s
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.phrases import counted, short, some_of, times
from bench.core.verdict import Anomaly, Finding, Verdict, passed
from bench.core.workload import OpGenerator, Workload

DEQUEUES_PER_ENQUEUE = 0.8
"""Less than one, so that faults find messages in the queue."""
ABANDONED_SHARE = 0.15
ONE_STEP = 'split dequeue into take and confirm, or declare delivery = "at-most-once" if it is atomic'
MISTIMED = "some came too early or too late for that; raise the client timeout, or extend DEFINITELY_FAILED"


class Enqueue(Request, frozen=True, tag_field="ask", tag=str.lower, gc=False):
    """A request to add a message. The client function returns once the system has confirmed it."""

    function: ClassVar[str] = "enqueue"
    value: str

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        if result is False:
            raise ValueError("None once the message is confirmed, and raise an exception otherwise")
        return Response(Outcome.OK)


class Dequeue(Request, frozen=True, tag_field="ask", tag=str.lower, gc=False):
    """A request to take a message. It counts as a read, because a response from an empty queue is no progress."""

    function: ClassVar[str] = "dequeue"
    access: ClassVar[Access] = Access.FRESH_READ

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
    """A request to remove a taken message. It proves no progress, because many protocols send no response to it."""

    function: ClassVar[str] = "confirm"
    access: ClassVar[Access] = Access.STALE_READ


class _Messages:
    """The operations of a history by message, in order of completion."""

    def __init__(self, history: Iterable[Operation]) -> None:
        self.enqueues, self.deliveries, self.removals = (defaultdict[str, list[Operation]](list) for _ in range(3))
        self.empty: list[Operation] = []
        self.unknown: dict[str, list[Operation]] = {"dequeue": [], "take": []}
        self.returned: list[Operation] = []  # The takes whose message was not confirmed and came again.
        for op in sorted(history, key=lambda op: op.completed_s):
            self.add(op)

    def add(self, op: Operation) -> None:
        if (function := op.request.function) == "enqueue":
            self.enqueues[_message(op)].append(op)
        elif function == "confirm" and op.outcome is not Outcome.FAILED:
            self.removals[_message(op)].append(op)
        elif function in self.unknown and op.outcome is Outcome.UNKNOWN:
            self.unknown[function].append(op)
        elif function in self.unknown and op.ok and op.value is None:
            self.empty.append(op)
        elif function in self.unknown and op.ok:
            self.returned += [] if self.removals[value := str(op.value)] else self.deliveries[value][-1:]
            self.deliveries[value].append(op)
            self.removals[value] += [op] if function == "dequeue" else []

    def missing(self) -> list[Operation]:
        """Return an enqueue of each message that was acknowledged or taken, but neither dequeued nor confirmed."""
        remaining = ((value, ops) for value, ops in self.enqueues.items() if not self.removals[value])
        return [op for value, ops in remaining for op in [op for op in ops if op.ok or value in self.deliveries][:1]]

    def unexplained(self, until_s: float = math.inf) -> list[Operation]:
        """Return the missing messages that remain if each unknown dequeue before `until_s` took an earlier one."""
        ends_s, remaining = sorted(op.completed_s for op in self.unknown["dequeue"] if op.invoked_s < until_s), []
        for op in sorted(self.missing(), key=lambda op: -op.invoked_s):
            if ends_s and op.invoked_s <= ends_s[-1]:
                ends_s.pop()
            else:
                remaining.append(op)
        return remaining[::-1]

    def overdue(self) -> list[Operation]:
        """Return the lost messages. A delay of redelivery is over once a message that was taken later has returned."""
        due_s = max((op.invoked_s for op in self.returned), default=-math.inf)
        held = {value for value, ops in self.deliveries.items() if ops[-1].completed_s > due_s}
        lost = [op for op in self.unexplained() if _message(op) not in held]
        return lost if len(lost) > sum(op.completed_s > due_s for op in self.unknown["take"]) else []


def _message(op: Operation) -> str:
    return str(op.request.arguments[0])


def _generator(dequeue: Dequeue, client: int, rng: Random) -> OpGenerator:
    for count in itertools.count(1):
        if (yield Enqueue(f"{client}.{count}")).ok and rng.random() < DEQUEUES_PER_ENQUEUE:
            op = yield Take("disconnect") if dequeue == Take() and rng.random() < ABANDONED_SHARE else dequeue
            if op.request == Take() and op.value is not None:
                yield Confirm(op.value)


def _unread(dequeue: Dequeue, evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Dequeue]:
    """Return a dequeue until one of the nodes has delivered a message, has then been empty, and none is missing.

    A message may return after its consumer is gone.
    """
    messages = _Messages(evidence.history)
    arrivals = [op for ops in messages.deliveries.values() for op in ops if op.invoked_s >= since_s]
    if dequeue == Take() and not arrivals:
        return [Take("disconnect")]  # See `overdue`.
    delivered_s = max((op.completed_s for op in arrivals if op.node in nodes), default=math.inf)
    if not any(op.node in nodes and op.invoked_s >= delivered_s for op in messages.empty):
        return [dequeue]
    # An unknown dequeue may have consumed a missing message, so the wait for that must not become an outage.
    wait_s = 0 if evidence.guarantees.get("delivery") == "at-most-once" else 0.8 * settling_s(evidence.settings)
    enqueued_s = max((op.completed_s for op in messages.missing() if op.ok), default=since_s)
    has_waited = messages.empty[-1].invoked_s >= max(enqueued_s, since_s, backoff_end_s(evidence.timeline)) + wait_s
    return [dequeue] if (messages.unexplained() if has_waited else messages.missing()) else []


def _next_read(dequeue: Dequeue, served: Operation) -> Request | None:
    if isinstance(served.request, Confirm):
        return dequeue
    if served.value is None:
        return None
    return Confirm(served.value) if served.request == Take() else dequeue


def _settled_s(empty_since_s: float, evidence: Evidence) -> float:
    """Return the time until which a queue must stay empty for its missing messages to count as lost."""
    return max(empty_since_s, backoff_end_s(evidence.timeline)) + settling_s(evidence.settings)


def no_message_is_lost(evidence: Evidence) -> Finding:
    """Check that each acknowledged message was dequeued, or was delivered until a client confirmed it."""
    check, messages = "no_message_is_lost", _Messages(evidence.history)
    acknowledged = [op for ops in messages.enqueues.values() for op in ops if op.ok]
    if not acknowledged:
        return Finding(check, Verdict.UNKNOWN, "no enqueue was acknowledged, so nothing was checked")
    total, unknown = counted(len(acknowledged), "acknowledged message"), messages.unknown["dequeue"]
    if not (missing := messages.missing()):
        return Finding(check, Verdict.VALID, f"{total}, all dequeued; {len(messages.returned)} abandoned and returned")
    arrivals = (*acknowledged, *(ops[-1] for ops in messages.deliveries.values()))
    since_s = max(healed_s(evidence), *(op.completed_s for op in arrivals))
    empty = [op for op in messages.empty if op.invoked_s >= since_s]
    count, delivery = f"{len(missing)} of {total} never dequeued", evidence.guarantees.get("delivery")
    excuse = f"{counted(len(unknown), 'dequeue')} of unknown outcome may have taken one each: "
    excuse += some_of([f"{op.node} from {op.invoked_s:.4f} to {op.completed_s:.4f}" for op in unknown])
    if empty and delivery == "at-most-once" and not messages.unexplained(empty[0].invoked_s):
        return Finding(check, Verdict.VALID, f"{count}, but {excuse}")
    if empty and len(missing) <= len(unknown):
        doubt = f"{excuse}; {MISTIMED if delivery == 'at-most-once' else ONE_STEP}"
    elif not empty or empty[-1].invoked_s < _settled_s(empty[0].invoked_s, evidence):
        doubt = "the queue was not drained by the final reads"
    elif not (overdue := messages.overdue()):
        doubt = "each may still await its redelivery; shorten the system's timeout for that, or raise --patience"
    else:
        taken = messages.deliveries.get(_message(lost := overdue[0]), [])[-1:]
        what, last = ("delivered and not confirmed on", taken[0]) if taken else ("acknowledged by", lost)
        reason = f"{short(_message(lost))!r} was {what} {last.node} at {last.completed_s:.4f}, but the "
        reason += f"queue was empty from {empty[0].invoked_s:.4f} to {empty[-1].invoked_s:.4f} without it ({count})"
        if unknown:
            reason += f"; only {excuse}"
        return violation(check, reason, lost, *taken, empty[-1]).named(Anomaly.LOST_MESSAGE)
    return Finding(check, Verdict.UNKNOWN, f"{count}; {doubt}")


def no_message_is_unexpected(evidence: Evidence) -> Finding:
    """Check that each dequeued message comes from an earlier enqueue that did not definitely fail."""
    check, messages = "no_message_is_unexpected", _Messages(evidence.history)
    for value, (delivery, *_) in messages.deliveries.items():
        sent = [op for op in messages.enqueues[value] if op.invoked_s <= delivery.completed_s]
        if all(op.outcome is Outcome.FAILED for op in sent):
            why = f"{sent[0].node} had refused to enqueue ({sent[0].reason})" if sent else "no client had enqueued"
            reason = f"{delivery.node} delivered {short(value)!r} at {delivery.completed_s:.4f}, which {why}"
            return violation(check, reason, *sent[:1], delivery).named(Anomaly.UNEXPECTED_MESSAGE)
    count = len(messages.deliveries)
    return passed(check, count, f"{counted(count, 'dequeued message')}, each enqueued before", "nothing was dequeued")


def no_message_is_duplicated(evidence: Evidence) -> Finding:
    """Check that no message is delivered after its dequeue or confirmation, unless delivery is at-least-once."""
    check, messages, repeated = "no_message_is_duplicated", _Messages(evidence.history), {}
    for value, ops in messages.deliveries.items():
        last = [op for op in messages.removals[value] if op.ok][max(1, len(messages.enqueues[value])) - 1 :]
        if last and (last[1:] if last[0] in ops else any(op.invoked_s > last[0].completed_s for op in ops)):
            repeated[value] = ops
    if (promise := evidence.guarantees.get("delivery") or "at-least-once") == "at-least-once":
        reason = f"{counted(len(repeated), 'message')} delivered again, which at-least-once delivery allows"
        return Finding(check, Verdict.SKIPPED, reason)
    for value, ops in repeated.items():
        where = some_of([f"by {op.node} at {op.completed_s:.4f}" for op in ops])
        reason = f"{short(value)!r} was delivered {times(len(ops))} ({where}), but the description promises {promise}"
        return violation(check, reason, *messages.enqueues[value][:1], ops[0], ops[-1]).named(
            Anomaly.DUPLICATE_DELIVERY
        )
    count = len(messages.deliveries)
    return passed(check, count, f"{counted(count, 'dequeued message')}, none twice", "nothing was dequeued")


def _workload(dequeue: Dequeue, *more_needs: str) -> Workload:
    return Workload(
        name="queue",
        generator=partial(_generator, dequeue),
        needs=("enqueue", dequeue.function, *more_needs),
        unread=partial(_unread, dequeue),
        next_read=partial(_next_read, dequeue),
        reads_consume=True,
        write=lambda name, text: Enqueue(f"{name}={text}"),
        checks=(no_message_is_unexpected, no_message_is_duplicated),
        final_checks=(no_message_is_lost,),
        request_types=(Enqueue, Dequeue, Take, Confirm),
    )


QUEUE, TWO_STEP_QUEUE = _workload(Dequeue()), _workload(Take(), "confirm")
