"""The lines of a log that a result shows."""

import math
import tracemalloc
from collections.abc import Sequence
from pathlib import Path

import pytest

from bench.core.case import PlannedRound
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import Ready, Record, RecoveryFinished, RoundEnded, ScenarioEnded, Started, Status
from bench.core.verdict import CheckResult, Verdict
from bench.report.logs import stored
from bench.report.logs.excerpts import node_excerpt
from bench.report.logs.stored import read_log
from bench.runs.private_files import LIST
from bench.runs.store import LOG
from faults.kinds import FailedFsync, Kill, Pause
from tests import recorded_runs
from tests.unit.bench.records import NODES, active, in_order

OUTAGE = CheckResult("check", Verdict.OUTAGE, "", 50, nodes=("n1",), since_s=40)
FAULTS = (*active(FailedFsync("n3"), 10, 11), *active(Pause("n2"), 40))
CAUSE = LogLine("n3", 10.5, "ERROR could not append")


def evidence(*records: Record) -> Evidence:
    return Evidence((), {}, in_order(*(Started(0, node) for node in NODES), *FAULTS, *records))


def shown(log: list[LogLine], *records: Record, result: CheckResult | None = OUTAGE, most: int = 0) -> list[str]:
    sections = node_excerpt(log, evidence(*records), result, most).sections
    return [line.split(maxsplit=1)[1] for lines in sections.values() for line in lines]


def test_a_crash_shows_the_panic_with_its_stack() -> None:
    panic = r'{"level":"panic","ts":"12:00","msg":"out of range","stacktrace":"raft.commitTo\n\tlog.go:326"}'
    log = [LogLine("n1", 1, panic), LogLine("n1", 3, "starting again")]
    crash = CheckResult("check", Verdict.CRASH, "", 1.5, nodes=("n1",))
    assert shown(log, Started(2, "n1"), result=crash) == ["panic: out of range", "raft.commitTo", "log.go:326"]


def test_a_fatal_line_with_a_long_stack_keeps_its_message() -> None:
    fatal = r'{"level":"fatal","msg":"wrong member","stacktrace":"main.start\n\tmain.go:3\nruntime.main"}'
    crash = CheckResult("check", Verdict.CRASH, "", 1.5, nodes=("n1",))
    assert shown([LogLine("n1", 1, fatal)], result=crash, most=2) == ["fatal: wrong member", "main.start"]


def test_a_rust_panic_is_shown_once_with_the_frame_of_the_program() -> None:
    panic = ["thread 'worker' panicked at src/log.rs:7:9:", "no entry"]
    runtime = ["   0: rust_begin_unwind", "      at /rustc/std/panicking.rs:6", "   1: core::panicking::panic_fmt"]
    own = ["   2: store::log::append", "      at ./src/log.rs:7:9"]
    log = [LogLine("n1", 1, text) for text in (*panic, *panic, *runtime, *own)]
    crash = CheckResult("check", Verdict.CRASH, "", 1.5, nodes=("n1",))
    assert shown(log, result=crash, most=4) == [*panic, *map(str.strip, own)]


def test_an_outage_prefers_the_lines_of_the_node_that_should_have_served() -> None:
    log = [CAUSE, LogLine("n2", 41, "ERROR not the leader"), LogLine("n1", 42, "waiting for a lock")]
    assert shown(log, most=2) == ["n3: ERROR could not append", "n1: waiting for a lock"]


def test_a_short_python_traceback_keeps_the_frame_of_the_program() -> None:
    own = ['  File "/db/main.py", line 33, in recover', "    json.loads(line)"]
    library = ['  File "/usr/lib/python3.11/json/decoder.py", line 355, in decode', "    raise error", "    ^^^^^"]
    log = [LogLine("n1", 1, text) for text in (*own, "    ~~~~^^^^", *library, "ValueError: no JSON")]
    crash = CheckResult("check", Verdict.CRASH, "", 1.5, nodes=("n1",))
    assert shown(log, result=crash, most=3) == [*map(str.strip, own), "ValueError: no JSON"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ('[01/Jan/2027 10:00:01] "PUT /kv/a HTTP/1.1" 200', '[01/Jan/2027 10:00:41] "PUT /kv/end HTTP/1.1" 504'),
        ("error from 75647a0b-fabc-454d-a818-78c1be0011aa", "error from ab8e9e05c52164694d"),
        ('{"level":"warn","msg":"slow","key":"a"}', '{"level":"warn","msg":"slow","key":"b"}'),
        ("started", "\tat java.base/java.lang.Thread.run(Thread.java:840)"),
        ("started", "main.(*store).put(0xc000112000, {0x1, 0x2})"),
    ],
)
def test_usual_lines_and_stack_frames_do_not_hide_the_cause(before: str, after: str) -> None:
    assert shown([LogLine("n2", 1, before), CAUSE, LogLine("n1", 41, after)]) == ["n3: ERROR could not append"]


