"""Formatting of node output and log lines."""

from __future__ import annotations

import logging
import time

import pytest

from bench.backends.live.log import MAX_MESSAGES, ErrorScanner, last_lines
from bench.checkers.logs import LogPatterns
from bench.core.timeline import Logged, Timeline, select
from bench.systems.log_format import OutputRecord, RunFormatter


def test_last_lines_returns_the_end_of_the_output() -> None:
    output = "".join(f"line {number}\n" for number in range(20))
    assert last_lines(output).split() == [word for number in range(15, 20) for word in ("line", str(number))]
    assert last_lines("") == "nothing"


def test_log_time_is_relative_to_the_start_of_the_run() -> None:
    record = logging.LogRecord("node", logging.INFO, __file__, 1, "it leads", None, None)
    record.created = time.time() + 2
    line = RunFormatter(time.monotonic() - 10).format(record)
    assert round(float(line.split()[0])) == 12
    assert line.split()[1:] == ["INFO", "node:", "it", "leads"]


def test_each_line_of_a_batch_gets_the_time_and_level() -> None:
    lines = ["100% done", "", "  at Main"]
    text = RunFormatter(time.monotonic()).format(OutputRecord("\n".join(lines), lines))
    assert [line.split(" INFO    log: ")[1] for line in text.split("\n")] == lines


@pytest.mark.parametrize(
    "line", ["PANIC: no space", "pa\x1b[1mnic: coloured", r'{"msg":"lost \"x\""}', r"raw\tonly", "evicted", "bad sum"]
)
def test_a_match_is_found_among_other_lines(line: str) -> None:
    patterns = LogPatterns(invalid=("^bad sum$", 'lost "x"', r"raw\\t"))
    assert patterns.candidates(["İ listening", line, "ready"], expected=["^evicted"]) == [line]


def noted(lines: list[str]) -> list[str]:
    """Return the lines that are recorded as errors. "later" stands for a second without any line."""
    now_s = 0.0
    timeline = Timeline(lambda: now_s)
    scanner = ErrorScanner(LogPatterns(), (), timeline)
    for line in lines:
        if line == "later":
            now_s += 1
        scanner.scan("n1", [line])
    return [error.line for error in select(timeline, Logged)]


def test_only_panics_and_suspicious_lines_are_recorded() -> None:
    lines = ["panic: early", "risk of corruption", "segment 3 is corrupt"]
    assert noted(["listening", *lines]) == lines


def test_later_errors_are_recorded_too_but_a_flood_is_thinned_out() -> None:
    flood = [f"panic: {letter}" for letter in "abcdefghijklmnop"]
    lines = ["panic: a", *flood, "WARNING: DATA RACE", "later", "panic: a"]
    assert noted(lines) == [*flood[:MAX_MESSAGES], "WARNING: DATA RACE", "panic: a"]
