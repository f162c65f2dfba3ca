"""Candidate steps that reproduce a violation found under load, derived from the timeline and the history. No I/O.

The faults, the admin requests and the requests that prove the violation are treated as interactive commands, so
`derivation` adds the waits and node aliases. A candidate must be run to confirm that it reproduces the violation.
"""

import itertools
import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from msgspec import structs

from bench.checkers.outages.liveness import is_without_data
from bench.checkers.preconditions import LOADS
from bench.checkers.suspects import LOSSES, OLD_READS, cited_operations
from bench.core import steps
from bench.core.analysis.periods import STATUS_LAG_S, down_periods, fault_periods, likely_round
from bench.core.case import Case
from bench.core.evidence import Evidence
from bench.core.operations import Access, AdminRequest, Invoke, Operation
from bench.core.steps import Command, Step
from bench.core.timeline import FaultArmed, FaultBegan, FaultEnded, RoundEnded, Status, Triggered, UserCommand
from bench.core.verdict import Anomaly, CheckResult, Verdict, signature
from bench.scenarios.steps.derivation import REPLICATION_S, derive_steps, with_known_leader
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import AnyFault, NodeFault, Stop
from faults.kinds.base import ANY
from faults.links import Link

KEY = "x"
SHORTEST_PAUSE_S = 0.1
WARM_UP_S = 1.0
"""The time for which the clients run before the first fault."""
CLIENTS = 6
MIN_RATE_PER_S = 10
"""The minimum request rate per client. It is raised if the round wrote faster."""
RACE_RATE_PER_S = 100
RACE_S = 3.0
"""The per-client rate and the warm-up time for violations that need closely spaced requests."""
PROVEN_BY_TWO_REQUESTS = (*LOSSES, *OLD_READS, Anomaly.DIVERGED_REPLICAS)
TRIGGER_S = 1.0
"""The time that a write gets to fire a trigger."""


def candidate_steps(result: CheckResult, evidence: Evidence, case: Case) -> Iterator[tuple[Step, ...]]:
    """Yield step sequences that may reproduce the violation `result` without running the case's rounds.

    They combine the run's faults with the requests that prove the violation, then with light and heavy load.

    If a trigger fired, the first candidate ends with that trigger and the write that fired it.
    """
    rounds = list(evidence.records(RoundEnded))
    if not rounds or result.at_s is None:
        return
    until_s = result.at_s
    likely = likely_round(result, rounds)
    # Without a likely round, the load alone has reproduced the violation before the first.
    began_s, ended_s = (likely.since_s, likely.at_s) if likely else (until_s - WARM_UP_S, until_s)

    def belongs(at_s: float) -> bool:
        return at_s <= until_s and (began_s <= at_s <= ended_s or at_s >= rounds[-1].at_s)

    faults = [record for record in (*_fault_commands(evidence), *_admin_commands(evidence)) if belongs(record.since_s)]
    if fired := next((record for record in evidence.records(Triggered) if belongs(record.at_s)), None):
        armed = [record for record in evidence.records(FaultArmed) if belongs(record.at_s)]
        yield _up_to_trigger(faults, armed, fired, evidence, case)
    if result.anomaly in PROVEN_BY_TWO_REQUESTS or result.verdict is Verdict.CRASH:
        requests = _request_commands(cited_operations(result, evidence))
        yield _steps([*faults, *requests], until_s, evidence, case)
    if is_without_data(evidence):
        yield _steps(faults, until_s, evidence, case)
        return
    first_s = min((record.since_s for record in faults), default=began_s)
    clients = _clients(result, evidence, case, began_s, ended_s)
    loads = {WARM_UP_S: clients}
    if result.verdict is Verdict.INVALID:
        loads[RACE_S] = structs.replace(clients, rate_per_s=max(clients.rate_per_s, RACE_RATE_PER_S))
    for lead_s, start in loads.items():
        load = UserCommand(first_s - lead_s, first_s - lead_s, (start,))
        if signature(result).symptom in LOADS:
            outage_s = result.since_s or until_s
            yield (*_timed_steps([load, *faults], outage_s, evidence, case), steps.AwaitDeadline())
        else:
            yield _steps([load, *faults], until_s, evidence, case)


