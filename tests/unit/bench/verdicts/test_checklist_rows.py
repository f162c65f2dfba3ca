"""Each situation in which a recovery check demands less or more than usual, on hand-made evidence."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from bench.checkers.outages.liveness import service_recovers
from bench.core import timeline
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.timeline import BareMajority, Record, RecoveryOutcome, RoundsPlanned, Status, View, ViewsPolled
from bench.core.verdict import Verdict
from bench.verdicts.checklist import (
    CLUSTER,
    ChecklistRow,
    CheckState,
    RecoveryCheck,
    function_rows,
    recovery_checks,
    recovery_checks_pass,
)
from bench.workloads import WORKLOADS
from bench.workloads.key_value.requests import Cas, Freshness, Get, Put
from faults.kinds import Cut, Pause
from tests.unit.bench.records import NODES, active, in_order

OK = Response(Outcome.OK)
REFUSED = Response(Outcome.FAILED, "refused")
PUT = Put("k", "v")
N1_LEADS = Status(1, "n1", 1, "Leader", 1, voters=NODES)
FAULT = active(Pause("n3"), 1, 2)
NO_DATA_OR_VIEWS = ("workload", "leader", "members")


def sent(node: str, request: Request = PUT, response: Response = OK, at_s: float = 11) -> Operation:
    return Operation(0, node, request, response, at_s, at_s + 0.1)


WRITES = [sent(node) for node in NODES]
READS = [sent(node, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="v"), 12) for node in NODES]


def recovery(
    *records: Record,
    history: Sequence[Operation] = (*WRITES, *READS),
    workload: str = "keys",
    lacks: tuple[str, ...] = (),
    is_short: bool = False,
    precedes_restart: bool = False,
    outcome: RecoveryOutcome | None = None,
) -> Evidence:
    """Return a run with a recovery phase from 10 s to 20 s, in which by default every node writes and reads."""
    began = timeline.RecoveryBegan(10, workload, 0, lacks, precedes_restart, is_short=is_short)
    failure = timeline.RecoveryFailure(15, "it was stuck") if outcome else None
    finished = timeline.RecoveryFinished(20, 10, failure, outcome)
    starts = (timeline.Started(0, node) for node in NODES)
    return Evidence(tuple(history), {}, in_order(*starts, *records, began, finished))


def row(evidence: Evidence, check: RecoveryCheck, subject: str = "n3") -> ChecklistRow:
    (found,) = (each for each in recovery_checks(evidence) if each.check is check and each.subject == subject)
    return found


# Whether a write has reached a node

USUAL = recovery(N1_LEADS, *FAULT)
OUT_UNTIL_RESTART = replace(
    recovery(N1_LEADS, *FAULT, timeline.Logged(2, "n2", "left the group", matches=("left",))),
    expected=(Expected(outage="any", log="left", until="restart"),),
)


def test_an_acknowledged_write_proves_replication_only_on_the_leader() -> None:
    assert row(USUAL, RecoveryCheck.WRITE, "n1").state is CheckState.MET
    assert row(USUAL, RecoveryCheck.WRITE, "n3").state is CheckState.INCONCLUSIVE


@pytest.mark.parametrize("claim", [{"served_by": "own-copy"}, {"consistency": "eventual"}])
@pytest.mark.parametrize(("reads", "state"), [(READS, CheckState.MET), ([], CheckState.SKIPPED)])
def test_a_node_that_forwards_no_read_proves_a_write_by_returning_it(
    claim: dict[str, str], reads: list[Operation], state: CheckState
) -> None:
    evidence = replace(USUAL, history=(*WRITES, *reads), guarantees=claim)
    assert row(evidence, RecoveryCheck.WRITE).state is state


@pytest.mark.parametrize(
    ("evidence", "reason"),
    [
        (recovery(N1_LEADS), "no fault"),
        (recovery(N1_LEADS, *FAULT, is_short=True), "already failed"),
        (recovery(N1_LEADS, *FAULT, lacks=("one_leader",)), "no known majority"),
        (replace(USUAL, guarantees={"synchronous_replication": "false"}), "no write waits for a replica"),
        (OUT_UNTIL_RESTART, "`expected` declares"),
    ],
)
def test_no_node_is_paused_where_that_would_prove_nothing(evidence: Evidence, reason: str) -> None:
    found = row(evidence, RecoveryCheck.WRITE)
    assert not found.is_open
    assert reason in found.detail


def test_without_single_reads_an_unreported_leader_cannot_be_spared_a_pause() -> None:
    append = WORKLOADS["log"].write
    assert append
    evidence = recovery(*FAULT, history=[sent(node, append(node, node)) for node in NODES], workload="log")
    assert "needs `leader`" in row(evidence, RecoveryCheck.WRITE).detail


def test_a_single_node_needs_no_write_from_a_peer() -> None:
    evidence = recovery(*FAULT, BareMajority(12, 11, ("n3",)), history=[sent("n3")])
    others = [timeline.Started(0, "n1"), timeline.Started(0, "n2")]
    records = tuple(record for record in evidence.timeline if record not in others)
    alone = replace(evidence, timeline=records, guarantees={"served_by": "all"})
    assert row(alone, RecoveryCheck.WRITE).state is CheckState.MET


def test_an_evicted_node_that_completes_no_majority_may_have_returned_as_a_learner() -> None:
    history = [*WRITES, sent("n1", response=REFUSED, at_s=14)]
    evidence = recovery(
        N1_LEADS, *FAULT, timeline.Evicted(2, "n3"), BareMajority(15, 14, ("n1", "n3")), history=history
    )
    assert "`learners`" in row(evidence, RecoveryCheck.WRITE).detail


@pytest.mark.parametrize(
    ("lacks", "followers", "is_read_again"),
    [
        pytest.param(("leader",), ["n2", "n3"], True, id="the leader may have changed unseen"),
        pytest.param(("leader",), ["n2"], False, id="another pause follows"),
        pytest.param((), ["n2", "n3"], False, id="the leader was spared"),
    ],
)
def test_the_data_is_read_again_after_the_last_pause(
    lacks: tuple[str, ...], followers: list[str], is_read_again: bool
) -> None:
    pauses = [BareMajority(15, 11, ("n1", node)) for node in followers]
    evidence = replace(recovery(*FAULT, *pauses, lacks=lacks), guarantees={"served_by": "leader"})
    assert row(evidence, RecoveryCheck.READ, CLUSTER).is_open == is_read_again


# Who may refuse


@pytest.mark.parametrize(
    ("of_n2", "learners", "must_serve"),
    [
        pytest.param(OK, (), True, id="the other follower serves"),
        pytest.param(OK, ("n3",), False, id="a learner"),
        pytest.param(REFUSED, (), False, id="no follower serves"),
        pytest.param(REFUSED._replace(redirect_to="n1"), (), True, id="the other follower redirects"),
    ],
)
def test_a_follower_may_refuse_only_as_its_equals_do(
    of_n2: Response, learners: tuple[str, ...], must_serve: bool
) -> None:
    leader = Status(1, "n1", 1, "Leader", 1, voters=NODES, learners=learners)
    evidence = recovery(leader, history=[sent("n1"), sent("n2", response=of_n2), sent("n3", response=REFUSED)])
    assert (row(evidence, RecoveryCheck.WRITE).state is CheckState.REFUSED) == must_serve


@pytest.mark.parametrize(("of_puts", "is_broken"), [(OK, True), (REFUSED, False)])
def test_a_failing_function_is_broken_only_if_its_node_served_others(of_puts: Response, is_broken: bool) -> None:
    failures = [sent("n3", Cas("k", "w", 1), Response(Outcome.UNKNOWN, "TypeError"), 5)] * 3
    history = [sent("n3", PUT, of_puts, 4.5), *failures, sent("n3", PUT, of_puts, 5.5)]
    _, cas = function_rows(recovery(*FAULT, history=history), counts_refusals=False)
    assert cas.is_open == is_broken


# Views


def polled(at_s: float, leader: str, nodes: Sequence[str] = NODES) -> ViewsPolled:
    return ViewsPolled(at_s, at_s, tuple(View(node, NODES, leader) for node in nodes), has_leader=True)


@pytest.mark.parametrize(
    ("first", "state"),
    [
        pytest.param(polled(11, "n1"), CheckState.MET, id="the same leader"),
        pytest.param(polled(11, "n2"), CheckState.REFUSED, id="another leader"),
        pytest.param(polled(9, "n1"), CheckState.INCONCLUSIVE, id="before the recovery phase"),
        pytest.param(polled(11, "n1", ["n1", "n2"]), CheckState.INCONCLUSIVE, id="a silent member"),
    ],
)
def test_without_data_all_members_must_keep_one_leader_for_a_while(first: ViewsPolled, state: CheckState) -> None:
    evidence = recovery(*FAULT, first, polled(19, "n1"), history=(), lacks=("workload",))
    assert row(evidence, RecoveryCheck.LEADER, CLUSTER).state is state


# The other rows, and the verdict


@pytest.mark.parametrize(
    ("evidence", "check", "subject", "detail"),
    [
        (recovery(timeline.Exited(15, "n3", 1)), RecoveryCheck.RUNNING, "n3", "exited again"),
        (recovery(timeline.FileDamaged(1, "n3", "wal", 0, 1)), RecoveryCheck.RUNNING, "n3", "is damaged"),
        (recovery(RoundsPlanned(0, 0), lacks=("kill",)), RecoveryCheck.RESTART, "n3", "leaves that restart out"),
        (recovery(RoundsPlanned(0, 0), precedes_restart=True), RecoveryCheck.RESTART, "n3", "did not get past"),
        (recovery(RoundsPlanned(0, 0), timeline.RoundsStopped(5, "no time")), RecoveryCheck.ROUNDS, CLUSTER, "no time"),
        (recovery(timeline.StateDigest(15, "n3", 1, "same")), RecoveryCheck.FUNCTION, "digest", "on n3"),
        (recovery(workload="own", history=()), RecoveryCheck.READ, CLUSTER, "has no final reads"),
        (recovery(history=[*WRITES, sent("n1", Put("x", "1"))]), RecoveryCheck.READ, "n3", "and 1 more read"),
    ],
)
def test_a_row_says_what_was_checked(evidence: Evidence, check: RecoveryCheck, subject: str, detail: str) -> None:
    assert detail in row(evidence, check, subject).detail


def test_a_case_that_misses_a_round_without_a_violation_is_unknown() -> None:
    result, *_ = recovery_checks_pass(recovery(RoundsPlanned(0, 1), history=(), lacks=(*NO_DATA_OR_VIEWS, "kill")))
    assert result.verdict is Verdict.UNKNOWN
    assert "ran only 0 of 1 rounds" in result.reason


def test_a_failed_recovery_before_the_whole_deadline_is_unknown() -> None:
    result, *_ = recovery_checks_pass(recovery(outcome=RecoveryOutcome.CUT_SHORT))
    assert result.verdict is Verdict.UNKNOWN


def test_a_failed_recovery_that_is_an_outage_is_reported_once() -> None:
    evidence = recovery(outcome=RecoveryOutcome.GAVE_UP_WITHOUT_RESTART)
    assert service_recovers(evidence).verdict is Verdict.OUTAGE
    assert {result.verdict for result in recovery_checks_pass(evidence)} == {Verdict.SKIPPED}


@pytest.mark.parametrize(
    ("lacks", "claim"), [((), "served, and agreed on its members and its leader"), (NO_DATA_OR_VIEWS, "an open port")]
)
def test_a_recovery_claims_only_what_it_could_check(lacks: tuple[str, ...], claim: str) -> None:
    assert claim in service_recovers(recovery(lacks=lacks)).reason


def test_lists_that_ignored_a_partition_are_not_claimed_to_agree() -> None:
    evidence = recovery(*active(Cut(sources=("n3",)), 0.5, 9), polled(8, "n1"), polled(11, "n1"))
    assert "served, and agreed on its leader" in service_recovers(evidence).reason
