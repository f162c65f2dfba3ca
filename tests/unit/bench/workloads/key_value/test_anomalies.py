"""A history with one wrong event gives one result, whose first words name the anomaly."""

import pytest
from msgspec.structs import replace

from bench.checkers.crashes import no_node_crashes
from bench.checkers.fault_coverage import coverage_of
from bench.checkers.outages.liveness import healthy_majority_is_available, service_recovers
from bench.checkers.statuses import statuses_are_consistent
from bench.core.case import PlannedRound
from bench.core.checker import AnyCheck
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import (
    Converged,
    Exited,
    Killed,
    Record,
    RecoveryFailure,
    RecoveryFinished,
    RecoveryOutcome,
    RoundEnded,
    ScenarioEnded,
    Started,
    Status,
)
from bench.core.verdict import CheckResult, Verdict, distinct_violations
from bench.core.violation import FailureSignature
from bench.runs.checking import check_all
from bench.workloads.key_value.requests import Cas, Delete, Freshness, Get, Put
from faults.kinds import Cut, Pause
from faults.links import Link
from tests.unit.bench.operations import CLIENTS
from tests.unit.bench.records import active
from tests.unit.bench.workloads.key_value.histories import NOT_KNOWN, at, done, linearizable_read, stale_read

OLD, NEW = done(1, Put("k", "old"), None), done(30, Put("k", "new"), None)
STALE = [OLD, NEW, linearizable_read(30.12, "old"), linearizable_read(31, "new")]
HISTORIES = {
    "stale read: n2 returned an old value of k, 20 ms after n1 had acknowledged a newer one": STALE,
    "stale read: n2 returned no value": [OLD, linearizable_read(2, None), NEW, linearizable_read(31, "new")],
    "lost write: k = 'new'": [OLD, NEW, linearizable_read(31, "old"), linearizable_read(32, "old", node="n1")],
    "lost write: k = 'second'": [
        done(1, Put("k", "first"), 4),
        at(2, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="first", modify_index=4), node="n1"),
        done(3, Put("k", "second"), 7),
        at(4, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="first", modify_index=7), node="n1"),
    ],
    "lost write or stale read: k = 'new' was acknowledged by n1 at 30.1000, but n1 and n2 read 'old' until": [
        OLD,
        NEW,
        linearizable_read(31, "old"),
        linearizable_read(32, "old", node="n1"),
        done(33, Put("k", "newest"), None),
        linearizable_read(34, "newest"),
        linearizable_read(35, "newest", node="n1"),
    ],
    "replicas differ": [
        OLD,
        NEW,
        linearizable_read(31, "old"),
        linearizable_read(32, "new", node="n1"),
        linearizable_read(40, "old"),
    ],
    "replicas differ: k = 'new'": [
        OLD,
        NEW,
        linearizable_read(31, "old"),
        done(32, Put("k", "newer"), None),
        linearizable_read(33, "newer", node="n1"),
        linearizable_read(40, "old"),
    ],
    "write took effect twice: n2": [
        at(1, Put("k", "old"), NOT_KNOWN),
        linearizable_read(2, "old"),
        NEW,
        linearizable_read(31, "old"),
    ],
    "write took effect twice: n1 returned 'new' for k at 3.1000, which n1 had refused (cas mismatch) although": [
        done(1, Put("k", "old"), 4),
        at(2, Cas("k", "new", 4), Response(Outcome.FAILED, "cas mismatch"), node="n1"),
        at(3, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="new", modify_index=5), node="n1"),
    ],
    "write took effect twice: n1 returned 'old' for k at 2.1000 with index 4, before n1 acknowledged it with index 7": [
        replace(done(1, Put("k", "old"), 7), completed_s=3, client=1),
        at(2, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="old", modify_index=4), node="n1"),
    ],
    "write took effect twice: n1 returned 'first' for k": [
        at(2, Cas("k", "first", 0), Response(Outcome.FAILED, "cas mismatch"), node="n1"),
        at(3, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="first", modify_index=5), node="n1"),
        done(4, Put("k", "second"), 6),
    ],
    "failed write took effect: n3": [
        OLD,
        at(2, Put("k", "no"), Response(Outcome.FAILED, "409")),
        at(3, Get("k"), Response(Outcome.OK, result="no"), node="n3"),
    ],
    "failed write took effect: n1": [
        done(1, Put("k", "old"), 4),
        at(2, Cas("k", "new", 3), Response(Outcome.FAILED, "cas mismatch"), node="n1"),
        at(3, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="new", modify_index=5), node="n1"),
    ],
    "failed write took effect: n2": [
        OLD,
        at(2, Put("k", "no"), Response(Outcome.FAILED, "409")),
        linearizable_read(3, "no"),
    ],
    "write changed its index: n1": [
        done(1, Put("k", "old"), 4),
        at(2, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="old", modify_index=7), node="n1"),
    ],
    "corrupt read: n2": [OLD, linearizable_read(2, "olf")],
    "non-monotonic read: n2": [
        at(1, Put("k", "old"), NOT_KNOWN),
        linearizable_read(2, "old"),
        linearizable_read(3, None),
    ],
}


