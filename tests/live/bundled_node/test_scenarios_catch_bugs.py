"""The positive controls of tests/integration: each scenario fails for its seeded bugs, and names the broken rule."""

import re
from pathlib import Path

import pytest

from tests.conftest import TESTS
from tests.forked import run_pytest

CONTROLS = {
    "ack_before_fsync": ("only_after_its_fsync", "before the entry was on its disk"),
    "ack_last_index": ("conflicting_entries and longer", "the conflicting entries are replaced"),
    "ack_on_append": ("entry_on_half", "without a majority"),
    "commit_old_term": ("entry_of_an_earlier_term", "leader_commits_current_term"),
    "commit_on_nack": ("conflicting_entries and shorter", "counts as a replica"),
    "commit_past_prev": ("conflicting_entries and longer", "State Machine Safety"),
    "commit_regress": ("conflicting_entries and shorter", "State Machine Safety"),
    "deaf_leader": ("receives_no_responses", "a leader that a majority follows"),
    "endless_lease": ("lease_of_the_old_one", "two leaders"),
    "erase_on_stale_append": ("arrive_twice", "would be deleted"),
    "forget_term": ("crash_of_all_nodes", "the persisted term is 0"),
    "forget_vote": ("crash_of_all_nodes", "vote_is_persistent"),
    "late_votes": ("arrives_in_the_next_term", "a vote from an earlier term"),
    "lease_by_receipt": ("delayed_responses", "two leaders"),
    "local_read": ("majority_confirms", "no later heartbeat had confirmed"),
    "match_not_reset": ("acknowledgement_from_an_earlier_term", "a replica from an earlier term"),
    "no_prev_check": ("conflicting_entries and longer", "counts as a replica"),
    "readindex_id_reuse": ("majority_confirms", "no later heartbeat had confirmed"),
    "readindex_no_noop": ("serves_no_read_before", "stale read"),
    "serve_at_once": ("lease_of_the_old_one", "two leaders"),
    "startup_read": ("serves_no_read_before", "stale read"),
    "vote_by_length": ("longer_log_from_an_earlier_term", "a longer log won"),
    "vote_twice": ("two_candidates", "a second vote"),
    "wal_resurrect": ("conflicting_entries and longer", "terms never go back"),
}
"""For each seeded bug, the words that select its scenario, and a part of a headline of the failure."""


@pytest.mark.long
@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize("bug", CONTROLS)
def test_a_scenario_catches_the_seeded_bug(bug: str, tmp_path: Path) -> None:
    scenario, rule = CONTROLS[bug]
    options = ("-p", "pytest_timeout", "-p", "no:cacheprovider", "--cluster-seeded-bug", bug)

    output = run_pytest(tmp_path, TESTS / "integration", "-k", scenario, *options).stdout

    # On a busy machine, the cluster's start can already run into the bug.
    assert re.search(rf"^(INVALID|CRASH|FAILED|n\d did not start:) .*{rule}", output, re.MULTILINE), output