def test_a_pattern_is_shown_once_with_its_nodes() -> None:
    log = [LogLine(node, 41, f"2027/01/01 10:00:41 {node} campaigns") for node in ("n1", "n3", "n1")]
    assert shown(log) == ["n1, n3: n1 campaigns (3 like this)"]


def test_an_error_comes_before_elections_and_lost_connections() -> None:
    log = [LogLine("n1", 10.1, "campaigning"), LogLine("n1", 10.2, "ERROR connection refused"), CAUSE]
    assert shown(log, most=1) == ["n3: ERROR could not append"]
    assert node_excerpt(log, evidence(), OUTAGE).at_s == CAUSE.at_s


def repeated(node: str, message: str, since_s: int = 41, until_s: int = 50) -> list[LogLine]:
    return [LogLine(node, at_s, message) for at_s in range(since_s, until_s)]


def best(*lines: LogLine, count: int = 1, records: Sequence[Record] = (), fault_until_s: float = math.inf) -> list[str]:
    """Return the messages that are shown for an outage, while n2 is paused from 40 s on."""
    starts = [Started(0, node) for node in NODES]
    timeline = in_order(*starts, *active(Pause("n2"), 40, fault_until_s), *records)
    log = sorted(lines, key=lambda line: line.at_s)
    return [line.message for line in node_excerpt(log, Evidence((), {}, timeline), OUTAGE, count).lines]


@pytest.mark.parametrize(
    "lost_peer",
    [
        "ERROR dial tcp 127.0.0.1:7002: i/o timeout",
        "Error on socket: Connection refused",
        "FATAL: the server closed the connection unexpectedly",
        "ERROR failed to send: EOF",
        "WARN marking member 2 as failed",
    ],
)
def test_a_lost_peer_that_the_fault_explains_comes_last(lost_peer: str) -> None:
    log = [*repeated("n1", lost_peer), LogLine("n1", 42, "waiting for a lock")]
    assert best(*log) == ["waiting for a lock"]
    assert best(*log, count=2) == [lost_peer, "waiting for a lock"]


def test_a_peer_that_stays_lost_after_the_heal_is_not_explained() -> None:
    log = [*repeated("n1", "ERROR connection refused"), LogLine("n1", 42, "WARN slow request")]
    assert best(*log, fault_until_s=43) == ["ERROR connection refused"]


def test_a_complaint_that_names_a_limit_comes_before_earlier_warnings() -> None:
    reason = "unable to take over: disconnected for longer than allowed"
    assert best(LogLine("n1", 41, "WARN state changed"), LogLine("n1", 45, reason)) == [reason]


def test_a_network_error_between_healthy_nodes_is_not_explained_by_a_later_fault() -> None:
    error = "ERROR handshake failed: EOF"
    log = [*repeated("n1", error, 30, 50), LogLine("n1", 42, "WARN slow request")]
    assert shown(log, most=1) == [f"n1: {error} (20 like this)"]


@pytest.mark.parametrize(("node", "expected"), [("n1", "ERROR connection reset"), ("n3", "waiting for a lock")])
def test_a_restart_explains_only_the_lost_connections_of_other_nodes(node: str, expected: str) -> None:
    log = [LogLine(node, 21.5, "ERROR connection reset"), LogLine(node, 22, "waiting for a lock")]
    assert best(*log, records=active(Kill(("n1",)), 20, 21)) == [expected]


def test_a_one_letter_tag_does_not_make_a_line_new() -> None:
    log = [LogLine("n1", 1, "7:S WARN few file handles"), CAUSE, LogLine("n1", 41, "8:M WARN few file handles")]
    assert shown(log) == ["n3: ERROR could not append"]


@pytest.mark.parametrize(("long", "short"), [("ab12" * 25, "ab12ab12..."), ("/folder" * 15 + "/log", ".../folder/log")])
def test_a_long_line_loses_its_ids_and_paths_before_its_words(long: str, short: str) -> None:
    message = "ERROR {0} belongs to another history than {0}"
    assert shown([LogLine("n1", 41, message.format(long))]) == [f"n1: {message.format(short)}"]


def test_a_connection_that_is_rejected_for_a_reason_is_not_explained() -> None:
    reason = "ERROR rejecting connection: the name does not match"
    assert best(*repeated("n1", reason), *repeated("n1", "campaigning")) == [reason]


