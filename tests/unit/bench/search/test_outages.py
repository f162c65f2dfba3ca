"""An outage is explained in the store's own words, and keeps its fault only if it needs one."""

import dataclasses
import re
from collections.abc import Generator, Iterable
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.checkers.outages.liveness import healthy_majority_is_available
from bench.core.analysis.errors import prompt_error
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import DumpReason, Killed, Overloaded, Record, Stack, StacksDumped, Started, Status
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import FailureSignature, StoredViolation
from bench.report import terminal
from bench.report.brief import brief
from bench.report.export.assembly import export
from bench.report.page import page
from bench.report.run_view import view_of
from bench.runs import store
from bench.runs.result import Run
from bench.runs.store import StoredRun
from bench.search.case_result import CaseResult
from bench.search.shrink import has_faults, shrink_case
from bench.search.shrinker import advice_if_rare
from bench.systems.spec import SystemSpec
from bench.workloads.key_value.requests import Put
from faults.kinds import Cut, Pause
from tests.recorded_runs import OK, store_run
from tests.unit.bench.records import active, in_order, links
from tests.unit.bench.searches import SHORT_SEARCH, bench, simulate_clusters

NODES = ("n1", "n2", "n3")
FULL = Response(Outcome.UNKNOWN, "status 500", message="table 7 is full")
NO_LEADER = Response(Outcome.UNKNOWN, "status 503", message="no leader")
READ_ONLY = Response(Outcome.FAILED, "status 500", message="You can't write against a read only replica.")
TIMEOUT = Response(Outcome.UNKNOWN, "ReadTimeout")
FAULT = active(Pause("n3"), 4, 5)
SECRET = "s3cr3t" * 25
BUSY = Overloaded(9, 8.0)
CASE = Case(body=Rounds(rounds=(PlannedRound("a"), PlannedRound("b"))))


def outage(runs: Path, response: Response, *records: Record, first: Response = OK) -> StoredRun:
    """Store a run whose writes get `first` at the start, succeed until 5 s, and then get `response`."""
    responses = [first, *[OK] * 19, *[response] * 80]
    history = [
        Operation(number % 3, NODES[number % 3], Put("x", str(number)), given, number / 4, number / 4 + 0.01)
        for number, given in enumerate(responses)
    ]
    timeline = in_order(*(Started(0, node) for node in NODES), *records)
    return store_run(
        runs, 3, records, history, [], *healthy_majority_is_available(Evidence(tuple(history), {}, timeline))
    )


def stuck_in(function: str) -> StacksDumped:
    return StacksDumped(15.5, "n1", DumpReason.OUTAGE, (Stack((f"{function} (store.py:7)",), "acquire", 9),), "file")


def role(at_s: float, node: str, name: str, key: str = "") -> Status:
    return Status(at_s, node, at_s, name, None, key=key)


LEADS = role(1, "n1", "Leader")
DEPOSED = role(5, "n1", "Follower")
TWO_SHARDS = [role(1, "n1", "Leader", "a"), role(1, "n2", "Leader", "b"), role(2, "n1", "Follower", "b")]


def result_of(case: Case, stored: StoredRun) -> CaseResult:
    return CaseResult.of(case, Run.of_stored(stored))


