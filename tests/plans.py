"""The plan of a cluster for a test."""

from bench.core.body import NodeNames
from bench.core.case import Plan, Settings


def plan(
    nodes: int,
    *,
    spare: int = 0,
    seed: int = 0,
    profile: str = "default",
    settings: Settings | None = None,
    system: str = "konsul",
    seeded_bug: str | None = None,
) -> Plan:
    """Return a plan with `nodes` members and `spare` non-members, named n1, n2 and so on."""
    names = NodeNames.numbered(nodes, spare)
    return Plan(
        nodes=names.nodes,
        members=names.members,
        settings=(settings or Settings()).with_profile(profile),
        seed=seed,
        system=system,
        seeded_bug=seeded_bug,
    )
