"""The requests, the generator and the checks of the workload `transactions`."""

import hashlib
import itertools
import math
import random
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, ClassVar

import msgspec

from bench.checkers.linearizability.calls import violation
from bench.checkers.outages.liveness import healed_s
from bench.core.checker import Checker, Final, Reads, Scope
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.verdict import Anomaly, Check, CheckResult, Verdict
from bench.core.workload import KeyState, OpGenerator, WasWritten, Workload
from bench.workloads.transactions.checker import (
    LEVELS,
    Atom,
    MicroAppend,
    MicroOperations,
    MicroRead,
    Transaction,
    check_transactions,
)
from faults.phrases import counted

KEY_PREFIX = "txn-"
"""Many clients keep lists and plain values in one table, so no other workload may use these keys."""
ACTIVE_KEYS = 4
"""The number of keys that a client uses at a time. Few keys make transactions conflict."""
MAX_STEPS = 4
MAX_LENGTH = 24
"""A client replaces a key whose list is this long, so that reads stay small."""
SKEW_SHARE = 0.4
"""The share of transactions that read all keys and append to one. Any two that overlap invite a lost update or write
skew, which random steps show only after hundreds of transactions."""
KEYS_PER_READ = 20
RUN_LEVELS = tuple(name for name, (_, ordering) in LEVELS.items() if ordering != "process")
"""The levels that a system config may declare. A run's clients reconnect and change nodes, so they have no sessions."""


class Transact(Request, frozen=True, gc=False):
    """A request to run list appends and reads as one transaction. Its result has the list that each read returned."""

    steps: MicroOperations

    function: ClassVar[str] = "transact"

    @property
    def access(self) -> Access:
        return Access.WRITE if any(isinstance(step, MicroAppend) for step in self.steps) else Access.LINEARIZABLE_READ

    @property
    def objects(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(str(step.key) for step in self.steps))

    def describe(self) -> str:
        return ", ".join(map(str, self.steps))

    def client_arguments(self) -> Iterable[Any]:
        return [msgspec.to_builtins(list(self.steps))]

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        reads = sum(isinstance(step, MicroRead) for step in self.steps)
        try:  # Not strict, because many databases return numbers as text.
            lists = msgspec.convert(result or [], list[list[int] | None], strict=False)
        except msgspec.ValidationError:
            lists = None
        if lists is None or len(lists) != reads:
            raise ValueError(f"a list with one list of integers for each read, here {reads}")
        return Response(Outcome.OK, result=[elements or [] for elements in lists])

    def with_results(self, operation: Operation) -> MicroOperations:
        """Return the transaction's steps, with each read's result filled in from `operation` if it committed."""
        if not operation.ok:
            return self.steps
        lists = iter(operation.value or ())
        steps = list(self.steps)
        for number, step in enumerate(steps):
            if isinstance(step, MicroRead):
                elements = next(lists) or ()
                steps[number] = MicroRead(step.key, tuple(elements))
        return tuple(steps)


class FinalRead(Transact, frozen=True, gc=False):
    """A read-only transaction after all faults are healed, which checks that no committed append was lost."""

    final: bool = True
    """Distinguishes the class in a stored history."""

    function: ClassVar[str] = "transact"

    def describe(self) -> str:
        return f"read {counted(len(self.steps), 'list')}, starting with {self.steps[0].key}"


def generator(client: int, rng: random.Random) -> OpGenerator:
    """Yield random transactions. Each appended element is unique: `client` times a million, plus a counter."""
    keys = list(range(ACTIVE_KEYS))
    elements = itertools.count(client * 10**6 + 1)
    while True:
        steps: list[MicroAppend | MicroRead] = []
        for key, appends in _plan_steps(keys, rng):
            name = f"{KEY_PREFIX}{key}"
            steps.append(MicroAppend(name, next(elements)) if appends else MicroRead(name))
        request = Transact(tuple(steps))
        operation = yield request
        reads = [step for step in request.with_results(operation) if isinstance(step, MicroRead)]
        full = {read.key for read in reads if len(read.elements or ()) >= MAX_LENGTH}
        keys = [key + ACTIVE_KEYS if f"{KEY_PREFIX}{key}" in full else key for key in keys]


def _plan_steps(keys: Sequence[int], rng: random.Random) -> list[tuple[int, bool]]:
    """Return the key of each step of a transaction, and whether the step appends."""
    chosen = rng.choices(keys, k=rng.randint(1, MAX_STEPS))
    random_steps = [(key, rng.random() < 0.5) for key in chosen]
    if rng.random() < SKEW_SHARE:
        reads = [(key, False) for key in keys]
        return [*reads, (rng.choice(keys), True)]
    return random_steps


def _write(name: str, text: str) -> Transact:
    """Express a scenario's generic write as a transaction that appends an integer hash of `text` to the list `name`."""
    digest = hashlib.sha256(text.encode()).digest()
    return Transact((MicroAppend(name, int.from_bytes(digest[:6])),))


def _possible_appends(evidence: Evidence) -> Iterator[tuple[Operation, MicroAppend]]:
    for op in evidence.history:
        if isinstance(op.request, Transact) and op.outcome is not Outcome.FAILED:
            yield from ((op, step) for step in op.request.steps if isinstance(step, MicroAppend))


def _final_reads(evidence: Evidence, since_s: float) -> Iterator[tuple[Operation, MicroRead]]:
    for op in evidence.history:
        if isinstance(op.request, FinalRead) and op.ok and op.invoked_s >= since_s:
            yield from ((op, step) for step in op.request.with_results(op) if isinstance(step, MicroRead))


