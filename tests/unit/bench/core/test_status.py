"""The definition of a converged cluster, and the explanation of why nodes have not converged."""

from __future__ import annotations

from dataclasses import replace

import pytest

from bench.core.status import NodeStatus, divergence, have_converged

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


def test_members_with_same_leader_and_log_have_converged() -> None:
    assert have_converged({"n1": LEADER, "n2": FOLLOWER})


def test_non_members_are_ignored() -> None:
    non_member = replace(FOLLOWER, name="n3", leader=None, applied_index=0, addresses={})
    assert have_converged({"n1": LEADER, "n2": FOLLOWER, "n3": non_member, "n4": None})


def test_silent_lagging_or_leaderless_member_prevents_convergence() -> None:
    for other in (None, replace(FOLLOWER, applied_index=8), replace(FOLLOWER, leader=None)):
        assert not have_converged({"n1": LEADER, "n2": other})


def test_convergence_requires_a_leader() -> None:
    assert not have_converged({"n1": replace(LEADER, role="Follower"), "n2": FOLLOWER})


def test_entry_beyond_commit_index_prevents_convergence() -> None:
    """No read sees the entry yet, although the previous leader may have acknowledged it."""
    leader, follower = (replace(status, commit_index=8, applied_index=8) for status in (LEADER, FOLLOWER))
    assert not have_converged({"n1": leader, "n2": follower})


def test_divergence_names_the_cause() -> None:
    other, behind = replace(FOLLOWER, log_digest="cd"), replace(FOLLOWER, applied_index=8)
    assert divergence([LEADER, other, None]) == "different logs are applied up to index 9"
    assert divergence([replace(LEADER, role="Follower"), FOLLOWER]) == "there is no leader, although no fault is active"
    assert divergence([LEADER, behind]).endswith("n2 did not catch up with leader n1")


@pytest.mark.parametrize(
    ("roles", "reason"),
    [
        (("Follower", "Follower", "Follower"), "there is no leader"),
        (("Follower", "Leader", "Follower"), "leader n2 has not applied its whole log"),
        (("Follower", "Leader", "Leader"), "n2 and n3 both claim to lead"),
        (("Leader", "Leader", "Leader"), "n1, n2 and n3 all claim to lead"),
    ],
)
def test_the_reason_names_every_leader(roles: tuple[str, ...], reason: str) -> None:
    assert reason in divergence(NodeStatus(name=f"n{number}", role=role) for number, role in enumerate(roles, 1))
