"""Reductions, which propose smaller variants of a case for shrinking.

Each of `PASSES` simplifies one aspect of a case, largest steps first. The shrinker accepts only steps that decrease
`size`. Times are whole milliseconds, so shrinking terminates.
"""

import itertools
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, NamedTuple, TypeVar

import msgspec

from bench.core.case import Case, Settings, changed_fields
from bench.core.schedule import Admin, AnyAction, Clients
from bench.workloads import WORKLOADS
from faults.errors import UserError

S = TypeVar("S", bound=msgspec.Struct)

SETTING_GROUPS = (
    ("heartbeat_timeout_s", "election_timeout_s", "leader_lease_timeout_s", "outage_after_s"),
    ("entries_per_message", "bytes_per_message", "entries_in_flight", "bytes_in_flight", "entries_applied_at_once"),
    ("unanswered_bytes", "waiting_messages"),
    ("snapshot_interval_s", "snapshot_threshold", "trailing_logs", "snapshot_chunk_bytes", "snapshot_bytes_in_flight"),
    ("commit_timeout_s", "client_timeout_s"),
    ("clock_spread", "start_s"),
)
"""Settings that are reset together, because one alone may be invalid or have no effect."""
SIMPLEST_FIRST = tuple(WORKLOADS)
"""The workloads, in the order in which shrinking prefers them."""
ROLE_AMBIGUITY = {"leader": 0, "follower": 2}
"""The cost of a role; a node name costs 1. "leader" means the same in every run, but "follower" is chosen at random."""


class Size(NamedTuple):
    """The size of a case, compared lexicographically."""

    faults: int
    nodes: int
    clients: int
    non_defaults: int
    """The number of non-default settings and fault fields, plus the complexity of the workload."""
    seconds: float
    """Schedule length plus fault durations. Each decimal place costs a second, so shrinking prefers 2 to 1.937."""
    ambiguity: int
    """See `ROLE_AMBIGUITY`."""


def size(case: Case) -> Size:
    complexity = SIMPLEST_FIRST.index(case.workload) if case.workload in WORKLOADS else 0
    non_defaults = _count_non_defaults(case.settings) + _count_non_defaults(case.settings.node) + complexity
    schedule = case.schedule
    faults = schedule.faults
    durations = [schedule.length_s, *(fault.for_s for fault in faults)]
    starts = [fault.at_s for fault in faults]
    decimal_places = sum(map(_decimal_places, durations + starts))
    non_defaults += sum(map(_count_non_defaults, (schedule, *faults)))
    return Size(
        faults=len(faults),
        nodes=len(schedule.nodes),
        clients=sum(fault.number for fault in faults if isinstance(fault, Clients)),
        non_defaults=non_defaults,
        seconds=round(sum(durations) + decimal_places, 3),
        ambiguity=sum(ROLE_AMBIGUITY.get(name, 1) for fault in faults for name in fault.named()),
    )


def _count_non_defaults(value: msgspec.Struct) -> int:
    return sum(getattr(value, field) != default for field, default in _defaults(type(value)).items())


@cache
def _defaults(kind: type[msgspec.Struct]) -> dict[str, Any]:
    fields = msgspec.structs.fields(kind)
    return {
        field.name: field.default for field in fields if field.default is not msgspec.NODEFAULT and field.name != "at_s"
    }


def _decimal_places(seconds: float) -> int:
    """Return the digits after the point, which are at most the three of milliseconds."""
    return next((digits for digits in range(3) if round(seconds, digits) == seconds), 3)


# Removing faults, nodes and clients


def truncate_at(case: Case, end_s: float) -> Iterator[Case]:
    faults = [_ending_by(fault, end_s) for fault in case.schedule.faults if fault.at_s < end_s]
    return _with_faults(case, faults, length_s=round(min(end_s, case.schedule.length_s), 3))


def _earlier_end(case: Case) -> Iterator[Case]:
    for share in (0.0, 0.5, 0.75, 0.9):
        yield from truncate_at(case, round(case.schedule.length_s * share, 1))


def _fewer_faults(case: Case) -> Iterator[Case]:
    """Remove each half of the faults, then each quarter, down to single faults."""
    faults = case.schedule.faults
    chunk = len(faults)
    while chunk > 1:
        chunk = (chunk + 1) // 2
        for first in range(0, len(faults), chunk):
            yield from _with_faults(case, (*faults[:first], *faults[first + chunk :]))


