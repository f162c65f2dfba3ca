"""A text summary of link faults: the partition, and a matrix of the other faults. Pure."""

import itertools
import textwrap
from collections.abc import Collection, Iterator, Mapping, Sequence

from faults.cuts import split
from faults.links import CLIENT, Link, LinkState, Mode

CUT_LABELS = {Mode.BLACKHOLE: "cut", Mode.HOLD: "hold", Mode.REFUSE: "refuse"}
BYPASSED = "bypassed"
UP = "."
SELF = ""
GAP = "  "
CORNER = "from/to"


def groups_of(nodes: Sequence[str], cut: Collection[Link]) -> tuple[tuple[str, ...], ...]:
    """Return the sides of the partition that `cut` forms among `nodes`, or () if it is not exactly a partition."""
    between = {link for link in cut if set(link).issubset(nodes)}
    remaining = list(nodes)
    groups = []
    while remaining:
        group = tuple(node for node in remaining if Link(remaining[0], node) not in between)
        groups.append(group)
        remaining = [node for node in remaining if node not in group]
    return tuple(groups) if between and split(*groups) == between else ()


def link_label(state: LinkState, *, bypassed: bool = False) -> list[str]:
    """Return a short label for each of the link's faults, such as "50±10ms". A disconnection is listed first."""
    labels = [CUT_LABELS[state.cut]] if state.cut else []
    labels += [f"{CUT_LABELS[mode]}:{port}" for port, mode in state.port_cuts]
    if state.stranded:
        labels.append("strand")
    if state.latency_ms or state.jitter_ms:
        jitter = f"±{state.jitter_ms}" if state.jitter_ms else ""
        labels.append(f"{state.latency_ms}{jitter}ms")
    if state.rate_kib_s is not None:
        labels.append(f"{state.rate_kib_s}K")
    labels += dict.fromkeys(toxic.type for toxic in state.toxics)
    if state.noisy:
        labels.append("noise")
    if bypassed:
        labels.append(BYPASSED)
    return labels


def summarize_links(nodes: Sequence[str], faulty: Mapping[Link, Sequence[str]], width: int) -> Iterator[str]:
    """Yield lines for the partition, if any, and a matrix of other faults. `faulty` maps links to their `link_label`.

    Applications and `CLIENT` appear only if one of their links is faulty.
    """
    applications = {endpoint for link in faulty for endpoint in link} - {*nodes, CLIENT}
    outside = [*sorted(applications), CLIENT]
    cuts = {link: labels[0] for link, labels in faulty.items() if labels[0] in CUT_LABELS.values()}
    cut_off = [endpoint for endpoint in outside if any(endpoint in link for link in cuts)]
    groups = groups_of([*nodes, *cut_off], cuts) or groups_of(nodes, cuts)
    partition = split(*groups)
    modes = sorted({cuts[link] for link in partition})
    if groups:
        suffix = "" if modes == [CUT_LABELS[Mode.BLACKHOLE]] else f" ({', '.join(modes)})"
        sides = " | ".join("{" + " ".join(group) + "}" for group in groups)
        yield from textwrap.wrap(f"partition{suffix}: {sides}", width, subsequent_indent=GAP)
    # Omit cuts that the partition line describes fully.
    covered = partition if len(modes) == 1 else ()
    rest = {link: labels[1:] if link in covered else labels for link, labels in faulty.items()}
    cells = {link: "+".join(labels) for link, labels in rest.items() if labels}
    yield from _matrix([*nodes, *outside], cells, width)


def _matrix(endpoints: Sequence[str], cells: Mapping[Link, str], width: int) -> Iterator[str]:
    """Yield a matrix with senders as rows and receivers as columns. Columns beyond `width` continue below."""
    rows = [name for name in endpoints if any(link.source == name for link in cells)]
    margin = _padded([CORNER, *rows])
    remaining = []
    for endpoint in endpoints:
        if any(link.target == endpoint for link in cells):
            column = [SELF if row == endpoint else cells.get(Link(row, endpoint), UP) for row in rows]
            remaining.append(_padded([endpoint, *column]))
    while remaining:
        right_edges = itertools.accumulate(len(GAP + column[0]) for column in remaining)
        fits = max(1, sum(len(margin[0]) + edge <= width for edge in right_edges))
        for line in zip(margin, *remaining[:fits], strict=True):
            yield GAP.join(line).rstrip()
        remaining = remaining[fits:]


def _padded(column: Sequence[str]) -> list[str]:
    width = max(map(len, column))
    return [text.ljust(width) for text in column]
