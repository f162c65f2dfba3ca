"""A running case reports a finding once it is certain, if it is new to its search."""

import itertools
import math
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from bench.cluster.cluster import Cluster
from bench.core.operations import Access
from bench.core.timeline import Overloaded, RecoveryBegan, RecoveryFinished, RecoveryOutcome
from bench.core.verdict import Verdict, Visibility
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.search.context import REST_S, CaseEvent, SearchContext
from bench.verdicts.checklist import finished_recovery
from node.raft import Raft
from node.raft.errors import TransferError
from tests.round_cases import FAILING, case_of, write_rounds
from tests.round_orders import as_listed

pytestmark = pytest.mark.usefixtures("light_load")

NAME = "no leader after cut"
CRASH = "crash (panic: no log)"


def run_once(search: SearchContext, runs: Path, *names: str) -> Run:
    case = case_of(*names)
    own = write_rounds(runs)
    return run_case(
        case, runs=runs, backend="simulated", visibility=Visibility.BLACK_BOX, search=search, round_file=own
    )


@pytest.fixture
def run_stuck(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., tuple[Run, SearchContext]]:
    """A function that runs a case in which the nodes ignore all messages from the first round on."""

    def go_deaf(*_: object) -> None:
        monkeypatch.setattr(Raft, "receive", lambda *_: None)

    def run_in(**options: Any) -> tuple[Run, SearchContext]:
        search = SearchContext(as_listed, **options)
        return run_once(search, tmp_path, "longer_log", "longer_log"), search

    monkeypatch.setattr(Cluster, "annotate", go_deaf)
    return run_in


def reported(search: SearchContext) -> list[str]:
    names = (event.signature or event.activity for event in search.events if not event.explanation)
    return [name for name, _ in itertools.groupby(names)]


def outcomes(run: Run) -> list[RecoveryOutcome | None]:
    return [ended.outcome for ended in run.stored.evidence().records(RecoveryFinished)]


def test_a_new_outage_is_reported_before_its_round_has_ended_and_gets_a_short_recovery(
    run_stuck: Callable[..., tuple[Run, SearchContext]],
) -> None:
    run, search = run_stuck()
    assert reported(search)[:3] == ["longer_log", NAME, "longer_log"]
    assert str(run.decisive.signature) == NAME
    assert outcomes(run) == [RecoveryOutcome.CUT_SHORT]
    assert search.executions()["longer_log"] == pytest.approx((1, 0.0)), "the outage is not the round's time"


def test_a_known_outage_is_not_reported(run_stuck: Callable[..., tuple[Run, SearchContext]]) -> None:
    run, search = run_stuck(found=frozenset({NAME}))
    assert run.verdict == Verdict.OUTAGE
    assert outcomes(run) == [RecoveryOutcome.CUT_SHORT]
    assert not any(event.signature for event in search.events)


def test_an_outage_that_is_ignored_ends_its_case_at_once(
    run_stuck: Callable[..., tuple[Run, SearchContext]],
) -> None:
    run, _ = run_stuck(ignored=(NAME,))
    assert str(run.decisive.signature) == NAME
    assert len(run.coverage.rounds) == 1
    assert not list(run.stored.evidence().records(RecoveryBegan))


@pytest.mark.parametrize("process", ["ends", "runs_on"])
def test_a_panic_is_reported_during_a_long_wait_only_if_its_process_has_ended(process: str, tmp_path: Path) -> None:
    search = SearchContext(as_listed)
    name = f"panic[{process}]"
    run_once(search, tmp_path, name)
    assert (reported(search)[:3] == [name, CRASH, name]) == (process == "ends")


def test_the_time_of_a_round_counts_while_it_still_waits(tmp_path: Path) -> None:
    search = SearchContext(as_listed)
    (ended,) = run_once(search, tmp_path, "panic[runs_on]").coverage.rounds
    during_wait_s, rest_s = (event.seconds for event in search.events if event.seconds)
    assert during_wait_s + rest_s == pytest.approx(ended.at_s - ended.since_s)


@pytest.mark.parametrize("name", ["panic[ends]", "pause_after_panic"])
def test_a_case_injects_nothing_after_a_proven_violation_but_reads_its_data_back(name: str, tmp_path: Path) -> None:
    run = run_once(SearchContext(as_listed), tmp_path, name, "harmless")
    assert run.coverage.injected == {"kill": 1}
    assert len(run.coverage.rounds) == 1
    assert [result.verdict for result in run.results if result.verdict.is_failure] == [Verdict.CRASH]
    assert outcomes(run) == [None]


