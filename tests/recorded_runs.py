"""Failed runs for the tests and the benchmark of the report. Each function stores one, and needs no process."""

import random
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from bench.checkers.crashes import no_node_crashes
from bench.checkers.notes import with_notes
from bench.checkers.statuses import statuses_are_consistent
from bench.core.case import PlannedRound
from bench.core.evidence import Evidence, LogLine
from bench.core.history import History
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import (
    ApplicationStarted,
    Exited,
    Killed,
    LinksUsed,
    Record,
    RoundEnded,
    ScenarioEnded,
    Started,
    Status,
)
from bench.core.verdict import Anomaly, CheckResult, Verdict, Visibility
from bench.replays import case_file
from bench.runs.manifest import Manifest, RunKind
from bench.runs.runner import run_case
from bench.runs.store import CheckResults, Recording, StoredRun
from bench.scenarios.known_bugs import BUGS
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import ClockJump, Cut, Delay, FullDisk, Kill, Pause, PowerLoss, Reset, SlowDisk
from faults.links import Activity, peer_links
from tests.plans import plan
from tests.unit.bench.records import active, in_order

OK = Response(Outcome.OK)
CLIENTS = 35


def stale_read(runs: Path) -> StoredRun:
    return _simulate("local_read", runs)


def outage(runs: Path) -> StoredRun:
    return _simulate("deaf_leader", runs)


def lost_write(runs: Path, operations: int = 400) -> StoredRun:
    """Store a search in which the leader n2 loses a write in a power loss, among other faults. Later, n5 crashes."""
    nodes = plan(5).nodes
    write = Operation(CLIENTS, "n2", Put("cart", "3"), OK, 94.6, 94.65)
    read = Operation(CLIENTS + 1, "n4", Get("cart", Freshness.LINEARIZABLE), OK, 98.2, 98.25)
    reason = "cart = '3' was acknowledged by n2 at 94.6500, but n4 read no value at 98.2500"
    result = CheckResult("acknowledged_writes_survive", Verdict.INVALID, reason, read.completed_s)
    traffic = tuple(Activity(link, 900, 0, 0, 0) for link in peer_links(nodes))
    timeline = [
        *_overlapping_faults(nodes, rounds=12),
        *(LinksUsed(at_s + 1, at_s, traffic) for at_s in range(120)),
        *_election(1, 2, "n2", nodes),
        *_downtime(PowerLoss(("n2",)), "n2", 95, 97),
        *_election(96.2, 3, "n4", ("n1", "n3", "n4", "n5")),
        *_election(97.4, 3, "n4", ("n2",)),
        Exited(118, "n5", 2, "panic: log not found"),
        ScenarioEnded(120),
    ]
    load = list(_load(operations, 120, nodes))
    log = [LogLine(op.node, op.completed_s, f"applied {op.request.describe()}") for op in load]
    return store_run(runs, 5, timeline, [*load, write, read], log, result.named(Anomaly.LOST_WRITE).citing(write, read))


def crash(runs: Path) -> StoredRun:
    """Store a run in which n3 panics on a full disk."""
    nodes = plan(3).nodes
    panic = "panic: runtime error: slice bounds out of range [:512] with capacity 96"
    timeline = [
        *_election(1, 2, "n1", nodes),
        *active(Pause("n2"), 3, 5),
        *active(FullDisk("n3"), 6, 10),
        Exited(8.4, "n3", 2, panic),
        ScenarioEnded(12),
    ]
    log = [LogLine("n3", 8.3, "wal: appending entry 212"), LogLine("n3", 8.39, panic)]
    return store_run(runs, 3, timeline, _load(400, 12, ("n1",)), log)


def application(runs: Path) -> StoredRun:
    """Store a failed test, in which alice is paused until her lock has expired."""
    timeline = [
        *_election(1, 2, "n1", plan(3).nodes),
        ApplicationStarted(2, "alice", "worker.py"),
        ApplicationStarted(3, "bob", "worker.py"),
        *active(Pause("alice"), 3.5, 7),
        ScenarioEnded(8),
    ]
    log = [
        LogLine("alice", 2.4, "acquired the lock"),
        LogLine("bob", 5.6, "acquired the lock"),
        LogLine("bob", 5.9, "wrote the report"),
        LogLine("alice", 7.1, "wrote the report"),
    ]
    reason = "test_lock.py:25 alice overwrote bob's report without the lock"
    result = CheckResult("outcome", Verdict.FAILED, reason, 7.6, details=("assert 'alice' == 'bob'",))
    return store_run(runs, 3, timeline, (), log, result)


