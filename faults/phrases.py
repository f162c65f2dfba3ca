"""Names of nodes and links, joined for display."""

from collections.abc import Iterable, Sequence

from faults.links import Link


def listed(names: Sequence[str], conjunction: str = "and") -> str:
    """Join names as in ``n1, n2 and n3``."""
    *head, last = names
    return f"{', '.join(head)} {conjunction} {last}" if head else last


def describe_links(directed: Iterable[Link]) -> str:
    """Join link names, merging opposite directions: ``n1<->n2, n3->n1``."""
    merged: dict[Link, str] = {}
    for link in directed:
        back = link.reverse
        if back in merged:
            merged[back] = f"{back.source}<->{back.target}"
        else:
            merged[link] = str(link)
    return ", ".join(merged.values())


def describe_target(name: str) -> str:
    """Return a node's name, or a role with its article."""
    return {"leader": "the leader", "follower": "a follower", "any": "any node"}.get(name, name)
