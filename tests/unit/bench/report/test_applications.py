"""Applications and both directions of client links, in what people read."""

import xml.etree.ElementTree as ET
from collections.abc import Collection
from pathlib import Path

import pytest

from bench.core.analysis.periods import active_faults
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import ApplicationStarted, ApplicationStopped, Killed, ScenarioEnded, Started, Status
from bench.core.verdict import CheckResult, Verdict
from bench.report.brief import events
from bench.report.causes import black_box_causes, select_causes
from bench.report.link_matrix import summarize_links
from bench.report.logs.excerpts import application_excerpts, log_excerpts
from bench.report.timeline.chart import chart_of
from bench.report.timeline.drawing import svg
from bench.report.timeline.shapes import Group
from bench.runs.store import LOG
from bench.scenarios import test_basics
from faults import cuts
from faults.kinds import Cut, Kill, Pause
from faults.links import CLIENT, Link
from tests.runs import run_test
from tests.unit.bench.records import NODES, active, in_order, links

TIMELINE = in_order(
    ApplicationStarted(1, "worker", "./worker"),
    *active(Pause("worker"), 1.5, 2),
    *active(Cut(links=links("n1->worker", "worker->n1")), 2.5, 3),
    *active(Pause("worker"), 2.8, 3.1),
    *active(Cut(links=links("n2->client")), 3.2),
    *active(Kill("worker"), 3.5, 4),
    ApplicationStopped(3.5, "worker", -9, by_itself=False),
    ApplicationStarted(4, "worker", "./worker"),
    ApplicationStopped(4.5, "worker", 3, by_itself=True),
    ScenarioEnded(6),
)
EVIDENCE = Evidence((), {}, TIMELINE)
FAILED = CheckResult("test", Verdict.FAILED, "assert 2 == 1", 5)


def test_an_application_has_a_lane_with_its_states_and_faults() -> None:
    chart = chart_of(EVIDENCE, NODES)
    (lane,) = (lane for lane in chart.lanes if lane.group is Group.APPLICATIONS)
    assert [(span.from_s, span.to_s, span.kind) for span in lane.spans] == [
        (1, 3.5, "running"),
        (3.5, 4, "down"),
        (4, 4.5, "running"),
        (4.5, 6, "exited"),
    ]
    (faults,) = lane.faults
    assert [(span.from_s, span.label) for span in faults] == [(1.5, "paused"), (2.8, "paused"), (3.5, "killed")]
    assert {"worker", "exited with status 3"} <= set(ET.fromstring(svg(chart)).itertext())


def test_the_explanation_of_a_failed_test_has_the_events_of_applications_and_clients() -> None:
    for explanation in (black_box_causes(FAILED, EVIDENCE, 5), select_causes(FAILED, EVIDENCE, (), 5)):
        assert list(map(str, explanation.events[:-1])) == [
            "worker started",
            "worker was paused",
            "worker was no longer paused",
            "worker lost the links with n1",
            "worker was paused",
            "worker regained the links with n1",
            "worker was no longer paused",
            "client could no longer receive from n2",
            "worker was killed",
            "worker started",
            "worker exited with status 3",
        ]


@pytest.mark.parametrize("terms", [(2, 3), (None, None)])
def test_a_failed_test_shows_its_faults_and_the_leader_change_however_old(terms: tuple[int | None, ...]) -> None:
    timeline = in_order(
        Status(1, "n1", 1, "Leader", terms[0]),
        ApplicationStarted(2, "worker", "./worker"),
        *active(Pause("n3"), 3, 4),
        *active(Cut(links=links("n1->worker", "worker->n1")), 5),
        Status(6, "n2", 6, "Leader", terms[1]),
        *active(Pause("worker"), 57, 58),
    )
    failed = CheckResult("test", Verdict.FAILED, "timed out", 60)

    heading, *lines = events(black_box_causes(failed, Evidence((), {}, timeline), 60), rows=1)

    assert heading.startswith("events before the failure")
    assert [line.split(maxsplit=1)[1].partition(" in term")[0] for line in lines] == [
        "n1 reported the role Leader",
        "worker started",
        "n3 was paused",
        "n3 was no longer paused",
        "worker lost the links with n1",
        "n2 reported the role Leader",
        "worker was paused",
        "worker was no longer paused",
    ]


def test_a_killed_application_is_an_active_fault() -> None:
    assert "since 3.5000 worker is killed" in active_faults(EVIDENCE, 3.7)


def test_the_last_lines_of_an_application_lead_the_log_of_a_failed_test(tmp_path: Path) -> None:
    run = run_test(test_basics.test_three_nodes, tmp_path, backend="simulated").stored
    lines = [("n1", 2, "ready"), ("worker", 2, "count 1"), ("worker", 3, "count 2"), ("worker", 5.9, "too late")]
    (run.folder / LOG).write_text("".join(f"{name} {at_s:9.4f} INFO    log: {text}\n" for name, at_s, text in lines))
    first, _ = log_excerpts(run, Evidence((), {}, (Started(0, "n1"), *TIMELINE)), FAILED).items()
    assert first == ("the last lines of worker", ["   2.0000  count 1", "   3.0000  count 2"])


@pytest.mark.parametrize(
    ("cut", "summary"),
    [
        (cuts.split(["alice", "n1"], [CLIENT, "n2", "n3"]), ["partition: {n1 alice} | {n2 n3 client}"]),
        (cuts.isolate("alice", NODES), ["partition: {n1 n2 n3} | {alice}"]),
        (
            cuts.isolate("n1", NODES) | set(links("n2->client", "alice->n3")),
            ["partition: {n1} | {n2 n3}", "from/to  n3   client", "n2       .    cut", "alice    cut  ."],
        ),
    ],
)
def test_the_link_summary_has_the_endpoints_with_faulty_links(cut: Collection[Link], summary: list[str]) -> None:
    assert list(summarize_links(NODES, {link: ["cut"] for link in cut}, 80)) == summary


def test_a_failed_test_shows_its_last_fault_even_after_a_long_wait() -> None:
    timeline = in_order(Started(0, "n1"), *active(Kill("n1"), 1, 2), Killed(1, "n1"), Started(2, "n1"))
    failed = CheckResult("test", Verdict.FAILED, "timed out", 60)

    explanation = black_box_causes(failed, Evidence((), {}, timeline), 60)

    assert [event.at_s for event in explanation.events[:-1]] == [1, 2]


def test_a_repeated_line_of_an_application_does_not_bury_the_one_before() -> None:
    log = [LogLine("worker", 2.0, "connection lost"), *[LogLine("worker", 3.0, "retrying")] * 40]
    (lines,) = application_excerpts(log, Evidence((), {}, TIMELINE), FAILED).values()
    assert lines == ["   2.0000  connection lost", "   3.0000  retrying (40 times)"]
