"""Short descriptions of requests, operations and faults, for display."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.schedule import (
    ROLES,
    AnyFault,
    Ask,
    Clients,
    ClockJump,
    Crash,
    Cut,
    Delay,
    Drift,
    FillLog,
    FullDisk,
    JoinAtWrongAddress,
    Limit,
    Move,
    Noise,
    Pause,
    PowerLoss,
    Read,
    Shutdown,
    SlowDisk,
    Write,
)
from faults.links import Link

SLOW_S = 0.05
"""Operations that take at least this long are shown with their latency."""
MAX_VALUE_CHARS = 20
NOT_IN_XML = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Characters that XML 1.0 does not allow (production 2)."""


def counted(number: int, singular: str, plural: str = "") -> str:
    """Return a count with its noun, such as ``3 nodes``. Pass `plural` for an irregular noun."""
    return f"{number} {singular if number == 1 else plural or f'{singular}s'}"


def times(number: int) -> str:
    return "once" if number == 1 else f"{number} times"


def in_term(term: int | None) -> str:
    return f" in term {term}" if term else ""


def describe_request(request: Request) -> str:
    """Describe a request, including a write's sequence number."""
    return f"{request.describe()}{f' (write {request.sequence})' if request.sequence else ''}"


def operation(op: Operation) -> str:
    """Describe an operation: node, request, outcome, and latency if it was slow."""
    tries = f", in {len(op.tries)} tries" if op.tries else ""
    took_s = op.completed_s - op.invoked_s
    took = f" after {took_s:.4f} s" if math.isfinite(took_s) and took_s >= SLOW_S else ""
    missing = op.request.access in (Access.FRESH_READ, Access.STALE_READ) and op.ok and op.value is None
    result = "ok, no value" if missing else outcome(op.response, with_result=True)
    return f"to {op.node}: {describe_request(op.request)}: {result}{took}{tries}"


def outcome(response: Response, *, with_result: bool = False) -> str:
    """Describe an outcome and its reason. `with_result` adds the value read and the log index."""
    if response.outcome is not Outcome.OK:
        return f"{response.outcome.value}{f' ({response.reason})' if response.reason else ''}"
    if not with_result:
        return "ok"
    result = "" if response.result is None else response.result
    text = ", ".join(f"{name} = {item}" for name, item in result.items()) if isinstance(result, dict) else str(result)
    at_index = f", at index {response.modify_index}" if response.modify_index is not None else ""
    return f"ok{f', {short(text)}' if text else ''}{at_index}"


def links(names: Iterable[str]) -> str:
    """Join link names, merging opposite directions: ``n1<->n2, n3->n1``. Node names pass through."""
    remaining = dict.fromkeys(names)
    merged = []
    for name in tuple(remaining):
        source, arrow, target = name.partition("->")
        back = f"{target}->{source}"
        if name not in remaining:
            continue
        del remaining[name]
        merged.append(f"{source}<->{target}" if arrow and back in remaining else name)
        remaining.pop(back, None)
    return ", ".join(merged)


def short(value: str) -> str:
    return value if len(value) <= MAX_VALUE_CHARS else f"{value[:MAX_VALUE_CHARS]}... ({len(value)} characters)"


def xml_safe(text: str) -> str:
    """Replace characters that XML does not allow with Python escapes."""
    return NOT_IN_XML.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def describe_scheduled_fault(scheduled: AnyFault) -> str:
    return f"at {scheduled.at_s:g} s {fault(scheduled)}"


def fault(scheduled: AnyFault) -> str:
    duration = f" for {scheduled.for_s:g} s" if scheduled.for_s else ""
    return f"{_fault(scheduled)}{duration}"


