"""A result has the state of the node that served it, and a signature with the faults before it."""

import pytest

from bench.checkers.notes import with_notes, with_other_anomalies
from bench.core.analysis.periods import likely_round
from bench.core.case import PlannedRound
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import Record, RoundEnded, Started, Status, Triggered
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import Cut, FullDisk, Kill, Pause, PowerLoss, Trigger
from tests.unit.bench.records import NODES, active, in_order, links

WRITE = Operation(0, "n1", Put("x", "2"), Response(Outcome.OK), 18.0, 18.1)
READ = Operation(1, "n3", Get("x", Freshness.LINEARIZABLE), Response(Outcome.OK), 19.8, 20.0)
BYSTANDERS = (
    *active(FullDisk("n2"), 19),
    Triggered(19, "n2", Trigger("rename"), "rename snapshot"),
    *active(Cut(links=links("n1->n2")), 19),
)


def status(at_s: float, node: str, role: str, term: int) -> Status:
    return Status(at_s, node, at_s, role, term)


FIRST_TERM = (status(1, "n1", "Leader", 2), status(1, "n3", "Follower", 2))
N3_LEADS = (*FIRST_TERM, status(19.9, "n3", "Leader", 3))
N3_ISOLATED = (*(Started(0, node) for node in NODES), *active(Cut(sources=("n3",)), 17))


def proof(anomaly: Anomaly, at_s: float = 20.0) -> CheckResult:
    return CheckResult("check", Verdict.INVALID, "it failed", at_s).citing(WRITE, READ).named(anomaly)


def notes(anomaly: Anomaly, *timeline: Record) -> tuple[str, ...]:
    return with_notes(proof(anomaly), Evidence((WRITE, READ), {}, in_order(*timeline))).notes


@pytest.mark.parametrize(
    ("timeline", "note"),
    [
        (N3_LEADS, "n3 became leader (term 3) during this read"),
        ((*FIRST_TERM, status(19.3, "n3", "Leader", 3)), "n3 became leader (term 3) 0.50 s before this read"),
        (
            (*FIRST_TERM, status(20.3, "n3", "Leader", 3)),
            "n3 became leader (term 3) at about the time of this read",
        ),
        (
            (*FIRST_TERM, status(19.7, "n3", "Leader", 3), status(20.8, "n3", "Follower", 4)),
            "n3 became leader (term 3) 0.10 s before this read",
        ),
        (
            (*FIRST_TERM, status(17, "n3", "Leader", 3), status(20.1, "n3", "Follower", 4)),
            "n3 stopped leading at about the time of this read",
        ),
        (FIRST_TERM, "at this read, n3 had last reported the role Follower in term 2, and n1 was the leader in term 2"),
        (
            (status(1, "n3", "Leader", 2), status(17, "n1", "Leader", 3)),
            "at this read, n3 had last reported the role Leader in term 2, but n1 was the leader in term 3",
        ),
    ],
)
def test_the_first_note_is_about_the_node_that_served_the_read(timeline: tuple[Record, ...], note: str) -> None:
    assert notes(Anomaly.STALE_READ, *timeline)[0] == note


def test_a_change_of_role_has_the_time_of_the_trace_if_there_is_one() -> None:
    trace = {"at_s": 0, "event": "start", "term": 0}, {"at_s": 19.5, "event": "role", "role": "Leader", "term": 3}
    found = with_notes(proof(Anomaly.STALE_READ), Evidence((WRITE, READ), {"n3": trace}, N3_LEADS))
    assert found.notes[0] == "n3 became leader (term 3) 0.30 s before this read"


@pytest.mark.parametrize(
    ("anomaly", "boundary_s", "name"),
    [(Anomaly.STALE_READ, 19, "second"), (Anomaly.LOST_WRITE, 19, "first"), (Anomaly.LOST_WRITE, 18.05, "second")],
)
def test_the_previous_round_is_blamed_only_for_a_write_that_it_may_have_lost(
    anomaly: Anomaly, boundary_s: float, name: str
) -> None:
    rounds = RoundEnded(boundary_s, 10, PlannedRound("first")), RoundEnded(30, boundary_s, PlannedRound("second"))
    likely = likely_round(proof(anomaly), rounds)
    assert likely is not None
    assert likely.round.name == name


def test_a_loss_also_describes_the_node_that_acknowledged_the_write() -> None:
    timeline = (*FIRST_TERM, status(18.05, "n1", "Follower", 3))
    assert notes(Anomaly.LOST_WRITE, *timeline)[0] == "n1 stopped leading during the missing write"


def test_an_acknowledgement_without_a_majority_is_the_first_note() -> None:
    starts = [Started(0, node) for node in NODES]
    note = "n1 was cut off from a majority throughout the missing write"
    assert notes(Anomaly.LOST_WRITE, *starts, *active(Cut(sources=("n1",)), 17))[0] == note
    assert note not in notes(Anomaly.LOST_WRITE, *starts, *active(Cut(links=links("n1->n2")), 17))


def test_no_note_repeats_the_faults_of_the_explanation() -> None:
    assert notes(Anomaly.STALE_READ, *N3_LEADS, *BYSTANDERS) == ("n3 became leader (term 3) during this read",)


@pytest.mark.parametrize(
    ("anomaly", "timeline", "name"),
    [
        (Anomaly.STALE_READ, N3_LEADS, "stale read on a connected node"),
        (Anomaly.STALE_READ, FIRST_TERM, "stale read on a connected node"),
        (Anomaly.STALE_READ, (*N3_LEADS, *N3_ISOLATED), "stale read on an isolated node"),
        (Anomaly.STALE_READ, (*FIRST_TERM, *N3_ISOLATED), "stale read on an isolated node"),
        (Anomaly.LOST_WRITE, active(PowerLoss(("n1",)), 18.5, 19), "lost write after power_loss"),
        (Anomaly.LOST_WRITE, (*active(Kill("n2"), 1, 2), *BYSTANDERS), "lost write (faults: cut, full_disk, kill)"),
    ],
)
def test_a_result_is_named_by_its_signature(anomaly: Anomaly, timeline: tuple[Record, ...], name: str) -> None:
    assert str(with_notes(proof(anomaly), Evidence((WRITE, READ), {}, in_order(*timeline))).signature) == name


def test_a_signature_has_the_faults_from_the_round_of_the_lost_write_on() -> None:
    rounds = [RoundEnded(until_s, since_s, PlannedRound("round")) for since_s, until_s in ((0, 9), (9, 19), (19, 21))]
    faults = *active(PowerLoss(("n1",)), 1, 2), *active(Pause("n2"), 10, 11), *active(Kill("n3"), 19.1, 19.2)
    found = with_notes(proof(Anomaly.LOST_WRITE), Evidence((WRITE, READ), {}, in_order(*rounds, *faults)))
    assert str(found.signature) == "lost write (faults: kill, pause)"


def test_a_later_proof_that_shows_a_mechanism_is_a_note_on_the_first() -> None:
    proofs = [proof(Anomaly.REORDERED_WRITES, 22), proof(Anomaly.LOST_WRITE), proof(Anomaly.STALE_READ, 21)]
    assert [result.notes for result in with_other_anomalies(proofs)] == [
        (),
        ("a second finding: writes out of order: it failed",),
        (),
    ]
