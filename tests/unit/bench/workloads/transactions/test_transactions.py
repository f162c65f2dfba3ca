"""The checker of list-append transactions, its files, and the workload."""

from __future__ import annotations

import itertools
import json
import random
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.core.evidence import Evidence
from bench.core.history import History
from bench.core.operations import Invoke, Operation, Outcome, Response
from bench.core.verdict import Verdict
from bench.workloads import parse_history
from bench.workloads.jepsen.transactions import check_history
from bench.workloads.transactions.checker import LEVELS, MicroAppend, MicroRead
from bench.workloads.transactions.workload import (
    TRANSACTIONS,
    Transact,
    committed_appends_survive,
    transactions_are_isolated,
)

CHAIN = ("read-uncommitted", "read-committed", "snapshot-isolation", "serializable", "strict-serializable")
UNCOMMITTED, COMMITTED, SNAPSHOT, SERIALIZABLE, STRICT = CHAIN


def history(text: str) -> list[dict[str, Any]]:
    """Return the operations of "x+1 y=23, fail y+4; x=": an append and a read of [2, 3], and so on.

    Transactions overlap unless a semicolon separates them.
    """
    operations = []
    for group in text.split(";"):
        completions = []
        for process, transaction in enumerate(group.split(",")):
            words = transaction.split()
            kind = words.pop(0) if words[0].isalpha() else "ok"
            steps = [["append", w[0], int(w[2:])] if w[1] == "+" else ["r", w[0], [*map(int, w[2:])]] for w in words]
            invoked = [[function, key, value if function == "append" else None] for function, key, value in steps]
            operations.append({"process": process, "type": "invoke", "value": invoked})
            completions.append({"process": process, "type": kind, "value": steps})
        operations += completions
    return operations


ANOMALIES = [  # The name, the weakest level that forbids it, a history, and its twin.
    ("G0", UNCOMMITTED, "x+1 y+1, x+2 y+2, x=12 y=21", "x+1 y+1, x+2 y+2, x=12 y=12"),
    ("G1a", COMMITTED, "fail x+1, x=1", "info x+1, x=1"),
    ("G1b", COMMITTED, "x+1 x+2, x=1", "x+1 x=1 x+2, x=12"),
    ("G1c", COMMITTED, "x+1 y=1, y+1 x=1", "x+1 y=1, y+1 x="),
    ("garbage read", UNCOMMITTED, "x+1, x=2", "x+1, x=1"),
    ("future read", COMMITTED, "x=1 x+1", "x+1 x=1"),
    ("duplicate elements", UNCOMMITTED, "x+1, x=11", "x+1, x=1 x=1"),
    ("incompatible order", COMMITTED, "x+1, x+2, x=12, x=2", "x+1, x+2, x=12, x=1"),
    ("incompatible order", COMMITTED, "x+1 x+2, x+3, x=213", "x+1 x+2, x+3, x=123"),
    ("internal", SNAPSHOT, "x+1 x=", "x= x+1"),
    ("lost update", SNAPSHOT, "x= x+1, x= x+2", "x= x+1, x=1 x+2"),
    ("G-single", SNAPSHOT, "x+1 y+1, x=1 y=", "x+1 y+1, x=1 y=1"),
    ("G-single", SNAPSHOT, "info x+1 y+1, x=1 y=", "info x+1 y+1, x= y="),
    ("G-nonadjacent", SNAPSHOT, "x+1, y+1, x=1 y=, x= y=1", "x+1, y+1, x=1 y=, x=1 y=1"),
    ("G2-item", SERIALIZABLE, "x= y+1, y= x+1", "x= y+1, info y= x+1"),
    ("G0-realtime", STRICT, "x+1; x+2; x=21", "x+1, x+2; x=21"),
    ("G1c-realtime", STRICT, "x=1; x+1", "x=1, x+1"),
    ("G-single-realtime", STRICT, "x+1; x=", "info x+1; x=; x=1"),
]


@pytest.mark.parametrize(("name", "weakest", "anomalous", "twin"), ANOMALIES)
def test_an_anomaly_is_named_from_its_level_up_and_its_twin_passes(
    name: str, weakest: str, anomalous: str, twin: str
) -> None:
    for level in CHAIN:
        result = check_history(history(anomalous), level)
        expected = [name] if CHAIN.index(level) >= CHAIN.index(weakest) else []
        assert [anomaly.name for anomaly in result.anomalies[:1]] == expected
        assert result.verdict is (Verdict.INVALID if expected else Verdict.VALID)
        assert check_history(history(twin), level).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("name", "spans", "text"),
    [
        ("G2-item-realtime", [(0, 1), (2, 3), (0, 3)], "x+1, y=, x= y+1"),
        ("G-nonadjacent-realtime", [(0, 1), (2, 3), (0, 3), (0, 3)], "x+1, y=, y+1, y=1 x="),
    ],
)
def test_a_longer_cycle_needs_its_real_time_edge(name: str, spans: list[tuple[int, int]], text: str) -> None:
    overlapping = history(text)
    ordered = sorted(overlapping, key=lambda op: spans[op["process"]][op["type"] == "ok"])
    assert [anomaly.name for anomaly in check_history(ordered, STRICT).anomalies] == [name]
    assert check_history(overlapping, STRICT).verdict is Verdict.VALID


