"""The case by which `doctor --system` measures failovers and snapshots."""

from pathlib import Path

from bench.core.case import LoadSize, PlannedRound, Settings
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios.rounds import ROUNDS
from bench.scenarios.rounds.measuring import NEEDS
from bench.search.cases import SearchSpace
from bench.search.changes import MIN_FAILOVERS, impossible
from bench.systems.spec import SystemSpec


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
    return run_case(case, runs=runs, backend="live", name="doctor", diagnose=False, until=bool)
