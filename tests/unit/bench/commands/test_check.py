"""`check FILE` on the histories that Jepsen's tests write."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from bench.commands.main import cli


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def call(function: str, argument: object = "nil", result: object = None, end: str = "ok", process: int = 0) -> str:
    """Return the two lines of EDN of a call. Without a result, its completion repeats the argument."""
    events = ("invoke", argument), (end, argument if result is None else result)
    return "".join(f"{{:process {process} :type :{kind} :f :{function} :value {value}}}\n" for kind, value in events)


def check(history: str, model: str) -> str:
    """Return the last line of the output, which has the verdict or the error."""
    Path("history").write_text(history)
    return CliRunner().invoke(cli, f"check history --model {model}").output.splitlines()[-1]


@pytest.mark.parametrize("model", ["register", "kv"])
@pytest.mark.parametrize("error", [":refused", ":timeout", '[:refused "by n1"]'])
@pytest.mark.parametrize(("function", "argument"), [("write", 2), ("cas", "[1 2]"), ("read", "nil")])
def test_a_failed_call_has_no_effect_whatever_its_error(model: str, error: str, function: str, argument: str) -> None:
    history = call("write", 1) + call(function, argument, end=f"fail :error {error}")
    assert check(history + call("read", result=1), model).startswith("VALID")
    assert check(history + call("read", result=2), model).startswith("INVALID")


@pytest.mark.parametrize("missing", ["", "process", "time index", "process time index"])
@pytest.mark.parametrize(
    ("model", "function", "argument", "right", "wrong"),
    [
        ("register", "write", 1, 1, True),
        ("kv", "put", {"a": [1]}, {"a": [1]}, {"a": [1.0]}),
        ("append", "append", "a", ["a"], []),
        ("set", "add", [1, 2], [[1, 2]], None),
        ("counter", "add", -2, -2, 0),
    ],
)
def test_every_model_reads_json(missing: str, model: str, function: str, argument: Any, right: Any, wrong: Any) -> None:
    for result, verdict in (right, "VALID"), (wrong, "INVALID"):
        events: list[dict[str, Any]] = [
            {"type": "invoke", "f": function, "value": argument},
            {"type": "info", "f": "kill", "process": "nemesis", "value": {"n1": ["n2"]}},
            {"type": "ok", "f": function},
            {"type": "invoke", "f": "read"},
            {"type": "ok", "f": "read", "value": result},
        ]
        for at, event in enumerate(events):
            optional = {"process": 0, "time": at, "index": at}
            events[at] = {name: value for name, value in optional.items() if name not in missing} | event
        for history in json.dumps(events), json.dumps(events, indent=1), "\n".join(map(json.dumps, events)):
            assert check(history, model).startswith(verdict)


MODELS = """
from bench.api import ILLEGAL

class Lock:
    def init(self):
        return False

    def step(self, held, call):
        if call.response is False:
            return held
        return ILLEGAL if held == (call.function == "acquire") else not held

class Sum:
    def init(self):
        return 0

    def step(self, total, call):
        total += call.value
        return ILLEGAL if call.function == "add" and call.known and call.response != total else total

class Empty:
    pass
