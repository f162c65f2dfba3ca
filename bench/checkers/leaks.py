"""Notes on nodes whose descriptors or threads only grow. A cache does that too, so they have no verdict."""

import itertools
from collections import defaultdict
from collections.abc import Iterator, Sequence

from bench.core.evidence import Evidence
from bench.core.timeline import ResourcesCounted, Started

MIN_GROWTH = 100
"""A pool of connections or threads rarely gets this much larger under the load of a search."""
MIN_RISES = 2
"""A single rise may be a pool that fills up."""
NOISE = 0.1
"""The share by which a count may fall and still count as growing, because connections come and go."""
STEADY_RISES = 5
"""Under a steady load a count varies by chance, but it rarely rises this often in a row."""
MIN_STEADY_GROWTH = 10


def leak_notes(evidence: Evidence) -> tuple[str, ...]:
    """Describe the largest growth of descriptors, and of threads, that one process has never given back."""
    notes = []
    for resource in ("descriptors", "threads"):
        growing = []
        for node, is_steady, records in _series(evidence):
            counts = [getattr(record, resource) for record in records]
            if is_steady and _grows_steadily(counts):
                growing.append((counts[-1], counts[0], node, "under a steady load"))
            elif not is_steady and _grows(counts):
                growing.append((counts[-1], counts[0], node, f"in {len(counts) - 1} rounds"))
        if growing:
            last, first, node, when = max(growing)
            notes.append(f"the {resource} of {node} only grew, from {first} to {last} {when}, which may be a leak")
    return tuple(notes)


def _series(evidence: Evidence) -> Iterator[tuple[str, bool, list[ResourcesCounted]]]:
    """Yield the counts of each process after the rounds, and those of each steady load, with their node."""
    starts: dict[str, float] = {}
    by_process: dict[tuple[str, float], list[ResourcesCounted]] = defaultdict(list)
    for record in evidence.timeline:
        if isinstance(record, Started):
            starts[record.node] = record.at_s
        elif isinstance(record, ResourcesCounted):
            by_process[record.node, starts.get(record.node, 0.0)].append(record)
    for (node, _), records in by_process.items():
        yield node, False, [record for record in records if not record.is_steady]
        for is_steady, in_a_row in itertools.groupby(records, lambda record: record.is_steady):
            if is_steady:
                yield node, True, list(in_a_row)


def _grows_steadily(counts: Sequence[int]) -> bool:
    always_rises = all(later > earlier for earlier, later in itertools.pairwise(counts))
    return always_rises and len(counts) > STEADY_RISES and counts[-1] >= counts[0] + MIN_STEADY_GROWTH


def _grows(counts: Sequence[int]) -> bool:
    steps = list(itertools.pairwise(counts))
    never_falls = all(later >= (1 - NOISE) * earlier for earlier, later in steps)
    rises = sum(later > earlier for earlier, later in steps)
    return never_falls and rises >= MIN_RISES and counts[-1] >= max(counts[0] + MIN_GROWTH, 2 * counts[0])