def test_the_smallest_cycle_is_explained_edge_by_edge() -> None:
    (anomaly,) = check_history(history("a= b+1, b= c+1, c= a+1, x+1, x=1 y+3, y= x+2"), SERIALIZABLE).anomalies
    assert list(anomaly.lines())[1:] == [
        "  T5 (line 11, ok): read x = [1], append 3 to y",
        "  T6 (line 12, ok): read y = [], append 2 to x",
        "  T5 -rw-> T6: T5 read x = [1] and missed T6's append of 2",
        "  T6 -rw-> T5: T6 read y = [] and missed T5's append of 3",
    ]


@pytest.mark.parametrize("seed", range(20))
def test_unknown_outcomes_never_blame_a_serial_database(seed: int) -> None:
    rng, elements, late = random.Random(seed), itertools.count(), []
    lists: dict[int, list[int]] = {key: [] for key in range(3)}
    operations = []

    def execute(steps: list[Any]) -> list[Any]:
        done = []
        for function, key, element in steps:
            lists[key] += [element] * (function == "append")
            done.append([function, key, [*lists[key]] if function == "r" else element])
        return done

    for process in range(60):
        steps = [rng.choice([("r", key, None), ("append", key, next(elements))]) for key in rng.choices([*lists], k=3)]
        kind = rng.choice(["ok", "ok", "info", "fail"])
        late += [steps] * (kind == "info")
        operations.append({"process": process, "type": "invoke", "value": steps})
        operations.append({"process": process, "type": kind, "value": execute(steps) if kind == "ok" else None})
        if late and rng.random() < 0.15:
            execute(late.pop(rng.randrange(len(late))))
    assert {check_history(operations, level).verdict for level in LEVELS} == {Verdict.VALID}


@pytest.mark.parametrize(
    ("name", "weakest", "one_process", "two_processes"),
    [
        ("G0", UNCOMMITTED, "x+1; x+2; x=21", "x+1; z=, x+2; x=21"),
        ("G1c", COMMITTED, "x=1; x+1", "x=1; z=, x+1"),
        ("G-single", SNAPSHOT, "x+1; fail z+1; x=", "x+1; z=, x="),
    ],
)
def test_strong_levels_add_the_order_of_a_process_or_real_time(
    name: str, weakest: str, one_process: str, two_processes: str
) -> None:
    def found(text: str, level: str) -> list[str]:
        return [anomaly.name for anomaly in check_history(history(text), level).anomalies]

    for level in CHAIN[:-1]:
        forbids = CHAIN.index(level) >= CHAIN.index(weakest)
        assert found(one_process, level) == found(two_processes, f"strong-session-{level}") == []
        assert found(one_process, f"strong-session-{level}") == [f"{name}-process"] * forbids
        assert found(two_processes, f"strong-{level}") == [f"{name}-realtime"] * forbids


def test_sessions_need_processes_but_no_invocations() -> None:
    completions = history("x+1; x=")[1::2]
    assert check_history(completions, "strong-session-serializable").verdict is Verdict.INVALID
    anonymous = [{"type": "ok", "value": op["value"]} for op in completions]
    assert check_history(anonymous, "strong-session-serializable").verdict is Verdict.UNKNOWN
    assert check_history(anonymous, SERIALIZABLE).verdict is Verdict.VALID


def has_an_execution(operations: list[dict[str, Any]], level: str) -> bool:
    """Return whether some order of commits gives each transaction a snapshot that explains it, by brute force."""
    commits = [op | {"completed": at} for at, op in enumerate(operations) if op["type"] == "ok"]

    def precedes(a: Any, b: Any) -> bool:
        applies = a["process"] == b["process"] if "session" in level else level.startswith("strong")
        return bool(applies and a["completed"] < b["invoked"])

    def appended(transactions: Any, key: str) -> list[int]:
        return [step[2] for transaction in transactions for step in transaction["value"] if step[:2] == ["append", key]]

    def explains(order: Any, start: int, at: int) -> bool:
        if (level.endswith(SERIALIZABLE) and start < at) or any(precedes(later, order[at]) for later in order[start:]):
            return False
        return all(
            value == appended(order[:start], key) if function == "r" else not appended(order[start:at], key)
            for function, key, value in order[at]["value"]
        )

    return any(
        all(any(explains(order, start, at) for start in range(at + 1)) for at in range(len(order)))
        for order in itertools.permutations(commits)
    )


