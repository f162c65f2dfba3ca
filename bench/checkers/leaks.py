"""Notes on nodes whose descriptors or threads only grow. A cache does that too, so they have no verdict."""

import itertools
from collections import defaultdict
from collections.abc import Sequence

from bench.core.evidence import Evidence
from bench.core.timeline import ResourcesCounted, Started

MIN_GROWTH = 100
"""A pool of connections or threads rarely gets this much larger under the load of a search."""
MIN_RISES = 2
"""A single rise may be a pool that fills up."""
NOISE = 0.1
"""The share by which a count may fall and still count as growing, because connections come and go."""


def leak_notes(evidence: Evidence) -> tuple[str, ...]:
    """Describe the largest growth of descriptors, and of threads, that one process has never given back."""
    starts: dict[str, float] = {}
    by_process: dict[tuple[str, float], list[ResourcesCounted]] = defaultdict(list)
    for record in evidence.timeline:
        if isinstance(record, Started):
            starts[record.node] = record.at_s
        elif isinstance(record, ResourcesCounted):
            by_process[record.node, starts.get(record.node, 0.0)].append(record)
    notes = []
    for resource in ("descriptors", "threads"):
        series = {node: [getattr(record, resource) for record in records] for node, records in by_process.items()}
        growing = [(counts[-1], counts[0], len(counts), node) for (node, _), counts in series.items() if _grows(counts)]
        if growing:
            last, first, samples, node = max(growing)
            growth = f"from {first} to {last} in {samples - 1} rounds"
            notes.append(f"the {resource} of {node} only grew, {growth}, which may be a leak")
    return tuple(notes)


def _grows(counts: Sequence[int]) -> bool:
    steps = list(itertools.pairwise(counts))
    never_falls = all(later >= (1 - NOISE) * earlier for earlier, later in steps)
    rises = sum(later > earlier for earlier, later in steps)
    return never_falls and rises >= MIN_RISES and counts[-1] >= max(counts[0] + MIN_GROWTH, 2 * counts[0])
