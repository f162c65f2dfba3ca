"""Short descriptions of requests, operations and the state of nodes, for display."""

import math
import re
from collections.abc import Sequence
from typing import NamedTuple

from bench.core.operations import Access, Operation, Outcome, Request, Response
from faults.links import Link
from faults.phrases import listed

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


def short(value: str) -> str:
    return value if len(value) <= MAX_VALUE_CHARS else f"{value[:MAX_VALUE_CHARS]}... ({len(value)} characters)"


def xml_safe(text: str) -> str:
    """Replace characters that XML does not allow with Python escapes."""
    return NOT_IN_XML.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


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


def some_of(names: Sequence[str]) -> str:
    """Return the first three names, and the number of the others."""
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if names[3:] else "")
