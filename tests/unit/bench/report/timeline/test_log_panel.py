"""The HTML report has the whole log, or says what it has left out."""

from bench.core.evidence import Evidence, LogLine
from bench.report.timeline.log_panel import MAX_CHARS, MAX_LINE_CHARS, LogPanel, log_panel
from bench.report.timeline.shapes import Chart

EVIDENCE = Evidence((), {}, ())


def panel_of(log: list[LogLine]) -> LogPanel:
    chart = Chart(to_s=len(log), lanes=())
    return log_panel(log, EVIDENCE, chart, [len(log) / 2])


def test_of_a_long_log_it_keeps_the_lines_around_the_violation_and_says_so() -> None:
    fitting = MAX_CHARS // MAX_LINE_CHARS
    panel = panel_of([LogLine("n1", at_s, "x" * MAX_LINE_CHARS) for at_s in range(3 * fitting)])
    times = [row.at_s for row in panel.rows if row.kind == "log"]
    assert times[0] == fitting
    assert times[-1] == 2 * fitting - 1
    assert panel.omissions == ["This page has 3,000 of 9,000 lines, those closest to a violation."]