"""


@pytest.mark.parametrize(
    ("name", "history", "expected"),
    [
        ("Lock", call("acquire") + call("acquire", process=1), "INVALID"),
        ("Lock", call("acquire") + call("release") + call("acquire", process=1), "VALID"),
        ("Lock", call("acquire") + call("acquire", result="false"), "VALID"),
        ("Lock", call("acquire", "[1 nil]") + call("acquire", "[2 nil]"), "VALID"),
        ("Lock", call("acquire", "[1 nil]") + call("acquire", "[1 nil]"), "INVALID"),
        ("Lock", call("acquire", end="info"), "UNKNOWN"),
        ("Sum", call("add", 1, 1) + call("add", 1, 2), "VALID"),
        ("Sum", call("add", 1, 1) + call("add", 1, 1), "INVALID"),
        ("Sum", call("deposit", 1) + call("deposit", 2), "UNKNOWN"),
        ("Empty", call("acquire"), "bench: cannot use models.py::Empty"),
    ],
)
def test_a_class_with_init_and_step_is_a_model(name: str, history: str, expected: str) -> None:
    Path("models.py").write_text(MODELS)
    assert check(history.replace(" :value nil", ""), f"models.py::{name}").startswith(expected)


def test_a_set_with_many_timeouts_is_decided() -> None:
    adds = call("add", 0) + call("add", 1) + "".join(call("add", n, end="info", process=n) for n in range(2, 30))
    assert check(adds + call("read", result="#{0 2 5 8 11 14 17 20 23 26 29}"), "set").startswith("INVALID lost")
    assert check(adds + call("read", result="#{0 1 2 5 8 11 14 17 20 23 26 29}"), "set").startswith("VALID")


@pytest.mark.parametrize(
    ("step", "reads", "verdict"),
    [
        *((1, [5, 100, 305], "VALID"), (1, [4], "INVALID"), (1, [306], "INVALID"), (1, [100, 99], "INVALID")),
        *((-1, [5, 0, -295], "VALID"), (-1, [6], "INVALID"), (-1, [-296], "INVALID"), (-1, [0, 1], "INVALID")),
    ],
)
def test_a_counter_with_many_timeouts_is_decided(step: int, reads: list[int], verdict: str) -> None:
    adds = call("add", 7) + call("dec", 2) + "".join(call("add", step, end="info", process=n + 1) for n in range(300))
    assert check(adds + "".join(call("read", result=value) for value in reads), "counter").startswith(verdict)


@pytest.mark.parametrize(("model", "result"), [("set", "[1]"), ("counter", "1")])
def test_a_set_or_counter_needs_a_read_after_a_change_of_each_key(model: str, result: str) -> None:
    first_key = call("add", "[:a 1]") + call("read", "[:a nil]", f"[:a {result}]")
    for history in (
        call("add", 1) + call("read", end="fail"),
        call("read") + call("add", 1),
        call("add", 1, end="fail") + call("read"),
        first_key + call("add", "[:b 1]"),
    ):
        assert check(history, model).startswith("UNKNOWN no read succeeded")
    assert check(first_key + first_key.replace(":a ", ":b "), model).startswith("VALID")


def test_an_element_may_be_missing_after_its_removal() -> None:
    history = call("add", 1) + call("remove", 1)
    assert check(history + call("read", result="[]"), "set").startswith("VALID")
    assert check(history + call("read", result="[1]"), "set").startswith("INVALID")


@pytest.mark.parametrize("level", ["strong-snapshot-isolation", "strong-session-snapshot-isolation"])
@pytest.mark.parametrize(("elements", "verdict"), [("nil", "INVALID"), ("[1]", "VALID")])
def test_a_strong_level_forbids_a_stale_snapshot(level: str, elements: str, verdict: str) -> None:
    events = call("txn", "[[:append :x 1]]") + call("txn", "[[:r :x nil]]", f"[[:r :x {elements}]]")
    for history in events, f"; A comment.\n[{events}]":
        assert check(history, f"list-append --isolation {level}").startswith(verdict)


@pytest.mark.parametrize(
    ("history", "initial", "expected"),
    [
        (call("read", result=0), "0", "VALID"),
        (call("read", result='"a"'), """'"a"'""", "VALID"),
        (call("get", result='""').replace(":f", ':key "k" :f'), """'""'""", "VALID"),
        (call("read", result="[1 true]"), "[1,true]", "VALID"),
        (call("read", "[1 nil]", "[1 0]") + call("read", "[2 nil]", "[2 0]"), "0", "VALID"),
        (call("read"), "0", "INVALID"),
        (call("write", 1) + call("read", result=0), "0", "INVALID"),
        (call("cas", "[0 1]"), "0", "UNKNOWN"),
    ],
)
def test_a_register_begins_with_its_initial_value(history: str, initial: str, expected: str) -> None:
    assert check(history, f"register --initial {initial}").startswith(expected)


@pytest.mark.parametrize("initial", ["''", "'1 2'", "["])
def test_the_initial_value_must_be_one_value(initial: str) -> None:
    assert "is not one value" in check(call("read"), f"register --initial {initial}")


def test_only_a_register_takes_an_initial_value() -> None:
    assert "is for --model register" in check(call("read"), "set --initial 0")


@pytest.mark.parametrize("model", ["register", "kv"])
@pytest.mark.parametrize(
    ("history", "is_named"),
    [
        (call("read", result=0) + call("write", 1), True),
        (call("cas", "[0 1]"), True),
        (call("write", 1, end="info", process=1) + call("read", result=0), True),
        (call("write", "[1 5]") + call("read", "[2 nil]", "[2 0]"), True),
        (call("write", 1) + call("read", result=0), False),
    ],
)
def test_a_failure_before_the_first_write_names_the_option(model: str, history: str, is_named: bool) -> None:
    result = check(history, model)
    assert result.startswith("INVALID")
    assert ("--initial" in result) == is_named


@pytest.mark.parametrize("model", ["kv", "set", "list-append --isolation serializable", "rw-register"])
@pytest.mark.parametrize(
    "history",
    [call("txn", "[[:r 1 nil]]") + call("txn", "[[:r 1 nil] [:w 2 1]]"), '{"type": "ok", "value": [["w", "x", 1]]}'],
)
def test_transactions_on_registers_are_refused_by_name(model: str, history: str) -> None:
    assert "Elle's rw-register" in check(history, model)


LIST_APPEND = "list-append --isolation strict-serializable"


@pytest.mark.parametrize("prefix", ["", "2026-01-05 10:00:00,123{GMT}\tINFO\t[jepsen worker 0] jepsen.util: "])
@pytest.mark.parametrize(("elements", "verdict"), [("[1]", "VALID"), ("nil", "INVALID"), ("[1 2]", "INVALID")])
def test_transactions_can_be_in_a_text_or_a_log(prefix: str, elements: str, verdict: str) -> None:
    lines = [
        "0\t:invoke\t:txn\t[[:append 3 1]]",
        "0\t:ok\t:txn\t[[:append 3 1]]",
        ":nemesis\t:info\t:kill\tnil",
        "1\t:invoke\t:txn\t[[:append 3 2]]",
        "1\t:fail\t:txn\t[[:append 3 2]]\t:conflict",
        "2\t:invoke\t:txn\t[[:r 3 nil]]",
        f"2\t:ok\t:txn\t[[:r 3 {elements}]]",
    ]
    history = "".join(f"{prefix}{line}\n" for line in lines)
    assert check(history, LIST_APPEND).startswith(verdict)
    assert "--model list-append" in check(history, "kv")


@pytest.mark.parametrize("damaged", ["1\tok\t:read\t2", ":ok\t:read\t2", "1:ok :read 2"])
def test_a_damaged_event_of_a_log_is_not_skipped(damaged: str) -> None:
    history = f"0 :invoke :read nil\n0 :ok :read nil\n1 :invoke :read nil\n{damaged}\n"
    assert "line 4: not an event" in check(history, "register")


@pytest.mark.parametrize("start", ["[INFO]", "[2027-01-05 10:00:00]"])
def test_a_log_that_begins_with_a_bracket_is_not_edn(start: str) -> None:
    history = "".join(f"{start} jepsen.util - 0 :{kind} :read 1\n" for kind in ("invoke", "ok"))
    assert check(history, "register").startswith("INVALID")


@pytest.mark.parametrize(
    ("model", "write", "read", "wrong"),
    [(LIST_APPEND, ":txn [[:append 1 1]]", ":txn [[:r 1 {}]]", "[7]"), ("register", ":write 1", ":read {}", "7")],
)
def test_a_log_can_align_its_process_numbers(model: str, write: str, read: str, wrong: str) -> None:
    events = [
        (10, "invoke", write),
        (10, "ok", write),
        (9, "invoke", read.format("nil")),
        (9, "ok", read.format(wrong)),
    ]
    history = "".join(f"{process:2} :{kind} {rest}\n" for process, kind, rest in events)
    assert check(history, model).startswith("INVALID")


@pytest.mark.parametrize(
    ("history", "model", "expected"),
    [
        ("INFO [main] jepsen.core - Running test\n", "kv", "the log has no operations"),
        (":nemesis\t:info\t:kill\tnil\n", LIST_APPEND, "the log has no operations"),
        ("the server has started\n", "kv", "the file has no operations"),
        (call("write", '"Apple"', '"apple"'), "kv", 'same value: it invoked "Apple", but completed "apple"'),
        (call("write", "1 :key 1", '1 :key "1"'), "kv", 'same key: it invoked 1, but completed "1"'),
        (call("write", f'"{"x" * 999}a"', f'"{"x" * 999}b"'), "kv", f'xa", but completed ...{"x" * 30}b"'),
        (call("write", 1).replace(":ok :f :write", ":ok :f :read"), "kv", "it invoked write, but completed read"),
        (call("txn", "[[:append 1 2]]", "[[:r 1 [2]]]"), LIST_APPEND, "[[:append 1 2]], but completed [[:r 1 nil]]"),
        (call("write", 4), LIST_APPEND, "expected steps such as [[:append 1 2] [:r 1 [2]]], got 4"),
    ],
    ids=["log", "nemesis", "prose", "value", "key", "long value", "function", "steps", "no steps"],
)
def test_a_refusal_says_what_the_file_has(history: str, model: str, expected: str) -> None:
    assert expected in check(history, model)


def timed_write(invoked: str, completed: str, end: str = "ok") -> str:
    events = ("invoke", invoked), (end, completed)
    return "".join(
        f'{{"type": "{kind}", "process": 0, "f": "write", "value": 1, "time": {at}}}\n' for kind, at in events
    )


@pytest.mark.parametrize("options", ["", "--to jepsen"])
@pytest.mark.parametrize("time", ["Infinity", "-Infinity", "NaN", "1e999", "1.79e308"])
def test_a_time_must_be_finite(time: str, options: str) -> None:
    for line, history in enumerate([timed_write(time, "5"), timed_write("5", time)], 1):
        Path("history").write_text(history)
        output = CliRunner().invoke(cli, f"check history {options}").output
        assert output.startswith(f"bench: history: line {line}: the :time")


def test_a_call_of_unknown_outcome_may_end_at_infinity() -> None:
    read = timed_write("6", "7").replace("write", "read").replace('"process": 0', '"process": 1')
    assert check(timed_write("5", "Infinity", "info") + read, "register").startswith("VALID")


# Independent keys

KEYED_WRITES = call("write", "[7 3]") + call("write", "[8 5]")
AMBIGUOUS = "UNKNOWN the history is ambiguous"


@pytest.mark.parametrize("model", ["register", "kv"])
@pytest.mark.parametrize(
    ("history", "expected"),
    [
        (KEYED_WRITES + call("cas", "[7 [3 4]]"), AMBIGUOUS),
        (KEYED_WRITES + call("cas", "[[8 5] [3 4]]"), AMBIGUOUS),
        (KEYED_WRITES + call("read", "[7 3]"), AMBIGUOUS),
        (KEYED_WRITES + call("read", "[8 5]"), "VALID"),
        (KEYED_WRITES + call("cas", "[7 [5 4]]"), "INVALID"),
        (KEYED_WRITES + call("cas", "[7 [3 4]]") + call("read", "[7 nil]", "[7 4]"), "VALID"),
        (KEYED_WRITES + call("read", "[7 3]") + call("read", "[8 nil]", "[8 5]"), "VALID"),
        (KEYED_WRITES + call("read", "[7 nil]", "[7 5]"), "INVALID"),
        (KEYED_WRITES + call("read", result="[8 5]"), "VALID"),
        (KEYED_WRITES + call("read", result="[7 3]"), "INVALID"),
        (KEYED_WRITES + call("write", 1) + call("cas", "[7 [3 4]]"), "INVALID"),
        (call("write", 1) + call("cas", "[1 nil]") + call("read"), "VALID"),
        (call("read") + KEYED_WRITES + call("read", "[7 nil]", "[7 3]"), "bench: history: line 1: expected [key"),
    ],
)
def test_all_calls_decide_whether_keys_are_independent(model: str, history: str, expected: str) -> None:
    assert check(history, model).startswith(expected)


def test_a_reading_that_the_model_cannot_process_is_ruled_out() -> None:
    assert check(call("add", "[:a 1]") + call("read", "[:a 1]"), "counter").startswith("VALID")
    assert check(call("add", "[:a 1]") + call("read", "[:a 2]"), "counter").startswith("INVALID")


OWN_QUEUE = """
from bench.checkers.linearizability.models import ILLEGAL
class Queue:
    def init(self): return ()
    def step(self, state, call):
        if call.function == "enqueue": return (*state, call.value)
        return state[1:] if state and call.response == state[0] else ILLEGAL
"""


@pytest.mark.parametrize(
    ("argument", "result", "verdict"),
    [("[:b nil]", "[:b 2]", "VALID"), ("[:b nil]", "[:b 1]", "INVALID"), ("nil", "[:a 1]", "VALID")],
)
def test_your_own_functions_can_have_independent_keys(argument: str, result: str, verdict: str) -> None:
    Path("own.py").write_text(OWN_QUEUE)
    history = call("enqueue", "[:a 1]") + call("enqueue", "[:b 2]") + call("dequeue", argument, result)
    assert check(history, "own.py::Queue").startswith(verdict)


def test_an_ambiguous_history_is_not_converted() -> None:
    Path("history").write_text(call("put", "[7 3]"))
    result = CliRunner().invoke(cli, "check history --to porcupine")
    assert result.exit_code == 2
    assert "the history is ambiguous" in result.output
