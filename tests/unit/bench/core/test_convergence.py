"""When a cluster is of one mind."""

from __future__ import annotations

from dataclasses import replace

from bench.core.cluster import NodeStatus, divergence, have_converged

FOLLOWER = NodeStatus(
    name="n2",
    role="Follower",
    term=2,
    leader="n1",
    last_index=9,
    commit_index=9,
    applied_index=9,
    log_digest="ab",
    addresses={"n1": "127.0.0.1:7001", "n2": "127.0.0.1:7002"},
)
LEADER = replace(FOLLOWER, name="n1", role="Leader")


def test_members_that_follow_one_leader_and_have_applied_its_log_are_of_one_mind() -> None:
    assert have_converged({"n1": LEADER, "n2": FOLLOWER})


def test_who_is_no_member_need_not_agree() -> None:
    stranger = replace(FOLLOWER, name="n3", leader=None, applied_index=0, addresses={})
    assert have_converged({"n1": LEADER, "n2": FOLLOWER, "n3": stranger, "n4": None})


def test_a_member_that_is_silent_or_behind_or_follows_nobody_does_not_agree() -> None:
    for other in (None, replace(FOLLOWER, applied_index=8), replace(FOLLOWER, leader=None)):
        assert not have_converged({"n1": LEADER, "n2": other})


def test_where_nobody_leads_nobody_agrees() -> None:
    assert not have_converged({"n1": replace(LEADER, role="Follower"), "n2": FOLLOWER})


def test_an_entry_that_all_have_and_nobody_knows_to_be_committed_is_not_agreed_on() -> None:
    """Whoever reads now finds it nowhere, though it may have been acknowledged by the leader before this one."""
    leader, follower = (replace(status, commit_index=8, applied_index=8) for status in (LEADER, FOLLOWER))
    assert not have_converged({"n1": leader, "n2": follower})


def test_why_nodes_do_not_agree_is_said_in_a_sentence() -> None:
    """Their numbers may be the same all the while."""
    other, behind = replace(FOLLOWER, log_digest="cd"), replace(FOLLOWER, applied_index=8)
    assert divergence([LEADER, other, None]) == "different logs are applied up to index 9"
    assert divergence([replace(LEADER, role="Follower"), FOLLOWER]) == "nobody leads, although every fault is over"
    assert divergence([LEADER, behind]).startswith("not all members are where n1, which leads, ")
