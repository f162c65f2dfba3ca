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
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from bench.core.operations import Outcome
from bench.core.values import common_length, visible
from bench.core.verdict import Edge, Verdict
from bench.workloads.transactions.cycles import AFTER_RW, JUNCTION, MAIN, WIDTH, Edges, on_cycles, smallest_cycle
from faults.errors import UserError, require_known
from faults.phrases import counted

BASE_LEVELS = ("read-uncommitted", "read-committed", "snapshot-isolation", "serializable")
UNCOMMITTED, COMMITTED, SNAPSHOT, SERIALIZABLE = range(len(BASE_LEVELS))
LEVELS = {
    prefix + name: (level, ordering)
    for prefix, ordering in (("", ""), ("strong-session-", "process"), ("strong-", "realtime"))
    for level, name in enumerate(BASE_LEVELS)
} | {"strict-serializable": (SERIALIZABLE, "realtime")}
"""Elle's names, each with its base level and the kind of edge that it adds."""
MAX_ELEMENTS_SHOWN = 6
"""A longer list is shortened to the latest appends, and to the elements that an anomaly is about."""
WORD = re.compile(r"[A-Za-z_][\w:/.-]*", re.ASCII)
Atom = int | str
Version = tuple[Atom, ...]
"""The elements of a key's list at some moment."""
Reads = list[tuple[int, Version]]
"""The reads of one key: each transaction with the version that it read."""


class MicroAppend(msgspec.Struct, frozen=True, array_like=True, tag="append", forbid_unknown_fields=True, gc=False):
    key: Atom
    element: Atom

    def __str__(self) -> str:
        return f"append {_atom(self.element)} to {_atom(self.key)}"


class MicroRead(msgspec.Struct, frozen=True, array_like=True, tag="r", forbid_unknown_fields=True, gc=False):
    key: Atom
    elements: tuple[Atom, ...] | None = None
    """None before the transaction has committed, or for a key without a list."""

    def __str__(self) -> str:
        return self.describe()

    def describe(self, notable: Collection[Atom] = ()) -> str:
        """Return the read as a phrase. A long list keeps its `notable` elements."""
        request = f"read {_atom(self.key)}"
        return request if self.elements is None else f"{request} = {_listed(self.elements, notable)}"


MicroOperations = tuple[MicroAppend | MicroRead, ...]


class Transaction(msgspec.Struct, frozen=True, gc=False):
    steps: MicroOperations
    outcome: Outcome
    invoked: float
    """The time on any clock; minus infinity if it was not recorded."""
    completed: float
    source: Any
    """The operation of a run, or the line of a file."""
    process: Hashable = None


class TransactionAnomaly(NamedTuple):
    level: int
    """The weakest level that forbids the anomaly."""
    name: str
    summary: str
    transactions: dict[str, Transaction]
    """The transactions involved, by their names in the text: T1 is the first that was invoked."""
    cycle: tuple[Edge, ...] = ()
    notable: tuple[Atom, ...] = ()
    """The elements that the summary names."""

    def lines(self) -> Iterator[str]:
        yield f"{self.name}: {self.summary}"
        all_steps = [step for transaction in self.transactions.values() for step in transaction.steps]
        lists = {step.elements for step in all_steps if isinstance(step, MicroRead) and step.elements}
        notable = {*self.notable, *_first_differences(lists)}
        for name, transaction in self.transactions.items():
            source = transaction.source
            where = f"line {source}" if isinstance(source, int) else f"{source.node} at {transaction.invoked:.4f}"
            steps = (step.describe(notable) if isinstance(step, MicroRead) else str(step) for step in transaction.steps)
            yield f"  {name} ({where}, {transaction.outcome}): {', '.join(steps)}"
        for edge in self.cycle:
            yield f"  {edge.source} -{edge.kind}-> {edge.target}: {edge.sentence}"


class IsolationResult(NamedTuple):
    verdict: Verdict
    reason: str
    anomalies: tuple[TransactionAnomaly, ...] = ()
    """One example of each kind that was found, starting with those that the weakest level forbids."""