def history_with_old_snapshots(rng: random.Random) -> list[dict[str, Any]]:
    """Return four transactions of three processes, and a final read that shows the order of all appends."""
    operations: list[dict[str, Any]] = []
    states: list[dict[str, list[int]]] = [{"x": [], "y": []}]
    pending, left = dict[int, dict[str, Any]](), 4
    while left or pending:
        if (process := rng.randrange(3)) in pending:
            operations.append(done := pending.pop(process) | {"type": "ok"})
            states.append(
                states[-1] | {key: [*states[-1][key], element] for f, key, element in done["value"] if f == "append"}
            )
        elif left:
            snapshot, left = rng.choice(states[-3:]), left - 1
            steps: list[Any] = [["r", key, snapshot[key]] for key in rng.sample("xy", rng.randint(0, 2))]
            steps += [["append", rng.choice("xy"), left]] * (rng.random() < 0.7)
            pending[process] = {"process": process, "type": "invoke", "value": steps, "invoked": len(operations)}
            operations.append(pending[process])
    final = {"process": 3, "value": [["r", *item] for item in states[-1].items()], "invoked": len(operations)}
    return [*operations, final | {"type": "invoke"}, final | {"type": "ok"}]


@pytest.mark.parametrize("prefix", ["", "strong-session-", "strong-"])
@pytest.mark.parametrize("level", [SNAPSHOT, SERIALIZABLE])
def test_a_level_agrees_with_brute_force(prefix: str, level: str) -> None:
    for seed in range(150):
        operations = history_with_old_snapshots(random.Random(seed))
        result = check_history(operations, prefix + level)
        assert (result.verdict is Verdict.VALID) == has_an_execution(operations, prefix + level), seed
        assert level == SERIALIZABLE or not any("G2" in anomaly.name for anomaly in result.anomalies), seed


@pytest.mark.parametrize("operations", [[], history("fail x+1, info x="), history("x+1")[1:]])
def test_a_history_without_commits_or_real_time_is_unknown(operations: list[dict[str, Any]]) -> None:
    assert check_history(operations, STRICT).verdict is Verdict.UNKNOWN


EDN = """{:index 0, :type :invoke, :process 0, :f :txn, :value [[:r :x nil] [:append "y" 1]]}
{:type :invoke, :process 1, :f :txn, :value [[:r "y" nil] [:append :x 1]], :node "a b"}
{:type :info, :process :nemesis, :f :start, :value {"n1" #{"n2"}}}
#jepsen.history.Op{:type :ok, :process 0, :f :txn, :value [[:r :x []] [:append "y" 1]]}
{:type :ok, :process 1, :f :txn, :value [[:r "y" nil] [:append :x 1]]}
"""
SKEW = history("x= y+1, y= x+1")


def check_file(file: Path, text: str, *options: str) -> tuple[int, str]:
    file.write_text(text)
    result = CliRunner().invoke(cli, ["check", str(file), "--model", "list-append", *options])
    return result.exit_code, result.output


@pytest.mark.parametrize(
    "text",
    [
        *(EDN, f"[{EDN}]", EDN.replace(", :value", "\n :value"), EDN.replace("\n", "\r\n")),
        *(json.dumps(SKEW), json.dumps(SKEW, indent=1), "\n".join(map(json.dumps, SKEW))),
    ],
)
def test_check_reads_edn_and_json(tmp_path: Path, text: str) -> None:
    assert check_file(tmp_path / "history", text, "--isolation", SNAPSHOT)[0] == 0
    status, output = check_file(tmp_path / "history", text, "--isolation", SERIALIZABLE)
    assert status == 1, output
    assert "G2-item: T1 read x = [] and missed T2's append of 1" in output


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (EDN[:-3], "line 5: [ is not closed"),
        (EDN.replace(":r :x []", ":add :x 1"), "line 4: not an operation"),
        (EDN.replace(":r :x []", ":r :x 1"), "line 4: not an operation"),
        (EDN.replace(":r :x []", ":r :z []"), "line 4: the steps differ from those invoked in line 1"),
        (EDN.replace(":ok, :process 1", ":ok, :process 2"), "line 5: process 2 has no call to complete"),
        (EDN.replace(":invoke, :process 1", ":invoke, :process 0"), "line 2: process 0 must complete"),
        (EDN.replace(":append :x", ':append "y"'), "line 5: a second append 1 to y"),
        ("\n".join(map(json.dumps, SKEW))[:-1], "line 4: not JSON"),
        ("hello", "line 1: this is neither EDN"),
    ],
)
def test_a_malformed_history_is_one_line_with_its_place(tmp_path: Path, text: str, error: str) -> None:
    status, output = check_file(tmp_path / "history", text, "--isolation", SERIALIZABLE)
    assert status == 2, output
    assert output.count("\n") == 1
    assert f"history: {error}" in output


