"""Reading and writing the histories of other tools, and errors for malformed ones."""

from __future__ import annotations

import contextlib
import itertools
import math
import random
import re
from typing import Any

import pytest

from bench.checkers.edn import Boolean, Double, Symbol, parse_edn
from bench.checkers.edn import text as edn_text
from bench.checkers.linearizability.checker import check_linearizable
from bench.checkers.linearizability.models import ILLEGAL, Call, Model, register
from bench.core.verdict import Verdict
from bench.workloads.jepsen.key_value import jepsen, porcupine, read
from bench.workloads.key_value.linearizability import MODELS, kv
from bench.workloads.key_value.requests import Item
from faults.errors import UserError
from tests.unit.bench.brute_force import FUNCTIONS, MODEL_OF, history, mutated

LOG = """\
INFO  jepsen.core - Running test
INFO  jepsen.util - 0	:invoke	:read	nil
INFO  jepsen.util - 1	:invoke	:write	4
INFO  jepsen.util - 0	:ok	:read	nil
INFO  jepsen.util - :nemesis	:info	:start	nil
INFO  jepsen.util - 1	:info	:write	:timed-out
INFO  jepsen.util - 2	:invoke	:cas	[4 1]
INFO  jepsen.util - 0	:invoke	:cas	[3 1]
INFO  jepsen.util - 2	:ok	:cas	[4 1]
INFO  jepsen.util - 0	:fail	:cas	[3 1]
INFO  jepsen.util - 2	:invoke	:read	nil
INFO  jepsen.util - 2	:fail	:read	:timed-out
"""
EDN = """\
; a remark
[#jepsen.history.Op{:index 0, :time 10, :type :invoke, :process 0, :f :write, :value 1}
 {:index 1, :time 20, :type :info, :process :nemesis, :f :start, :value {:n1 #{"n2" "n3"}}}
 {:index 2, :time 30, :type :ok, :process 0, :f :write, :value 1}
 {:index 3, :time 40, :type :invoke, :process 1, :f :read, :value nil} {:index 4, :time 50, :type :ok,
  :process 1, :f :read, :value 1}]
"""
KEY_VALUE = """\
{:process 0, :type :invoke, :f :append, :key "0", :value "x"}
{:process 1, :type :invoke, :f :get, :key "1", :value nil}
{:process 0, :type :ok, :f :append, :key "0", :value "x"}
{:process 1, :type :ok, :f :get, :key "1", :value ""}
{:process 0, :type :invoke, :f :get, :key "0", :value nil}
{:process 0, :type :ok, :f :get, :key "0", :value "x"}
"""


def parse(text: str) -> list[Call]:
    return read(text.splitlines(keepends=True))


def test_reads_jepsen_log() -> None:
    assert [(call.client, call.function, call.value, call.response, call.known) for call in parse(LOG)] == [
        (0, "read", None, None, True),
        (1, "write", 4, None, False),
        (2, "cas", (4, 1), True, True),
    ]
    assert check_linearizable(parse(LOG), register).verdict is Verdict.VALID


def test_failed_cas_does_not_imply_a_different_value() -> None:
    """A store that compares indexes fails the cas if the same value was rewritten."""
    written = "INFO  jepsen.util - 0	:invoke	:write	3\nINFO  jepsen.util - 0	:ok	:write	3\n"
    failed = written.replace(":write	3", ":cas	[3 1]").replace(":ok", ":fail")
    assert check_linearizable(parse(written + failed), register).verdict is Verdict.VALID


