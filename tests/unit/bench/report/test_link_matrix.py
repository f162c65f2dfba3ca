"""The text summary of link faults."""

from __future__ import annotations

import itertools
import random
from collections.abc import Collection

import pytest

from bench.report.link_matrix import groups_of, link_label, summarize_links
from faults.cuts import between, isolate, majorities_ring, one_way, split
from faults.links import CLIENT, Link, LinkState, Mode, client_links, peer_links

FIVE = ("n1", "n2", "n3", "n4", "n5")
FIFTEEN = tuple(f"n{number}" for number in range(1, 16))
WIDTH = 80


def partitions(nodes: tuple[str, ...]) -> list[tuple[tuple[str, ...], ...]]:
    """Return all partitions of the nodes, with groups ordered by their first node."""
    if not nodes:
        return [()]
    *most, last = nodes
    result = []
    for groups in partitions(tuple(most)):
        result += [(*groups[:i], (*groups[i], last), *groups[i + 1 :]) for i in range(len(groups))]
        result.append((*groups, (last,)))
    return result


def test_every_partition_is_recognised() -> None:
    result = {groups: groups_of(FIVE, split(*groups)) for groups in partitions(FIVE) if len(groups) > 1}
    assert len(result) == 51
    assert [groups for groups, seen in result.items() if seen != groups] == []


def test_groups_match_the_cut_links_exactly() -> None:
    """Covers all cuts of three nodes, and near-partitions and random cuts of five."""
    three, rng = FIVE[:3], random.Random(1)
    sets: list[tuple[tuple[str, ...], Collection[Link]]] = []
    sets += [(three, cut) for size in range(7) for cut in itertools.combinations(peer_links(three), size)]
    links = peer_links(FIVE)
    for groups in partitions(FIVE):
        sets += [(FIVE, split(*groups) ^ {link}) for link in links]
        sets.append((FIVE, rng.sample(links, rng.randrange(len(links)))))
    clusters = {nodes for nodes, _ in sets}
    by_cut = {(nodes, split(*sides)): sides for nodes in clusters for sides in partitions(nodes) if len(sides) > 1}
    for nodes, cut in sets:
        assert groups_of(nodes, cut) == by_cut.get((nodes, frozenset(cut)), ())


@pytest.mark.parametrize(
    "cut",
    [
        frozenset(),
        between("n1", "n2"),
        one_way(["n1"], FIVE[1:]),
        isolate("n3", FIVE) - {Link("n1", "n3")},
        split(FIVE[:2], FIVE[3:]),
        majorities_ring(FIVE),
        frozenset(client_links(FIVE)),
    ],
)
def test_other_cuts_have_no_groups(cut: frozenset[Link]) -> None:
    assert groups_of(FIVE, cut) == ()


def test_client_cuts_do_not_affect_groups() -> None:
    cut = split(FIVE[:2], FIVE[2:]) | {Link(CLIENT, "n1")}
    assert groups_of(FIVE, cut) == (FIVE[:2], FIVE[2:])


@pytest.mark.parametrize(
    ("state", "bypassed", "labels"),
    [
        (LinkState(), False, []),
        (LinkState(), True, ["bypassed"]),
        (LinkState(cut=Mode.BLACKHOLE), False, ["cut"]),
        (LinkState(cut=Mode.HOLD, latency_ms=200), False, ["hold", "200ms"]),
        (LinkState(cut=Mode.REFUSE), True, ["refuse", "bypassed"]),
        (LinkState(latency_ms=200, jitter_ms=20, rate_kib_s=16), False, ["200±20ms", "16K"]),
        (LinkState(loss=0.5), False, ["noise"]),
    ],
)
def test_link_has_a_label_per_fault(state: LinkState, bypassed: bool, labels: list[str]) -> None:
    assert link_label(state, bypassed=bypassed) == labels


def render(nodes: tuple[str, ...], faulty: dict[Link, list[str]], width: int = WIDTH) -> list[str]:
    return list(summarize_links(nodes, faulty, width))


def test_healthy_links_print_nothing() -> None:
    assert render(FIVE, {}) == []


def test_partition_is_one_line_with_non_default_mode() -> None:
    cut = split(FIVE[:2], FIVE[2:])
    assert render(FIVE, {link: ["cut"] for link in cut}) == ["partition: {n1 n2} | {n3 n4 n5}"]
    assert render(FIVE, {link: ["hold"] for link in cut}) == ["partition (hold): {n1 n2} | {n3 n4 n5}"]


def test_mixed_mode_partition_adds_a_matrix() -> None:
    faulty = {Link("n1", "n2"): ["cut"], Link("n2", "n1"): ["refuse"]}
    assert render(FIVE[:2], faulty) == [
        "partition (cut, refuse): {n1} | {n2}",
        "from/to  n1      n2",
        "n1               cut",
        "n2       refuse",
    ]


def test_other_faults_are_shown_below_partition() -> None:
    faulty = {link: ["cut"] for link in split(["n1"], ["n2", "n3"])}
    faulty |= {Link("n1", "n2"): ["cut", "200ms"], Link("n2", "n3"): ["16K"], Link(CLIENT, "n1"): ["cut"]}
    assert render(FIVE[:3], faulty) == [
        "partition: {n1} | {n2 n3}",
        "from/to  n1   n2     n3",
        "n1            200ms  .",
        "n2       .           16K",
        "client   cut  .      .",
    ]


def test_matrix_omits_nodes_without_faulty_links() -> None:
    faulty = {Link("n1", "n2"): ["hold", "bypassed"], Link("n4", "n1"): ["50ms"]}
    assert render(FIVE, faulty) == ["from/to  n1    n2", "n1             hold+bypassed", "n4       50ms  ."]


@pytest.mark.parametrize("nodes", [FIFTEEN[:9], FIFTEEN])
@pytest.mark.parametrize("labels", [["cut"], ["refuse", "10000±1000ms", "1048576K", "bypassed"]])
@pytest.mark.parametrize("less", [0, 1])
def test_matrix_wraps_without_losing_links(nodes: tuple[str, ...], labels: list[str], less: int) -> None:
    faulty = dict.fromkeys([*peer_links(nodes), *client_links(nodes)][less:], labels)
    lines = render(nodes, faulty)
    assert [line for line in lines if len(line) > WIDTH] == []
    in_partition_line = len(peer_links(nodes)) if labels == ["cut"] and not less else 0
    assert "\n".join(lines).count("+".join(labels[1:] or labels)) == len(faulty) - in_partition_line
    named = set(" ".join(lines).replace("{", " ").replace("}", " ").split())
    assert named >= set(nodes)