def nine_nodes(runs: Path) -> StoredRun:
    """Store a run in which both sides of a partition elect a leader in one term."""
    nodes = plan(9).nodes
    timeline = _election(1, 2, "n1", nodes)
    for at_s, node in enumerate(nodes, 2):
        timeline += _downtime(Kill(node), node, at_s, at_s + 0.5)
        timeline += _election(at_s + 0.7, 2, "", (node,))
    timeline += _election(11, 3, "n1", nodes)
    timeline += active(Cut(sources=nodes[:5], targets=nodes[5:]), 30, 36)
    timeline += _election(31.5, 4, "n3", nodes[:5])
    timeline += _election(33, 4, "n8", nodes[5:])
    return store_run(runs, 9, [*timeline, ScenarioEnded(38)], _load(400, 38, nodes), ())


def _simulate(bug: str, runs: Path) -> StoredRun:
    case = case_file.load(BUGS[bug].case_file)
    return run_case(case, runs=runs, backend="simulated", name="case", visibility=Visibility.BLACK_BOX).stored


def _election(at_s: float, term: int, leader: str, nodes: Iterable[str]) -> list[Record]:
    return [Status(at_s, node, at_s, "Leader" if node == leader else "Follower", term) for node in nodes]


def _downtime(fault: Kill | PowerLoss, node: str, since_s: float, until_s: float) -> list[Record]:
    return [*active(fault, since_s, until_s), Killed(since_s, node), Started(until_s, node)]


def _overlapping_faults(nodes: Sequence[str], rounds: int) -> Iterator[Record]:
    rng = random.Random(0)
    for since_s in range(0, 10 * rounds, 10):
        first, second, third = rng.sample(nodes, 3)
        yield from active(Delay(sources=(first,), targets=(second, third), latency_ms=80), since_s + 1, since_s + 7)
        yield from active(Cut(sources=(second,), targets=(third,), both_ways=False), since_s + 2, since_s + 6)
        yield from active(Reset(sources=(first,), targets=(third,)), since_s + 3, since_s + 3)
        yield from active(SlowDisk(first, latency_ms=200), since_s + 2.5, since_s + 5.5)
        yield from active(ClockJump(first, offset_s=30), since_s + 3.5, since_s + 7.5)
        yield from active(Pause(third), since_s + 1.5, since_s + 3.5)
        yield RoundEnded(since_s + 10, since_s, PlannedRound("random_faults"))


def _load(count: int, length_s: float, nodes: Sequence[str]) -> Iterator[Operation]:
    for number in range(count):
        at_s = 1 + (length_s - 2) * number / count
        yield Operation(number % CLIENTS, nodes[number % len(nodes)], Put(f"k{number}", "v"), OK, at_s, at_s + 0.01)


def store_run(
    runs: Path,
    size: int,
    records: Iterable[Record],
    operations: Iterable[Operation],
    log: Iterable[LogLine],
    *results: CheckResult,
) -> StoredRun:
    """Store a run with these `results`, and those of the checks of crashes and statuses."""
    manifest = Manifest(kind=RunKind.TEST, name="test", backend="live", plan=plan(size))
    timeline = in_order(*(Started(0, node) for node in manifest.plan.nodes), *records)
    evidence = Evidence(tuple(sorted(operations, key=lambda op: op.completed_s)), {}, timeline)
    with Recording(runs, manifest) as recording:
        history = History(recording.add_to_history)
        for op in evidence.history:
            number = history.invoked(op.client, op.node, op.request, op.invoked_s)
            history.completed(number, op.response, op.completed_s)
        for record in timeline:
            recording.add_to_timeline(record)
        recording.log.write_text("".join(f"{node} {at_s:9.4f} INFO    log: {text}\n" for node, at_s, text in log))
        checked = (*results, *no_node_crashes(evidence), statuses_are_consistent(evidence))
        recording.finish(CheckResults(offline=tuple(with_notes(result, evidence) for result in checked)))
    return recording.stored
