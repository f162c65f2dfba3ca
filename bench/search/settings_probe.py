"""The case by which `doctor --system` measures failovers and snapshots. No search runs these rounds."""

from pathlib import Path

from bench.api import Cluster, RoundContext, fault_round
from bench.core.case import LoadSize, PlannedRound, Settings
from bench.runs.runner import Run, run_case
from bench.scenarios.round_helpers import fall_behind
from bench.scenarios.rounds import ROUNDS
from bench.search.cases import SearchSpace
from bench.search.changes import MIN_FAILOVERS, impossible
from bench.systems.spec import SystemSpec

NEEDS = ("cut", "leader")


@fault_round(needs=NEEDS)
def failover(cluster: Cluster, context: RoundContext) -> None:
    """Cut the leader off until the other nodes acknowledge a write."""
    old = context.divide().near
    context.partition(old)
    context.wait_for_failover(old)
    context.observe("the other nodes serve")


@fault_round(needs=NEEDS)
def lagging_node(cluster: Cluster, context: RoundContext) -> None:
    """Let a follower miss two compactions, and then catch up."""
    sides = context.divide()
    lag = fall_behind(cluster, context, sides.shared[0], restart_chance=0)
    context.continue_without(sides.far)  # Only with the lagging node is there a majority.
    lag.observe_snapshot()


def probe_settings(system: SystemSpec, runs: Path, timeout_scale: float | None) -> Run | None:
    """Run a case that measures failover time and snapshot transfer, with the settings that a search would use.

    It stops at its first violation. Returns None if the bench cannot identify the system's leader,
    cut its links or write to it.
    """
    definition = system.definition
    if impossible(system, "settings", (*NEEDS, "workload")):
        return None
    timeout_scale = definition.effective_settings(Settings(), timeout_scale=timeout_scale).timeout_scale
    nodes = len(definition.roles) or max(3, definition.nodes)
    space = SearchSpace(system=system, timeout_scale=timeout_scale).with_rounds(ROUNDS.values(), nodes)
    failovers = [PlannedRound("failover", seed) for seed in range(MIN_FAILOVERS)]
    case = space.case_of(0).with_body(rounds=(*failovers, PlannedRound("lagging_node")), load=LoadSize())
    return run_case(
        case, runs=runs, backend="live", name="doctor", round_file=Path(__file__), diagnose=False, until=bool
    )
