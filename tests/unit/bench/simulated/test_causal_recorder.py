"""The events that the causal recorder derives from steps and messages."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from bench.core.operations import Outcome, Response
from bench.core.verdict import Visibility
from bench.report.explain import replay_with_causes
from bench.runs import case_file
from bench.scenarios.known_bugs import BUGS
from bench.simulated.causal_recorder import CausalRecorder
from bench.simulated.disk import Save
from bench.simulated.requests import ClientCall
from bench.text.events import EVENTS
from bench.workloads.key_value.requests import Put
from node.raft import Entry, EntryKind
from tests.unit.bench.cases import detect
from tools.fuzz_node.simulation import simulate


def log(*terms: int) -> Iterator[Entry]:
    return (Entry(index, term, EntryKind.NOOP, b"") for index, term in enumerate(terms, 1))


def divergence(*logs: tuple[int, ...]) -> tuple[int, ...]:
    recorder = CausalRecorder()
    for number, terms in enumerate(logs):
        recorder.saved(f"n{number}", Save(None, tuple(log(*terms))), 1.0)
    return recorder.first_divergence()


def test_logs_diverge_at_the_first_different_or_missing_entry() -> None:
    assert divergence((1, 2, 2, 2), (1, 2, 3, 3), (1, 2, 3, 3)) == (3,)
    assert divergence((1, 2, 2), (1, 2)) == (3,)
    assert divergence((1, 2), (1, 2), ()) == ()


def test_states_diverge_at_the_first_different_digest() -> None:
    recorder = CausalRecorder()
    for name, terms in (("n1", (1, 2, 2, 2)), ("n2", (1, 3, 3, 3))):
        for entry in log(*terms):
            recorder.applied(name, entry, repr((name, entry)).encode() if entry.term > 1 else b"alike", 1.0)
    assert recorder.first_divergence() == (2,)
    (diverged,) = [str(event) for event in recorder.events() if "had applied that" in str(event)]
    assert diverged == "n2 applied entry 2 of term 3, where n1 had applied that of term 2"


def test_acknowledgement_is_recorded_but_timeout_is_not() -> None:
    recorder = CausalRecorder()
    request = ClientCall(7, "n1", Put("k", "v"), 0, lambda *_: None)
    for response in (Response(Outcome.OK, modify_index=3), Response(Outcome.UNKNOWN, "timeout")):
        recorder.replied("n1", request, response, 1.0)
    (event,) = recorder.events()
    assert (str(event), event.entries) == ("n1 acknowledged client 7's put k = v", (3,))


@pytest.mark.parametrize(
    ("bug", "line"),
    [
        ("two_changes_at_once", "n1 appended entry 3 of term 2: voters n2"),
        ("vote_by_length", "refused a message: n1 would replace committed entry 3"),
        ("late_votes", "n2 received n5's vote for term 2 in term 3"),
        ("late_order", "n1 received TimeoutNow from n2, the leader of term 3 (sent at 4.1440)"),
        ("match_regress", "n1 heard that n2 has entry 1, after it had confirmed entry 2"),
        ("commit_regress", "n1 applied entry 3 of term 2 again, and diverged from n2"),
        ("stamp_new_term", "n1 appended entry 4 of term 3, although it was not the leader"),
        (
            "stale_snapshot",
            "n4 installed a snapshot of entries up to 8 (voters: n1, n3 and n4) in place of its log up to 11",
        ),
        ("erase_on_stale_append", "n3 received entry 3 from n2 in term 3 (sent at 1.0041)"),
    ],
)
def test_explanation_names_the_cause_of_a_bug(bug: str, line: str) -> None:
    case = case_file.load(BUGS[bug].case_file)
    detected = detect(case)
    assert detected is not None
    explanation = replay_with_causes(case, detected[0]).explanation
    assert explanation is not None
    assert any(line in str(event) for event in explanation.events), "\n".join(explanation.lines())


@pytest.mark.long
def test_rewording_the_event_table_changes_neither_explanation_nor_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    def replay() -> object:
        case = case_file.load(BUGS["ack_last_index"].case_file)
        explanation = replay_with_causes(case, Visibility.BLACK_BOX).explanation
        assert explanation is not None
        return [event._replace(text="") for event in explanation.events], simulate(case).digest

    before = replay()
    for name, row in EVENTS.items():
        monkeypatch.setitem(EVENTS, name, row._replace(phrase=f"then {row.phrase.replace('{', '#{')}"))
    assert replay() == before
