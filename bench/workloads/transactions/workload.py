"""The requests, the generator and the checks of the workload `transactions`."""

import hashlib
import itertools
import random
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Any, ClassVar

import msgspec

from bench.checkers.calls import violation
from bench.checkers.liveness import healed_s
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.phrases import counted
from bench.core.verdict import Anomaly, Check, Finding, Verdict
from bench.core.workload import OpGenerator, Workload
from bench.workloads.transactions.checker import LEVELS, Append, Atom, Read, Steps, Transaction, check_transactions

ACTIVE_KEYS, MAX_STEPS, MAX_LENGTH = 4, 4, 24
"""Few keys make transactions conflict. A client replaces a key whose list is this long, so that reads stay small."""
SKEW_SHARE = 0.4
"""The share of transactions that read all keys and append to one. Any two that overlap invite a lost update or write
skew, which random steps show only after hundreds of transactions."""
KEYS_PER_READ = 20
RUN_LEVELS = tuple(name for name, (_, ordering) in LEVELS.items() if ordering != "process")
"""The levels that a description may declare. A run's clients reconnect and change nodes, so they have no sessions."""


class Transact(Request, frozen=True, gc=False):
    """A transaction. Its result has a list for each read."""

    steps: Steps

    function: ClassVar[str] = "transact"

    @property
    def access(self) -> Access:
        return Access.WRITE if any(isinstance(step, Append) for step in self.steps) else Access.FRESH_READ

    @property
    def objects(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(str(step.key) for step in self.steps))

    def describe(self) -> str:
        return ", ".join(map(str, self.steps))

    def client_arguments(self) -> Iterable[Any]:
        return [msgspec.to_builtins(list(self.steps))]

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        reads = sum(isinstance(step, Read) for step in self.steps)
        try:  # Not strict, because many databases return numbers as text.
            lists = msgspec.convert(result or [], list[list[int] | None], strict=False)
        except msgspec.ValidationError:
            lists = None
        if lists is None or len(lists) != reads:
            raise ValueError(f"a list with one list of integers for each read, here {reads}")
        return Response(Outcome.OK, result=[elements or [] for elements in lists])

    def with_results(self, operation: Operation) -> Steps:
        """Return the steps, with the lists that the operation read if it committed."""
        if not operation.ok:
            return self.steps
        lists = iter(operation.value or ())
        return tuple(Read(it.key, tuple(next(lists) or ())) if isinstance(it, Read) else it for it in self.steps)


class FinalRead(Transact, frozen=True, gc=False):
    """Reads after the recovery, which must show all committed appends at any isolation level."""

    final: bool = True
    """Distinguishes the class in a stored history."""

    function: ClassVar[str] = "transact"

    def describe(self) -> str:
        return f"read {counted(len(self.steps), 'list')}, starting with {self.steps[0].key}"


def generator(client: int, rng: random.Random) -> OpGenerator:
    """Yield random transactions. An element is the client's number followed by six digits."""
    keys = list(range(ACTIVE_KEYS))
    elements = itertools.count(client * 10**6 + 1)
    while True:
        plan = [(key, rng.random() < 0.5) for key in rng.choices(keys, k=rng.randint(1, MAX_STEPS))]
        if rng.random() < SKEW_SHARE:
            plan = [*((key, False) for key in keys), (rng.choice(keys), True)]
        request = Transact(tuple(Append(f"k{k}", next(elements)) if writes else Read(f"k{k}") for k, writes in plan))
        steps = request.with_results((yield request))
        full = {it.key for it in steps if isinstance(it, Read) and len(it.elements or ()) >= MAX_LENGTH}
        keys = [key + ACTIVE_KEYS * (f"k{key}" in full) for key in keys]


def _write(name: str, text: str) -> Transact:
    return Transact((Append(name, int.from_bytes(hashlib.sha256(text.encode()).digest()[:6])),))


