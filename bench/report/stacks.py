"""Finds stuck threads by comparing stack dumps with those of healthy nodes. Pure."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from bench.core.evidence import Evidence
from bench.core.timeline import DumpReason, Stack, StacksDumped
from bench.core.verdict import CheckResult, Verdict
from bench.systems.stacks.threads import OWN_FRAMES
from faults.phrases import counted, listed

MAX_STACKS = 5
"""The stacks that fit on a screen beside a result."""
PILE_UP_FACTOR = 3
"""A stack is unusual if its thread count exceeds a healthy node's by more than this factor."""
EVENT_LOOP = re.compile(r"(?i)(_forever|run_until_complete|\bselect|poll|epoll_p?wait|\baccept(4|TCP)?|Queue\.take)$")
"""The functions in which a thread waits for work."""
GO_LOOP = re.compile(r"runtime\.(selectgo|chanrecv2)")
"""A `select`, or a `range` over a channel. Deep in a stack, it waits for a result rather than for work."""

Place = tuple[tuple[str, ...], str]
"""The frames of a stack, and the function that it is inside."""


def stuck_nodes(
    results: Iterable[CheckResult], evidence: Evidence, limit: int | None = MAX_STACKS
) -> dict[str, list[str]]:
    """Return {heading: lines} with up to `limit` unusual thread stacks, for the first result that has stack dumps."""
    for result in results:
        if dumps := _dumps_of(result, evidence):
            heading = f"threads at {dumps[0].at_s:.4f} that a healthy node does not have"
            if not _healthy(evidence.records(StacksDumped)):
                heading = f"threads at {dumps[0].at_s:.4f}, including harmless ones"
            if dumps[0].file:
                heading += f" (all are in files such as {dumps[0].file})"
            return {heading: stack_lines(dumps, evidence.records(StacksDumped), limit)}
    return {}


def _healthy(dumps: Iterable[StacksDumped]) -> list[StacksDumped]:
    """Return the dumps of healthy nodes that succeeded. The bench takes none that would stop the node, as gdb does."""
    return [dumped for dumped in dumps if dumped.dump_reason is DumpReason.HEALTH and dumped.file and dumped.stacks]


def _dumps_of(result: CheckResult, evidence: Evidence) -> list[StacksDumped]:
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


def stack_lines(dumps: Sequence[StacksDumped], earlier: Iterable[StacksDumped], limit: int | None) -> list[str]:
    """Format up to `limit` distinct stacks from `dumps` that look stuck, each with the nodes that have it.

    The dumps of healthy nodes in `earlier` are the baseline for comparison.
    """
    healthy_dumps = _healthy(earlier)
    counts: dict[Place, dict[str, int]] = defaultdict(dict)
    idle = set()
    for dumped in dumps:
        for stack in dumped.stacks:
            if _is_usual(stack, dumped.at_s, healthy_dumps):
                continue
            if _is_idle(stack, dumps):
                idle.add(stack.frames[0])
            else:
                counts[stack.frames, stack.inside][dumped.node] = stack.count
    places = _by_relevance(counts)
    lines = [line for place in places[:limit] for line in _describe(place, counts[place])]
    if limit is not None and len(places) > limit:
        lines.append(f"... {len(places) - limit} more in the report")
    lines += _missing_threads(dumps, healthy_dumps)
    if not lines and any(dumped.file and not dumped.problem for dumped in dumps):
        comparison = ", or is where a healthy node has one too" if healthy_dumps else ""
        lines.append(f"no thread is stuck: each waits for work{comparison}")
    if idle and limit is None:
        lines.append(f"waiting for work: {', '.join(sorted(idle))}")
    for problem in dict.fromkeys(dumped.problem for dumped in dumps if dumped.problem):
        affected = [dumped for dumped in dumps if dumped.problem == problem]
        extent = "incomplete" if affected[0].file else "no"
        lines.append(f"{extent} stacks of {listed([dumped.node for dumped in affected])}: {problem}")
    return lines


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
    is_loop = is_asyncio or is_go_loop or EVENT_LOOP.search(stack.inside or _function(stack.frames[0]))
    is_pool = len(dumps) > 1 and all(stack in dumped.stacks for dumped in dumps)
    return bool(is_loop) and (stack.count <= PILE_UP_FACTOR or is_pool)


def _missing_threads(dumps: Sequence[StacksDumped], healthy: Sequence[StacksDumped]) -> Iterator[str]:
    """Describe the threads that every healthy node had, and that only some nodes still have. Such a thread has died."""
    outermost = [{_function(stack.frames[-1]) for stack in dumped.stacks} for dumped in healthy]
    readable = [dumped for dumped in dumps if dumped.file]
    for function in sorted(set.intersection(*outermost)) if outermost else ():
        lacking = [dumped.node for dumped in readable if function not in _functions(dumped.stacks)]
        if 0 < len(lacking) < len(readable):
            yield f"none on {listed(lacking)}, unlike on a healthy node: {function}"


def _function(frame: str) -> str:
    return frame.rpartition(" (")[0] or frame


def _functions(stacks: Iterable[Stack]) -> set[str]:
    return {_function(frame) for stack in stacks for frame in stack.frames}


def _by_relevance(counts: dict[Place, dict[str, int]]) -> list[Place]:
    """Sort stacks for display: the stack with the most threads, then one per innermost function, then the rest.

    A large group of threads is usually blocked by a single other thread, such as the holder of a lock.
    """
    by_threads = sorted(counts, key=lambda place: -sum(counts[place].values()))
    callers = {_function(frame) for frames, _ in counts for frame in frames[1:]}
    others = sorted(by_threads[1:], key=lambda place: (_function(place[0][0]) in callers, -len(counts[place])))
    first_of_function: dict[str, Place] = {}
    for place in (*by_threads[:1], *others):
        frames, _ = place
        first_of_function.setdefault(_function(frames[0]), place)
    return list(dict.fromkeys([*first_of_function.values(), *by_threads]))


def _describe(place: Place, counts: dict[str, int]) -> list[str]:
    (innermost, *callers), inside = place
    nodes = ", ".join(f"{counted(count, 'thread')} on {node}" for node, count in counts.items())
    lines = [f"{nodes}: {innermost}{f', in {inside}' if inside else ''}"]
    if callers:
        lines.append(f"    from {' < '.join(callers)}")
    return lines