def results_of(history: list[Operation], *timeline: Record) -> list[CheckResult]:
    checks: tuple[AnyCheck, ...] = (
        no_node_crashes,
        *CLIENTS,
        statuses_are_consistent,
        service_recovers,
        healthy_majority_is_available,
    )
    return distinct_violations(check_all(checks, Evidence(tuple(history), {}, timeline)))


@pytest.mark.parametrize("headline", HISTORIES)
def test_the_headline_names_the_anomaly(headline: str) -> None:
    (result,) = results_of(HISTORIES[headline])
    assert result.reason.startswith(headline)


@pytest.mark.parametrize(
    "healed",
    [RecoveryFinished(42, 40, None, RecoveryOutcome.RESTART_DID_NOT_HELP), RoundEnded(40, 0, PlannedRound("last"))],
)
def test_reads_after_the_last_fault_decide_whether_a_write_is_lost(healed: Record) -> None:
    split_brain = linearizable_read(31, "old"), linearizable_read(32, "new", node="n1")
    (result,) = results_of([OLD, NEW, *split_brain, linearizable_read(41, "old")], healed)
    assert result.reason.startswith("lost write: ")


@pytest.mark.parametrize(
    ("values", "name"),
    [(("old", "old"), "lost write: "), (("new", "new"), "stale read: "), (("new", "old"), "replicas differ: ")],
)
def test_the_own_copies_of_converged_nodes_count_as_final_reads(values: tuple[str, str], name: str) -> None:
    final = [stale_read(42, value, node) for node, value in zip(("n1", "n2"), values, strict=True)]
    recovery = Converged(41, 40, ("n1", "n2")), RecoveryFinished(43, 40, None, RecoveryOutcome.RESTART_DID_NOT_HELP)
    (result,) = results_of([OLD, NEW, linearizable_read(31, "old"), *final], *active(Pause("n2"), 29, 30.9), *recovery)
    assert result.reason.startswith(name)
    assert "no later read shows whether the write is lost" not in result.notes


@pytest.mark.parametrize("is_marked", [True, False])
@pytest.mark.parametrize(
    ("node", "first_s", "name"),
    [("n2", 31, "stale read: "), ("n1", 32.9, "lost write or stale read: "), ("n1", 31, "lost write: ")],
)
def test_the_last_reads_of_a_stopped_round_are_not_final(node: str, first_s: float, name: str, is_marked: bool) -> None:
    reads = [linearizable_read(at_s, "old", node=node) for at_s in (first_s, 33.2)]
    stopped = RoundEnded(33.1, 28, PlannedRound("last"), stopped_at_violation=is_marked), ScenarioEnded(33.15)
    (result,) = results_of([OLD, NEW, *reads], *active(Pause("n2"), 29, 30.9), *stopped)
    assert result.reason.startswith(name)


@pytest.mark.parametrize("template", ["{}" + 90 * "x", 90 * "x" + "{}", 45 * "x" + "{}" + 45 * "x"])
def test_long_values_show_where_they_differ(template: str) -> None:
    old, new = template.format(7104), template.format(7250)
    writes = done(1, Put("k", old), None), done(30, Put("k", new), None)
    (result,) = results_of([*writes, linearizable_read(31, old), linearizable_read(32, old, node="n1")])
    for text in (result.reason, "\n".join(result.details)):
        assert "7104" in text
        assert "7250" in text
        assert 40 * "x" not in text


@pytest.mark.parametrize("refused_s", [30.5, 32])
def test_a_refused_write_does_not_count_as_an_overwrite(refused_s: float) -> None:
    refused = at(refused_s, Put("k", "refused"), Response(Outcome.FAILED, "no leader"))
    later = done(35, Put("k", "newest"), None), linearizable_read(36, "newest")
    history = [OLD, NEW, refused, linearizable_read(31, "old", node="n1"), *later]
    (result,) = results_of(sorted(history, key=lambda op: op.invoked_s))
    assert result.reason.startswith("stale read: ")
    assert "the write may be lost: the key was written again 4.0 s after this read" in result.notes


def test_a_long_key_is_cut() -> None:
    key = 500 * "k"
    read = at(31, Get(key, Freshness.LINEARIZABLE), Response(Outcome.OK))
    (result,) = results_of([done(30, Put(key, "new"), None), read])
    assert all(len(text) < 200 and "(500 characters)" in text for text in (result.reason, *result.details))