def test_a_case_that_waits_for_silent_connections_reads_less(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.cluster.round_engine.cluster.backoff_end_s", lambda _: 70)  # The simulator has no TCP.
    monkeypatch.setattr("bench.cluster.round_engine.load.READS_PER_S", 40)
    search = SearchContext(as_listed)
    run = run_once(search, tmp_path, "long_wait")
    (ended,) = run.coverage.rounds
    reads = (op for op in run.stored.evidence().history if op.request.access is not Access.WRITE)
    by_second = Counter(math.floor(read.invoked_s - ended.since_s) for read in reads)
    assert 0 < by_second[4] + by_second[5] < (by_second[1] + by_second[2]) / 2
    assert [is_idle for is_idle, _ in itertools.groupby(event.is_idle for event in search.events)] == [
        False,
        True,
        False,
    ]


@pytest.mark.parametrize(("name", "gives_up"), [("waits_in_vain", True), ("panic[runs_on]", False)])
def test_an_overdue_search_gives_up_a_wait_unless_a_violation_is_in_doubt(
    name: str, gives_up: bool, tmp_path: Path
) -> None:
    run = run_once(SearchContext(as_listed, ends_at=0), tmp_path, name)
    (ended,) = run.coverage.rounds
    assert ("the search's time was over" in ended.missed) == gives_up
    assert finished_recovery(run.stored.evidence())


def test_a_crash_that_is_ignored_ends_the_wait_of_its_round(tmp_path: Path) -> None:
    run = run_once(SearchContext(as_listed, ignored=(CRASH,)), tmp_path, "panic[ends]", "harmless")
    (ended,) = run.coverage.rounds
    assert run.verdict == Verdict.CRASH
    assert ended.missed == "gave up a wait, because the run was already CRASH"


def test_a_wait_goes_on_while_another_violation_is_undecided(tmp_path: Path) -> None:
    run = run_once(SearchContext(as_listed, ignored=(CRASH,)), tmp_path, "two_panics")
    assert [ended.missed for ended in run.coverage.rounds] == [""]


def test_an_invalid_is_reported_before_the_recovery_of_its_case(tmp_path: Path) -> None:
    search = SearchContext(as_listed)
    case = case_of(FAILING, seeded_bug="ack_on_append")
    run = run_case(case, runs=tmp_path, backend="simulated", visibility=Visibility.BLACK_BOX, search=search)
    proof, explained, recovery = search.events[-3:]
    assert run.verdict == Verdict.INVALID
    assert proof.verdict == Verdict.INVALID
    assert recovery.activity == "the recovery phase"
    assert proof.signature
    assert "INVALID" in explained.explanation


@pytest.mark.parametrize(("ignored", "is_repeat"), [((), True), (("lost write after cut",), False)])
def test_a_second_case_says_whether_the_search_has_its_violation(
    ignored: tuple[str, ...], is_repeat: bool, tmp_path: Path
) -> None:
    search = SearchContext(as_listed, ignored=ignored)
    case = case_of(FAILING, seeded_bug="ack_on_append")
    for _ in range(2):
        run_case(case, runs=tmp_path, backend="simulated", visibility=Visibility.BLACK_BOX, search=search)
    assert search.events[-1].is_repeat is is_repeat


@pytest.mark.parametrize("refusals", [4, 1000])
def test_a_transfer_that_never_succeeds_in_an_idle_cluster_is_an_outage(
    refusals: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    transfer = Raft.transfer_leadership
    remaining = iter(range(refusals))

    def refuse_at_first(raft: Raft, to: str | None, now: float) -> str:
        if next(remaining, None) is None:
            return transfer(raft, to, now)
        raise TransferError("the target is not ready")

    monkeypatch.setattr(Raft, "transfer_leadership", refuse_at_first)
    run = run_once(SearchContext(as_listed), tmp_path, "leadership_transfer[healthy]")
    violations = [str(result.signature) for result in run.results if result.verdict.is_violation]
    assert violations == (["no transfer in an idle cluster"] if refusals > 4 else [])


def test_a_follower_may_refuse_an_operators_request_for_ever(tmp_path: Path) -> None:
    run = run_case(case_of("refused"), runs=tmp_path, backend="simulated", round_file=write_rounds(tmp_path))
    assert run.coverage.preconditions_met
    assert run.verdict is Verdict.VALID
    skipped = [result.reason for result in run.results if result.verdict is Verdict.SKIPPED]
    assert "the requests to leave went only to followers, which may refuse them" in skipped


def test_an_invalid_that_may_turn_out_to_be_ignored_is_not_reported_early(tmp_path: Path) -> None:
    search = SearchContext(as_listed, ignored=("lost write after cut",))
    case = case_of(FAILING, seeded_bug="ack_on_append")
    run = run_case(case, runs=tmp_path, backend="simulated", visibility=Visibility.BLACK_BOX, search=search)
    assert run.verdict is Verdict.INVALID
    assert not any(event.signature for event in search.events)


@pytest.mark.parametrize("is_alone", [False, True])
def test_a_case_rests_after_an_overload_unless_it_is_alone(
    is_alone: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def overload(cluster: Cluster, *_: object) -> None:
        cluster.timeline.record(Overloaded(cluster.now_s, 9))

    monkeypatch.setattr(Cluster, "annotate", overload)
    events = [] if is_alone else [CaseEvent(99, "power_loss")]
    first, second = run_once(
        SearchContext(as_listed, events=events), tmp_path, "longer_log", "longer_log"
    ).coverage.rounds
    assert (second.since_s - first.at_s < REST_S) == is_alone