def check_transactions(transactions: Iterable[Transaction], isolation: str) -> IsolationResult:
    """Check the transactions at one of `LEVELS`. Raises UserError for another level or a repeated append."""
    level, ordering = LEVELS[require_known("isolation level", isolation, LEVELS)]
    history = sorted(transactions, key=lambda transaction: transaction.invoked)
    if anomalies := _Analysis(history, level).anomalies(ordering):
        reason = f"{isolation} is violated by {anomalies[0].name}: {anomalies[0].summary}"
        return IsolationResult(Verdict.INVALID, reason, anomalies)
    committed = [transaction for transaction in history if transaction.outcome is Outcome.OK]
    if not committed:
        return IsolationResult(Verdict.UNKNOWN, "no transaction committed, so nothing was checked")
    if not any(isinstance(step, MicroRead) for transaction in committed for step in transaction.steps):
        return IsolationResult(Verdict.UNKNOWN, "no committed transaction has a read, so nothing was checked")
    advice = f"check {BASE_LEVELS[level]}"
    if ordering == "realtime" and committed[0].invoked == -math.inf:
        return IsolationResult(Verdict.UNKNOWN, f"the history has no invocations, so no real time; {advice}")
    if ordering == "process" and any(transaction.process is None for transaction in committed):
        return IsolationResult(Verdict.UNKNOWN, f"the history does not record every process; {advice}")
    return IsolationResult(Verdict.VALID, f"no anomaly that {isolation} forbids in {counted(len(committed), 'commit')}")


