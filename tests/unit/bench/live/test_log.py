"""Formatting of node output and log lines."""

from __future__ import annotations

import logging
import time

from bench.live.log import formatter, last_lines


def test_last_lines_returns_the_end_of_the_output() -> None:
    output = "".join(f"line {number}\n" for number in range(20))
    assert last_lines(output).split() == [word for number in range(15, 20) for word in ("line", str(number))]
    assert last_lines("") == "nothing"


def test_log_time_is_relative_to_the_start_of_the_run() -> None:
    record = logging.LogRecord("node", logging.INFO, __file__, 1, "it leads", None, None)
    record.created = time.time() + 2
    line = formatter(time.monotonic() - 10).format(record)
    assert round(float(line.split()[0])) == 12
    assert line.split()[1:] == ["INFO", "node:", "it", "leads"]
