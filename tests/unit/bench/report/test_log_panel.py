"""The HTML report has the whole log, or says what it has left out."""

from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import ApplicationStarted
from bench.report.log_panel import MAX_CHARS, MAX_LINE_CHARS, LogPanel, log_panel
from bench.report.shapes import Chart

EVIDENCE = Evidence((), {}, (ApplicationStarted(0, "alice", "alice.py"),))


def panel_of(log: list[LogLine], *, with_applications: bool = True) -> LogPanel:
    chart = Chart(to_s=len(log), lanes=())
    return log_panel(log, EVIDENCE, chart, [len(log) / 2], with_applications=with_applications)


def test_of_a_long_log_it_keeps_the_lines_around_the_violation_and_says_so() -> None:
    fitting = MAX_CHARS // MAX_LINE_CHARS
    panel = panel_of([LogLine("n1", at_s, "x" * MAX_LINE_CHARS) for at_s in range(3 * fitting)])
    times = [row.at_s for row in panel.rows if row.kind == "log"]
    assert times[0] == fitting
    assert times[-1] == 2 * fitting - 1
    assert panel.omissions == ["This page has 3,000 of 9,000 lines, those closest to a violation."]


def test_an_export_leaves_out_the_output_of_applications_and_says_so() -> None:
    log = [LogLine("n1", 1, "elected"), LogLine("alice", 2, "my password")]
    assert [row.text for row in panel_of(log).rows if row.kind == "log"] == ["elected", "my password"]
    exported = panel_of(log, with_applications=False)
    assert [row.text for row in exported.rows if row.kind == "log"] == ["elected"]
    assert exported.omissions == ["The output of applications is left out."]
