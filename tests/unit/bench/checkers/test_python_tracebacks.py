"""A Python thread that dies of an uncaught exception is a CRASH, unless that is a connection's error."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from bench.backends.live.log import MAX_MESSAGES_OF_CLASS, ErrorScanner
from bench.checkers.crashes import no_node_crashes
from bench.checkers.logs import LogPatterns
from bench.checkers.notes import with_notes
from bench.checkers.python_tracebacks import is_connection_error
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.timeline import DiskFailed, Exited, Logged, Record, ScenarioEnded, ShutDown, Started, Timeline, select
from bench.core.verdict import CheckResult, Verdict
from faults.kinds import FullDisk
from tests.unit.bench.checkers.expectations import suggested
from tests.unit.bench.records import active, in_order

PREAMBLE = """
import _thread, json, logging, multiprocessing, socket, socketserver, sys, threading, traceback
class Corrupt(Exception): pass
def bug(): {}["k"]
def reset(): raise ConnectionResetError(104, "reset")
def fail(error): raise error
def during(first, second):
    try: first()
    except Exception: second()
def run(target, *arguments):
    thread = threading.Thread(target=target, args=arguments, name="worker")
    thread.start()
    thread.join()
def group(*members): return ExceptionGroup("many", members)
def raised(target, *arguments):
    try: target(*arguments)
    except Exception as error: return error
def handle(handler):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), lambda *_: handler()) as server:
        with socket.create_connection(server.server_address):
            server.handle_request()
def bare(target):
    done = threading.Event()
    sys.unraisablehook = lambda failure: (sys.__unraisablehook__(failure), done.set())
    _thread.start_new_thread(target, ())
    done.wait()
