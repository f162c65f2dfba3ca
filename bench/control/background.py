"""Workloads and scenarios that a user starts on a running cluster."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from bench import PROGRAM
from bench.core.cluster import Cluster, Workers, members_of
from bench.core.evidence import Evidence
from bench.core.operations import Access
from bench.core.phrases import counted, describe_blockers, listed
from bench.core.verdict import Finding, Verdict
from bench.core.workload import Rate
from bench.runs.store import RunOverError
from faults.links import UP

if TYPE_CHECKING:
    from bench.scenarios import Scenario

RATE_WINDOW_S = 1.0


class BackgroundWorkload:
    """A workload that runs until it is stopped or replaced."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._workers: Workers | None = None
        self._state: dict[str, Any] = {"workload": None, "clients": 0}
        self._lock = threading.Lock()

    def start(self, workload: str, clients: int, rate_per_s: float) -> None:
        """Start the clients; `rate_per_s` is per client. Raises LookupError for an unknown workload."""
        generators = self._cluster.generators(workload, clients)
        with self._lock:
            self._stop()
            self._workers = self._cluster.workers(generators, self._cluster.nodes, Rate(rate_per_s=rate_per_s))
            self._workers.start()
            self._state = {"workload": workload, "clients": clients}
        self._cluster.remark(f"started {counted(clients, 'client')}: {workload}")

    def stop(self) -> None:
        """Stop the clients without waiting for pending requests."""
        with self._lock:
            if self._workers is not None:
                self._cluster.remark("stopped the clients")
            self._stop()

    def _stop(self) -> None:
        if self._workers is not None:
            self._workers.stop()
        self._workers, self._state = None, {"workload": None, "clients": 0}

    def state(self) -> dict[str, Any]:
        """Return the current workload and the number of writes and admin requests acknowledged in the last second."""
        recent = self._cluster.history.completed_since(self._cluster.now_s - RATE_WINDOW_S)
        written = [op for op in recent if op.ok and op.request.access in (Access.WRITE, Access.ADMIN)]
        return {**self._state, "acknowledged_per_s": len(written)}


class BackgroundScenario:
    """A runner of one scenario at a time on an existing cluster. Only stopping the cluster cancels a scenario."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._state: dict[str, Any] = {"scenario": None, "verdict": None, "reason": ""}
        self._interference = ""
        """The last user command that interfered with the current scenario."""
        self._lock = threading.Lock()

    def scenarios(self) -> dict[str, Scenario]:
        """Return the scenarios that this cluster can run, by name."""
        # Slow to import, and most clusters never run a scenario.
        from bench.scenarios import SCENARIOS

        return {name: scenario for name, scenario in SCENARIOS.items() if self._can_run(scenario)}

    def descriptions(self) -> dict[str, str]:
        return {name: scenario.description for name, scenario in self.scenarios().items()}

    def start(self, name: str) -> None:
        """Start the scenario in the background. Raises ValueError if the cluster is unsuitable, busy or unhealthy."""
        scenario = self.scenarios().get(name)
        if scenario is None:
            raise ValueError(f"{name} cannot run on this cluster; try: {PROGRAM} run {name}")
        with self._lock:
            if self._state["scenario"] is not None and self._state["verdict"] is None:
                raise ValueError(f"{self._state['scenario']} is still running")
            if problems := listed(list(self._problems()) or [""]):
                raise ValueError(f"a scenario needs a healthy cluster, but {problems}")
            self._state, self._interference = {"scenario": name, "verdict": None, "reason": scenario.description}, ""
            self._cluster.remark(f"started scenario {name}")
            threading.Thread(target=self._run, args=(scenario,), name="scenario", daemon=True).start()

    def record_interference(self, command: str) -> None:
        """Record a user command that may disturb the scenario. A later failure is then UNKNOWN, not INVALID."""
        self._interference = command

    def state(self) -> dict[str, Any]:
        return self._state

    def _can_run(self, scenario: Scenario) -> bool:
        """Return whether the scenario suits this cluster's plan and does not need a fresh cluster."""
        plan = self._cluster.plan
        return (
            scenario.minimum <= len(plan.members)
            and scenario.spare == len(plan.nodes) - len(plan.members)
            and scenario.starts_nodes
            and not scenario.fresh
            and scenario.settings.with_profile("default") == plan.settings.with_profile("default")
            and not any(map(self._cluster.why_unsupported, scenario.needs))
        )

    def _problems(self) -> Iterator[str]:
        """Yield existing faults and membership changes that could make a scenario fail."""
        cluster = self._cluster
        if blockers := describe_blockers(cluster.blockers()._replace(cut=())):
            yield blockers
        faulty = [str(link) for link, state in cluster.network.wanted().items() if state != UP]
        if faulty:
            yield f"{listed(faulty)} {'are' if faulty[1:] else 'is'} not up"
        for node in cluster.nodes:
            faults = cluster.node_faults.state(node)
            yield from (
                f"{node} {description}" for description in (*faults.resource_faults, *faults.pending_fsync_faults)
            )
        members = members_of(cluster.statuses().values())
        yield from (f"{node} is not a member" for node in cluster.plan.members if node not in members)
        yield from (f"{node} is already a member" for node in members if node not in cluster.plan.members)

    def _run(self, scenario: Scenario) -> None:
        finding = self._evaluate(scenario)
        self._state = {"scenario": scenario.name, "verdict": finding.verdict, "reason": finding.reason}
        with contextlib.suppress(RunOverError):  # The cluster may have ended meanwhile.
            self._cluster.remark(f"finished scenario {scenario.name}: {finding.verdict}")

    def _evaluate(self, scenario: Scenario) -> Finding:
        from bench.runs import runner
        from bench.runs.checking import excused

        cluster = self._cluster
        cluster.violation = None
        finding = excused(runner.play(scenario, cluster), Evidence((), {}, tuple(cluster.timeline)))
        if finding.verdict is Verdict.INVALID and self._interference:
            reason = f"{finding.reason}; but a user command interfered: {self._interference}"
            return replace(finding, verdict=Verdict.UNKNOWN, reason=reason)
        return finding
