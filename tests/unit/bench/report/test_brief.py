"""The events that fit on a screen."""

from __future__ import annotations

from bench.core.text.events import Event, EventKind
from bench.core.verdict import CheckResult, Verdict
from bench.report.brief import events
from bench.report.causes import Explanation

WRITE = Event(1, ("client 1",), "wrote x", EventKind.RESPONSE)
FAULTS = [Event(at_s, ("n1",), f"was paused {at_s}", EventKind.FAULT) for at_s in range(2, 12)]
VIOLATION = Event(12, ("n1",), "lost x", EventKind.VIOLATION)
EXPLANATION = Explanation(CheckResult("check", Verdict.INVALID, "lost x"), (WRITE, *FAULTS, VIOLATION))


def test_a_cut_explanation_keeps_the_cited_operation_and_counts_what_it_leaves_out() -> None:
    heading, *lines = events(EXPLANATION, rows=3)
    assert "(2 of 11; the report has all)" in heading
    assert [line.split(maxsplit=1)[1] for line in lines] == ["client 1 wrote x", "n1 was paused 11"]


def test_a_whole_explanation_has_every_event_but_not_the_headline() -> None:
    text = "\n".join(events(EXPLANATION))
    assert text.count("was paused") == len(FAULTS)
    assert "lost x" not in text


def test_a_cut_explanation_leaves_out_a_partition_as_a_whole() -> None:
    parts = [Event(2, (node,), "lost contact with n3, n4 and n5", EventKind.FAULT) for node in ("n1", "n2")]
    explanation = Explanation(EXPLANATION.result, (WRITE, *parts, VIOLATION))
    assert "lost contact" not in "".join(events(explanation, rows=3))
