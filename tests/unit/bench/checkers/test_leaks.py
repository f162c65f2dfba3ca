"""A node whose descriptors or threads only grow gets a note, and no verdict."""

import pytest

from bench.checkers.crashes import no_node_crashes
from bench.core.evidence import Evidence
from bench.core.timeline import Record, ResourcesCounted, Started
from bench.core.verdict import Finding, Verdict


def finding_for(*processes: list[int]) -> Finding:
    """Return the finding for a node whose processes, one after the other, have had these numbers of descriptors."""
    timeline: list[Record] = []
    for counts in processes:
        timeline.append(Started(len(timeline), "n1"))
        timeline += [ResourcesCounted(len(timeline), "n1", count, threads=10) for count in counts]
    (finding,) = no_node_crashes(Evidence((), {}, tuple(timeline)))
    return finding


def test_descriptors_that_only_grow_get_a_note_and_no_verdict() -> None:
    finding = finding_for([20, 90, 88, 200], [20])
    assert finding.verdict is Verdict.VALID
    assert finding.notes == ("the descriptors of n1 only grew, from 20 to 200 in 3 rounds, which may be a leak",)


@pytest.mark.parametrize(
    "processes",
    [[[20, 300, 25, 300]], [[20, 300, 300, 300]], [[20, 40, 60, 80]], [[20, 90], [160, 230]]],
    ids=["they fall again", "a pool fills once", "they grow little", "the node restarts"],
)
def test_other_growth_gets_none(processes: list[list[int]]) -> None:
    assert finding_for(*processes).notes == ()


def notes_under_steady_load(*counts: int) -> tuple[str, ...]:
    timeline = [ResourcesCounted(at_s, "n1", count, threads=10, is_steady=True) for at_s, count in enumerate(counts)]
    (finding,) = no_node_crashes(Evidence((), {}, (Started(0, "n1"), *timeline)))
    return finding.notes


def test_a_slow_leak_shows_under_a_steady_load() -> None:
    (note,) = notes_under_steady_load(30, 33, 35, 39, 41, 44)
    assert note == "the descriptors of n1 only grew, from 30 to 44 under a steady load, which may be a leak"


@pytest.mark.parametrize(
    "counts",
    [(30, 50, 60, 60, 61, 62), (30, 31, 32, 33, 34, 35), (30, 40, 50)],
    ids=["a pool fills", "they grow little", "there are few counts"],
)
def test_other_growth_under_a_steady_load_gets_no_note(counts: tuple[int, ...]) -> None:
    assert notes_under_steady_load(*counts) == ()