def _fewer_nodes(case: Case) -> Iterator[Case]:
    """Remove two nodes at a time, so that an odd cluster size stays odd."""
    for removed in itertools.combinations(reversed(case.schedule.nodes), 2):
        yield from _without_nodes(case, removed)


def remove_one(case: Case) -> Iterator[Case]:
    """Remove each single fault, node and client in turn."""
    faults = case.schedule.faults
    for fault in faults:
        yield from _with_faults(case, [other for other in faults if other is not fault])
    for node in reversed(case.schedule.nodes):
        yield from _without_nodes(case, (node,))
    for fault in faults:
        if isinstance(fault, Clients) and fault.number > 1:
            yield from _replace_fault(case, fault, number=fault.number - 1)


def _without_nodes(case: Case, removed: Iterable[str]) -> Iterator[Case]:
    schedule = case.schedule
    removals = dict.fromkeys(removed)
    nodes = tuple(name for name in schedule.nodes if name not in removals)
    members = tuple(name for name in schedule.members if name not in removals)
    renamed = (_renamed(fault, removals) for fault in schedule.faults)
    faults = [fault for fault in renamed if fault is not None]
    return _with_faults(case, faults, nodes=nodes, members=members)


def _fewer_clients(case: Case) -> Iterator[Case]:
    for fault in case.schedule.faults:
        if isinstance(fault, Clients):
            for number in (1, fault.number // 2):
                yield from _replace_fault(case, fault, number=max(1, number))


# Restoring defaults


def _default_settings(case: Case) -> Iterator[Case]:
    """Reset all settings, then each group, then each single setting."""
    settings = case.settings
    yield msgspec.structs.replace(case, settings=Settings())
    singles = [(field,) for field in (*changed_fields(settings.node), *changed_fields(settings))]
    for fields in (*SETTING_GROUPS, *singles):
        try:
            node = _reset(settings.node, fields)
        except ValueError:  # Inconsistent timeouts.
            continue
        yield msgspec.structs.replace(case, settings=_reset(msgspec.structs.replace(settings, node=node), fields))


def _reset(value: S, fields: Collection[str]) -> S:
    """Return a copy in which those of the fields that it has are at their defaults."""
    defaults = {field: default for field, default in _defaults(type(value)).items() if field in fields}
    return msgspec.structs.replace(value, **defaults)


def _simpler_workload(case: Case) -> Iterator[Case]:
    yield case.with_body(rate_per_s=None, retries=True)
    yield case.with_body(rate_per_s=None)
    yield case.with_body(retries=True)
    for workload in SIMPLEST_FIRST:
        if WORKLOADS[workload].checks == WORKLOADS[case.workload].checks:
            yield msgspec.structs.replace(case, workload=workload)


def _default_fault_fields(case: Case) -> Iterator[Case]:
    for fault in case.schedule.faults:
        for field, default in _defaults(type(fault)).items():
            yield from _replace_fault(case, fault, **{field: default})


# Shortening and rounding times


def _shorter_faults(case: Case) -> Iterator[Case]:
    """Halve each fault, keeping either its start or its end."""
    for fault in case.schedule.faults:
        half_s = round(fault.for_s / 2, 1)
        yield from _replace_fault(case, fault, for_s=half_s)
        yield from _replace_fault(case, fault, at_s=round(fault.at_s + fault.for_s - half_s, 3), for_s=half_s)


def _less_waiting(case: Case) -> Iterator[Case]:
    """Shorten the gap before each fault by moving the rest of the schedule earlier."""
    faults = case.schedule.faults
    for first, fault in enumerate(faults):
        idle_s = fault.at_s - (faults[first - 1].at_s if first else 0.0)
        for shift_s in (idle_s, round(idle_s / 2, 1)):
            later = [
                msgspec.structs.replace(other, at_s=round(max(0.0, other.at_s - shift_s), 3))
                for other in faults[first:]
            ]
            end_s = round(case.schedule.length_s - shift_s, 3)
            before = [_ending_by(other, end_s) for other in faults[:first]]
            yield from _with_faults(case, (*before, *later), length_s=end_s)


def _rounder_times(case: Case) -> Iterator[Case]:
    """Round the times of all faults, of each fault, and of the schedule's end. This can lengthen a fault."""
    faults = case.schedule.faults
    singles = [(fault,) for fault in faults]
    for digits in (0, 1, 2):
        for changed in (faults, *singles):
            for field, rounding in (("at_s", round), ("for_s", round), ("for_s", _round_up)):
                rounded = [_rounded(other, field, rounding, digits) if other in changed else other for other in faults]
                yield from _with_faults(case, rounded)
        yield from _with_faults(case, faults, length_s=_round_up(case.schedule.length_s, digits))


def _rounded(fault: AnyAction, field: str, rounding: Callable[[float, int], float], digits: int) -> AnyAction:
    return msgspec.structs.replace(fault, **{field: rounding(getattr(fault, field), digits)})


def _round_up(seconds: float, digits: int) -> float:
    steps: int = 10**digits
    return math.ceil(round(seconds * steps, 3)) / steps


# Simplifying targets


def _less_ambiguous(case: Case) -> Iterator[Case]:
    """Replace a node with "leader", and "follower" with "leader" or a node."""
    for fault in case.schedule.faults:
        for name in dict.fromkeys(fault.named()):
            targets = ("leader", *case.schedule.nodes) if name == "follower" else ("leader",)
            for target in targets:
                replacement = _renamed(fault, {name: target}) or fault
                faults = [replacement if other is fault else other for other in case.schedule.faults]
                yield from _with_faults(case, faults)


Reduce = Callable[[Case], Iterator[Case]]

PASSES: Sequence[Reduce] = (
    _earlier_end,
    _fewer_faults,
    _fewer_nodes,
    _fewer_clients,
    _default_settings,
    _simpler_workload,
    _less_waiting,
    _default_fault_fields,
    _shorter_faults,
    _rounder_times,
    _less_ambiguous,
    remove_one,
)


# Helpers


def _with_faults(case: Case, faults: Iterable[AnyAction], **changes: Any) -> Iterator[Case]:
    """Yield the case with these faults and schedule changes, or nothing if the result is invalid."""
    in_order = tuple(sorted(faults, key=lambda fault: fault.at_s))
    end_s = max((fault.at_s + fault.for_s for fault in in_order), default=0.0)
    length_s = round(max(changes.pop("length_s", case.schedule.length_s), end_s), 3)
    try:
        smaller = case.with_body(faults=in_order, length_s=length_s, **changes)
    except UserError:
        return
    yield smaller


def _replace_fault(case: Case, fault: AnyAction, **changes: Any) -> Iterator[Case]:
    try:
        replacement = msgspec.structs.replace(fault, **changes)
    except UserError:  # For example, a cut without any link.
        return iter(())
    return _with_faults(case, [replacement if other is fault else other for other in case.schedule.faults])


def _ending_by(fault: AnyAction, end_s: float) -> AnyAction:
    return msgspec.structs.replace(fault, for_s=round(max(0.0, min(fault.for_s, end_s - fault.at_s)), 3))


def _renamed(fault: AnyAction, names: Mapping[str, str | None]) -> AnyAction | None:
    """Return the fault with nodes renamed, or removed if mapped to None. Return None if that empties a field."""
    renamed = _fields_renamed(fault, fault.NAMES, names)
    if not isinstance(renamed, Admin):
        return renamed
    node_fields = [field for field in ("node", "to") if hasattr(renamed.request, field)]
    request = _fields_renamed(renamed.request, node_fields, names)
    return None if request is None else msgspec.structs.replace(renamed, request=request)


def _fields_renamed(value: S, fields: Iterable[str], names: Mapping[str, str | None]) -> S | None:
    changes: dict[str, Any] = {}
    for field in fields:
        before = getattr(value, field)
        if isinstance(before, tuple):
            after = (names.get(name, name) for name in before)
            changes[field] = tuple(dict.fromkeys(name for name in after if name))
        else:
            changes[field] = names.get(before, before)
        if before and not changes[field]:
            return None
    try:
        return msgspec.structs.replace(value, **changes)
    except UserError:  # For example, a cut with one node on both sides.
        return None