def steps_without_load(result: CheckResult, evidence: Evidence, case: Case) -> tuple[Step, ...]:
    """Return an interactive run's faults with only the requests that prove its violation, or () if there are none.

    Background clients may send those requests at the right moment only rarely.
    """
    if result.at_s is None or result.anomaly not in PROVEN_BY_TWO_REQUESTS or not any(evidence.records(UserCommand)):
        return ()
    faults = [*_fault_commands(evidence), *_admin_commands(evidence)]
    earlier = [record for record in faults if record.since_s <= result.at_s]
    requests = _request_commands(cited_operations(result, evidence))
    timeline = tuple(record for record in evidence.timeline if not isinstance(record, UserCommand))
    return _steps([*earlier, *requests], result.at_s, replace(evidence, timeline=timeline), case)


def _fault_commands(evidence: Evidence) -> Iterator[UserCommand]:
    """Yield a command for the start and the end of each fault. A triggered fault starts when its trigger fired."""
    began: dict[int, AnyFault] = {}
    periods = fault_periods(evidence.timeline)
    for record in evidence.timeline:
        if isinstance(record, FaultBegan):
            began[record.number] = _with_nodes(record)
            yield UserCommand(record.at_s, record.at_s, (steps.Inject(began[record.number]),))
        elif isinstance(record, FaultEnded) and record.number in began and not began[record.number].IS_INSTANT:
            fault = began[record.number]
            lasting = (period for period in periods if period.since_s <= record.at_s < period.until_s)
            replaced = {period.target for period in lasting if type(period.fault) is type(fault)}
            if targets := [target for target in record.targets if target not in replaced]:
                since_s = _restart_began_s(record, evidence) if isinstance(fault, Stop) else record.at_s
                yield UserCommand(record.at_s, since_s, _heal_commands(fault, targets))


def _restart_began_s(ended: FaultEnded, evidence: Evidence) -> float:
    """Return when the first node that a fault had stopped started again. `ended` is recorded only after the last."""
    earlier = (period for period in down_periods(evidence) if period.since_s < ended.at_s)
    started_s = {period.target: period.until_s for period in earlier if period.target in ended.targets}
    return min([ended.at_s, *started_s.values()])


def _up_to_trigger(
    faults: Sequence[UserCommand], armed: Sequence[FaultArmed], fired: Triggered, evidence: Evidence, case: Case
) -> tuple[Step, ...]:
    """Return steps that fire the fault trigger `fired` again: the earlier faults, then a write of the same size."""

    def size(write: Operation) -> int:
        return len(str(write.request.arguments))

    at_s = fired.at_s
    active_s = {period.since_s for period in fault_periods(evidence.timeline) if period.overlaps(at_s, at_s)}
    active = [record for record in faults if record.since_s in active_s]
    arming = [UserCommand(record.at_s, record.at_s, (steps.Inject(record.fault),)) for record in armed]
    commands = [record for record in (*active, *arming) if record.since_s < at_s]
    pending = (op for op in evidence.history if op.invoked_s <= at_s <= op.completed_s)
    largest = max((op for op in pending if op.request.access is Access.WRITE), key=size, default=None)
    if largest is None:
        return _steps(commands, at_s + TRIGGER_S, evidence, case)
    large = Put(KEY, "." * max(1, round(size(largest), -2)))
    commands.append(UserCommand(at_s, at_s, (steps.Send(largest.node, _as_invoke(large), how="in the background"),)))
    # A node that has never synced loses everything in a power loss, so its first write cannot be torn.
    first = steps.Send(largest.node, _as_invoke(Put(KEY, "1")), was_served=True, how="until a leader serves it")
    return (first, steps.Wait(REPLICATION_S), *_steps(commands, at_s + TRIGGER_S, evidence, case))


def _as_invoke(request: Get | Put) -> Invoke:
    return Invoke(request.function, request.arguments, request.access)


def _with_nodes(record: FaultBegan) -> AnyFault:
    fault = record.fault.renamed(lambda name: record.roles.get(name, name))
    fault = structs.replace(fault, at_s=0.0, for_s=0.0)  # The steps have their own waits.
    if isinstance(fault, NodeFault) and ANY in fault.named():
        return structs.replace(fault, node=record.targets[0])
    return fault


def _heal_commands(fault: AnyFault, targets: Sequence[str | Link]) -> tuple[Command, ...]:
    only = type(fault).__name__
    nodes = tuple(target for target in targets if isinstance(target, str))
    if isinstance(fault, Stop):
        return (steps.Restart(nodes),)
    links = tuple(target for target in targets if isinstance(target, Link))
    return (steps.Heal(links=links, only=only),) if links else tuple(steps.Heal(node, only=only) for node in nodes)