def _unread(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[FinalRead]:
    """Return the final reads still due: of lists whose committed appends `nodes` have not all shown since `since_s`.

    Most isolation levels allow an old snapshot, so one incomplete response proves nothing.
    """
    due: dict[Atom, set[Atom]] = {}
    for op, append in _possible_appends(evidence):
        committed = due.setdefault(append.key, set())  # An unknown outcome also makes a read of the key due.
        if op.ok:
            committed.add(append.element)
    shown: dict[Atom, set[Atom]] = {}
    for op, read in _final_reads(evidence, since_s):
        if op.node in nodes:
            shown.setdefault(read.key, set()).update(read.elements or ())
    reads = tuple(MicroRead(key) for key, elements in due.items() if key not in shown or not elements <= shown[key])
    return [FinalRead(reads[at : at + KEYS_PER_READ]) for at in range(0, len(reads), KEYS_PER_READ)]


def transactions_in(history: Iterable[Operation]) -> list[Transaction]:
    """Return a run's transactions for the isolation check, without keys to which an element was appended twice.

    A scenario may retry an append, and the duplicate makes the order of that key's versions ambiguous.
    """
    sent = [(op, op.request.with_results(op)) for op in history if isinstance(op.request, Transact)]
    all_steps = itertools.chain.from_iterable(steps for _, steps in sent)
    appends = Counter(step for step in all_steps if isinstance(step, MicroAppend))
    repeated = {append.key for append, count in appends.items() if count > 1}
    transactions = []
    for op, steps in sent:
        kept = tuple(step for step in steps if step.key not in repeated)
        transactions.append(Transaction(kept, op.outcome, op.invoked_s, op.completed_s, op))
    return transactions


def transactions_are_isolated(evidence: Evidence) -> CheckResult:
    """Check that the transactions show no anomaly that the system's isolation level forbids."""
    check = "transactions_are_isolated"
    isolation = evidence.guarantees.get("isolation")
    if isolation is None:
        advice = f'add isolation = "LEVEL" to the system config, with one of {", ".join(RUN_LEVELS)}'
        return CheckResult(check, Verdict.UNKNOWN, f"the system declares no isolation level; {advice}")
    transactions = transactions_in(evidence.history)
    result = check_transactions(transactions, isolation)
    if not result.anomalies:
        steps = (step for transaction in transactions for step in transaction.steps)
        if any(isinstance(step, MicroRead) and step.elements for step in steps):
            return CheckResult(check, result.verdict, result.reason)
        return CheckResult(
            check, Verdict.UNKNOWN, "no transaction read an append, so nothing was checked; run for longer"
        )
    first = result.anomalies[0]
    involved = [transaction.source for transaction in first.transactions.values()]
    involved.sort(key=lambda op: (op.ok, op.completed_s))
    details = tuple(line for anomaly in result.anomalies for line in anomaly.lines())
    return replace(violation(check, result.reason, *involved), details=details, rule=first.name, cycle=first.cycle)


def committed_appends_survive(evidence: Evidence) -> CheckResult:
    """Check that every committed append is in a final read, which most isolation levels alone do not imply."""
    check = "committed_appends_survive"
    since_s = healed_s(evidence)  # An earlier recovery phase says nothing about what has survived the restart after it.
    appends = [(op, append) for op, append in _possible_appends(evidence) if op.ok]
    reads = list(_final_reads(evidence, since_s))
    last_read = {read.key: op for op, read in reads}
    survivors = {MicroAppend(read.key, element) for _, read in reads for element in read.elements or ()}
    missing = [(op, step) for op, step in appends if step not in survivors]
    lost = [
        (op, step) for op, step in missing if step.key in last_read and op.completed_s <= last_read[step.key].invoked_s
    ]
    if lost:
        op, step = lost[0]
        reason = f"{op.node} committed the {step}, which no final read shows ({len(lost)} of {len(appends)} are lost)"
        return violation(check, reason, op, last_read[step.key]).named(Anomaly.LOST_WRITE)
    if missing or not appends:
        why = f"{counted(len(missing), 'committed append')} had no final read" if appends else "no append committed"
        return CheckResult(check, Verdict.UNKNOWN, f"{why}; commit some transactions, and let the recovery phase run")
    return CheckResult(check, Verdict.VALID, f"the final reads show all of {counted(len(appends), 'committed append')}")


def _despite_other_clients(check: Check, evidence: Evidence, was_written: WasWritten) -> CheckResult | None:
    """Return the check's result if other clients cannot have caused it, or else None.

    If they may write its keys, that leaves a cycle without an rw edge: a shortened list looks like a missed append.
    """
    result = check(evidence)
    keys = {key for op in evidence.history for key in op.request.objects}
    if not any(was_written(KeyState(key, math.inf)) for key in keys):
        return result
    return result if result.cycle and all(edge.kind != "rw" for edge in result.cycle) else None


TRANSACTIONS = Workload(
    name="transactions",
    generator=generator,
    needs=("transact",),
    unread=_unread,
    write=_write,
    checkers=(
        Checker(committed_appends_survive, Reads.VALUES, Scope.RUN, Final.VIOLATIONS),
        Checker(transactions_are_isolated, Reads.VALUES, Scope.RUN, Final.ALL),
    ),
    despite_other_clients=_despite_other_clients,
    request_types=(Transact, FinalRead),
)