@pytest.mark.parametrize("options", [[], ["--isolation", "serialisable"]])
def test_a_missing_or_unknown_level_gets_a_suggestion(tmp_path: Path, options: list[str]) -> None:
    status, output = check_file(tmp_path / "history", EDN, *options)
    assert status == 2, output
    assert output.count("\n") == 1
    assert "serializable" in output


def run_of(*calls: tuple[Transact, Any], **guarantees: str) -> Evidence:
    """Return a run of one transaction after another, each with its result or outcome."""
    responses = [
        Response(result) if isinstance(result, Outcome) else request.response_to(result, ())
        for request, result in calls
    ]
    operations = (Operation(0, "n1", calls[at][0], response, at, at + 0.5) for at, response in enumerate(responses))
    return Evidence(tuple(operations), {}, (), guarantees=guarantees)


WRITE, READ = Transact((MicroAppend("x", 1),)), Transact((MicroRead("x"),))


def test_a_run_is_checked_at_its_declared_level() -> None:
    stale = ((WRITE, None), (READ, [None]), (READ, [["1"]]))
    assert transactions_are_isolated(run_of(*stale, isolation=SERIALIZABLE)).verdict is Verdict.VALID
    assert transactions_are_isolated(run_of(*stale[:2], isolation=SERIALIZABLE)).verdict is Verdict.UNKNOWN
    assert "add isolation = " in transactions_are_isolated(run_of(*stale)).reason
    result = transactions_are_isolated(run_of(*stale, isolation=STRICT))
    assert result.rule == "G-single-realtime"
    assert [edge.kind for edge in result.cycle] == ["realtime", "rw"]


def test_a_recorded_transaction_and_a_final_read_keep_their_classes_in_a_stored_history() -> None:
    lines: list[bytes] = []
    stored = History(lambda record: lines.append(msgspec.json.encode(record)))
    (final,) = TRANSACTIONS.unread(run_of((WRITE, [])), ["n1"], 0)
    for request in Invoke("transact", ([("append", "x", 1)],)), final:
        stored.invoked(0, "n1", request, 0.0)
    assert [operation.request for operation in parse_history(lines)] == [WRITE, final]


def test_a_retried_append_may_show_twice() -> None:
    run = run_of((WRITE, Outcome.UNKNOWN), (WRITE, []), (READ, [[1, 1]]), isolation=STRICT)
    assert transactions_are_isolated(run).verdict is not Verdict.INVALID


@pytest.mark.parametrize(("result", "verdict"), [([[1]], "VALID"), ([[]], "INVALID"), (Outcome.UNKNOWN, "UNKNOWN")])
def test_a_committed_append_must_be_in_a_final_read(result: Any, verdict: str) -> None:
    (final,) = TRANSACTIONS.unread(run_of((WRITE, [])), ["n1"], 0)
    assert isinstance(final, Transact)
    assert committed_appends_survive(run_of((WRITE, []), (READ, [[]]), (final, result))).verdict == verdict


@pytest.mark.parametrize("result", [None, [1], [[1], [2]], "1", [["one"]], {"x": [1]}])
def test_a_result_of_the_wrong_shape_is_refused(result: Any) -> None:
    with pytest.raises(ValueError, match="one list of integers for each read"):
        READ.response_to(result, ())


def evidence_of_reads(*reads: list[Any]) -> str:
    """Return the evidence for these reads of a key to which 501 to 520 were appended."""
    steps = [[["append", "x", element]] for element in range(501, 521)] + [[["r", "x", read]] for read in reads]
    result = check_history([{"process": 0, "type": "ok", "value": value} for value in steps], SERIALIZABLE)
    return "\n".join(result.anomalies[0].lines())


@pytest.mark.parametrize(
    ("inserted", "expected"),
    [(503, "[(2 more), 503, (3 more), 503, (9 more), 516,"), (7, "[(6 more), 7, (9"), ("503", "[(6 more), '503', (9")],
)
def test_a_long_list_shows_the_element_of_its_anomaly(inserted: int | str, expected: str) -> None:
    evidence = evidence_of_reads([*range(501, 507), inserted, *range(507, 521)])
    assert evidence.count(expected) == 2, evidence


@pytest.mark.parametrize("seed", range(20))
def test_long_lists_that_differ_look_different(seed: int) -> None:
    first, second = list(range(501, 521)), list(range(501, 521))
    a, b = random.Random(seed).sample(range(20), 2)
    second[a], second[b] = second[b], second[a]
    _, one, other = (line.partition(" = ")[2] for line in evidence_of_reads(first, second).splitlines())
    assert one != other