def _admin_commands(evidence: Evidence) -> Iterator[UserCommand]:
    """Yield a command for each admin request. Of a series of equal requests that failed, only the first is kept."""
    requests = (op for op in evidence.history if isinstance(op.request, AdminRequest))
    for _, same in itertools.groupby(requests, key=lambda op: (op.request, op.ok)):
        first, *retries = same
        for op in (first, *retries) if first.ok else (first,):
            assert isinstance(op.request, AdminRequest)
            yield UserCommand(op.completed_s, op.invoked_s, (steps.Administer(op.node, op.request, op.ok),))


def _request_commands(cited: Sequence[Operation]) -> Iterator[UserCommand]:
    """Yield a simplified command for each operation that a violation cites: a short put or a get of one fixed key."""
    for number, op in enumerate(cited, 1):
        freshness = op.request.freshness if isinstance(op.request, Get) else Freshness.STALE
        request = Put(KEY, str(number)) if op.request.access is Access.WRITE else Get(KEY, freshness)
        send = steps.Send(op.node, _as_invoke(request), op.ok)
        yield UserCommand(min(op.completed_s, op.invoked_s + STATUS_LAG_S), op.invoked_s, (send,))


def _clients(result: CheckResult, evidence: Evidence, case: Case, since_s: float, until_s: float) -> steps.StartClients:
    """Return a step that starts clients at about the write rate that the run had from `since_s` to `until_s`.

    If `result` is a lost write, they write unique keys, because overwrites would hide the loss.
    """
    writes = [op for op in evidence.history if op.ok and op.request.access is Access.WRITE]
    count = sum(since_s <= write.invoked_s <= until_s for write in writes)
    rate_per_s = count / max(until_s - since_s, WARM_UP_S) / CLIENTS
    is_lost_key = result.anomaly in (Anomaly.LOST_WRITE, Anomaly.LOST_OR_STALE)
    rounded_per_s = MIN_RATE_PER_S * max(1, math.ceil(rate_per_s / MIN_RATE_PER_S))
    return steps.StartClients("keys" if is_lost_key else case.workload, CLIENTS, rounded_per_s)


def _steps(commands: Sequence[UserCommand], until_s: float, evidence: Evidence, case: Case) -> tuple[Step, ...]:
    """Convert commands to steps, without the trailing heals and restarts, which the recovery phase makes anyway."""
    ordered = sorted(commands, key=lambda record: record.since_s)
    while ordered and all(isinstance(command, steps.Heal | steps.Restart) for command in ordered[-1].commands):
        until_s = ordered.pop().since_s
    return _timed_steps(ordered, until_s, evidence, case)


def _timed_steps(commands: Sequence[UserCommand], until_s: float, evidence: Evidence, case: Case) -> tuple[Step, ...]:
    """Convert commands to replay steps, and add a wait until `until_s` unless the last one awaits a response."""
    ordered = sorted(commands, key=lambda record: record.since_s)
    statuses = list(evidence.records(Status))
    has_one_leader = any(status.role == "Leader" for status in statuses) and not any(status.key for status in statuses)
    records = [_with_leader(record, evidence) if has_one_leader else record for record in ordered]
    if not records:
        return ()
    last = records[-1]
    with_commands = replace(evidence, timeline=(*evidence.timeline, *records))
    derived = derive_steps(with_commands, case.plan, last.at_s, typing_s=SHORTEST_PAUSE_S)
    command = last.commands[-1]
    has_response = isinstance(command, steps.Send) and command.how != "in the background"
    wait_s = round(until_s - last.at_s, 1)
    return derived if has_response or wait_s <= 0 else (*derived, steps.Wait(wait_s))


def _with_leader(record: UserCommand, evidence: Evidence) -> UserCommand:
    """Return the command, annotated with the node that was the leader at the time.

    For a served request, slightly later statuses count too, because a new leader may serve before it is polled.
    """
    command = record.commands[0]
    if isinstance(command, steps.Send) and command.was_served:
        late = with_known_leader(record, evidence, record.at_s + STATUS_LAG_S)
        if late.leader == command.node:
            return late
    return with_known_leader(record, evidence, record.since_s)