LOG_OF_2026 = """\
2026-01-02 10:11:12,100{GMT}	INFO	[main] jepsen.cli: Test options:
 {:concurrency 2}
2026-01-02 10:11:12,345{GMT}	INFO	[jepsen worker 0] jepsen.util: 0	:invoke	:write	[7 1]
2026-01-02 10:11:12,345{GMT}	INFO	[jepsen worker nemesis] jepsen.util: :nemesis	:info	:kill	{"n1" :killed}
2026-01-02 10:11:12,346{GMT}	INFO	[jepsen worker 0] jepsen.util: 3 nodes are up
2026-01-02 10:11:12,346{GMT}	WARN	[jepsen worker 0] jepsen.core: Process 0 crashed
java.net.SocketTimeoutException: Read timed out
	at jepsen.client$invoke.invoke(client.clj:12) ~[na:na]
2026-01-02 10:11:12,347{GMT}	INFO	[jepsen worker 1] jepsen.util: 1	:invoke	:read	[7 nil]
2026-01-02 10:11:12,348{GMT}	INFO	[jepsen worker 1] jepsen.util: 1	:ok	:read	[7 1]
2026-01-02 10:11:12,349{GMT}	INFO	[jepsen worker 1] jepsen.util: 1	:invoke	:cas	[7 [1 2]]
2026-01-02 10:11:12,350{GMT}	INFO	[jepsen worker 1] jepsen.util: 1	:fail	:cas	[7 [1 2]]	lost "n1
"""


LOGGERS = (
    "10:11{GMT}	INFO	[w 0] jepsen.util: ",
    "INFO	[w 0] jepsen.print: ",
    "INFO [10:11] w 0 - jepsen.util ",
    "",
)


@pytest.mark.parametrize("logger", LOGGERS)
def test_reads_logs_of_other_jepsen_versions(logger: str) -> None:
    text = re.sub(r"(?m)^.*jepsen\.util: (?=\d\t)", logger, LOG_OF_2026)
    assert [(call.client, call.function, call.value, call.response, call.known, call.key) for call in parse(text)] == [
        (0, "write", 1, None, False, Symbol("7")),
        (1, "read", None, 1, True, Symbol("7")),
    ]


def test_file_order_wins_over_slightly_skewed_times() -> None:
    lines = STORED.format(1, 1).splitlines()
    late = [line.replace("}", f" :time {time_ns}}}") for line, time_ns in zip(lines, (500, 900, 300, 400), strict=True)]
    assert check_linearizable(parse("\n".join(late)), register).verdict is Verdict.VALID
    late[3] = late[3].replace(":value 1", ":value nil")
    assert check_linearizable(parse("\n".join(late)), register).verdict is Verdict.INVALID


JAVA = """{:process 0 :type :invoke :f :write :value 1}
^{:a 1} {:process 0 :type :info :f :write :value 1 :error [:lost #object[java.net.Socket 0x3f1a "gone"]]
 :exception #error {
 :cause "no \\"route\\""
 :via [{:type java.net.SocketTimeoutException :at [java.net.Socket$fn__12 <init> "Socket.java" -2]}]}}
#_ {:process 1} {:process :nemesis :type :info :f :kill :value #object[clojure.core$fn 0x1 "fn"]}
{:process 1 :type :invoke :f :read :value nil}
#jepsen.history.Op{:process 1 :type :ok :f :read :value 1
 :more [#"a\\d" #'user/x ##NaN \\( \\newline #uuid "f8" #<Old [x>]}"""


def test_ignores_extra_jepsen_fields() -> None:
    assert [(call.value, call.response, call.known) for call in parse(JAVA)] == [(1, None, False), (None, 1, True)]


@pytest.mark.parametrize("text", [LOG, JAVA, KEY_VALUE])
def test_ignores_byte_order_mark(text: str) -> None:
    assert parse(f"\ufeff{text}") == parse(text)


def test_reads_edn_vector_with_times() -> None:
    assert parse(EDN) == [
        Call(0, "write", 1, None, 10e-9, 30e-9),
        Call(1, "read", None, 1, 40e-9, 50e-9),
    ]


