"""Short descriptions of requests, operations and the state of nodes, for display."""

import itertools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple

import msgspec

from bench.core.analysis.periods import describe_state
from bench.core.operations import Access, Operation, Outcome, Response
from bench.core.values import compared_with, shown, with_background
from faults.links import Link
from faults.phrases import listed

SLOW_S = 0.05
"""Operations that take at least this long are shown with their latency."""
MAX_KEYS_SHOWN = 4
MAX_WRONG_KEYS = 2
"""A fractured read has two keys that contradict each other. Other anomalies have one."""
NOT_IN_XML = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
"""Characters that XML 1.0 does not allow (production 2)."""


def operation(op: Operation) -> str:
    """Describe an operation: node, request, outcome, and latency if it was slow."""
    attempts = f", in {len(op.merged_attempts)} attempts" if op.merged_attempts else ""
    took_s = op.completed_s - op.invoked_s
    took = f" after {took_s:.4f} s" if math.isfinite(took_s) and took_s >= SLOW_S else ""
    is_read = op.request.access in (Access.LINEARIZABLE_READ, Access.STALE_READ)
    found_nothing = is_read and op.ok and op.value is None
    result = "ok, no value" if found_nothing else outcome(op.response, with_result=True)
    if op.response.message and not (op.is_final or op.response.redirect_to):
        result = f"{op.outcome.value} ({error(op.response)})"
    return f"to {op.node}: {op.request.describe_with_sequence()}: {result}{took}{attempts}"


def cited_operation(op: Operation, cited: Iterable[Operation], objects: Sequence[str] = ()) -> str:
    """Describe one of the operations that a violation has `cited`, so that their contradiction is visible.

    A request for many keys begins with the wrong `objects`. A cut value shows where it differs from the others.
    """
    with compared([op, *cited]):
        return operation(focused(op, objects))


def compared(operations: Iterable[Operation]) -> AbstractContextManager[None]:
    """Return a block in which the keys and values of these operations show how they differ from each other."""
    return compared_with(_values_of(operations))


def in_run(history: Iterable[Operation]) -> AbstractContextManager[None]:
    """Return a block in which a long key or value also shows how it differs from the others of its run."""
    return with_background(_values_of(history))


def _values_of(operations: Iterable[Operation]) -> Iterator[object]:
    return (value for op in operations for value in (op.request, op.response.result))


def focused(op: Operation, objects: Sequence[str]) -> Operation:
    """Return the operation for display, beginning with the first `objects`. A long result has only their values."""
    wanted = [name for name in objects[:MAX_WRONG_KEYS] if name in op.request.objects]
    if not wanted or len(op.request.objects) == 1:
        return op
    response = op.response
    if isinstance(response.result, dict) and response.result.keys() <= set(op.request.objects):
        rest = response.result if len(op.request.objects) <= MAX_KEYS_SHOWN else {}
        response = response._replace(result={name: response.result.get(name) for name in wanted} | rest)
    return msgspec.structs.replace(op, request=op.request.starting_with(wanted), response=response)


def outcome(response: Response, *, with_result: bool = False) -> str:
    """Return "ok", or the outcome with its reason. `with_result` adds the result and the log index to an "ok"."""
    if response.outcome is not Outcome.OK:
        reason = f" ({response.reason})" if response.reason else ""
        return f"{response.outcome.value}{reason}"
    if not with_result:
        return "ok"
    parts = ["ok"]
    if result := _result_text(response.result):
        parts.append(result)
    if response.modify_index is not None:
        parts.append(f"at index {response.modify_index}")
    return ", ".join(parts)


def error(response: Response) -> str:
    """Return the error code of a response with the node's own message, as in "status 500: the table is full"."""
    return ": ".join(filter(None, (response.reason, response.message)))


def outcome_counts(operations: Sequence[Operation]) -> str:
    """Return a phrase such as "7 ok, 2 failed (no leader)", the most common outcome first."""
    counts = Counter(outcome(op.response) for op in operations)
    return ", ".join(f"{count} {text}" for text, count in counts.most_common())