@pytest.mark.parametrize("n1_read_s", [41, 41.95, 43])
@pytest.mark.parametrize(("n1_value", "name"), [("new", "replicas differ: "), ("old", "lost write: ")])
def test_the_order_of_the_final_reads_does_not_change_the_name(n1_read_s: float, n1_value: str, name: str) -> None:
    reads = linearizable_read(n1_read_s, n1_value, node="n1"), linearizable_read(42, "old")
    (result,) = results_of([OLD, NEW, *sorted(reads, key=lambda read: read.invoked_s)], RecoveryFinished(44, 40))
    assert result.reason.startswith(name)


def test_a_read_before_a_write_of_the_recovery_is_not_held_against_its_node() -> None:
    history = [OLD, linearizable_read(20, "old", node="n3"), NEW, linearizable_read(31, "old")]
    (result,) = results_of(history, RecoveryFinished(44, 10))
    assert "but n2 read 'old'" in result.reason


def test_a_read_before_a_restart_in_the_recovery_is_not_final() -> None:
    reads = linearizable_read(41, "new", node="n1"), linearizable_read(43, "old")
    (result,) = results_of([OLD, NEW, *reads], Killed(42, "n1"), Started(42.5, "n1"), RecoveryFinished(44, 40))
    assert result.reason.startswith("lost write: ")


@pytest.mark.parametrize(
    ("events", "name"),
    [
        ([], "stale read: "),
        ([Status(1, "n2", 1, "Leader", 1), Status(29, "n1", 29, "Leader", 2)], "stale read: "),
        ([Status(1, "n1", 1, "Leader", 1), Status(30.5, "n2", 30.5, "Leader", 2)], "lost write or stale read: "),
        ([Killed(30.5, "n1")], "lost write or stale read: "),
    ],
)
def test_one_read_in_an_unfinished_round_proves_no_lost_write(events: list[Record], name: str) -> None:
    timeline = RoundEnded(28, 0, PlannedRound("first")), *active(Pause("n2"), 29, 30.9), *events
    (result,) = results_of([OLD, NEW, linearizable_read(31, "old")], *timeline)
    assert result.reason.startswith(name)


@pytest.mark.parametrize(("events", "name"), [([], "stale read: "), ([Killed(30.5, "n1")], "lost write or stale read")])
def test_a_write_that_was_overwritten_before_another_read_may_be_lost(events: list[Record], name: str) -> None:
    overwritten = done(31.2, Put("k", "newest"), None), linearizable_read(32, "newest")
    (result,) = results_of([OLD, NEW, linearizable_read(31, "old"), *overwritten], *events)
    assert result.reason.startswith(name)
    assert "the write may be lost: the key was written again 200 ms after this read" in result.notes


def test_a_local_read_in_the_recovery_shows_that_an_old_value_did_not_stay() -> None:
    local_read = at(41, Get("k", Freshness.STALE), Response(Outcome.OK, result="new"), node="n2")
    (result,) = results_of([OLD, NEW, linearizable_read(31, "old"), local_read], RecoveryFinished(42, 40))
    assert result.reason.startswith("stale read: ")


def test_a_later_deletion_does_not_turn_a_stale_read_into_a_lost_write() -> None:
    reads = linearizable_read(2, None), linearizable_read(3, "old")
    (result,) = results_of([OLD, *reads, done(4, Delete("k"), None), linearizable_read(5, None)])
    assert result.reason.startswith("stale read")
    assert "the write is not lost: n2 returned it later" in result.notes


def test_the_check_of_durability_does_not_lead_a_stale_read() -> None:
    assert [result.check for result in results_of(STALE)] == ["linearizable"]


@pytest.mark.parametrize(("exit_s", "verdicts"), [(11, ["CRASH"]), (2, ["CRASH", "OUTAGE"])])
def test_only_a_node_that_keeps_crashing_explains_an_outage(exit_s: float, verdicts: list[str]) -> None:
    recovery = RecoveryFinished(
        60, 10, RecoveryFailure(30, "n1 did not serve", ("n1",)), RecoveryOutcome.RESTART_DID_NOT_HELP
    )
    found = results_of([OLD], Started(0, "n1"), Exited(exit_s, "n1", 1, "fatal: bad record"), recovery)
    assert [result.verdict for result in found] == verdicts
    assert found[0].reason == "n1 exited with status 1; its last logged error: fatal: bad record"
    assert "n1 did not serve" in " ".join([found[-1].reason, *found[-1].notes])


def test_an_outage_shows_what_each_node_responded() -> None:
    refusal = Response(Outcome.UNKNOWN, "status 503", message="no leader")
    history = [OLD, *(at(at_s, Put("k", "x"), refusal, node="n3") for at_s in (28, 29))]
    (result,) = results_of(
        history,
        RecoveryFinished(
            60, 10, RecoveryFailure(30, "n3 did not serve", ("n3",)), RecoveryOutcome.RESTART_DID_NOT_HELP
        ),
    )
    assert [*map(str.strip, result.details)] == ["requests to n3 until the deadline", "2 x put: status 503: no leader"]


