"""A misuse of the public API raises UserError, with advice."""

from collections.abc import Callable

import pytest

from bench.api import Cluster, Cut, DiskLoss, FailureSignature, Link, StoredViolation, UserError, cuts
from bench.backends.simulated.backend import SimulatedCluster
from faults.links import Address
from tests.plans import plan

MISUSES: dict[str, Callable[[Cluster], object]] = {
    "cannot isolate n1": lambda _: cuts.isolate("n1", ["n1"]),
    "n1 cannot be on two sides": lambda _: cuts.split(["n1"], ["n1", "n2"]),
    "no link from n1 to itself": lambda _: cuts.between("n1", "n1"),
    "n1 cannot be cut off from itself": lambda _: cuts.one_way(["n1"], ["n1"]),
    "is not an address": lambda _: Address.parse("7001"),
    "must not exceed `attempts`": lambda _: StoredViolation(
        verdict="CRASH", signature=FailureSignature("crash"), reproduced=1
    ),
    "no link n1->n1": lambda cluster: cluster.begin(Cut(links=(Link("n1", "n1"),))),
    "no copy of the disk of n1": lambda cluster: cluster.begin(DiskLoss("n1", older=True)),
}


@pytest.mark.parametrize("problem", MISUSES)
def test_a_misuse_raises_user_error(problem: str) -> None:
    with SimulatedCluster(plan(3)) as cluster, pytest.raises(UserError, match=f"{problem}.*; .") as raised:
        MISUSES[problem](cluster)
    assert isinstance(raised.value, ValueError), "programs may catch it as one"