def test_reads_porcupine_text() -> None:
    calls = parse(KEY_VALUE)
    assert [(call.key, call.function, call.value, call.response) for call in calls] == [
        ("0", "append", "x", None),
        ("1", "get", None, None),
        ("0", "get", None, "x"),
    ]
    assert check_linearizable(calls, kv).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("calls", "verdict"),
    [
        ([("get", "nil", '""')], Verdict.VALID),
        ([("put", '"a"', '"a"'), ("put", '""', '""'), ("get", "nil", '""')], Verdict.VALID),
        ([("put", '"a"', '"a"'), ("get", "nil", '""')], Verdict.INVALID),
        ([("put", '""', '""'), ("get", "nil", "nil")], Verdict.INVALID),
        ([("get", "nil", '""'), ("get", "nil", "nil")], Verdict.INVALID),
        ([("read", "nil", '""')], Verdict.INVALID),
        ([("get", "nil", "nil"), ("put", '""', '""'), ("get", "nil", '""')], Verdict.VALID),
        ([("put", '""', '""'), ("cas", '["" "a"]', '["" "a"]')], Verdict.VALID),
    ],
)
def test_empty_string_is_a_missing_value_only_in_porcupine_text(
    calls: list[tuple[str, str, str]], verdict: Verdict
) -> None:
    for model in (register, kv):
        assert check_linearizable(read(on_one_key(calls)), model).verdict is verdict


@pytest.mark.parametrize("ending", ['ok :value ""', "ok", "info :value :timeout"])
@pytest.mark.parametrize(
    ("model", "before", "result", "verdict"),
    [
        ("kv", [], '""', Verdict.VALID),
        ("kv", [], '"a"', Verdict.INVALID),
        ("kv", [("append", '"a"', '"a"')], '"a"', Verdict.VALID),
        ("kv", [("append", '"a"', '"a"')], '""', Verdict.INVALID),
        ("append", [], '[""]', Verdict.VALID),
        ("append", [], "[nil]", Verdict.INVALID),
    ],
)
def test_append_of_an_empty_string_changes_a_list_but_not_porcupines_text(
    model: str, before: list[tuple[str, str, str]], ending: str, result: str, verdict: Verdict
) -> None:
    append = [f'{{:process 1 :f :append :key "k" :type :{rest}}}' for rest in ('invoke :value ""', ending)]
    lines = [*on_one_key(before), *append, *on_one_key([("get", "nil", result)])]
    assert check_linearizable(read(lines, MODELS[model]), MODELS[model]).verdict is verdict


@pytest.mark.parametrize("empty", ["[]", '""'])
def test_a_list_must_not_lose_an_appended_empty_string(empty: str) -> None:
    calls = read(on_one_key([("append", '""', '""'), ("get", "nil", empty)]), MODELS["append"])
    assert check_linearizable(calls, MODELS["append"]).verdict is Verdict.INVALID


def test_a_converted_list_keeps_an_appended_empty_string() -> None:
    calls = read(on_one_key([("append", '""', '""'), ("get", "nil", "[]")]))
    assert [call.function for call in calls] == ["append", "get"]


@pytest.mark.parametrize(("count", "verdict"), [("0", Verdict.INVALID), ("1", Verdict.VALID)])
def test_your_own_model_gets_an_append_of_an_empty_string(count: str, verdict: Verdict) -> None:
    def count_appends(state: int, call: Call) -> object:
        if call.function == "append":
            return state + 1
        return state if call.response == state else ILLEGAL

    model = Model("appends", 0, count_appends)
    calls = read(on_one_key([("append", '""', '""'), ("get", "nil", count)]), model)
    assert check_linearizable(calls, model).verdict is verdict


@pytest.mark.parametrize(("index", "verdict"), [(1, Verdict.INVALID), (2, Verdict.VALID)])
def test_an_append_of_an_empty_string_changes_the_index_of_its_key(index: int, verdict: Verdict) -> None:
    calls = [
        ("put", '"a"', '"a" :modify-index 1'),
        ("append", '""', '"" :modify-index 2'),
        ("get", "nil", f'"a" :modify-index {index}'),
    ]
    assert check_linearizable(read(on_one_key(calls)), kv).verdict is verdict


def on_one_key(calls: list[tuple[str, str, str]]) -> list[str]:
    """Return the lines of sequential calls, each given as its function, argument and result."""
    return [
        f'{{:process 0 :type :{kind} :f :{function} :key "k" :value {value}}}'
        for function, argument, result in calls
        for kind, value in (("invoke", argument), ("ok", result))
    ]


