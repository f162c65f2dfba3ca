"""Smaller cases: what of a case can be left out, or said more simply. Pure.

Each of `PASSES` makes of a case those that are one step smaller in one respect, the largest steps first. `size` puts
cases in an order in which every step goes down. All times are whole milliseconds, so no way down goes on for ever.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from typing import Any, NamedTuple, TypeVar

import msgspec

from bench.core.case import Case, Settings
from bench.core.schedule import AnyFault, Ask, Clients
from bench.core.workload import WORKLOADS
from faults.errors import UserError

S = TypeVar("S", bound=msgspec.Struct)

SETTINGS = (
    ("heartbeat_timeout_s", "election_timeout_s", "leader_lease_timeout_s"),
    ("entries_per_message", "bytes_per_message", "entries_in_flight", "bytes_in_flight", "entries_applied_at_once"),
    ("unanswered_bytes", "waiting_messages"),
    ("snapshot_interval_s", "snapshot_threshold", "trailing_logs", "snapshot_chunk_bytes", "snapshot_bytes_in_flight"),
    ("commit_timeout_s", "client_timeout_s"),
    ("clock_spread", "start_s"),
)
"""Which settings belong together."""
PLAINEST_FIRST = tuple(WORKLOADS)
ROLES = {"leader": 0, "follower": 2}
"""How much is left open by a role; a name counts 1. The leader is the leader in every run and either world; which
follower is meant is drawn by lot."""


class Size(NamedTuple):
    """The first difference decides."""

    faults: int
    nodes: int
    clients: int
    unusual: int
    """How many settings, and fields of faults, differ from what they usually are, and how much there is to know of the
    workload."""
    seconds: float
    """The schedule's length, that of all faults, and one second for each digit behind a point: 2 s read better than
    1.937 s."""
    left_open: int
    """See `ROLES`."""


def size(case: Case) -> Size:
    schedule = case.schedule
    faults = schedule.faults
    times = [schedule.length_s, *(fault.for_s for fault in faults)]
    unusual = _unusual(case.settings) + sum(map(_unusual, faults)) + PLAINEST_FIRST.index(case.workload)
    return Size(
        faults=len(faults),
        nodes=len(schedule.nodes),
        clients=sum(fault.number for fault in faults if isinstance(fault, Clients)),
        unusual=unusual + (case.rate_per_s is not None) + (not case.retries),
        seconds=round(sum(times) + sum(map(_digits, [*times, *(fault.at_s for fault in faults)])), 3),
        left_open=sum(ROLES.get(name, 1) for fault in faults for name in fault.named()),
    )


def _unusual(value: msgspec.Struct) -> int:
    return sum(getattr(value, field) != usual for field, usual in _usual(type(value)).items())


@cache
def _usual(kind: type[msgspec.Struct]) -> dict[str, Any]:
    """The fields that need not be named, with what they are then."""
    fields = msgspec.structs.fields(kind)
    return {field.name: field.default for field in fields if field.default is not msgspec.NODEFAULT}


def _digits(seconds: float) -> int:
    """How many stand behind the point."""
    return next(digits for digits in range(4) if digits == 3 or round(seconds, digits) == seconds)


# Less


def ending(case: Case, end_s: float) -> Iterator[Case]:
    """The case as it is until then."""
    kept = (fault for fault in case.schedule.faults if fault.at_s < end_s)
    faults = [_lasting(fault, min(fault.for_s, end_s - fault.at_s)) for fault in kept]
    return _with(case, faults, length_s=round(min(end_s, case.schedule.length_s), 3))


def _sooner_over(case: Case) -> Iterator[Case]:
    for share in (0.0, 0.5, 0.75, 0.9):
        yield from ending(case, round(case.schedule.length_s * share, 1))


def _fewer_faults(case: Case) -> Iterator[Case]:
    """Without one half, one quarter and so on, down to one fault."""
    faults, many = case.schedule.faults, len(case.schedule.faults)
    while many > 1:
        many = (many + 1) // 2
        for first in range(0, len(faults), many):
            yield from _with(case, (*faults[:first], *faults[first + many :]))


def _fewer_nodes(case: Case) -> Iterator[Case]:
    """Without two nodes, which leaves a majority as narrow as it was."""
    for gone in itertools.combinations(reversed(case.schedule.nodes), 2):
        yield from _without(case, gone)


def one_less(case: Case) -> Iterator[Case]:
    """Without each single fault, node and client."""
    faults = case.schedule.faults
    for fault in faults:
        yield from _with(case, [one for one in faults if one is not fault])
    for node in reversed(case.schedule.nodes):
        yield from _without(case, (node,))
    for fault in faults:
        if isinstance(fault, Clients) and fault.number > 1:
            yield from _instead(case, fault, number=fault.number - 1)


def _without(case: Case, gone: Iterable[str]) -> Iterator[Case]:
    schedule, nobody = case.schedule, dict.fromkeys(gone)
    nodes, members = (
        tuple(name for name in names if name not in nobody) for names in (schedule.nodes, schedule.members)
    )
    faults = [left for fault in schedule.faults if (left := _renamed(fault, nobody)) is not None]
    return _with(case, faults, nodes=nodes, members=members)


def _fewer_clients(case: Case) -> Iterator[Case]:
    for fault in case.schedule.faults:
        if isinstance(fault, Clients):
            for number in (1, fault.number // 2):
                yield from _instead(case, fault, number=max(1, number))


# Nothing unusual


def _usual_settings(case: Case) -> Iterator[Case]:
    """All at once, those that belong together, and each alone."""
    usual = _usual(Settings)
    for fields in (tuple(usual), *SETTINGS, *((field,) for field in usual)):
        try:
            settings = msgspec.structs.replace(case.settings, **{field: usual[field] for field in fields})
        except ValueError:  # Timings with which nobody can lead.
            continue
        yield msgspec.structs.replace(case, settings=settings)


def _usual_work(case: Case) -> Iterator[Case]:
    yield msgspec.structs.replace(case, rate_per_s=None, retries=True)
    yield msgspec.structs.replace(case, rate_per_s=None)
    yield msgspec.structs.replace(case, retries=True)
    for workload in PLAINEST_FIRST:
        yield msgspec.structs.replace(case, workload=workload)


def _usual_faults(case: Case) -> Iterator[Case]:
    for fault in case.schedule.faults:
        for field, usual in _usual(type(fault)).items():
            yield from _instead(case, fault, **{field: usual})


# Shorter, and in round numbers


def _shorter_faults(case: Case) -> Iterator[Case]:
    """Half as long, from the same beginning or to the same end."""
    for fault in case.schedule.faults:
        half_s = round(fault.for_s / 2, 1)
        yield from _instead(case, fault, for_s=half_s)
        yield from _instead(case, fault, at_s=round(fault.at_s + fault.for_s - half_s, 3), for_s=half_s)


def _less_waiting(case: Case) -> Iterator[Case]:
    """Whatever begins from some instant on begins earlier, and the schedule ends earlier."""
    faults = case.schedule.faults
    for first, fault in enumerate(faults):
        idle_s = fault.at_s - (faults[first - 1].at_s if first else 0.0)
        for less_s in (idle_s, round(idle_s / 2, 1)):
            later = [msgspec.structs.replace(one, at_s=round(one.at_s - less_s, 3)) for one in faults[first:]]
            end_s = round(case.schedule.length_s - less_s, 3)
            before = [_lasting(one, min(one.for_s, end_s - one.at_s)) for one in faults[:first]]
            yield from _with(case, (*before, *later), length_s=end_s)


def _rounder(case: Case) -> Iterator[Case]:
    """With fewer digits behind points: in all faults, in one, and where the schedule ends. A fault may last longer for
    that."""
    faults = case.schedule.faults
    for digits in (0, 1, 2):
        for changed in (faults, *((fault,) for fault in faults)):
            for field, to in (("at_s", round), ("for_s", round), ("for_s", _up)):
                rounded = [_rounded(one, field, to, digits) if one in changed else one for one in faults]
                yield from _with(case, rounded)
        yield from _with(case, faults, length_s=_up(case.schedule.length_s, digits))


def _rounded(fault: AnyFault, field: str, to: Callable[[float, int], float], digits: int) -> AnyFault:
    return msgspec.structs.replace(fault, **{field: to(getattr(fault, field), digits)})


def _up(seconds: float, digits: int) -> float:
    steps: int = 10**digits
    return math.ceil(round(seconds * steps, 3)) / steps


# Who is meant


def _less_left_open(case: Case) -> Iterator[Case]:
    """The leader in the place of a node, and a node in the place of some follower."""
    for fault in case.schedule.faults:
        for name in dict.fromkeys(fault.named()):
            for meant in ("leader", *case.schedule.nodes) if name == "follower" else ("leader",):
                other = _renamed(fault, {name: meant})
                yield from _with(case, [other if one is fault and other else one for one in case.schedule.faults])


Reduce = Callable[[Case], Iterator[Case]]

PASSES: Mapping[Reduce, bool] = {
    _sooner_over: False,
    _fewer_faults: False,
    _fewer_nodes: False,
    _fewer_clients: False,
    _usual_settings: False,
    _usual_work: False,
    _less_waiting: False,
    _usual_faults: False,
    _shorter_faults: False,
    _rounder: False,
    _less_left_open: False,
    one_less: True,
}
"""In this order, and whether other seeds are tried where a case's own does not do. That takes long, so it comes when
cases are short."""
LIVE_PASSES: Mapping[Reduce, bool] = dict.fromkeys(
    (_fewer_faults, _sooner_over, _fewer_clients, _fewer_nodes, one_less), False
)
"""The reductions that are worth a slow live try."""


# How a case is changed


def _with(case: Case, faults: Iterable[AnyFault], **more: Any) -> Iterator[Case]:
    """The case with these faults instead, and with more that is different in its schedule; none if that makes no
    sense."""
    in_order = tuple(sorted(faults, key=lambda fault: fault.at_s))
    over_s = max((fault.at_s + fault.for_s for fault in in_order), default=0.0)
    length_s = round(max(more.pop("length_s", case.schedule.length_s), over_s), 3)
    try:
        schedule = msgspec.structs.replace(case.schedule, faults=in_order, length_s=length_s, **more)
    except UserError:
        return
    yield msgspec.structs.replace(case, schedule=schedule)


def _instead(case: Case, fault: AnyFault, **changes: Any) -> Iterator[Case]:
    """The case with this fault changed."""
    other = msgspec.structs.replace(fault, **changes)
    return _with(case, [other if one is fault else one for one in case.schedule.faults])


def _lasting(fault: AnyFault, for_s: float) -> AnyFault:
    return msgspec.structs.replace(fault, for_s=round(for_s, 3))


def _renamed(fault: AnyFault, instead: Mapping[str, str | None]) -> AnyFault | None:
    """The fault with others in the place of these nodes; None if nobody is left whom it was meant for."""
    renamed = _fields_renamed(fault, fault.NAMES, instead)
    if not isinstance(renamed, Ask):
        return renamed
    naming = [field for field in ("node", "to") if hasattr(renamed.what, field)]
    what = _fields_renamed(renamed.what, naming, instead)
    return None if what is None else msgspec.structs.replace(renamed, what=what)


def _fields_renamed(value: S, fields: Iterable[str], instead: Mapping[str, str | None]) -> S | None:
    changes: dict[str, Any] = {}
    for field in fields:
        before = getattr(value, field)
        if isinstance(before, tuple):
            changes[field] = tuple(dict.fromkeys(name for one in before if (name := instead.get(one, one))))
        else:
            changes[field] = instead.get(before, before)
        if before and not changes[field]:
            return None
    return msgspec.structs.replace(value, **changes)