@pytest.mark.parametrize(
    ("found", "alone", "is_innocent"),
    [
        pytest.param((FULL,), (FULL._replace(message="table 12 is full"),), True, id="the same error"),
        pytest.param((FULL,), (FULL, BUSY), True, id="the same error on a busy machine"),
        pytest.param((FULL,), (FULL._replace(message="the queue is closed"),), False, id="another error"),
        pytest.param((FULL,), (TIMEOUT,), False, id="an error and a timeout"),
        pytest.param((NO_LEADER,), (NO_LEADER,), False, id="an ordinary error"),
        pytest.param((READ_ONLY, LEADS, DEPOSED), (READ_ONLY, LEADS, DEPOSED, BUSY), False, id="a failover"),
        pytest.param((FULL, LEADS), (FULL, LEADS, BUSY), True, id="the leader's own error"),
        pytest.param((TIMEOUT,), (TIMEOUT,), False, id="only timeouts"),
        pytest.param((TIMEOUT, stuck_in("a")), (TIMEOUT, stuck_in("a")), True, id="the same stack"),
        pytest.param((TIMEOUT, stuck_in("a")), (TIMEOUT, stuck_in("b")), False, id="another stack"),
        pytest.param((TIMEOUT, stuck_in("a"), BUSY), (TIMEOUT, stuck_in("a"), BUSY), False, id="a busy machine"),
    ],
)
def test_the_load_alone_replaces_the_fault_only_with_the_same_symptom(
    found: tuple[Response, *tuple[Record, ...]],
    alone: tuple[Response, *tuple[Record, ...]],
    is_innocent: bool,
    tmp_path: Path,
) -> None:
    failed = result_of(CASE, outage(tmp_path, *found, *FAULT))
    without_fault = outage(tmp_path, *alone)

    def run_cases(cases: Iterable[Case]) -> Generator[CaseResult, None, None]:
        for case in cases:
            assert not has_faults(case)
            yield result_of(case, without_fault)

    first = next(shrink_case(failed, run_cases))

    assert first.smallest.signature == ("no writes" if is_innocent else "no writes after pause")


def test_an_error_from_before_the_fault_is_quoted_once_with_its_time_and_node(tmp_path: Path) -> None:
    first = FULL._replace(message="node size 4491 exceeds maximum size 4096")
    run = outage(tmp_path, FULL, *FAULT, first=first)
    view = view_of(run)

    for text in "\n".join(brief(view, view.violations, "")), terminal.explain(run), page(view):
        assert f"0.0100  n1: status 500: {first.message}" in text
        assert "5.0100  n3: status 500: table 7 is full (" in text
    assert first.message in bench(tmp_path, "logs --run last --calls").output


@pytest.mark.parametrize(
    "message", [f"{'.' * 70} password={SECRET} is wrong", f'{{"a":"{{\\"token\\":\\"{SECRET}\\"}}"}}']
)
def test_an_export_masks_an_error_before_it_shortens_or_escapes_it(message: str, tmp_path: Path) -> None:
    run = outage(tmp_path, FULL, first=FULL._replace(message=message))
    export(run, tmp_path / "export")
    assert not [file for file in (tmp_path / "export").rglob("*.*") if "s3cr3t" in file.read_text()]


@pytest.mark.parametrize(("response", "may_be_slow"), [(FULL, False), (TIMEOUT, True)])
def test_a_prompt_error_blames_neither_the_machine_nor_a_thread(
    response: Response, may_be_slow: bool, tmp_path: Path
) -> None:
    view = view_of(outage(tmp_path, response, BUSY, stuck_in("commit")))
    text = "\n".join(brief(view, view.violations, ""))
    assert ("load average" in text) == may_be_slow
    assert ("commit (store.py:7)" in text) == may_be_slow
    assert "commit (store.py:7)" in page(view)


@pytest.mark.parametrize("hangs", [("n1",), ()], ids=["the leader hangs", "one error among timeouts"])
def test_an_error_beside_timeouts_is_no_diagnosis(hangs: tuple[str, ...], tmp_path: Path) -> None:
    view = view_of(outage(tmp_path, FULL))
    history = []
    for op in view.evidence.history:
        times_out = op.node in hangs if hangs else op.invoked_s != 14
        history.append(replace(op, response=TIMEOUT, completed_s=op.invoked_s + 5) if times_out and not op.ok else op)

    assert prompt_error(view.violations[0], view.evidence)
    assert not prompt_error(view.violations[0], Evidence(tuple(history), {}, view.evidence.timeline))