"""
BUG = "KeyError: 'k'"
RESET = "ConnectionResetError: [Errno 104] reset"
PROGRAMS = {
    "a bug": ("run(bug)", [BUG], []),
    "a connection's error": ("run(reset)", [], [RESET]),
    "a bug in the handler of a connection's error": ("run(during, reset, bug)", [BUG], []),
    "a connection's error with a cause": ("run(during, bug, reset)", [], [RESET]),
    "a cause without frames": ("error = Corrupt(); error.__cause__ = OSError(); run(fail, error)", ["Corrupt"], []),
    "a message of two lines": ("run(fail, Corrupt('a\\nTimeoutError: b'))", ["Corrupt: a"], []),
    "a group": (
        "run(fail, group(raised(reset), group(TimeoutError()), raised(during, reset, bug))); run(fail, Corrupt())",
        [BUG, "Corrupt"],
        [RESET, "TimeoutError"],
    ),
    "a group of connection errors": (
        "run(fail, group(raised(during, bug, reset), group(TimeoutError()))); logging.error('', exc_info=raised(bug))",
        [],
        [RESET, "TimeoutError", BUG],
    ),
    "a group as a cause": ("run(during, lambda: fail(group(raised(bug))), reset)", [], [RESET]),
    "a closed pipe": ("run(multiprocessing.Pipe()[0].recv)", [], ["EOFError"]),
    "a closed socket": (
        "peer = socket.socket(); peer.close()\nrun(lambda: peer.sendall(b'x'))",
        [],
        ["OSError: [Errno 9] Bad file descriptor"],
    ),
    "a closed stream": (
        "import pickle; rfile = socket.socketpair()[0].makefile('rb')\nrun(lambda: pickle.load(rfile))",
        [],
        ["EOFError: Ran out of input"],
    ),
    "a listener that was shut down": (
        "server = socket.create_server(('127.0.0.1', 0)); server.shutdown(socket.SHUT_RDWR); run(server.accept)",
        [],
        ["OSError: [Errno 22] Invalid argument"],
    ),
    "another invalid argument": (
        "run(fail, OSError(22, 'Invalid argument'))",
        ["OSError: [Errno 22] Invalid argument"],
        [],
    ),
    "a short file": ("run(fail, EOFError())", ["EOFError"], []),
    "an exit": ("run(sys.exit)", [], []),
    "a caught bug": ("run(during, bug, lambda: logging.exception('failed'))", [], [BUG]),
    "a caught bug with the stack": ("run(during, bug, lambda: logging.exception('', stack_info=True))", [], [BUG]),
    "a caught bug under a heading": ("during(bug, lambda: logging.exception('Exception in thread a:'))", [], [BUG]),
    "a caught bug in JSON": ("during(bug, lambda: print(json.dumps({'e': traceback.format_exc()})))", [], [BUG]),
    "a handler of socketserver": ("handle(bug)", [], [BUG]),
    "a bare thread": ("bare(bug); bare(reset)", [BUG], [RESET]),
    "a hook that logs": (
        "threading.excepthook = lambda death: logging.error('oops', exc_info=death.exc_value); run(bug)",
        [BUG],
        [],
    ),
    "no frames": ("sys.tracebacklimit = 0; run(during, reset, bug)", [BUG], []),
    "few frames": ("sys.tracebacklimit = 1; run(during, bug, reset)", [], [RESET]),
}


def output_of(program: str, folder: Path) -> list[str]:
    file = folder / "server.py"
    file.write_text(PREAMBLE + program)
    command = [sys.executable, "-S", str(file)]
    return subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=True
    ).stdout.splitlines()


def scan(lines: list[str], *expected: Expected) -> list[Logged]:
    timeline = Timeline(lambda: 20.0)
    scanner = ErrorScanner(LogPatterns(), expected, timeline, lambda text: text.replace("hunter2", "***"))
    for line in lines:
        scanner.scan("n1", [line])
    scanner.settle("n1")
    return list(select(timeline, Logged))


def exceptions(lines: list[str]) -> tuple[list[str], list[str]]:
    """Return the exceptions that are a crash, and the others."""
    records = scan(lines)
    fatal = [record.line.partition(": ")[2] for record in records if record.panic]
    return fatal, [record.line for record in records if record.is_survived_exception]


def traceback(exception: str, function: str = "_bootstrap_inner") -> list[str]:
    frame = f'  File "/lib/threading.py", line 1045, in {function}'
    return ["Traceback (most recent call last):", frame, "    self.run()", exception]


def death(exception: str) -> list[str]:
    return ["Exception in thread worker:", *traceback(exception)]


def check(lines: list[str], *records: Record, expected: tuple[Expected, ...] = ()) -> CheckResult:
    timeline = in_order(Started(0, "n1"), *scan(lines, *expected), *records, ScenarioEnded(100))
    return no_node_crashes(Evidence((), {}, timeline, expected=expected))[0]


@pytest.mark.parametrize(("program", "fatal", "survived"), PROGRAMS.values(), ids=PROGRAMS)
def test_the_output_of_python(tmp_path: Path, program: str, fatal: list[str], survived: list[str]) -> None:
    assert exceptions(output_of(program, tmp_path)) == (fatal, survived)


@pytest.mark.parametrize("name", ["a bug in the handler of a connection's error", "a group", "a bare thread"])
def test_prefixes_colours_and_other_lines_change_nothing(tmp_path: Path, name: str) -> None:
    program, fatal, _ = PROGRAMS[name]
    lines = output_of(program, tmp_path)
    prefixed = [f"\x1b[31m12:00:{number} [err]\x1b[0m {line}" for number, line in enumerate(lines)]
    others = ["INFO: elected", "ready", "raft.log: synced", "retrying after TimeoutError: timed out"]
    mixed = [line for own in lines for line in (own, *others)]
    assert exceptions(prefixed)[0] == exceptions(mixed)[0] == fatal


@pytest.mark.parametrize("position", range(1, 5))
def test_a_caught_traceback_may_interrupt_that_of_a_dying_thread(position: int) -> None:
    for dying, caught, fatal in (BUG, RESET, [BUG]), (RESET, BUG, []):
        lines = death(dying)
        lines[position:position] = traceback(caught, "serve")
        assert exceptions(lines)[0] == fatal


def test_another_line_may_split_an_exception() -> None:
    assert exceptions([*death("KeyError12:00:01 INFO elected"), ": 'k'"])[0] == ["KeyError"]


def test_a_heading_may_split_another_traceback() -> None:
    *begun, exception = death(BUG)
    assert exceptions([*begun, f"Exception in thread {exception}", "other:", *traceback(RESET)]) == ([BUG], [RESET])


def test_threads_may_die_together() -> None:
    lines = [line for pair in zip(death(BUG), death("OSError: full"), strict=True) for line in pair]
    assert sorted(exceptions(lines)[0]) == [BUG, "OSError: full"]
    assert exceptions([*lines[:-2], f" ^^{BUG}", f"   {RESET}"])[0] == [BUG]
    cause = ["Exception in thread other:", *traceback("_queue.Empty", "get")]
    link = "During handling of the above exception, another exception occurred:"
    assert exceptions([*cause, *death(RESET), link, *traceback("TimeoutError")])[0] == []
    *begun, empty = cause
    swapped = [*begun, *death(RESET)[:-1], empty, RESET, link]
    assert exceptions([*swapped, *traceback("TimeoutError")])[0] == []
    assert exceptions([*swapped, *traceback(BUG)])[0] == [BUG]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("BrokenPipeError: [Errno 32] Broken pipe", True),
        ("OSError: [Errno 113] No route to host", True),
        ("http.client.RemoteDisconnected: Remote end closed connection without response", True),
        ("urllib.error.URLError: <urlopen error [Errno 111] Connection refused>", True),
        ("urllib.error.URLError: <urlopen error [Errno -2] Name or service not known>", True),
        ("urllib.error.URLError: <urlopen error EOF occurred in violation of protocol (_ssl.c:992)>", True),
        ("OSError: Multiple exceptions: [Errno 111] Connect call failed ('::1', 7001)", True),
        ("OSError: [Errno 112] Host is down", True),
        ("psycopg.OperationalError: connection timeout expired", True),
        ("requests.exceptions.ReadTimeout", True),
        ("kazoo.exceptions.ConnectionLoss", True),
        ("psycopg.OperationalError: server closed the connection unexpectedly", True),
        ("OSError: [Errno 28] No space left on device", False),
        ("sqlite3.OperationalError: database is locked", False),
        ("KeyError: 'connection lost'", False),
        ("ValueError: timeout must be positive", False),
        ("app.connection.CorruptFrame", False),
    ],
)
def test_what_is_a_connection_error(line: str, expected: bool) -> None:
    assert is_connection_error(line) is expected


@pytest.mark.parametrize(
    ("pattern", "verdict"),
    [("^KeyError: 'k'", Verdict.VALID), ("thread worker", Verdict.VALID), ("OSError", Verdict.CRASH)],
)
def test_expected_matches_the_exception_or_the_thread(pattern: str, verdict: Verdict) -> None:
    assert check(death(BUG), expected=(Expected(log=pattern),)).verdict is verdict


def test_the_suggested_entry_covers_only_that_exception() -> None:
    entries = suggested(check(death("OSError: cannot open /runs/1/log at 17")))
    assert check(death("OSError: cannot open /runs/2/log at 4"), expected=entries).verdict is Verdict.VALID
    assert check(death("OSError: cannot lock"), expected=entries).verdict is Verdict.CRASH


def test_a_dead_thread_has_the_waivers_of_a_panic() -> None:
    full = *active(FullDisk("n1"), 18, 19), DiskFailed(19, "n1", "full_disk")
    no_space = death("OSError: [Errno 28] No space left on device")
    assert check(no_space, *full, Exited(21, "n1", 1)).verdict is Verdict.VALID
    assert check(death(BUG), *full, Exited(21, "n1", 1)).verdict is Verdict.CRASH
    assert check(death(BUG), ShutDown(21, "n1", 0, since_s=19)).verdict is Verdict.CRASH


def test_records_have_no_secrets_and_few_repeats() -> None:
    caught = [line for word in "aabcdefg" for line in traceback(f"KeyError: hunter2 {word}", "serve")]
    records = scan([*caught, *death("OSError: hunter2")])
    assert len(records) == MAX_MESSAGES_OF_CLASS + 1
    assert "hunter2" not in repr(records)


@pytest.mark.parametrize(
    ("statement", "line"),
    [("assert position > 9", "AssertionError"), ("json.loads('{')", "JSONDecodeError"), ("eval('x')", "NameError")],
)
def test_a_crash_names_the_innermost_statement_of_the_program(statement: str, line: str, tmp_path: Path) -> None:
    records = scan(output_of(f"def apply(position):\n    {statement}\nrun(apply, 4)", tmp_path))
    (crash,) = no_node_crashes(Evidence((), {}, (Started(0, "n1"), *records)))
    assert line in crash.reason
    assert crash.reason.endswith(f", at server.py:{len(PREAMBLE.splitlines()) + 2} {statement}")


def test_a_caught_assertion_names_its_statement_without_secrets(tmp_path: Path) -> None:
    program = "def check():\n    assert not 'hunter2'\nduring(check, traceback.print_exc)"
    records = scan(output_of(program, tmp_path))
    outage = CheckResult("check", Verdict.OUTAGE, "no writes", 21.0, nodes=("n1",))
    noted = with_notes(outage, Evidence((), {}, (Started(0, "n1"), *records)))
    assert any(note.endswith("assert not '***'") for note in noted.notes)
