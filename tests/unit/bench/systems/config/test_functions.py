"""Clients made of plain functions."""

from __future__ import annotations

import gc
import re
from pathlib import Path

import pytest

from bench.backends.live.waiting import wait_until
from bench.core.operations import Invoke, Outcome, Request, Response
from bench.systems.config.functions import ClientFile, FunctionConnection
from bench.workloads.key_value.requests import Cas, Delete, Get, GetAll, Put
from faults import freezes
from faults.errors import UserError
from faults.links import Address

DEFAULTS = """import pathlib, threading
DEFINITELY_FAILED = (PermissionError,)
def connect(host, port, timeout_s): return {}
def put(db, key, value): db[key] = value
def get(db, key, linearizable): return db.get(key)
"""


def connect(folder: Path, line_6: str, timeout_s: float = 30) -> FunctionConnection:
    (folder / "client.py").write_text(DEFAULTS + line_6)
    client = ClientFile(folder / "client.py", "run: pip install mydb")
    return FunctionConnection(client, Address("127.0.0.1", 1), {"folder": str(folder)}, timeout_s)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("def put(*_): return 1", Response(Outcome.OK)),
        ("def put(*_): raise OSError('reset')", Response(Outcome.UNKNOWN, "client.py:6: OSError: reset")),
        ("async def put(*_): raise OSError", Response(Outcome.UNKNOWN, "client.py:6: OSError")),
        ("def put(*_): raise PermissionError", Response(Outcome.FAILED, "client.py:6: PermissionError")),
        ("def connect(*_): raise OSError", Response(Outcome.FAILED, "client.py:6: OSError")),
    ],
)
def test_the_outcome_of_a_write(tmp_path: Path, source: str, expected: Response) -> None:
    assert connect(tmp_path, source).call(Put("k", "v")) == expected


@pytest.mark.parametrize(
    ("body", "is_client_error"),
    [
        ("db['value']", True),
        ("b'\\xff'.decode()", True),
        ("int('')", True),
        ("db.get('row')[0]", True),
        ("import json; json.loads('')", True),
        ("import json; json.loads(7)", True),
        ("raise ValueError('not the leader')", False),
        ("raise TimeoutError", False),
        ("assert db, 'not the leader'", False),
    ],
)
def test_an_error_in_handling_data_is_not_a_refusal(tmp_path: Path, body: str, is_client_error: bool) -> None:
    response = connect(tmp_path, f"def get(db, *_): {body}").call(Get("k"))
    assert response.outcome == Outcome.UNKNOWN
    assert response.is_client_error == is_client_error
    assert response.reason.startswith("client.py:6: ")


@pytest.mark.parametrize(("listed", "outcome"), [("Exception", Outcome.UNKNOWN), ("KeyError", Outcome.FAILED)])
def test_a_listed_base_class_does_not_make_a_bug_a_refusal(tmp_path: Path, listed: str, outcome: Outcome) -> None:
    source = f"DEFINITELY_FAILED = ({listed},)\ndef put(db, *_): db['index']"
    assert connect(tmp_path, source).call(Put("k", "v")).outcome is outcome


@pytest.mark.parametrize(
    ("result", "value"),
    [("b''", ""), ("b'a\\xff'", "a\ufffd"), ("memoryview(b'a')", "a"), ("bytearray(b'a')", "a"), ("'\\udcff'", "?")],
)
def test_a_value_may_be_empty_or_binary(tmp_path: Path, result: str, value: str) -> None:
    assert connect(tmp_path, f"def get(*_): return {result}").call(Get("k")) == Response(Outcome.OK, result=value)


def test_a_long_error_keeps_its_position_and_its_end(tmp_path: Path) -> None:
    reason = connect(tmp_path, "def put(*_): raise OSError('x' * 999 + ': no quorum')").call(Put("k", "v")).reason
    assert re.fullmatch(r"client.py:6: OSError: x{1,99} \.\.\. x{1,199}: no quorum", reason)


def test_an_error_from_a_mock_is_not_an_outcome_of_the_node(tmp_path: Path) -> None:
    source = "from unittest import mock\ndef put(*_): mock.Mock(side_effect=OSError('mocked'))()"
    with pytest.raises(UserError, match="OSError: mocked"):
        connect(tmp_path, source).call(Put("k", "v"))


def test_a_connection_is_reused_until_a_call_is_unknown(tmp_path: Path) -> None:
    connection = connect(tmp_path, "def put(db, key, value): db[key] = str(int(value)).encode()")
    connection.call(Put("k", "1"))
    assert connection.call(Get("k")).result == "1"
    connection.call(Put("k", "no number"))
    assert connection.call(Get("k")) == Response(Outcome.OK)