@pytest.mark.parametrize("kind", FUNCTIONS)
def test_round_trip_keeps_the_verdict(kind: str) -> None:
    rng = random.Random(kind)
    for _ in range(100):
        calls = mutated(kind, rng, history(kind, rng, 6))
        again = parse("\n".join(jepsen(calls)))
        verdicts = [check_linearizable(version, MODELS[MODEL_OF[kind]]).verdict for version in (calls, again)]
        assert verdicts[0] is verdicts[1], calls


EQUAL_IN_PYTHON = {0: Boolean(True), 1: 1, 2: Double(1.0)}


def renamed(value: Any) -> Any:
    if isinstance(value, tuple | list):
        return tuple(map(renamed, value))
    return EQUAL_IN_PYTHON[value] if type(value) is int else value


@pytest.mark.parametrize("kind", ["register", "append", "set"])
def test_values_equal_only_in_python_stay_distinct(kind: str) -> None:
    rng = random.Random(kind)
    for _ in range(200):
        calls = mutated(kind, rng, history(kind, rng, 6))
        again = parse(
            "\n".join(
                jepsen(call._replace(value=renamed(call.value), response=renamed(call.response)) for call in calls)
            )
        )
        verdicts = [check_linearizable(version, MODELS[kind]).verdict for version in (calls, again)]
        assert verdicts[0] is verdicts[1], calls


DISTINCT = """1 1.0 1M true "1" 1/2 0.5 :a a \\a "a" nil [1] [true] #{1} #{true}
{1 2} {true 2} #{[1 2]} [[1 2]] #inst "2026" "2026" #:a{:b 1} {:b 1}"""
SAME = (
    "1 1N",
    "0.5 5e-1",
    "1.0M 1.00M",
    "[1 2] (1 2)",
    "#{1 2} #{2 1}",
    "{:a 1, :b 2} {:b 2 :a 1}",
    "#:a{:b 1} {:a/b 1}",
)
STORED = """{{:process 0 :type :invoke :f :write :value {0}}}
{{:process 0 :type :ok :f :write :value {0}}}
{{:process 0 :type :invoke :f :read :value nil}}
{{:process 0 :type :ok :f :read :value {1}}}"""


def test_equality_follows_clojure() -> None:
    values = [edn_text(value) for _, value in parse_edn(enumerate(DISTINCT.splitlines()))]
    for written, response in itertools.product(values, values):
        for model in (register, kv):
            verdict = check_linearizable(parse(STORED.format(written, response)), model).verdict
            assert (verdict is Verdict.VALID) == (written == response), (written, response)
    for pair in SAME:
        ((_, first), (_, other)) = parse_edn([(1, pair)])
        assert first == other, pair
        assert hash(first) == hash(other)


def test_keys_of_different_kinds_are_different_keys() -> None:
    keys = ("1", '"1"', "1.0", ":1", "true")
    calls = "\n".join(STORED.format(number, number).replace(":f", f":key {key} :f") for number, key in enumerate(keys))
    for model, text in itertools.product((register, kv), (calls, calls.replace(" :key", ", :key"))):
        checked = check_linearizable(parse(text), model)
        assert checked.verdict is Verdict.VALID
        assert f"in {len(keys)} parts" in checked.reason


def test_round_trip_keeps_every_kind_of_call() -> None:
    items = (Item("a", 'quo"ted\n'), Item("b", None, 3))
    calls = [
        Call(0, "set_all", items, None, 1, 2, version=3),
        Call(0, "set_all", items, False, 3, 4),
        Call(0, "cas_index", ("v", 3), False, 5, 6, "k", version=4),
        Call(0, "delete", None, None, 7, 8, "k", version=7),
        Call(0, "get", None, None, 9, 10, "k"),
        Call(0, "get", None, "v", 10.25, 10.5, "k", version=7),
        Call(0, "cas", (1, None), False, 11, 12, "k"),
        Call(0, "put", "", None, 13, 14, "k", known=False),
        Call(1, "put", "", None, 15, math.inf, "k", known=False),
    ]
    assert parse("\n".join(jepsen(calls))) == calls


