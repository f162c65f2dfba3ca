"""The time after a fault in which TCP may keep a link silent."""

import pytest

from bench.core.analysis.backoff import ABANDON_S, MAX_BACKOFF_S, backoff_end_s, backoff_periods
from bench.core.case import PlannedRound
from bench.core.timeline import NoPacketDrops, Ready, Record, RoundEnded
from faults.kinds import AnyFault, Cut, Delay, Kill, PowerLoss, Reset, Strand, Target
from faults.links import CLIENT, Link, Mode
from tests.unit.bench.records import active, in_order

LINK = Link("n1", "n2")
OTHER = Link("n1", "n3")
CUT = Cut(links=(LINK,))
LASTING_STRAND = Strand(links=(LINK,), forever=True)


def live(*records: Record) -> tuple[Record, ...]:
    """Return the timeline of a cluster of real processes."""
    return in_order(Ready(0.0, startup_s=0.0), *records)


@pytest.mark.parametrize(
    ("fault", "target"),
    [
        (CUT, LINK),
        (Cut(links=(LINK,), mode=Mode.REFUSE), LINK),
        (Strand(links=(LINK,)), LINK),
        (PowerLoss(("n1",)), "n1"),
    ],
)
def test_the_backoff_lasts_as_long_again_as_packets_were_dropped(fault: AnyFault, target: Target) -> None:
    (period,) = backoff_periods(live(*active(fault, 10, 25)))
    assert period.target == target
    assert period.since_s == 25
    assert period.until_s == 40


@pytest.mark.parametrize("fault", [Cut(links=(LINK,), mode=Mode.HOLD), Delay(links=(LINK,), latency_ms=9), Kill("n1")])
def test_a_fault_that_drops_no_packets_has_no_backoff(fault: AnyFault) -> None:
    assert backoff_periods(live(*active(fault, 10, 25))) == []


def test_the_simulator_and_the_fallback_to_toxics_have_no_backoff() -> None:
    cut = active(CUT, 10, 25)
    assert backoff_periods(cut) == []
    assert backoff_periods(live(NoPacketDrops(0.0, "forbidden"), *cut)) == []


@pytest.mark.parametrize("fault", [CUT, LASTING_STRAND])
def test_an_active_fault_postpones_no_deadline(fault: AnyFault) -> None:
    assert backoff_end_s(live(*active(fault, 10))) == 0


def test_the_backoff_has_a_limit() -> None:
    assert backoff_end_s(live(*active(CUT, 10, 1000))) == 1000 + MAX_BACKOFF_S


@pytest.mark.parametrize(
    ("link", "since_s", "backoff_s"),
    [(LINK, 15, 30), (LINK, 29, 30), (LINK, 35, 5), (OTHER, 20, 20)],
    ids=["overlap", "gap within the backoff", "longer gap", "another link"],
)
def test_cuts_of_one_link_add_up_unless_a_long_gap_separates_them(link: Link, since_s: float, backoff_s: float) -> None:
    timeline = live(*active(CUT, 10, 20), *active(Cut(links=(link,)), since_s, 40))
    assert backoff_end_s(timeline) == 40 + backoff_s


def test_cuts_of_different_rounds_do_not_add_up() -> None:
    assert (
        backoff_end_s(live(*active(CUT, 10, 20), RoundEnded(24, 0, PlannedRound("first")), *active(CUT, 25, 35))) == 45
    )


@pytest.mark.parametrize("links", [(LINK, LINK.reverse), (Link(CLIENT, "n1"),)])
def test_a_refusal_that_leaves_no_connection_has_no_backoff(links: tuple[Link, ...]) -> None:
    assert backoff_periods(live(*active(Cut(links=links, mode=Mode.REFUSE), 10, 25))) == []


def test_a_short_cut_within_a_long_one_makes_no_gap() -> None:
    assert backoff_end_s(live(*active(CUT, 10, 20), *active(CUT, 11, 12), *active(CUT, 20, 30))) == 50


@pytest.mark.parametrize(
    ("link", "reset_s", "end_s"), [(LINK, 20, 20), (LINK, 5, 10 + ABANDON_S), (OTHER, 20, 10 + ABANDON_S)]
)
def test_nodes_get_time_to_abandon_connections_that_stay_silent_until_those_are_reset(
    link: Link, reset_s: float, end_s: float
) -> None:
    reset = active(Reset(links=(link,)), reset_s, reset_s)
    assert backoff_end_s(live(*active(LASTING_STRAND, 10, 11), *reset)) == end_s
