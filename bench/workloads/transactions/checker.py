"""The anomalies of list-append transactions, by the method of Elle (Kingsbury and Alvaro, VLDB 2020).

Each element is appended to its key once, so the longest read of a key gives the order of its versions, and with it the
dependencies of Adya (1999): ww (appended next), wr (read the append) and rw (missed the next append).

| level | also forbids |
|---|---|
| read-uncommitted | G0, garbage read, duplicate elements |
| read-committed | G1a, G1b, G1c, future read, incompatible order |
| snapshot-isolation | lost update, internal, G-single, G-nonadjacent: cycles without two rw edges in a row |
| serializable | G2-item: all other cycles |

The prefix `strong-session-` adds edges for the order of each process, and `strong-` for real time. They count like ww.

A transaction of unknown outcome has committed if one of its appends was read. It has no reads and no completion, so
otherwise no edge leaves it.
"""

import bisect
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from bench.core.operations import Outcome
from bench.core.phrases import counted
from bench.core.verdict import Edge, Verdict
from faults.errors import UserError, require_known

BASE_LEVELS = ("read-uncommitted", "read-committed", "snapshot-isolation", "serializable")
UNCOMMITTED, COMMITTED, SNAPSHOT, SERIALIZABLE = range(len(BASE_LEVELS))
LEVELS = {
    prefix + name: (level, ordering)
    for prefix, ordering in (("", ""), ("strong-session-", "process"), ("strong-", "realtime"))
    for level, name in enumerate(BASE_LEVELS)
} | {"strict-serializable": (SERIALIZABLE, "realtime")}
"""Elle's names, each with its base level and the kind of edge that it adds."""
MAX_ELEMENTS_SHOWN = 6
Atom = int | str


class Append(msgspec.Struct, frozen=True, array_like=True, tag="append", forbid_unknown_fields=True, gc=False):
    key: Atom
    element: Atom

    def __str__(self) -> str:
        return f"append {self.element} to {self.key}"


class Read(msgspec.Struct, frozen=True, array_like=True, tag="r", forbid_unknown_fields=True, gc=False):
    key: Atom
    elements: tuple[Atom, ...] | None = None
    """None before the transaction has committed, or for a key without a list."""

    def __str__(self) -> str:
        return f"read {self.key}" + ("" if self.elements is None else f" = {_listed(self.elements)}")


Steps = tuple[Append | Read, ...]


class Transaction(msgspec.Struct, frozen=True, gc=False):
    steps: Steps
    outcome: Outcome
    invoked: float
    """The time on any clock; minus infinity if it was not recorded."""
    completed: float
    source: Any
    """The operation of a run, or the line of a file."""
    process: Hashable = None


class TransactionAnomaly(NamedTuple):
    name: str
    summary: str
    transactions: dict[str, Transaction]
    """The transactions involved, by their names in the text: T1 is the first that was invoked."""
    cycle: tuple[Edge, ...] = ()

    def lines(self) -> Iterator[str]:
        """Yield the explanation: the summary, the transactions, and a sentence per edge."""
        yield f"{self.name}: {self.summary}"
        for name, it in self.transactions.items():
            where = f"line {it.source}" if isinstance(it.source, int) else f"{it.source.node} at {it.invoked:.4f}"
            yield f"  {name} ({where}, {it.outcome}): {', '.join(map(str, it.steps))}"
        yield from (f"  {edge.source} -{edge.kind}-> {edge.target}: {edge.sentence}" for edge in self.cycle)


class Result(NamedTuple):
    verdict: Verdict
    reason: str
    anomalies: tuple[TransactionAnomaly, ...] = ()
    """One example of each kind that was found, starting with those that the weakest level forbids."""


def check_transactions(transactions: Iterable[Transaction], isolation: str) -> Result:
    """Check the transactions at one of `LEVELS`. Raises UserError for another level or a repeated append."""
    level, ordering = LEVELS[require_known("isolation level", isolation, LEVELS)]
    history = sorted(transactions, key=lambda it: it.invoked)
    if anomalies := _Analysis(history, level).anomalies(ordering):
        reason = f"{isolation} is violated by {anomalies[0].name}: {anomalies[0].summary}"
        return Result(Verdict.INVALID, reason, anomalies)
    committed = [it for it in history if it.outcome is Outcome.OK]
    if not committed:
        return Result(Verdict.UNKNOWN, "no transaction committed, so nothing was checked")
    if not any(isinstance(step, Read) for it in committed for step in it.steps):
        return Result(Verdict.UNKNOWN, "no committed transaction has a read, so nothing was checked")
    if ordering == "realtime" and committed[0].invoked == -math.inf:
        return Result(Verdict.UNKNOWN, f"the history has no invocations, so no real time; check {BASE_LEVELS[level]}")
    if ordering == "process" and any(it.process is None for it in committed):
        return Result(Verdict.UNKNOWN, f"the history does not record every process; check {BASE_LEVELS[level]}")
    return Result(Verdict.VALID, f"no anomaly that {isolation} forbids in {counted(len(committed), 'commit')}")


