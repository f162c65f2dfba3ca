"""Counts, and lists of names and links, for display."""

from collections.abc import Iterable, Sequence

from faults.links import Link

MAX_NAMES = 3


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
    """Return a node or role as it reads in a sentence: "n1", "the leader" or "a follower"."""
    return {"leader": "the leader", "follower": "a follower", "any": "any node"}.get(name, name)


def some_of(names: Sequence[str], limit: int = MAX_NAMES, separator: str = ", ") -> str:
    """Join the first `limit` names and count the rest, as in ``n1, n2, n3 and 2 more``."""
    shown = separator.join(names[:limit])
    if len(names) > limit:
        return f"{shown} and {len(names) - limit} more"
    return shown


def counted(number: int, singular: str, plural: str = "") -> str:
    """Return a count with its noun, such as ``3 nodes``. Pass `plural` for an irregular noun."""
    if number == 1:
        return f"{number} {singular}"
    return f"{number} {plural or singular + 's'}"


def times(number: int) -> str:
    return "once" if number == 1 else f"{number} times"


def in_term(term: int | None) -> str:
    return f" in term {term}" if term else ""