def _fault(scheduled: AnyFault) -> str:
    match scheduled:
        case Crash(node=node, torn=torn):
            return f"{describe_target(node)} is killed{' during its next fsync (torn write)' if torn else ''}"
        case PowerLoss(nodes=nodes):
            return f"the power of {listed([describe_target(node) for node in nodes])} is off"
        case Shutdown(node=node, upgrade=upgrade):
            return f"{describe_target(node)} is {'upgraded and ' if upgrade else ''}shut down"
        case Pause(node=node):
            return f"{describe_target(node)} is paused"
        case SlowDisk(node=node, latency_ms=latency_ms):
            return f"each fsync of {describe_target(node)} takes {latency_ms} ms longer"
        case FullDisk(node=node):
            return f"the disk of {describe_target(node)} is full"
        case Drift(node=node, rate=rate):
            return f"the clock of {describe_target(node)} runs at {rate:g}x speed"
        case ClockJump(node=node, offset_s=offset_s):
            return f"the wall clock of {describe_target(node)} is off by {offset_s:+d} s"
        case Cut(mode=mode):
            return f"links {_links(scheduled)} are cut ({mode.value})"
        case Delay(latency_ms=latency_ms, jitter_ms=jitter_ms):
            jitter = f" with {jitter_ms} ms jitter" if jitter_ms else ""
            return f"links {_links(scheduled)} are delayed by {latency_ms} ms{jitter}"
        case Limit(rate_kib_s=rate_kib_s):
            return f"links {_links(scheduled)} are limited to {rate_kib_s} KiB/s"
        case Noise(loss=loss, duplication=duplication, reordering=reordering):
            rates = {"lost": loss, "duplicated": duplication, "reordered": reordering}
            return (
                f"messages are {listed([f'{what} ({rate:.0%})' for what, rate in rates.items() if rate] or ['safe'])}"
            )
        case Clients(number=number):
            return f"{number} client{'s write and read' if number > 1 else ' writes and reads'}"
        case Write():
            return "the schedule waits for one write"
        case Read():
            return "the schedule waits for a read on every node"
        case FillLog(margin=margin):
            return f"the log is filled until {counted(margin, 'write')} before a compaction"
        case Ask(node=node, what=what):
            return f"{describe_target(node)} gets the request: {describe_request(what)}"
        case JoinAtWrongAddress(node=node):
            return f"the leader gets the request: join {describe_target(node)} at a wrong address"
        case Move(node=node):
            return f"{describe_target(node)} moves to another address and tries to rejoin"


def _links(on: Cut | Delay | Limit) -> str:
    sources, targets = (
        ", ".join(map(describe_target, names)) or "all other nodes" for names in (on.sources, on.targets)
    )
    return f"between {sources} and {targets}" if on.both_ways else f"from {sources} to {targets}"


class Blockers(NamedTuple):
    """Active faults that may prevent an election."""

    paused: Sequence[str] = ()
    down: Sequence[str] = ()
    cut: Sequence[Link] = ()


HEAL_COMMANDS = {"paused": "resume", "down": "restart", "cut": "heal"}


def no_node_has_role(role: str, nodes: Sequence[str], blockers: Blockers) -> str:
    """Return the error message for a role that no node has, with likely causes and remedies."""
    because = describe_blockers(blockers)
    commands = [command for field, command in HEAL_COMMANDS.items() if getattr(blockers, field)] or ["try again"]
    hint = f"{listed(commands, 'or')}, or name one of {', '.join(nodes)}"
    return f"there is no {role} right now{because and f': {because}'}; {hint}"


def describe_blockers(blockers: Blockers) -> str:
    """Describe the paused, down and partitioned nodes, grouped by state. Each cut pair appears once."""
    states: dict[str, list[str]] = {}
    for state, nodes in (("paused", blockers.paused), ("down", blockers.down)):
        for node in nodes:
            states.setdefault(node, []).append(state)
    pairs = {frozenset((link.source, link.target)) for link in blockers.cut}
    while pairs:
        ends = [node for pair in pairs for node in pair]
        hub = min(set(ends), key=lambda node: (-ends.count(node), node))
        others = sorted(other for pair in pairs if hub in pair for other in pair - {hub})
        states.setdefault(hub, []).append(f"cut off from {listed(others)}")
        pairs = {pair for pair in pairs if hub not in pair}
    groups: dict[str, list[str]] = {}
    for node, labels in sorted(states.items()):
        groups.setdefault(listed(labels), []).append(node)
    return ", ".join(f"{listed(nodes)} {'are' if nodes[1:] else 'is'} {labels}" for labels, nodes in groups.items())


def listed(names: Sequence[str], conjunction: str = "and") -> str:
    """Join names as in ``n1, n2 and n3``."""
    *head, last = names
    return f"{', '.join(head)} {conjunction} {last}" if head else last


def describe_target(name: str) -> str:
    return {"leader": "the leader", "follower": "a follower"}[name] if name in ROLES else name
