"""The places at which nodes were stuck: their stacks that a healthy node does not have. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from bench.checkers.liveness import liveness_deadline_s
from bench.core.evidence import Evidence
from bench.core.timeline import Occasion, Stack, StacksDumped
from bench.core.verdict import Finding, Verdict
from faults.phrases import listed

MAX_STACKS = 4
"""The stacks that fit on a screen beside a finding."""
CROWD = 3
"""A stack that a healthy node has too is unusual if it has more than this many times as many threads."""

Place = tuple[tuple[str, ...], str]
"""The frames of a stack, and the function that it is inside."""


def stuck_nodes(findings: Iterable[Finding], evidence: Evidence, most: int | None = MAX_STACKS) -> dict[str, list[str]]:
    """Return the stacks of the first of these findings that has any, under their heading."""
    for finding in findings:
        if dumps := _dumps_of(finding, evidence):
            heading = f"threads at {dumps[0].at_s:.4f} that a healthy node does not have"
            if dumps[0].file:
                heading += f" (all are in files such as {dumps[0].file})"
            return {heading: stack_lines(dumps, evidence.records(StacksDumped), most)}
    return {}


def _dumps_of(finding: Finding, evidence: Evidence) -> list[StacksDumped]:
    """Return each node's first dump from the time of an outage or of a stop that hung."""
    if finding.at_s is None or finding.verdict not in (Verdict.OUTAGE, Verdict.CRASH):
        return []
    deadline_s = liveness_deadline_s(evidence.settings)
    since_s = finding.at_s - deadline_s if finding.since_s is None else finding.since_s
    # The proof of an outage needs a request to each node after the deadline, and a client may take long to send one.
    until_s = finding.at_s + deadline_s + len(finding.nodes) * evidence.settings.client_timeout_s
    first: dict[str, StacksDumped] = {}
    for dumped in evidence.records(StacksDumped):
        is_of_outage = finding.verdict is Verdict.OUTAGE and dumped.occasion is Occasion.OUTAGE
        is_of_stop = dumped.occasion is Occasion.STOP and dumped.node in finding.nodes
        if (is_of_outage or is_of_stop) and since_s <= dumped.at_s <= until_s:
            first.setdefault(dumped.node, dumped)
    return sorted(first.values(), key=lambda dumped: (not dumped.file, dumped.node))


def stack_lines(dumps: Sequence[StacksDumped], earlier: Iterable[StacksDumped], most: int | None) -> list[str]:
    """Return the unusual stacks of `dumps`, each once with its nodes. `earlier` may have those of healthy nodes."""
    healthy = [stack for dumped in earlier if dumped.occasion is Occasion.HEALTH for stack in dumped.stacks]
    counts: dict[Place, dict[str, int]] = defaultdict(dict)
    for dumped in dumps:
        for stack in dumped.stacks:
            if stack.count > CROWD * _usual_count(stack, healthy):
                counts[stack.frames, stack.inside][dumped.node] = stack.count
    places = _by_interest(counts)
    lines = [line for place in places[:most] for line in _describe(place, counts[place])]
    if most is not None and len(places) > most:
        lines.append(f"... {len(places) - most} more in the report")
    if not places and any(dumped.file for dumped in dumps):
        lines.append("none: every thread is where a healthy node has one too, so look at the logs and the statuses")
    for problem in dict.fromkeys(dumped.problem for dumped in dumps if dumped.problem):
        nodes = [dumped.node for dumped in dumps if dumped.problem == problem]
        lines.append(f"no stacks of {listed(nodes)}: {problem}")
    return lines


def _usual_count(stack: Stack, healthy: Iterable[Stack]) -> int:
    alike = (other for other in healthy if (other.frames, other.inside) == (stack.frames, stack.inside))
    return max((other.count for other in alike), default=0)


def _by_interest(counts: dict[Place, dict[str, int]]) -> list[Place]:
    """Sort the places by their threads, but put first one for each innermost frame. A lock's holder is often alone."""
    by_threads = sorted(counts, key=lambda place: -sum(counts[place].values()))
    first_of_frame: dict[str, Place] = {}
    for place in by_threads:
        frames, _ = place
        first_of_frame.setdefault(frames[0], place)
    return list(dict.fromkeys([*first_of_frame.values(), *by_threads]))


def _describe(place: Place, counts: dict[str, int]) -> list[str]:
    (innermost, *callers), inside = place
    nodes = ", ".join(f"{count} on {node}" for node, count in counts.items())
    lines = [f"{nodes}: {innermost}{f', in {inside}' if inside else ''}"]
    if callers:
        lines.append(f"    from {' < '.join(callers)}")
    return lines
