"""The explanation of why nodes have not converged."""

from __future__ import annotations

import pytest

from bench.core.status import NodeStatus, divergence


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