def _result_text(result: object) -> str:
    if isinstance(result, dict) and 0 < len(result) <= MAX_KEYS_SHOWN:
        return ", ".join(itertools.starmap(_pair, result.items()))
    if isinstance(result, dict) and all(isinstance(value, str | None) for value in result.values()):
        return f"{len(result)} values"
    return "" if result is None else shown(result)


def _pair(name: object, value: object) -> str:
    return f"{shown(name)} has no value" if value is None else f"{shown(name)} = {shown(value)}"


def without_middle(text: str, limit: int) -> str:
    """Shorten the text to `limit` characters with " ... ". Keeps mostly the end, where an error names its cause."""
    if len(text) <= limit:
        return text
    beginning = f"{text[: limit // 3]} ... "
    return beginning + text[len(beginning) - limit :]


def time_span(since_s: float, until_s: float) -> str:
    """Return "from 1.0000 to 2.5000", or "from 1.0000 on" for a period that never ended."""
    return f"from {since_s:.4f} on" if math.isinf(until_s) else f"from {since_s:.4f} to {until_s:.4f}"


def xml_safe(text: str) -> str:
    """Replace characters that XML does not allow with Python escapes."""
    return NOT_IN_XML.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


class ElectionBlockers(NamedTuple):
    """Active faults that may prevent an election."""

    paused: Sequence[str] = ()
    down: Sequence[str] = ()
    cut: Sequence[Link] = ()


HEAL_COMMANDS = {"paused": "resume", "down": "restart", "cut": "heal"}


def no_node_has_role(role: str, nodes: Sequence[str], blockers: ElectionBlockers) -> str:
    """Return the error message for a role that no node has, with likely causes and the commands that end them."""
    problem = f"there is no {role} right now"
    if causes := describe_blockers(blockers):
        problem += f": {causes}"
    commands = [f"`{command}`" for field, command in HEAL_COMMANDS.items() if getattr(blockers, field)]
    advice = f"use {listed(commands, 'or')}" if commands else "try again"
    return f"{problem}; {advice}, or name one of {', '.join(nodes)}"


def describe_blockers(blockers: ElectionBlockers) -> str:
    """Describe the faults that may prevent an election, as in "n1 is paused, n2 is cut off from n3"."""
    states: dict[str, list[str]] = defaultdict(list)
    for node in blockers.paused:
        states[node].append("paused")
    for node in blockers.down:
        states[node].append("down")
    both_ways = {*blockers.cut, *(link.reverse for link in blockers.cut)}
    for node, _, others in group_by_node(both_ways):
        states[node].append(f"cut off from {listed(others)}")
    groups: dict[str, list[str]] = defaultdict(list)
    for node, labels in sorted(states.items()):
        groups[listed(labels)].append(node)
    return ", ".join(describe_state(nodes, state) for state, nodes in groups.items())


def peers_of(node: str, links: set[Link]) -> dict[str, list[str]]:
    """Return the other ends of the node's links by direction: "with" (both ways), only "to", and only "from"."""
    targets = {link.target for link in links if link.source == node}
    sources = {link.source for link in links if link.target == node}
    return {"with": sorted(targets & sources), "to": sorted(targets - sources), "from": sorted(sources - targets)}


def group_by_node(links: set[Link]) -> Iterator[tuple[str, str, list[str]]]:
    """Yield groups such as ``"n1", "to", ["n2", "n3"]``, the largest first. Each pair of nodes appears once."""
    while links:
        nodes = sorted({node for link in links for node in link})
        groups = [(node, direction, peers) for node in nodes for direction, peers in peers_of(node, links).items()]
        node, direction, peers = max(groups, key=lambda group: len(group[-1]))
        yield node, direction, peers
        links = links - {Link(node, peer) for peer in peers} - {Link(peer, node) for peer in peers}
