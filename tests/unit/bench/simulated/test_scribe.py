"""What a scribe makes of the rounds and messages that it sees."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from bench import cases
from bench.museum import BUGS
from bench.operations import Outcome, Put, Told
from bench.search.account import story
from bench.search.trial import convicted
from bench.simulated.requests import Replied, Request
from bench.simulated.scribe import Scribe
from node.raft import Effects, Entry, EntryKind, RequestVote, RequestVoteResponse
from tests.unit.raft.servers import follower


def log(*terms: int) -> Iterator[Entry]:
    return (Entry(index, term, EntryKind.NOOP, b"") for index, term in enumerate(terms, 1))


def parted(*logs: tuple[int, ...]) -> tuple[int, ...]:
    scribe = Scribe()
    for number, terms in enumerate(logs):
        scribe.saved(f"n{number}", None, tuple(log(*terms)), None, 1.0)
    return scribe.parted()


def test_logs_part_at_the_first_entry_that_differs_or_that_one_lacks() -> None:
    assert parted((1, 2, 2, 2), (1, 2, 3, 3), (1, 2, 3, 3)) == (3,)
    assert parted((1, 2, 2), (1, 2)) == (3,)
    assert parted((1, 2), (1, 2), ()) == ()


def test_states_part_where_an_entry_was_first_applied_otherwise_whatever_follows() -> None:
    scribe = Scribe()
    for name, terms in (("n1", (1, 2, 2, 2)), ("n2", (1, 3, 3, 3))):
        for entry in log(*terms):
            scribe.applied(name, entry, repr((name, entry)).encode() if entry.term > 1 else b"alike", 1.0)
    assert scribe.parted() == (2,)
    (apart,) = [str(event) for event in scribe.events() if "had applied that" in str(event)]
    assert apart == "n2 applied entry 2 of term 3, where n1 had applied that of term 2"


def test_a_client_that_was_told_of_its_write_is_told_of_with_what_it_was_told() -> None:
    scribe = Scribe()
    request = Request(7, "n1", Put("k", "v"), 0, lambda *_: None)
    for told in (Told(Outcome.OK, modify_index=3), Told(Outcome.UNKNOWN, "timeout")):
        scribe.replied("n1", Replied(request, told, 1.0))
    (event,) = scribe.events()
    assert (str(event), event.entries) == ("n1 told client 7 that it was done: put k = v", (3,))


def test_a_vote_for_a_log_that_is_behind_ones_own_is_told_with_where_both_end() -> None:
    scribe = Scribe()
    asked = RequestVote(
        sender="n2", recipient="n1", term=4, last_log_index=5, last_log_term=2, lease_s=0.5, sent_at_s=1.0
    )
    vote = RequestVoteResponse(sender="n1", recipient="n2", term=4, granted=True, sent_at_s=1.0)
    scribe.stepped("n2", follower(term=4), Effects(messages=(asked,)), 1.0)
    scribe.stepped("n1", follower(1, 3, 3, term=4), Effects(messages=(vote,)), 1.1, (asked,))
    (told,) = [str(event) for event in scribe.events() if "whose log" in str(event)]
    assert (
        told == "n1 voted for n2 in term 4, whose log ended with entry 5 of term 2, not with entry 4 of term 3 as here"
    )


@pytest.mark.parametrize(
    ("bug", "line"),
    [
        ("two_changes_at_once", "n1 appended entry 3 of term 2: from now on n2 votes"),
        ("vote_by_length", "refused a message: n1 would replace committed entry 3"),
        ("late_votes", "n2 heard in term 3 that n5 had voted for it in term 2"),
        ("late_order", "n1 was told by n2, which had led term 3, to stand for election (sent at 4.1440)"),
        ("match_regress", "n1 heard that n2 has entry 1, after it had heard that of entry 2"),
        ("commit_regress", "n1 applied entry 3 of term 2 again, and came to another state than n2 had"),
        ("stamp_new_term", "n1 appended entry 4 of term 3, although it does not lead"),
        (
            "stale_snapshot",
            "n4 took a snapshot of entries up to 8, by which n1, n3 and n4 vote, in place of its log, which went to 11",
        ),
        ("erase_on_stale_append", "n3 was sent entry 3 by n2, the leader of term 3 (sent at 1.0041)"),
    ],
)
def test_the_story_of_a_bug_names_what_did_it(bug: str, line: str) -> None:
    case = cases.load(BUGS[bug].case_file)
    seen = convicted(case)
    assert seen is not None
    told = story(case, seen[0])
    assert told is not None
    assert any(line in str(event) for event in told.events), "\n".join(told.lines())


def test_nobody_is_said_to_have_voted_for_a_worse_log_whose_vote_only_came_late() -> None:
    """In this case votes of term 3 arrive when others have entries of term 4."""
    case = cases.load(BUGS["lease_by_receipt"].case_file)
    told = story(case)
    assert told is not None
    assert not any("whose log ended" in str(event) for event in told.events)