def test_read_of_a_missing_key_may_report_any_index() -> None:
    """Consul reports the index of the whole store."""
    invocation = '{:process 0, :type :invoke, :f :get, :key "k"}\n'
    (call,) = parse(invocation + '{:process 0, :type :ok, :f :get, :key "k", :value nil, :modify-index 9}\n')
    assert check_linearizable([call], kv).verdict is Verdict.VALID


def test_porcupine_writer_accepts_only_supported_operations() -> None:
    calls = parse(KEY_VALUE)
    written = list(porcupine(calls))
    assert written[0] == KEY_VALUE.splitlines()[0]
    assert [call[1:] for call in parse("\n".join(written))] == [call[1:] for call in calls]
    with pytest.raises(UserError, match="cannot write delete"):
        list(porcupine([Call(0, "delete", None, None, 7, 8, "k", version=7)]))


def test_porcupine_round_trip_keeps_a_missing_key_among_numbers() -> None:
    calls = [Call(0, "get", None, None, 0, 1, "k"), Call(0, "put", 1, None, 2, 3, "k")]
    assert read(porcupine(calls)) == calls


def test_client_becomes_a_new_process_after_info() -> None:
    calls = [Call("a", "put", 1, None, 1, 2, "k", known=False), Call("a", "put", 2, None, 3, 4, "k")]
    assert [call.client for call in parse("\n".join(jepsen(calls)))] == [0, 1]


INVOKE = "{:process 0, :type :invoke, :f :read, :value nil}"
COMPLETE = "{:process 0, :type :ok, :f :read, :value 1}"
MALFORMED: dict[str, tuple[str, str]] = {
    "nothing": ("", "the history is empty"),
    "prose": ("Once upon a time\n", "line 1: this is neither EDN nor a line of Jepsen's log"),
    "completed before invoked": (f"{COMPLETE}\n{INVOKE}", "line 1: process 0 has no call"),
    "completed twice": (f"{INVOKE}\n{COMPLETE}\n{COMPLETE}", "line 3: process 0 has no call"),
    "asked twice": (f"{INVOKE}\n{INVOKE}", "line 2: process 0 must complete its call of line 1"),
    "unknown process": (f"{INVOKE}\n{COMPLETE.replace('0', '9', 1)}", "line 2: process 9 has no call"),
    "another call": (
        f"{INVOKE}\n{COMPLETE.replace(':read', ':write')}",
        "line 2: process 0 must complete its call of line 1",
    ),
    "another value": (
        "{:process 0, :type :invoke, :f :write, :value 1}\n{:process 0, :type :ok, :f :write, :value 2}",
        "line 2: process 0 must complete its call of line 1",
    ),
    "cut off": (f"[{INVOKE}\n{COMPLETE[:-1]}", "line 2: { is not closed"),
    "cut off in a text": ('{:process 0, :value "abc', "line 1: invalid string"),
    "closed too often": (f"{INVOKE}}}", "line 1: unexpected }"),
    "closed by another": ("[{:process 0]", "line 1: unexpected ]"),
    "no map": ("[1 2 3]", "line 1: not an operation: expected a map such as .*, got .*1"),
    "no event": ("{:a 1}", "line 1: not an operation: .* field `type`"),
    "no function": ("{:type :invoke}", "line 1: the operation has no :f"),
    "concurrent without a process": ("{:type :invoke :f :read}\n" * 2, "line 2: .* give each event a :process"),
    "JSON cut off": ('[{"type": "invoke", "f": "read"},\n{"type"', "line 1: not JSON"),
    "JSON nested deeply": ('{"type": "ok", "value": ' + "[" * 600 + "]" * 600 + "}", "line 1: not "),
    "a key alone": ("{:process}", "line 1: a map has .* a key without a value"),
    "a key twice": ("{:process 0 :process 1}", "line 1: a map has a duplicate key"),
    "no type": ("{:process 0 :f :read}", "line 1: not an operation: .* field `type`"),
    "an odd type": (f"{INVOKE}\n{COMPLETE.replace(':ok', ':okay')}", "line 2: not an operation: .*okay"),
    "an odd time": ('{:process 0 :type :ok :f :read :time "now"}', "line 1: not an operation: .*time"),
    "no value": ("{:process 0 :type @@}", "line 1: unexpected @@"),
    "a bad text": (r'{:process 0 :type "\q"}', "line 1: invalid string"),
    "time going back": (
        "{:process 0, :type :invoke, :f :read, :time 9000000000}\n{:process 1, :type :invoke, :f :read, :time 8}",
        "line 2: events are out of order: time goes back by 9.0 s",
    ),
    "shuffled": (
        "{:process 0, :type :invoke, :f :read, :index 9}\n{:process 1, :type :invoke, :f :read, :index 8}",
        "line 2: events are out of order: index 8 comes after 9",
    ),
    "a value that was not written": (
        STORED.format(1, '#object["[B" 0x2f "[B@2f"]'),
        "line 4: cannot compare a Java object",
    ),
    "a tag alone": ("{:process 0 :value #inst", "line 1: the history ends after #inst"),
    "an odd batch": ("{:process 0, :type :invoke, :f :set_all, :value 7}", "line 1: a batch must be a vector"),
    "nested for ever": ("[" * 100_000, "line 1: more than 32 brackets are open"),
    "an edited log": (f"{LOG}INFO  jepsen.util - 3	:invoke\n", "line 13: not an event: 3"),
    "unknown process in a log": (
        f"{LOG}INFO  jepsen.util - 3	:ok	:read	1\n",
        "line 13: process 3 has no call",
    ),
}