@pytest.mark.parametrize(("until_s", "expected"), [(50, "WARN log gap"), (45, "ERROR stale index")])
def test_a_warning_that_recurs_until_the_end_comes_before_an_error(until_s: int, expected: str) -> None:
    assert best(LogLine("n1", 41, "ERROR stale index"), *repeated("n1", "WARN log gap", 42, until_s)) == [expected]


@pytest.mark.parametrize("refusal", ["-promotion-aborted shard", "this node is not eligible"])
def test_a_refusal_without_a_level_comes_before_progress(refusal: str) -> None:
    assert best(*repeated("n1", "+promotion-started shard"), *repeated("n1", refusal, 42)) == [refusal]


def test_an_exception_comes_before_the_line_that_introduces_it() -> None:
    cause = "java.io.IOException: Bad length"
    record = ["ERROR Unexpected exception:", cause, "\tat Reader.read(Reader.java:1)"]
    assert best(*(LogLine("n1", 41, text) for text in record)) == [cause]


def test_a_line_is_explained_with_its_exception() -> None:
    record = [LogLine("n1", 41, text) for text in ("ERROR Unexpected exception:", "java.io.EOFException")]
    assert best(*record, LogLine("n1", 42, "waiting for a lock")) == ["waiting for a lock"]


def test_a_wrong_result_does_not_prefer_recurring_lines() -> None:
    log = [LogLine("n1", 41, "ERROR stale index"), *repeated("n1", "WARN slow request", 42)]
    assert shown(log, result=CheckResult("check", Verdict.INVALID, "", 50), most=1) == ["n1: ERROR stale index"]


def test_each_role_gets_a_line() -> None:
    log = [LogLine("n1", 41, "ERROR no entry"), LogLine("n1", 42, "ERROR stalled"), LogLine("n3", 43, "WARN log gap")]
    assert best(*log, count=2, records=[Status(41, "n3", 41, "Leader", 2)]) == ["ERROR no entry", "WARN log gap"]


def test_a_plain_line_of_another_role_does_not_displace_an_error() -> None:
    log = [LogLine("n1", 41, "ERROR no entry"), LogLine("n1", 42, "ERROR stalled"), LogLine("n3", 43, "campaigning")]
    assert best(*log, count=2) == ["ERROR no entry", "ERROR stalled"]


def test_a_variant_of_a_shown_line_gives_way_to_another_message() -> None:
    first, variant = (f"ERROR could not serve the {kind} of a client" for kind in ("read", "write"))
    log = [LogLine("n1", 41, first), LogLine("n1", 42, variant), LogLine("n1", 43, "WARN log gap")]
    assert best(*log, count=2) == [first, "WARN log gap"]


def test_an_unfinished_round_repeats_only_the_errors_of_earlier_ones() -> None:
    log = [LogLine("n3", at_s, text) for at_s in (10.5, 41) for text in ("campaigning", CAUSE.message)]
    earlier = RoundEnded(20, 5, PlannedRound("fsync"))
    assert shown(log, earlier) == ["n3: ERROR could not append (also after an earlier fault)"]


def test_the_log_ends_before_the_final_kills() -> None:
    assert shown([LogLine("n1", 60.01, "lost the connection")], ScenarioEnded(60), result=None) == []


def test_the_excerpt_of_a_shared_cluster_begins_at_the_fault_of_the_failed_test() -> None:
    assert shown([CAUSE, LogLine("n1", 41, "campaigning")], RecoveryFinished(20, 19)) == ["n1: campaigning"]


def test_tls_noise_and_the_errors_of_a_successful_start_do_not_hide_a_warning() -> None:
    noise = [LogLine("n1", 10.1, "ERROR running as root"), LogLine("n1", 41, "TLS handshake error: EOF")]
    assert shown([*noise, LogLine("n3", 42, "WARN log gap")], Ready(12, 12), most=1) == ["n3: WARN log gap"]


@pytest.mark.parametrize("result", [OUTAGE, CheckResult("check", Verdict.CRASH, "", 50, nodes=("n1",))])
def test_a_large_log_is_quoted_without_being_held_in_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, result: CheckResult
) -> None:
    monkeypatch.setattr(stored, "MAX_LOADED_BYTES", 0)
    run = recorded_runs.crash(tmp_path)
    messages = [*(f"appended entry {index}" for index in range(40_000)), "panic: wrong password hunter2hunter2"]
    (run.folder / LOG).write_text("".join(f"n1     49.0000 INFO    log: {message}\n" for message in messages))
    (run.folder / LIST).write_text('["hunter2hunter2"]')
    tracemalloc.start()
    try:
        excerpt = node_excerpt(read_log(run), evidence(), result)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert LogLine("n1", 49, "panic: wrong password REDACTED") in excerpt.lines
    assert peak_bytes < run.log_bytes
