"""The stuck threads of an outage, as text."""

from collections.abc import Iterable, Iterator, Sequence

from bench.core.analysis.errors import prompt_error
from bench.core.analysis.stacks import Place, dumps_of, function_of, healthy_dumps, unusual_stacks
from bench.core.evidence import Evidence
from bench.core.timeline import Stack, StacksDumped
from bench.core.verdict import CheckResult
from faults.phrases import counted, listed

MAX_STACKS = 5
"""The stacks that fit on a screen beside a result."""


def stuck_nodes(
    results: Iterable[CheckResult], evidence: Evidence, limit: int | None = MAX_STACKS
) -> dict[str, list[str]]:
    """Return {heading: lines} with up to `limit` unusual thread stacks, for the first result that has stack dumps."""
    for result in results:
        if dumps := dumps_of(result, evidence):
            if limit is not None and prompt_error(result, evidence):
                return {"stacks": ["the nodes responded at once with errors, so their threads are only in the report"]}
            heading = f"threads at {dumps[0].at_s:.4f} that a healthy node does not have"
            if not healthy_dumps(evidence.records(StacksDumped)):
                heading = f"threads at {dumps[0].at_s:.4f}, including harmless ones"
            if dumps[0].file:
                heading += f" (all are in files such as {dumps[0].file})"
            return {heading: stack_lines(dumps, evidence.records(StacksDumped), limit)}
    return {}


def stack_lines(dumps: Sequence[StacksDumped], earlier: Iterable[StacksDumped], limit: int | None) -> list[str]:
    """Format up to `limit` distinct stacks from `dumps` that look stuck, each with the nodes that have it.

    The dumps of healthy nodes in `earlier` are the baseline for comparison.
    """
    healthy = healthy_dumps(earlier)
    counts, idle = unusual_stacks(dumps, healthy)
    places = _by_relevance(counts)
    lines = [line for place in places[:limit] for line in _describe(place, counts[place])]
    if limit is not None and len(places) > limit:
        lines.append(f"... {len(places) - limit} more in the report")
    lines += _missing_threads(dumps, healthy)
    if not lines and any(dumped.file and not dumped.problem for dumped in dumps):
        comparison = ", or is where a healthy node has one too" if healthy else ""
        lines.append(f"no thread is stuck: each waits for work{comparison}")
    if idle and limit is None:
        lines.append(f"waiting for work: {', '.join(sorted(idle))}")
    for problem in dict.fromkeys(dumped.problem for dumped in dumps if dumped.problem):
        affected = [dumped for dumped in dumps if dumped.problem == problem]
        extent = "incomplete" if affected[0].file else "no"
        lines.append(f"{extent} stacks of {listed([dumped.node for dumped in affected])}: {problem}")
    return lines


def _missing_threads(dumps: Sequence[StacksDumped], healthy: Sequence[StacksDumped]) -> Iterator[str]:
    """Describe the threads that every healthy node had, and that only some nodes still have. Such a thread has died."""
    outermost = [{function_of(stack.frames[-1]) for stack in dumped.stacks} for dumped in healthy]
    readable = [dumped for dumped in dumps if dumped.file]
    for function in sorted(set.intersection(*outermost)) if outermost else ():
        lacking = [dumped.node for dumped in readable if function not in _functions(dumped.stacks)]
        if 0 < len(lacking) < len(readable):
            yield f"none on {listed(lacking)}, unlike on a healthy node: {function}"


def _functions(stacks: Iterable[Stack]) -> set[str]:
    return {function_of(frame) for stack in stacks for frame in stack.frames}


def _by_relevance(counts: dict[Place, dict[str, int]]) -> list[Place]:
    """Sort stacks for display: the one with the most threads, then one per innermost function and call, then the rest.

    A large group of threads is usually blocked by a single other thread, such as the holder of a lock. That can be in
    the same function, and differ only in what it has called.
    """
    by_threads = sorted(counts, key=lambda place: -sum(counts[place].values()))
    callers = {function_of(frame) for frames, _ in counts for frame in frames[1:]}
    others = sorted(by_threads[1:], key=lambda place: (function_of(place[0][0]) in callers, -len(counts[place])))
    first_of_function: dict[tuple[str, str], Place] = {}
    for place in (*by_threads[:1], *others):
        frames, inside = place
        first_of_function.setdefault((function_of(frames[0]), inside), place)
    return list(dict.fromkeys([*first_of_function.values(), *by_threads]))


def _describe(place: Place, counts: dict[str, int]) -> list[str]:
    (innermost, *callers), inside = place
    nodes = ", ".join(f"{counted(count, 'thread')} on {node}" for node, count in counts.items())
    lines = [f"{nodes}: {innermost}{f', in {inside}' if inside else ''}"]
    if callers:
        lines.append(f"    from {' < '.join(callers)}")
    return lines
