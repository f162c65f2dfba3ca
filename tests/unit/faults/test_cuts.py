from __future__ import annotations

import itertools

import pytest

from faults.cuts import between, isolate, majorities_ring, one_way, split
from faults.links import CLIENT, Address, Link, client_links, peer_links

FIVE = ["n1", "n2", "n3", "n4", "n5"]


def seen_by(node: str, cut: frozenset[Link]) -> set[str]:
    """Return the nodes connected to `node` in both directions, including itself."""
    return {other for other in FIVE if Link(node, other) not in cut and Link(other, node) not in cut}


def test_isolate_cuts_off_only_one_node() -> None:
    cut = isolate("n1", FIVE)
    assert seen_by("n1", cut) == {"n1"}
    assert seen_by("n2", cut) == set(FIVE) - {"n1"}


def test_single_node_cannot_be_isolated() -> None:
    with pytest.raises(ValueError, match="cannot isolate n1"):
        isolate("n1", ["n1"])


def test_split_cuts_only_between_groups() -> None:
    cut = split(["n1", "n2"], ["n3", "n4", "n5"])
    assert seen_by("n2", cut) == {"n1", "n2"}
    assert seen_by("n4", cut) == {"n3", "n4", "n5"}


def test_a_node_on_neither_side_reaches_both() -> None:
    cut = split(["n1", "n2"], ["n4", "n5"])
    assert seen_by("n3", cut) == set(FIVE)
    assert seen_by("n1", cut) == {"n1", "n2", "n3"}


def test_ring_gives_each_node_a_different_majority() -> None:
    cut = majorities_ring(FIVE)
    views = [frozenset(seen_by(node, cut)) for node in FIVE]
    assert all(len(view) == 3 for view in views)
    assert all(a != b for a, b in itertools.combinations(views, 2))


def test_one_way_cuts_one_direction() -> None:
    assert one_way(["n1"], ["n2", "n3"]) == {Link("n1", "n2"), Link("n1", "n3")}


def test_client_link_has_two_directions() -> None:
    assert between(CLIENT, "n1") == between("n1", CLIENT) == {Link(CLIENT, "n1"), Link("n1", CLIENT)}


def test_a_node_cannot_be_cut_off_from_itself() -> None:
    with pytest.raises(ValueError, match="itself"):
        between("n1", "n1")
    with pytest.raises(ValueError, match="itself"):
        one_way(["n1", "n2"], ["n2"])


def test_split_rejects_overlapping_groups() -> None:
    with pytest.raises(ValueError, match="n2 cannot be on two sides"):
        split(["n1", "n2"], ["n2", "n3"])


def test_every_node_has_peer_links_and_a_client_link() -> None:
    assert len(set(peer_links(FIVE))) == 20
    assert len(client_links(FIVE)) == 5


@pytest.mark.parametrize("text", ["7001", "host:", ":1", "h:0", "h:70000", "h:x"])
def test_invalid_address_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="host:port"):
        Address.parse(text)