def test_a_hanging_function_times_out_and_its_connection_is_closed(tmp_path: Path) -> None:
    source = """def put(db, *_): db.wait()
def connect(*_): return threading.Event()
def close(db, fields): pathlib.Path(fields["folder"], "closed").touch(); db.set()"""
    response = connect(tmp_path, source, timeout_s=1).call(Put("k", "v"))
    assert response == Response(Outcome.UNKNOWN, "client.py:6: put timed out after 1 s")
    wait_until((tmp_path / "closed").exists, "the connection is closed")


def test_a_function_that_holds_the_gil_beyond_its_timeout_times_out(tmp_path: Path) -> None:
    source = "def pop(db): import ctypes; ctypes.PyDLL(None).usleep(1_300_000)"
    with freezes.watched():
        response = connect(tmp_path, source, timeout_s=0.5).call(Invoke("pop"))
    assert response == Response(Outcome.UNKNOWN, "client.py:6: pop timed out after 0.5 s")


@pytest.mark.parametrize(
    ("request_", "source", "expected"),
    [
        (Invoke("add", (1, [2])), "def add(db, a, b): return {'sum': (a, *b, b'x')}", {"sum": [1, 2, "x"]}),
        (GetAll(("a", "b")), "def get_all(db, keys): return {keys[0]: b'1'}", {"a": "1"}),
        (Invoke("pop"), "from bench.core.operations import *\ndef pop(db): return Response(Outcome.OK, result=7)", 7),
    ],
)
def test_a_request_is_served_by_the_function_of_its_name(
    tmp_path: Path, request_: Request, source: str, expected: object
) -> None:
    assert connect(tmp_path, source).call(request_) == Response(Outcome.OK, result=expected)


def test_a_result_that_is_not_json_is_a_bug_in_the_file(tmp_path: Path) -> None:
    with pytest.raises(UserError, match=r"client.py:6: pop returned .1.; return None, a number"):
        connect(tmp_path, "def pop(db): return {1}").call(Invoke("pop"))


def test_a_false_result_refuses_a_delete(tmp_path: Path) -> None:
    connection = connect(tmp_path, "def delete(db, key, expected): return key == 'there'")
    assert connection.call(Delete("there")) == Response(Outcome.OK)
    assert [connection.call(Delete("k", index)).reason for index in (None, 3)] == ["key not found", "cas mismatch"]


def test_cas_and_get_report_versions(tmp_path: Path) -> None:
    source = "def cas(db, key, value, expected): return 8 if expected == 7 else None\ndef get(*_): return 'v', 7"
    connection = connect(tmp_path, source)
    assert connection.call(Get("k")) == Response(Outcome.OK, result="v", modify_index=7)
    assert connection.call(Cas("k", "w", 7)) == Response(Outcome.OK, modify_index=8)
    assert connection.call(Cas("k", "w", 6)) == Response(Outcome.FAILED, "cas mismatch")


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("def get(*_): return vaule", "client.py:6: NameError"),
        ("def get(db, key): pass", "client.py:6: TypeError: get.. takes 2"),
        ("def get(*_): return ['v']", "client.py:6: get returned .'v'.; return str or None"),
        ("import no_mydb", "client.py:6: .*No module named 'no_mydb'; run: pip install mydb"),
        ("def get(", "client.py: SyntaxError: .*line 6"),
    ],
)
def test_a_bug_in_the_file_is_not_blamed_on_the_database(tmp_path: Path, source: str, error: str) -> None:
    with pytest.raises(UserError, match=error):
        connect(tmp_path, source).call(Get("k"))


@pytest.mark.parametrize(
    ("requires", "advice"),
    [
        ("run: apt install mydb; pip install mydb; and not as root", "run: pip install mydb"),
        ("run: apt install mydb python3-mydb", "run: apt install mydb python3-mydb"),
        ("", "install it with pip"),
    ],
)
def test_a_missing_module_gets_only_the_advice_for_modules(tmp_path: Path, requires: str, advice: str) -> None:
    file = tmp_path / "client.py"
    file.write_text("import no_mydb")
    with pytest.raises(UserError, match=f"'no_mydb'; {advice}$"):
        ClientFile(file, requires)


def test_a_failed_connection_is_freed_without_the_garbage_collector(tmp_path: Path) -> None:
    source = """class Db:
    def __del__(self): self.freed.touch()
def connect(*_): return Db()
def put(db, key, value, fields): db.freed = pathlib.Path(fields["folder"], "freed"); raise OSError"""
    gc.disable()
    try:
        connect(tmp_path, source).call(Put("k", "v"))
        wait_until((tmp_path / "freed").exists, "the connection is freed")
    finally:
        gc.enable()