@pytest.mark.parametrize("name", MALFORMED)
def test_malformed_history_error_names_the_line(name: str) -> None:
    text, why = MALFORMED[name]
    with pytest.raises(UserError, match=why):
        parse(text)


OURS_ASKED = '{"event":"invoked","at_s":%s,"number":%d,"client":0,"node":"n1","request":%s}\n'
OURS_TOLD = '{"event":"completed","at_s":%s,"number":%d,"outcome":"ok","result":%s,"modify_index":%s}\n'
PUT = '{"function":"put","arguments":["k","a"]}'
GET = '{"function":"get","arguments":["k","linearizable"],"access":"linearizable read"}'
WROTE = OURS_ASKED % (1, 0, PUT) + OURS_TOLD % (2, 0, "null", 5)
OURS = WROTE + OURS_ASKED % (3, 1, GET) + OURS_TOLD % (4, 1, '"a"', "null")


def test_reads_native_history() -> None:
    assert [(call.function, call.value, call.response, call.version) for call in parse(OURS)] == [
        ("put", "a", None, 5),
        ("get", None, "a", None),
    ]
    for model in (kv, register):
        assert check_linearizable(parse(OURS), model).verdict is Verdict.VALID
        assert check_linearizable(parse(OURS.replace('"a","m', '"b","m')), model).verdict is Verdict.INVALID


OURS_WRONG: dict[str, tuple[str, str]] = {
    "cut off": (OURS[:-9], "line 4: "),
    "answered before it was asked": (OURS_TOLD % (2, 0, "null", 5) + WROTE, "line 1: request 0 completes"),
    "answered earlier than it was asked": (WROTE.replace('s":2', 's":0.5'), "line 2: request 0 completes at 0.5 but"),
    "answered twice": (WROTE + OURS_TOLD % (2, 0, "null", 5), "line 3: request 0 completes but is not"),
    "asked twice": (WROTE[: WROTE.index("\n") + 1] * 2, "line 2: request 0 is invoked twice"),
    "a question that nobody asked": (WROTE + OURS_TOLD % (2, 9, "null", 5), "line 3: request 9 completes"),
    "an event of EDN": (WROTE + "{:process 0}\n", "line 3: JSON is malformed"),
    "an empty line": (f"{WROTE}\n{WROTE}", "line 3: "),
    "nested for ever": ('{"a":' * 100_000, "line 1: "),
    "a field with the end of a line in it": ('{"event":"invoked","a\\n\\u001b[31m":1}', r"line 1: .*`a\?`"),
    "binary": ("\0\1\2\ufffd", "line 1: this is neither EDN"),
}


@pytest.mark.parametrize("name", OURS_WRONG)
def test_malformed_native_history_error_names_the_line(name: str) -> None:
    text, why = OURS_WRONG[name]
    with pytest.raises(UserError, match=why):
        parse(text)