def _unread(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[FinalRead]:
    """Return reads of the lists that the nodes have not shown with every committed append.

    Most levels allow an old snapshot, so one incomplete response proves nothing.
    """
    due: dict[Atom, set[Atom]] = {}
    shown: dict[Atom, set[Atom]] = {}
    for op in evidence.history:
        if not isinstance(op.request, Transact) or op.outcome is Outcome.FAILED:
            continue
        is_final = isinstance(op.request, FinalRead) and op.ok and op.node in nodes and op.invoked_s >= since_s
        for step in op.request.with_results(op) if is_final else op.request.steps:
            if isinstance(step, Append):
                due.setdefault(step.key, set()).update([step.element] if op.ok else [])
            elif is_final:
                shown.setdefault(step.key, set()).update(step.elements or ())
    reads = tuple(Read(key) for key, elements in due.items() if key not in shown or not elements <= shown[key])
    return [FinalRead(reads[at : at + KEYS_PER_READ]) for at in range(0, len(reads), KEYS_PER_READ)]


def transactions_in(history: Iterable[Operation]) -> list[Transaction]:
    """Return the transactions of a run. A scenario may retry a write, which hides the order of its key's versions."""
    sent = [(op, op.request.with_results(op)) for op in history if isinstance(op.request, Transact)]
    appends = [(op, step) for op, steps in sent for step in steps if isinstance(step, Append)]
    repeated = {step.key for step, count in Counter(step for _, step in appends).items() if count > 1}
    return [
        Transaction(tuple(it for it in steps if it.key not in repeated), op.outcome, op.invoked_s, op.completed_s, op)
        for op, steps in sent
    ]


def transactions_are_isolated(evidence: Evidence) -> Finding:
    """Check that the transactions show no anomaly that the system's isolation level forbids."""
    check, isolation = "transactions_are_isolated", evidence.guarantees.get("isolation")
    if isolation is None:
        advice = f'add isolation = "LEVEL" to the description, with one of {", ".join(RUN_LEVELS)}'
        return Finding(check, Verdict.UNKNOWN, f"the system declares no isolation level; {advice}")
    transactions = transactions_in(evidence.history)
    result = check_transactions(transactions, isolation)
    if not result.anomalies:
        if any(isinstance(step, Read) and step.elements for it in transactions for step in it.steps):
            return Finding(check, result.verdict, result.reason)
        return Finding(check, Verdict.UNKNOWN, "no transaction read an append, so nothing was checked; run for longer")
    first = result.anomalies[0]
    involved = sorted((it.source for it in first.transactions.values()), key=lambda op: (op.ok, op.completed_s))
    details = tuple(line for anomaly in result.anomalies for line in anomaly.lines())
    return replace(violation(check, result.reason, *involved), details=details, rule=first.name, cycle=first.cycle)


def committed_appends_survive(evidence: Evidence) -> Finding:
    """Check that every committed append is in a final read. Only strict serializability implies that."""
    check = "committed_appends_survive"
    committed = [(op, op.request) for op in evidence.history if op.ok and isinstance(op.request, Transact)]
    appends = [(op, step) for op, request in committed for step in request.steps if isinstance(step, Append)]
    since_s = healed_s(evidence)  # An earlier ending says nothing about what has survived the restart after it.
    last_read: dict[Atom, Operation] = {}
    survivors: set[Append] = set()
    for op, request in committed:
        for read in request.with_results(op) if isinstance(request, FinalRead) and op.invoked_s >= since_s else ():
            if isinstance(read, Read):
                last_read[read.key] = op
                survivors.update(Append(read.key, element) for element in read.elements or ())
    missing = [(op, step) for op, step in appends if step not in survivors]
    lost = [(op, it) for op, it in missing if it.key in last_read and op.completed_s <= last_read[it.key].invoked_s]
    for op, step in lost:
        reason = f"{op.node} committed the {step}, which no final read shows ({len(lost)} of {len(appends)} are lost)"
        return violation(check, reason, op, last_read[step.key]).named(Anomaly.LOST_WRITE)
    if missing or not appends:
        why = f"{counted(len(missing), 'committed append')} had no final read" if appends else "no append committed"
        return Finding(check, Verdict.UNKNOWN, f"{why}; let the run end with its recovery, after some transactions")
    return Finding(check, Verdict.VALID, f"the final reads show all of {counted(len(appends), 'committed append')}")


def _despite_other_clients(check: Check, evidence: Evidence) -> Finding | None:
    """Further appends break no cycle, but other clients can also shorten a list, which looks like a missed append."""
    finding = check(evidence)
    return finding if finding.cycle and all(edge.kind != "rw" for edge in finding.cycle) else None


TRANSACTIONS = Workload(
    name="transactions",
    generator=generator,
    needs=("transact",),
    unread=_unread,
    write=_write,
    checks=(transactions_are_isolated,),
    final_checks=(committed_appends_survive,),
    despite_other_clients=_despite_other_clients,
    request_types=(Transact, FinalRead),
)