class _Analysis:
    """The versions of all keys, and the anomalies that follow from them.

    A transaction, called `t`, is its index in `history`.
    """

    def __init__(self, history: Sequence[Transaction], level: int) -> None:
        self.history = history
        self.level = level
        self.found: dict[str, TransactionAnomaly] = {}
        self.writers: dict[Atom, dict[Atom, int]] = defaultdict(dict)
        """For each key, the transaction that appended each element."""
        self.intermediate: dict[Atom, dict[Atom, Atom]] = defaultdict(dict)
        """For each key, a map from an element to a later append of the same transaction. Reveals G1b."""
        self.reads: dict[Atom, Reads] = defaultdict(list)
        self.updaters: dict[tuple[Atom, Version], tuple[int, MicroAppend]] = {}
        """The first transaction that read a version and then appended to it."""
        self.orders: dict[Atom, Version] = {}
        """The longest read of each key, unless the reads of the key have no order."""
        self.dependencies: Edges = []
        """The ww and wr edges, between the nodes that `cycles` describes."""
        self.anti_dependencies: Edges = []

    def anomalies(self, ordering: str) -> tuple[TransactionAnomaly, ...]:
        """Return one example per forbidden anomaly. `ordering` also requires "process" or "realtime" order, if set."""
        for t, transaction in enumerate(self.history):
            self._index_appends(t, transaction.steps)
            if transaction.outcome is Outcome.OK:
                self._index_reads(t, transaction.steps)
        for key, reads in self.reads.items():
            if self.level == UNCOMMITTED:
                reads = self._without_dirty_elements(key, reads)
            if self._find_order(key, reads):
                self._add_edges(key, reads)
        self._find_cycles(ordering)

        def precedence(anomaly: TransactionAnomaly) -> tuple[bool, int, bool]:
            return anomaly.name.endswith(f"-{ordering}"), anomaly.level, anomaly.name == "internal"

        forbidden = [anomaly for anomaly in self.found.values() if anomaly.level <= self.level]
        return tuple(sorted(forbidden, key=precedence))

    def _is_news(self, level: int, name: str) -> bool:
        return name not in self.found or level < self.found[name].level

    def _report(
        self, level: int, name: str, summary: str, *involved: int, cycle: tuple[Edge, ...] = (), notable: Version = ()
    ) -> None:
        if self._is_news(level, name):
            transactions = {_name(t): self.history[t] for t in involved}
            self.found[name] = TransactionAnomaly(level, name, summary, transactions, cycle, notable)

    # Single transactions

    def _index_appends(self, t: int, steps: MicroOperations) -> None:
        last: dict[Atom, Atom] = {}
        for step in steps:
            if type(step) is MicroAppend:
                key = step.key
                writers = self.writers[key]
                if step.element in writers:
                    raise UserError(f"line {self.history[t].source}: a second {step}; append each element once")
                if key in last:
                    self.intermediate[key][last[key]] = step.element
                writers[step.element] = t
                last[key] = step.element

    def _index_reads(self, t: int, steps: MicroOperations) -> None:
        """Record the reads of committed transaction `t`, and report its internal anomalies and lost updates."""
        earlier: dict[Atom, list[Version]] = {}  # The reads so far.
        appended: dict[Atom, tuple[Atom, ...]] = {}  # Since the last read of the key.
        updated: set[Atom] = set()
        for step in steps:
            key = step.key
            if isinstance(step, MicroAppend):
                for version in earlier.get(key, ()):
                    if step.element in version:
                        read = MicroRead(key, version).describe([step.element])
                        summary = f"{_name(t)} {read} before its own append of {_atom(step.element)}"
                        self._report(COMMITTED, "future read", summary, t, notable=(step.element,))
                if key in earlier and key not in updated:
                    self._note_update(t, step, earlier[key][0])
                appended[key] = (*appended.get(key, ()), step.element)
                updated.add(key)
            else:
                version = step.elements or ()
                own = appended.pop(key, ())
                seen = earlier.setdefault(key, [])
                if seen and version != seen[-1] + own:
                    self._report_internal(t, key, version, seen[-1] + own)
                elif not seen and version[len(version) - len(own) :] != own:
                    self._report_internal(t, key, version, own, is_suffix=True)
                seen.append(version)
                self.reads[key].append((t, version))

    def _report_internal(self, t: int, key: Atom, read: Version, implied: Version, *, is_suffix: bool = False) -> None:
        notable = tuple(_first_differences({read[-len(implied) :] if is_suffix else read, implied}))
        summary = f"{_name(t)} {MicroRead(key, read).describe(notable)}, but its earlier steps imply "
        summary += f"{'a list that ends with ' if is_suffix else ''}{_listed(implied, notable)}"
        self._report(SNAPSHOT, "internal", summary, t, notable=notable)

    def _note_update(self, t: int, append: MicroAppend, version: Version) -> None:
        """Record that transaction `t` read `version` and appended to it. Report a lost update if another did so too."""
        other, other_append = self.updaters.setdefault((append.key, version), (t, append))
        if other != t and "lost update" not in self.found:
            read = MicroRead(append.key, version)
            cycle = (_rw_edge(other, read, t, append.element), _rw_edge(t, read, other, other_append.element))
            summary = f"{_name(other)} and {_name(t)} both {read} and then appended to it"
            self._report(SNAPSHOT, "lost update", summary, other, t, cycle=cycle)

    # The versions of one key

    def _without_dirty_elements(self, key: Atom, reads: Reads) -> Reads:
        """Return the reads with only the elements known to be committed. Uncommitted elements may vanish again."""
        dirty = {element for element, t in self.writers[key].items() if self.history[t].outcome is not Outcome.OK}
        return [(t, tuple(element for element in version if element not in dirty)) for t, version in reads]

    def _find_order(self, key: Atom, reads: Reads) -> bool:
        """Return whether all reads of the key are prefixes of one list of distinct appends that may have committed.

        If so, store that list in `orders`. Otherwise report why not.
        """
        reader, order = max(reads, key=lambda read: len(read[1]))
        problems = list(self._order_problems(key, reads, reader, order))
        for level, name, why, t, notable in problems:
            if self._is_news(level, name):
                summary = f"{_name(reader)} {MicroRead(key, order).describe(notable)}, "
                summary += why.format(*map(_atom, notable), other=_name(t))
                self._report(level, name, summary, t, reader, notable=notable)
        if not problems:
            self.orders[key] = order
        return not problems

    def _order_problems(
        self, key: Atom, reads: Reads, reader: int, order: Version
    ) -> Iterator[tuple[int, str, str, int, Version]]:
        """Yield each anomaly in the longest read, `order`.

        It has a level, a name, a template for the explanation, the `other` transaction, and the template's elements.
        """
        writers = self.writers[key]
        for t, version in reads:
            if order[: len(version)] != version:
                at = common_length(version, order)
                yield COMMITTED, "incompatible order", "with {} where {other} read {}", t, (order[at], version[at])
                break
        if len(set(order)) < len(order):
            repeated, _ = Counter(order).most_common(1)[0]
            yield UNCOMMITTED, "duplicate elements", "with {} more than once", reader, (repeated,)
        for earlier, later in self.intermediate[key].items():
            if later in order and earlier not in order[: order.index(later)]:
                why = "but {other} appended {} before {}"
                yield COMMITTED, "incompatible order", why, writers[later], (earlier, later)
        for element in order:
            writer = writers.get(element)
            if writer is None:
                yield UNCOMMITTED, "garbage read", "but no transaction appended {}", reader, (element,)
            elif self.history[writer].outcome is Outcome.FAILED:
                yield COMMITTED, "G1a", "but {other}, which appended {}, failed", writer, (element,)

    # The graph

    def _add_edges(self, key: Atom, reads: Reads) -> None:
        """Add the ww, wr and rw dependency edges for a key whose version order is known."""
        order = self.orders[key]
        writers = self.writers[key]
        chain = [writers[element] for element in order]
        shown = set(order)
        # An append that was never read comes after all those that were.
        unread = {
            t
            for element, t in writers.items()
            if element not in shown and self.history[t].outcome is not Outcome.FAILED
        }
        self.dependencies += _edges(itertools.pairwise(chain))
        if chain:
            self.dependencies += _edges((chain[-1], t) for t in unread)
        if self.level == UNCOMMITTED:
            reads = []  # This level has only ww edges.
        self._add_wr_edges(key, reads, chain)
        self._add_rw_edges(reads, chain, unread)

    def _add_wr_edges(self, key: Atom, reads: Reads, chain: Sequence[int]) -> None:
        """Add the key's write-read dependencies, and report intermediate reads. `chain` has each element's writer."""
        for t, version in reads:
            if not version:
                continue
            writer = chain[len(version) - 1]
            if writer == t:
                continue
            self.dependencies.append((WIDTH * writer, WIDTH * t))
            if version[-1] in self.intermediate[key]:
                summary = f"{_name(t)} {MicroRead(key, version)}, before {_name(writer)}'s last append to it"
                self._report(COMMITTED, "G1b", summary, writer, t)

    def _add_rw_edges(self, reads: Reads, chain: Sequence[int], unread: set[int]) -> None:
        """Add an anti-dependency edge from each reader of a key to the transaction that wrote the next version.

        `chain` has the writer of each element, in order. `unread` has the writers whose appends no read returned.
        """
        missed = []
        up_to_date = set()
        for t, version in reads:
            if len(version) < len(chain):
                missed.append((t, chain[len(version)]))
            elif unread:
                up_to_date.add(t)
        # Through the junction, a reader would depend on itself. Two such readers are an anomaly already.
        if readers_that_wrote := up_to_date & unread:
            first = min(readers_that_wrote)
            missed += [(first, t) for t in unread]
        self.anti_dependencies += _edges(missed)
        # Each key has its own junction, beyond those of `_real_time_edges`.
        junction = WIDTH * (len(self.history) + len(self.orders)) + JUNCTION
        self.anti_dependencies += [(WIDTH * t, junction) for t in up_to_date - unread]
        self.anti_dependencies += [(junction, WIDTH * t) for t in unread]

    def _real_time_edges(self) -> Iterator[tuple[int, int]]:
        """Yield edges that lead from each committed transaction to all those invoked after it completed.

        They pass through a chain of junction nodes, one for each invocation, so that their number stays linear.
        """
        starts = [transaction.invoked for transaction in self.history]
        for t in range(len(starts)):
            junction = WIDTH * t + JUNCTION
            yield junction, WIDTH * t
            if t + 1 < len(starts):
                yield junction, junction + WIDTH
        for t, transaction in enumerate(self.history):
            if transaction.outcome is Outcome.OK:
                following = bisect.bisect_right(starts, transaction.completed)
                if following < len(starts):
                    yield WIDTH * t, WIDTH * following + JUNCTION

    def _process_edges(self) -> Iterator[tuple[int, int]]:
        """Yield the session-order edges: to each transaction from its client's previous committed transaction."""
        last: dict[Hashable, int] = {}
        for t, transaction in enumerate(self.history):
            if transaction.process in last:
                yield WIDTH * last[transaction.process], WIDTH * t
            if transaction.outcome is Outcome.OK and transaction.process is not None:
                last[transaction.process] = t

    # Cycles

    def _find_cycles(self, strongest_ordering: str) -> None:
        """Report a smallest dependency cycle at the checked isolation level, and at each weaker level that has one."""
        dependencies = self.dependencies
        anti_dependencies = self.anti_dependencies
        weaker = [(level, "") for level in range(self.level, UNCOMMITTED, -1)]
        strongest_first = dict.fromkeys([(self.level, strongest_ordering), (self.level, ""), *weaker])
        for level, ordering in strongest_first:
            edges = list(dependencies)
            if ordering == "realtime":
                edges += self._real_time_edges()
            elif ordering == "process":
                edges += self._process_edges()
            if level == SERIALIZABLE:
                edges += anti_dependencies
            elif level == SNAPSHOT:
                edges += _nonadjacent_rw_edges(edges, anti_dependencies)
            cyclic = on_cycles(edges)
            if not cyclic:
                return
            self._report_cycle(level, ordering, smallest_cycle(cyclic, len(self.history)))
            kept = {node - AFTER_RW if node % WIDTH == AFTER_RW else node for node, _ in cyclic}
            dependencies = _edges_among(kept, dependencies)
            anti_dependencies = _edges_among(kept, anti_dependencies)

    def _report_cycle(self, level: int, ordering: str, members: list[int]) -> None:
        first = members.index(min(members))
        members = members[first:] + members[:first]
        neighbours = itertools.pairwise([*members, members[0]])
        cycle = tuple(next(self._edges_between(a, b, ordering)) for a, b in neighbours)
        kinds = [edge.kind for edge in cycle]
        name = _cycle_name(kinds)
        if ordering in kinds:
            name += f"-{ordering}"
        if len(members) == 2:
            summary = f"{cycle[0].sentence}, but {cycle[1].sentence}"
        else:
            names = ", ".join(map(_name, members))
            summary = f"each of {names} must come before the next, and the last before the first"
        self._report(level, name, summary, *members, cycle=cycle)

    def _edges_between(self, a: int, b: int, ordering: str) -> Iterator[Edge]:
        """Yield the dependency edges from transaction `a` to `b`, those of the weakest isolation level first."""
        first, second = _name(a), _name(b)
        appends = [step for step in self.history[b].steps if isinstance(step, MicroAppend) and step.key in self.orders]
        for append in appends:
            version = self._version_before(append)
            if version and self.writers[append.key][version[-1]] == a:
                appended = f"{second} appended {_atom(append.element)} to {_atom(append.key)}"
                yield Edge(first, second, "ww", f"{appended} after {first}'s append of {_atom(version[-1])}")
        if self.level > UNCOMMITTED:
            for read in self._ordered_reads(b):
                if read.elements and self.writers[read.key][read.elements[-1]] == a:
                    sentence = f"{second} {read} and saw {first}'s append of {_atom(read.elements[-1])}"
                    yield Edge(first, second, "wr", sentence)
        earlier, later = self.history[a], self.history[b]
        if earlier.outcome is Outcome.OK:  # Before rw, with which the level might allow the cycle.
            if ordering == "realtime" and earlier.completed < later.invoked:
                yield Edge(first, second, ordering, f"{first} completed before {second} began")
            if ordering == "process" and a < b and earlier.process is not None and earlier.process == later.process:
                yield Edge(first, second, ordering, f"process {earlier.process} ran {first} before {second}")
        for read, append in itertools.product(self._ordered_reads(a), appends):
            if read == MicroRead(append.key, self._version_before(append)):
                yield _rw_edge(a, read, b, append.element)

    def _version_before(self, append: MicroAppend) -> Version:
        """Return the list as it was just before the append, or the longest list read if no read saw the append."""
        order = self.orders[append.key]
        return order[: order.index(append.element)] if append.element in order else order

    def _ordered_reads(self, t: int) -> list[MicroRead]:
        """Return transaction `t`'s reads of keys whose version order is known, or none unless `t` committed."""
        if self.history[t].outcome is not Outcome.OK:
            return []
        reads = (step for step in self.history[t].steps if isinstance(step, MicroRead))
        return [MicroRead(read.key, read.elements or ()) for read in reads if read.key in self.orders]