@pytest.mark.parametrize("cause", ["Caused by: no snapshot", "java.io.EOFException"])
def test_a_crash_is_named_after_its_innermost_exception(cause: str) -> None:
    output = f"java.lang.RuntimeException: no server\n{cause}\n\tat Log.restore\nERROR exiting"
    (result,) = results_of([OLD], Started(0, "n1"), Exited(2, "n1", 1, output))
    assert result.reason.endswith(cause)


def test_the_longest_outage_can_be_that_of_the_recovery() -> None:
    history = (OLD, *(at(at_s, Put("k", "x"), NOT_KNOWN) for at_s in range(10, 30)), NEW)
    timeline = Started(0, "n1"), RoundEnded(5, 0, PlannedRound("first")), ScenarioEnded(40)
    seconds, where = coverage_of(Evidence(history, {}, timeline)).longest_outage
    assert round(seconds) == 20
    assert where == "the recovery phase"


@pytest.mark.parametrize(
    ("symptom", "outage_s", "gap_s"), [("no writes", 15, 15), ("no linearizable reads", 15, 5), ("", 5, 5)]
)
def test_a_pause_of_the_clients_does_not_split_a_reported_outage(symptom: str, outage_s: int, gap_s: int) -> None:
    history = tuple(at(at_s, Put("k", "x"), NOT_KNOWN) for at_s in (*range(10, 16), *range(20, 25)))
    timeline = Started(0, "n1"), RoundEnded(30, 0, PlannedRound("first")), ScenarioEnded(40)
    verdict = Verdict.OUTAGE if symptom else Verdict.VALID
    result = CheckResult("available", verdict, "", 20, since_s=10, until_s=25, signature=FailureSignature(symptom))
    coverage = coverage_of(Evidence(history, {}, timeline), [result])
    seconds, where = coverage.longest_outage
    assert (round(seconds), where) == (outage_s, "first")
    assert round(coverage.write_gaps_ms["first"] / 1000) == gap_s


def test_an_outage_that_only_a_heal_has_ended_suggests_no_entry() -> None:
    history = (OLD, *(at(tick / 2, Put("k", "x"), NOT_KNOWN, node=f"n{tick % 2 + 1}") for tick in range(20, 60)), NEW)
    faults = *active(Pause("n3"), 8, 9), *active(Cut(links=(Link("n1", "n3"), Link("n2", "n3"))), 9.5, 29)
    timeline = *(Started(0, f"n{number}") for number in (1, 2, 3)), *faults, ScenarioEnded(40)
    (result,) = healthy_majority_is_available(Evidence(history, {}, timeline))
    assert "it ended only after a fault was healed" in result.notes
    assert not result.advice


def test_an_outage_that_ends_after_a_further_fault_is_not_blamed_on_a_slow_system() -> None:
    history = (OLD, *(at(tick / 2, Put("k", "x"), NOT_KNOWN, node=f"n{tick % 3 + 1}") for tick in range(20, 60)), NEW)
    timeline = *(Started(0, f"n{number}") for number in (1, 2, 3)), *active(Pause("n3"), 28, 39), ScenarioEnded(40)
    (result,) = healthy_majority_is_available(Evidence(history, {}, timeline))
    assert "it ended only after a further fault had begun" in result.notes
    assert not result.remedies


def test_concurrent_writes_with_one_index_are_neither_lost_nor_read_stale() -> None:
    read = at(2, Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="b", modify_index=4))
    (result,) = results_of([done(1, Put("k", "a"), 4), replace(done(1.01, Put("k", "b"), 4), client=1), read])
    assert result.reason.startswith("not linearizable")


@pytest.mark.parametrize(
    ("written_s", "fault_s", "anomaly"),
    [
        pytest.param(40, 45, "stale read", id="a later write, lost under a later fault"),
        pytest.param(20, 45, "lost write", id="the write may have been lost already"),
        pytest.param(40, 25, "lost write", id="both follow the same fault"),
    ],
)
def test_a_lost_write_replaces_an_earlier_stale_read_only_if_it_can_explain_it(
    written_s: float, fault_s: float, anomaly: str
) -> None:
    write = done(written_s, Put("other", "1"), None)
    miss = at(50, Get("other", Freshness.LINEARIZABLE), Response(Outcome.OK))
    history = sorted([*STALE, write, miss], key=lambda op: op.invoked_s)
    evidence = Evidence(tuple(history), {}, tuple(active(Pause("n3"), fault_s)))
    (found,) = distinct_violations(check_all(CLIENTS, evidence))
    assert found.anomaly == anomaly
