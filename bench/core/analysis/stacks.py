"""Finds stuck threads by comparing stack dumps with those of healthy nodes."""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence

from bench.core.evidence import Evidence
from bench.core.timeline import DumpReason, Stack, StacksDumped
from bench.core.verdict import CheckResult, Verdict

OWN_FRAMES = 4
"""The number of the program's own frames that identify a stack."""
PILE_UP_FACTOR = 3
"""A stack is unusual if its thread count exceeds a healthy node's by more than this factor."""
EVENT_LOOP = re.compile(r"(?i)(_forever|run_until_complete|\bselect|poll|epoll_p?wait|\baccept(4|TCP)?|Queue\.take)$")
"""The functions in which a thread waits for work."""
GO_LOOP = re.compile(r"runtime\.(selectgo|chanrecv2)")
"""A `select`, or a `range` over a channel. Deep in a stack, it waits for a result rather than for work."""

Place = tuple[tuple[str, ...], str]
"""The frames of a stack, and the function that it is inside."""


def healthy_dumps(dumps: Iterable[StacksDumped]) -> list[StacksDumped]:
    """Return the dumps of healthy nodes that succeeded. The bench takes none that would stop the node, as gdb does."""
    return [dumped for dumped in dumps if dumped.dump_reason is DumpReason.HEALTH and dumped.file and dumped.stacks]


def dumps_of(result: CheckResult, evidence: Evidence) -> list[StacksDumped]:
    """Return each node's first stack dump from around the result's outage or hung shutdown. [] for other results."""
    if result.at_s is None or result.verdict not in (Verdict.OUTAGE, Verdict.CRASH):
        return []
    deadline_s = evidence.settings.deadline_s
    since_s = result.at_s - deadline_s if result.since_s is None else result.since_s
    # The proof of an outage needs a request to each node after the deadline, and a client may take long to send one.
    until_s = result.at_s + deadline_s + len(result.nodes) * evidence.settings.client_timeout_s
    first: dict[str, StacksDumped] = {}
    for dumped in evidence.records(StacksDumped):
        is_of_outage = result.verdict is Verdict.OUTAGE and dumped.dump_reason is DumpReason.OUTAGE
        is_of_stop = dumped.dump_reason is DumpReason.STOP and dumped.node in result.nodes
        if (is_of_outage or is_of_stop) and since_s <= dumped.at_s <= until_s:
            first.setdefault(dumped.node, dumped)
    return sorted(first.values(), key=lambda dumped: (not dumped.file, dumped.node))


def unusual_stacks(
    dumps: Sequence[StacksDumped], healthy: Sequence[StacksDumped]
) -> tuple[dict[Place, dict[str, int]], set[str]]:
    """Return the stuck threads of `dumps`, counted by place and node, and the innermost frames of the idle ones.

    The threads that the `healthy` dumps have too are left out.
    """
    counts: dict[Place, dict[str, int]] = defaultdict(dict)
    idle = set()
    for dumped in dumps:
        for stack in dumped.stacks:
            if _is_usual(stack, dumped.at_s, healthy):
                continue
            if _is_idle(stack, dumps):
                idle.add(stack.frames[0])
            else:
                counts[stack.frames, stack.inside][dumped.node] = stack.count
    return counts, idle


def most_crowded_stack(result: CheckResult, evidence: Evidence) -> str:
    """Return the frames in which the most threads were stuck at the outage `result`, or "" if none are known."""
    counts, _ = unusual_stacks(dumps_of(result, evidence), healthy_dumps(evidence.records(StacksDumped)))
    frames, _ = max(sorted(counts), key=lambda place: sum(counts[place].values()), default=((), ""))
    return " < ".join(frames)


def _is_usual(stack: Stack, at_s: float, healthy: Iterable[StacksDumped]) -> bool:
    """Return whether a thread stack looks normal: a healthy node's dump has it in about as many threads, or more."""
    for dumped in healthy:
        factor = PILE_UP_FACTOR if dumped.at_s <= at_s else 1  # Just after a recovery, some threads are still stuck.
        alike = (other for other in dumped.stacks if (other.frames, other.inside) == (stack.frames, stack.inside))
        if any(stack.count <= factor * other.count for other in alike):
            return True
    return False


def _is_idle(stack: Stack, dumps: Sequence[StacksDumped]) -> bool:
    """Return whether the stack is an idle event loop: one with few threads, or a pool that is the same on all nodes.

    Healthy dumps cannot rule these out: a run may have none, and they never include a Raft candidate's loop.
    """
    is_asyncio = stack.inside == "run" and stack.frames[-1].startswith("<module>")
    is_go_loop = GO_LOOP.match(stack.inside) and len(stack.frames) < OWN_FRAMES
    is_loop = is_asyncio or is_go_loop or EVENT_LOOP.search(stack.inside or function_of(stack.frames[0]))
    is_pool = len(dumps) > 1 and all(stack in dumped.stacks for dumped in dumps)
    return bool(is_loop) and (stack.count <= PILE_UP_FACTOR or is_pool)


def function_of(frame: str) -> str:
    return frame.rpartition(" (")[0] or frame