def _edges(pairs: Iterable[tuple[int, int]]) -> Edges:
    """Convert pairs of transaction numbers to edges of the dependency graph, leaving out self-loops."""
    return [(WIDTH * a, WIDTH * b) for a, b in pairs if a != b]


def _edges_among(nodes: set[int], edges: Edges) -> Edges:
    return [(source, target) for source, target in edges if source in nodes and target in nodes]


def _nonadjacent_rw_edges(others: Edges, rw_edges: Edges) -> Edges:
    """Return the edges to add to `others`, so that a cycle can use rw edges, but never two in a row.

    An rw edge ends at a transaction's `AFTER_RW` node, which only copies of the other edges leave.
    """
    leaving = [(source + AFTER_RW, target) for source, target in others if source % WIDTH == MAIN]
    entering = [(source, target + AFTER_RW if target % WIDTH == MAIN else target) for source, target in rw_edges]
    return leaving + entering


def _cycle_name(kinds: Sequence[str]) -> str:
    if kinds.count("rw") > 1:
        has_adjacent_rw = ("rw", "rw") in itertools.pairwise([*kinds, kinds[0]])
        return "G2-item" if has_adjacent_rw else "G-nonadjacent"
    if "rw" in kinds:
        return "G-single"
    return "G1c" if "wr" in kinds else "G0"


