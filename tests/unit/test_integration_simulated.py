"""Some tests of tests/integration in virtual time, on the correct node and on nodes with bugs."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.api import Cluster, Operation, Outcome, Put, Verdict
from bench.backends.simulated.backend import SimulatedBackend, SimulatedCluster
from bench.core.operations import Request, Response
from node import seeded_bugs
from tests.integration import test_elections, test_membership
from tests.integration.node_checks import no_disruptive_elections
from tests.plans import plan
from tests.runs import run_test

REMOVED_NODE = test_membership.test_a_node_that_was_removed_during_a_partition_disrupts_nothing_when_it_returns
MINORITY = test_elections.test_a_minority_elects_no_leader_and_does_not_disrupt_the_majority
LONE_LEADER = test_elections.test_a_leader_whose_followers_are_down_steps_down


@pytest.mark.parametrize("test", [REMOVED_NODE, MINORITY, LONE_LEADER])
@pytest.mark.usefixtures("invariants")
def test_the_correct_node_passes(test: Callable[[Cluster], None], tmp_path: Path) -> None:
    run = run_test(test, tmp_path, backend="simulated")
    assert run.verdict is Verdict.VALID, run.decisive.reason


class Unprotected(seeded_bugs.load("no_pre_vote").raft, seeded_bugs.load("heed_every_candidate").raft):  # type: ignore[misc]
    """Raft without pre-vote or protection against disruptive candidates."""


@pytest.mark.parametrize(("test", "nodes"), [(REMOVED_NODE, 4), (MINORITY, 5)])
def test_a_disruptive_election_is_detected(test: Callable[[Cluster], None], nodes: int) -> None:
    with SimulatedCluster(plan(nodes, seed=1, profile="default"), parts=seeded_bugs.Parts(raft=Unprotected)) as cluster:
        with contextlib.suppress(AssertionError):  # One of the tests also fails while it runs.
            test(cluster)
        cluster.wait_until_converged()
        assert no_disruptive_elections(cluster.backend.evidence()).verdict is Verdict.INVALID


class TrustingOldClients(SimulatedBackend):
    """A leader without followers refuses new clients, and acknowledges the writes of those that it knows."""

    def call(self, client: int, node: str, request: Request) -> Operation:
        if len(self.blockers().down) == 2:
            number = self.history.invoked(0, node, Put("old", "1"), self.now_s)
            self.history.completed(number, Response(Outcome.OK), self.now_s)
        return super().call(client, node, request)


def test_a_write_that_a_minority_acknowledges_is_detected() -> None:
    backend = TrustingOldClients(plan(3, seed=1))
    with pytest.raises(AssertionError, match="a minority acknowledged a write"), Cluster(backend) as cluster:
        LONE_LEADER(cluster)