@pytest.mark.parametrize("seed", range(3))
def test_corrupted_history_never_crashes_the_reader(seed: int) -> None:
    rng = random.Random(seed)
    for text in (LOG, EDN, KEY_VALUE, OURS):
        for _ in range(300):
            at, length = rng.randrange(len(text)), rng.randrange(4)
            edited = text[:at] + rng.choice(["", "}", '"', "9", ":", "[", " "]) + text[at + length :]
            with contextlib.suppress(UserError):
                read(edited.splitlines(keepends=True))


def test_custom_operation_takes_its_response_from_the_completion() -> None:
    def step(state: tuple[int, ...], call: Call) -> Any:
        if call.function == "push":
            return (*state, call.value)
        return state[:-1] if state and call.response == state[-1] else ILLEGAL

    stack = Model("stack", (), step)
    pushed = ["{:type :invoke :f :push :value 1 :process 0}", "{:type :ok :f :push :value 1 :process 0}"]
    for response, verdict in ((1, Verdict.VALID), (2, Verdict.INVALID)):
        popped = [
            "{:type :invoke :f :pop :value nil :process 1}",
            f"{{:type :ok :f :pop :value {response} :process 1}}",
        ]
        assert check_linearizable(read([*pushed, *popped]), stack).verdict is verdict


INDEPENDENT = """{:type :invoke :f :write :value [3 1] :process 0}
{:type :ok :f :write :value [3 1] :process 0}
{:type :invoke :f :write :value [4 7] :process 0}
{:type :ok :f :write :value [4 7] :process 0}
{:type :invoke :f :read :value [3 nil] :process 1}
{:type :ok :f :read :value [3 1] :process 1}"""


def test_independent_history_is_split_by_key() -> None:
    calls = read(INDEPENDENT.splitlines())
    assert {(call.key, call.function, call.value, call.response) for call in calls} == {
        (Symbol("3"), "write", 1, None),
        (Symbol("4"), "write", 7, None),
        (Symbol("3"), "read", None, 1),
    }
    assert check_linearizable(calls, register).verdict is Verdict.VALID


def test_independent_value_without_a_key_is_rejected() -> None:
    with pytest.raises(UserError, match=r"line 3: expected \[key value\]"):
        read(INDEPENDENT.replace("[4 7]", "7").splitlines())


@pytest.mark.parametrize("shape", ["{:value V :version N}", "{:version N :value V}", "[N V]", "{:data V :rev N}"])
@pytest.mark.parametrize(
    ("value_read", "verdict"), [("8", Verdict.VALID), ("9", Verdict.VALID), ("7", Verdict.INVALID)]
)
def test_results_with_a_version_are_checked_by_their_values(shape: str, value_read: str, verdict: Verdict) -> None:
    def versioned(value: str, version: int) -> str:
        return shape.replace("V", value).replace("N", str(version))

    calls = [
        ("read", "nil", "ok", versioned("nil", 0)),
        ("write", "1", "ok", versioned("1", 1)),
        ("write", "7", "ok", versioned("7", 2)),
        ("cas", "[7 8]", "ok", versioned("8", 3)),
        ("write", "9", "info", "9"),
        ("read", "nil", "ok", versioned(value_read, 4)),
    ]
    lines = [
        f"{{:process {process} :type :{kind} :f :{function} :value {value}}}"
        for process, (function, argument, end, result) in enumerate(calls)
        for kind, value in (("invoke", argument), (end, result))
    ]
    assert check_linearizable(read(lines), register).verdict is verdict


def test_lines_are_numbered_across_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.workloads.jepsen.events.BLOCK_CHARS", 50)
    write = ["{:type :invoke, :process 0, :f :write, :value 1}", "{:type :ok, :process 0, :f :write, :value 1}", ""]
    split_read = ["{:type :invoke, :process 0,", ":f :read}"]
    assert len(read([*write * 5, *split_read])) == 6
    with pytest.raises(UserError, match="line 18: process 0 must complete its call of line 16"):
        read([*write * 5, *split_read, *write])