def _rw_edge(reader: int, read: MicroRead, writer: int, element: Atom) -> Edge:
    sentence = f"{_name(reader)} {read} and missed {_name(writer)}'s append of {_atom(element)}"
    return Edge(_name(reader), _name(writer), "rw", sentence)


def _name(t: int) -> str:
    return f"T{t + 1}"


def _atom(atom: Atom) -> str:
    """Return a key or an element in full. A text that is more than a word has quotes, so "1" differs from 1."""
    return str(atom) if isinstance(atom, int) or WORD.fullmatch(atom) else visible(ascii(atom))


def _first_differences(lists: Collection[Version]) -> Iterator[Atom]:
    """Yield the elements at which any two of the lists begin to differ."""
    neighbours = itertools.pairwise(sorted(lists, key=repr))  # Lists with a common beginning are then adjacent.
    for first, second in neighbours:
        at = common_length(first, second)
        yield from (*first[at : at + 1], *second[at : at + 1])


def _listed(elements: Sequence[Atom], notable: Collection[Atom] = ()) -> str:
    """Format a list. A long one has its last elements, the `notable` ones, and counts of those between."""
    if len(elements) <= MAX_ELEMENTS_SHOWN:
        return f"[{', '.join(map(_atom, elements))}]"
    positions = set(range(len(elements) - MAX_ELEMENTS_SHOWN + 1, len(elements)))
    for wanted in notable:
        occurrences = (at for at, element in enumerate(elements) if element == wanted)
        positions.update(itertools.islice(occurrences, MAX_ELEMENTS_SHOWN))
    parts = []
    for previous, at in itertools.pairwise([-1, *sorted(positions)]):
        if at > previous + 1:
            parts.append(f"({at - previous - 1} more)")
        parts.append(_atom(elements[at]))
    return f"[{', '.join(parts)}]"