@pytest.mark.parametrize(
    ("nodes", "records", "counts"),
    [
        pytest.param(NODES, [], True, id="no roles"),
        pytest.param(NODES, [role(1, "n1", "Unknown")], True, id="unknown roles"),
        pytest.param(NODES, [LEADS], True, id="the leader gives it"),
        pytest.param(NODES, [LEADS, DEPOSED, role(6, "n2", "Leader")], True, id="the new leader gives it"),
        pytest.param(NODES, [LEADS, Killed(60, "n1")], True, id="the leader is killed after the outage"),
        pytest.param(("n2",), [LEADS], True, id="one follower of a healthy leader"),
        pytest.param(("n1",), TWO_SHARDS, True, id="the leader of one shard gives it"),
        pytest.param(("n1", "n3"), [*TWO_SHARDS, Killed(5, "n2")], False, id="another shard has no leader"),
        pytest.param(NODES, [LEADS, DEPOSED], False, id="no leader"),
        pytest.param(NODES, [LEADS, DEPOSED, role(14, "n1", "Leader")], False, id="a leader only at the end"),
        pytest.param(NODES[1:], [LEADS, Killed(5, "n1")], False, id="a killed leader"),
        pytest.param(NODES[1:], [LEADS, *active(Pause("n1"), 5)], False, id="a paused leader"),
        pytest.param(
            NODES[1:], [LEADS, *active(Cut(links=links("n1->n2", "n1->n3")), 5)], False, id="a leader cut off"
        ),
    ],
)
def test_the_roles_decide_whether_an_error_is_the_stores_own(
    nodes: tuple[str, ...], records: list[Record], counts: bool, tmp_path: Path
) -> None:
    view = view_of(outage(tmp_path, READ_ONLY))
    evidence = Evidence(view.evidence.history, {}, in_order(*records))
    assert bool(prompt_error(dataclasses.replace(view.violations[0], nodes=nodes), evidence)) == counts


def test_the_refusals_of_followers_say_nothing_about_their_busy_leader(tmp_path: Path) -> None:
    view = view_of(outage(tmp_path, READ_ONLY))
    busy = Response(Outcome.UNKNOWN, "status 503")
    history = [replace(op, response=busy) if op.node == "n1" and not op.ok else op for op in view.evidence.history]
    assert not prompt_error(view.violations[0], Evidence(tuple(history), {}, (LEADS,)))


AFTER_PAUSE = CheckResult("check", Verdict.OUTAGE, "", signature=FailureSignature("no writes", faults=("pause",)))
WITHOUT_FAULT = CheckResult("check", Verdict.OUTAGE, "", signature=FailureSignature("no writes"))


@pytest.mark.parametrize(
    ("found", "alone", "is_named"),
    [
        pytest.param(AFTER_PAUSE, WITHOUT_FAULT, True, id="an outage of unknown cause"),
        pytest.param(AFTER_PAUSE, CheckResult("check", Verdict.VALID, ""), False, id="no outage"),
        pytest.param(WITHOUT_FAULT, WITHOUT_FAULT, False, id="the fault is dropped"),
    ],
)
def test_a_case_that_keeps_its_fault_names_the_outage_of_the_load_alone(
    found: CheckResult, alone: CheckResult, is_named: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    results = iter([found, alone])
    simulate_clusters(monkeypatch, lambda _: next(results, found))

    _, _, result = bench(tmp_path, f"{SHORT_SEARCH} --seeds 1").output.partition("the smallest case (")

    assert ("its faults: pause" in result) == (found is AFTER_PAUSE)
    named = re.findall(r"the load alone had an outage too.* show (\S+)", result)
    cases = [store.find(tmp_path, run).case() for run in named]
    assert [case and has_faults(case) for case in cases] == ([False] if is_named else [])


def test_a_rare_finding_ends_with_what_to_try(tmp_path: Path) -> None:
    config = tmp_path / "store.toml"
    config.write_text('command = "true {client.port}"\nports = { client = "clients and peers" }\n')
    rare = StoredViolation(verdict="OUTAGE", signature=FailureSignature("no writes"), round="a", attempts=2)

    advice = advice_if_rare(CASE.with_violation(rare), SystemSpec.parse(str(config)))

    assert "--keep-going --rounds a" in advice
    assert "[leader]" in advice
    assert not advice_if_rare(CASE.with_violation(replace(rare, reproduced=1)), SystemSpec.parse(str(config)))