class _Analysis:
    """The versions of all keys, and the anomalies that follow from them. A transaction is its index in `history`."""

    def __init__(self, history: Sequence[Transaction], level: int) -> None:
        self.history, self.level = history, level
        self.found: dict[str, tuple[int, TransactionAnomaly]] = {}
        """The first anomaly of each name, with the weakest level that forbids it."""
        self.writers: dict[Atom, dict[Atom, int]] = defaultdict(dict)
        self.intermediate: dict[Atom, dict[Atom, Atom]] = defaultdict(dict)
        """For each key, a map from an element to a later append of the same transaction. Reveals G1b."""
        self.reads: dict[Atom, list[tuple[int, tuple[Atom, ...]]]] = defaultdict(list)
        self.updaters: dict[tuple[Atom, tuple[Atom, ...]], tuple[int, Append]] = {}
        """The first transaction that read a version and then appended to it."""
        self.orders: dict[Atom, tuple[Atom, ...]] = {}
        """The longest read of each key, unless the reads of the key have no order."""
        self.dependencies: list[tuple[int, int]] = []
        self.anti_dependencies: list[tuple[int, int]] = []
        """Like `dependencies`, edges between the nodes of `cycles`."""

    def anomalies(self, ordering: str) -> tuple[TransactionAnomaly, ...]:
        for t, transaction in enumerate(self.history):
            self._index_appends(t, transaction.steps)
            if transaction.outcome is Outcome.OK:
                self._index_reads(t, transaction.steps)
        for key, reads in self.reads.items():
            if self.level == UNCOMMITTED:  # A dirty read proves no commit, and its elements may vanish again.
                dirty = {it for it, t in self.writers[key].items() if self.history[t].outcome is not Outcome.OK}
                reads = [(t, tuple(it for it in elements if it not in dirty)) for t, elements in reads]
            if self._find_order(key, reads):
                self._add_edges(key, reads)
        self._find_cycles(ordering)
        forbidden = [it for it in self.found.values() if it[0] <= self.level]
        forbidden.sort(key=lambda it: (it[1].name.endswith(f"-{ordering}"), it[0], it[1].name == "internal"))
        return tuple(anomaly for _, anomaly in forbidden)

    def _report(self, level: int, name: str, summary: str, *involved: int, cycle: tuple[Edge, ...] = ()) -> None:
        if name not in self.found or level < self.found[name][0]:
            self.found[name] = (
                level,
                TransactionAnomaly(name, summary, {_name(t): self.history[t] for t in involved}, cycle),
            )

    def _index_appends(self, t: int, steps: Steps) -> None:
        last: dict[Atom, Atom] = {}
        for step in steps:
            if type(step) is Append:
                key, writers = step.key, self.writers[step.key]
                if step.element in writers:
                    raise UserError(f"line {self.history[t].source}: a second {step}; append each element once")
                if key in last:
                    self.intermediate[key][last[key]] = step.element
                writers[step.element], last[key] = t, step.element

    def _index_reads(self, t: int, steps: Steps) -> None:
        """Record the reads of a committed transaction, and compare each with the transaction's other steps."""
        earlier: dict[Atom, list[tuple[Atom, ...]]] = {}  # The reads so far.
        appended: dict[Atom, tuple[Atom, ...]] = {}  # Since the last read of the key.
        updated: set[Atom] = set()
        for step in steps:
            key = step.key
            if isinstance(step, Append):
                for read in earlier.get(key, ()):
                    if step.element in read:
                        summary = f"{_name(t)} {Read(key, read)} before its own append of {step.element}"
                        self._report(COMMITTED, "future read", summary, t)
                if key in earlier and key not in updated:
                    self._note_update(t, step, earlier[key][0])
                appended[key] = (*appended.get(key, ()), step.element)
                updated.add(key)
                continue
            elements, own = step.elements or (), appended.pop(key, ())
            seen = earlier.setdefault(key, [])
            expected = seen[-1] + own if seen else own
            if expected != (elements if seen else elements[len(elements) - len(own) :]):
                implied = _listed(expected if seen else ("...", *own))
                summary = f"{_name(t)} {Read(key, elements)}, but its earlier steps imply {implied}"
                self._report(SNAPSHOT, "internal", summary, t)
            seen.append(elements)
            self.reads[key].append((t, elements))

    def _note_update(self, t: int, append: Append, version: tuple[Atom, ...]) -> None:
        other, other_append = self.updaters.setdefault((append.key, version), (t, append))
        if other != t and "lost update" not in self.found:
            read = Read(append.key, version)
            cycle = (_missed(other, read, t, append.element), _missed(t, read, other, other_append.element))
            summary = f"{_name(other)} and {_name(t)} both {read} and then appended to it"
            self._report(SNAPSHOT, "lost update", summary, other, t, cycle=cycle)

    def _find_order(self, key: Atom, reads: list[tuple[int, tuple[Atom, ...]]]) -> bool:
        """Return whether all reads of the key are prefixes of one list of distinct appends that may have committed."""
        reader, order = max(reads, key=lambda read: len(read[1]))
        writers, faults = self.writers[key], list[tuple[str, str, int]]()
        for t, elements in reads:
            if order[: len(elements)] != elements:
                at = next(at for at, element in enumerate(elements) if element != order[at])
                faults = [("incompatible order", f"with {order[at]} where {_name(t)} read {elements[at]}", t)]
                break
        if len(set(order)) < len(order):
            faults.append(("duplicate elements", f"with {Counter(order).most_common(1)[0][0]} more than once", reader))
        for earlier, later in self.intermediate[key].items():
            if later in order and earlier not in order[: order.index(later)]:
                t = writers[later]
                faults.append(("incompatible order", f"but {_name(t)} appended {earlier} before {later}", t))
        for element in order:
            if (t := writers.get(element, -1)) < 0:
                faults.append(("garbage read", f"but no transaction appended {element}", reader))
            elif self.history[t].outcome is Outcome.FAILED:
                faults.append(("G1a", f"but {_name(t)}, which appended {element}, failed", t))
        for name, why, t in faults:
            level = UNCOMMITTED if name in ("garbage read", "duplicate elements") else COMMITTED
            self._report(level, name, f"{_name(reader)} {Read(key, order)}, {why}", t, reader)
        if not faults:
            self.orders[key] = order
        return not faults

    def _add_edges(self, key: Atom, reads: list[tuple[int, tuple[Atom, ...]]]) -> None:
        order, writers, history = self.orders[key], self.writers[key], self.history
        chain, shown = [writers[element] for element in order], set(order)
        # An append that no read shows comes after all those that one does.
        unread = {t for it, t in writers.items() if it not in shown and history[t].outcome is not Outcome.FAILED}
        pairs = [*itertools.pairwise(chain), *itertools.product(chain[-1:], unread)]
        missed, up_to_date = [], set()
        for t, elements in reads if self.level > UNCOMMITTED else ():
            if elements and (writer := chain[len(elements) - 1]) != t:
                pairs.append((writer, t))
                if elements[-1] in self.intermediate[key]:
                    summary = f"{_name(t)} {Read(key, elements)}, before {_name(writer)}'s last append to it"
                    self._report(COMMITTED, "G1b", summary, writer, t)
            if len(elements) < len(chain):
                missed.append((t, chain[len(elements)]))
            elif unread:
                up_to_date.add(t)
        # Through the junction, a reader would depend on itself. Two such readers are an anomaly already.
        missed += itertools.product(sorted(up_to_date & unread)[:1], unread)
        junction = 3 * (len(history) + len(self.orders)) + 2
        self.dependencies += [(3 * a, 3 * b) for a, b in pairs if a != b]
        self.anti_dependencies += [(3 * a, 3 * b) for a, b in missed if a != b]
        self.anti_dependencies += [(3 * t, junction) for t in up_to_date - unread] + [(junction, 3 * t) for t in unread]

    def _real_time(self) -> list[tuple[int, int]]:
        """Return a chain of junctions, one before each invocation. A commit leads to the next of them."""
        starts = [it.invoked for it in self.history]
        edges = [(3 * t + 2, target) for t in range(len(starts)) for target in (3 * t, 3 * t + 5)][:-1]
        for t, it in enumerate(self.history):
            if it.outcome is Outcome.OK and (following := bisect.bisect_right(starts, it.completed)) < len(starts):
                edges.append((3 * t, 3 * following + 2))
        return edges

    def _process_order(self) -> Iterator[tuple[int, int]]:
        """Yield an edge to each transaction from the last commit of its process."""
        last: dict[Hashable, int] = {}
        for t, it in enumerate(self.history):
            if it.process in last:
                yield 3 * last[it.process], 3 * t
            if it.outcome is Outcome.OK and it.process is not None:
                last[it.process] = t

    def _find_cycles(self, strongest_ordering: str) -> None:
        """Report a smallest cycle for each level. A level's cycles are among those of the next stronger level."""
        from bench.workloads.transactions import cycles  # Slow to import.

        depends, anti = self.dependencies, self.anti_dependencies
        weaker = [(level, "") for level in range(self.level, UNCOMMITTED, -1)]
        for level, ordering in dict.fromkeys([(self.level, strongest_ordering), (self.level, ""), *weaker]):
            added = self._real_time() if ordering == "realtime" else self._process_order() if ordering else ()
            edges = [*depends, *added, *(anti if level == SERIALIZABLE else ())]
            if level == SNAPSHOT:  # An rw edge ends at a transaction's second node, which no rw edge leaves.
                edges += [(a + 1, b) for a, b in edges if a % 3 == 0] + [(a, b + (b % 3 == 0)) for a, b in anti]
            if not (edges := cycles.on_cycles(edges)):
                return
            self._report_cycle(level, ordering, cycles.smallest_cycle(edges, len(self.history)))
            kept = {node - (node % 3 == 1) for node, _ in edges}
            depends, anti = ([it for it in part if it[0] in kept and it[1] in kept] for part in (depends, anti))

    def _report_cycle(self, level: int, ordering: str, members: list[int]) -> None:
        first = members.index(min(members))
        members = members[first:] + members[:first]
        cycle = tuple(next(self._edges_between(a, b, ordering)) for a, b in itertools.pairwise([*members, members[0]]))
        kinds = [edge.kind for edge in cycle]
        if kinds.count("rw") > 1:
            name = "G2-item" if ("rw", "rw") in itertools.pairwise([*kinds, kinds[0]]) else "G-nonadjacent"
        else:
            name = "G-single" if "rw" in kinds else "G1c" if "wr" in kinds else "G0"
        summary = f"each of {', '.join(map(_name, members))} must come before the next, and the last before the first"
        if len(members) == 2:
            summary = f"{cycle[0].sentence}, but {cycle[1].sentence}"
        self._report(level, name + f"-{ordering}" * (ordering in kinds), summary, *members, cycle=cycle)

    def _edges_between(self, a: int, b: int, ordering: str) -> Iterator[Edge]:
        """Yield the reasons why `a` precedes `b`, given that there is one, starting with those of the weakest level."""
        first, second = _name(a), _name(b)
        appends = [it for it in self.history[b].steps if isinstance(it, Append) and it.key in self.orders]
        versions = {}  # The version that each append follows.
        for it in appends:
            order = self.orders[it.key]
            version = versions[it] = order[: order.index(it.element)] if it.element in order else order
            if version and self.writers[it.key][version[-1]] == a:
                sentence = f"{second} appended {it.element} to {it.key} after {first}'s append of {version[-1]}"
                yield Edge(first, second, "ww", sentence)
        for read in self._ordered_reads(b) if self.level > UNCOMMITTED else ():
            if read.elements and self.writers[read.key][read.elements[-1]] == a:
                yield Edge(first, second, "wr", f"{second} {read} and saw {first}'s append of {read.elements[-1]}")
        one, other = self.history[a], self.history[b]
        if one.outcome is Outcome.OK:  # Before rw, with which the level might allow the cycle.
            if ordering == "realtime" and one.completed < other.invoked:
                yield Edge(first, second, ordering, f"{first} completed before {second} began")
            if ordering == "process" and a < b and one.process is not None and one.process == other.process:
                yield Edge(first, second, ordering, f"process {one.process} ran {first} before {second}")
        for read, it in itertools.product(self._ordered_reads(a), appends):
            if read == Read(it.key, versions[it]):
                yield _missed(a, read, b, it.element)

    def _ordered_reads(self, t: int) -> list[Read]:
        steps = self.history[t].steps if self.history[t].outcome is Outcome.OK else ()
        return [Read(it.key, it.elements or ()) for it in steps if isinstance(it, Read) and it.key in self.orders]


def _missed(reader: int, read: Read, writer: int, element: Atom) -> Edge:
    sentence = f"{_name(reader)} {read} and missed {_name(writer)}'s append of {element}"
    return Edge(_name(reader), _name(writer), "rw", sentence)


def _name(t: int) -> str:
    return f"T{t + 1}"


def _listed(elements: Sequence[Atom]) -> str:
    shown = ("...", *elements[1 - MAX_ELEMENTS_SHOWN :]) if len(elements) > MAX_ELEMENTS_SHOWN else elements
    return f"[{', '.join(map(str, shown))}]"
