"""What a running cluster is kept busy with when somebody asks for it: clients at work, and a scenario."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from bench.core.cluster import Cluster, Workers, members_of
from bench.core.evidence import Evidence
from bench.core.operations import Outcome, ReadRequest
from bench.core.phrases import counted, describe_blockers, listed
from bench.core.verdict import Finding, Verdict
from bench.core.workload import Rate
from bench.runs.store import RunOverError
from faults.links import UP

if TYPE_CHECKING:
    from bench.scenarios import Scenario

SECOND_S = 1.0


class BackgroundWorkload:
    """Clients at work as one workload says, until they are stopped or others take their place."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._workers: Workers | None = None
        self._says: dict[str, Any] = {"workload": None, "clients": 0}
        self._lock = threading.Lock()

    def start(self, workload: str, clients: int, rate_per_s: float) -> None:
        """Each client asks so often. Raises LookupError for a workload that there is none of."""
        scripts = self._cluster.scripts(workload, clients)
        with self._lock:
            self._stop()
            self._workers = self._cluster.workers(scripts, self._cluster.nodes, Rate(rate_per_s=rate_per_s))
            self._workers.start()
            self._says = {"workload": workload, "clients": clients}
        self._cluster.remark(f"has {counted(clients, 'client')} at work: {workload}")

    def stop(self) -> None:
        """They ask nothing more. Returns at once."""
        with self._lock:
            if self._workers is not None:
                self._cluster.remark("has the clients stop")
            self._stop()

    def _stop(self) -> None:
        if self._workers is not None:
            self._workers.stop()
        self._workers, self._says = None, {"workload": None, "clients": 0}

    def state(self) -> dict[str, Any]:
        """What is at work, and how many writes of all clients of the bench were acknowledged in the last second."""
        newest = self._cluster.history.completed_since(self._cluster.now_s - SECOND_S)
        written = [one for one in newest if one.outcome is Outcome.OK and not isinstance(one.request, ReadRequest)]
        return {**self._says, "acknowledged_per_s": len(written)}


class BackgroundScenario:
    """Plays scenarios on a cluster that is there already, one at a time. A story is told to its end: whoever ends the
    cluster ends it too."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._says: dict[str, Any] = {"scenario": None, "verdict": None, "reason": ""}
        self._meddling = ""
        """What somebody has done to the cluster since the story began."""
        self._lock = threading.Lock()

    def scenarios(self) -> dict[str, Scenario]:
        """Those that this cluster can play, by name."""
        # Takes as long to import as a small cluster to start, and most clusters never play any.
        from bench.scenarios import SCENARIOS

        return {name: scenario for name, scenario in SCENARIOS.items() if self._fits(scenario)}

    def promises(self) -> dict[str, str]:
        """What each of them promises."""
        return {name: scenario.description for name, scenario in self.scenarios().items()}

    def play(self, name: str) -> None:
        """Begin it, and return at once. Raises ValueError if it cannot be played here and now."""
        scenario = self.scenarios().get(name)
        if scenario is None:
            raise ValueError(f"{name} cannot be played on a cluster that runs; try: python -m bench run {name}")
        with self._lock:
            if self._says["scenario"] is not None and self._says["verdict"] is None:
                raise ValueError(f"{self._says['scenario']} is still being played")
            if ill := listed(list(self._ills()) or [""]):
                raise ValueError(f"a scenario begins with a cluster that is well, but {ill}")
            self._says, self._meddling = {"scenario": name, "verdict": None, "reason": scenario.description}, ""
            self._cluster.remark(f"begins to play {name}")
            threading.Thread(target=self._play, args=(scenario,), name="scenario", daemon=True).start()

    def meddled(self, command: str) -> None:
        """Somebody does this to the cluster. If the story goes wrong after that, nobody knows whose fault it is."""
        self._meddling = command

    def state(self) -> dict[str, Any]:
        """What is being played, or was played last and what came of it."""
        return self._says

    def _fits(self, scenario: Scenario) -> bool:
        """Whether the story is one of a cluster like this, whatever has happened to it before."""
        plan = self._cluster.plan
        return (
            scenario.minimum <= len(plan.members)
            and scenario.spare == len(plan.nodes) - len(plan.members)
            and scenario.starts_nodes
            and not scenario.fresh
            and scenario.settings.of_profile("default") == plan.settings.of_profile("default")
            and not any(map(self._cluster.why_unsupported, scenario.needs))
        )

    def _ills(self) -> Iterator[str]:
        """What a story would be blamed for that it has not done."""
        cluster = self._cluster
        if nodes := describe_blockers(cluster.blockers()._replace(cut=())):
            yield nodes
        faulty = [str(link) for link, state in cluster.network.wanted().items() if state != UP]
        if faulty:
            yield f"{listed(faulty)} {'are' if faulty[1:] else 'is'} not up"
        for node in cluster.nodes:
            wrong = cluster.node_faults.state(node)
            yield from (f"{node} {words}" for words in (*wrong.troubles, *wrong.awaits))
        members = members_of(cluster.statuses().values())
        yield from (f"{node} is no member" for node in cluster.plan.members if node not in members)
        yield from (f"{node} is a member already" for node in members if node not in cluster.plan.members)

    def _play(self, scenario: Scenario) -> None:
        found = self._found(scenario)
        self._says = {"scenario": scenario.name, "verdict": found.verdict, "reason": found.reason}
        with contextlib.suppress(RunOverError):  # The cluster may have ended meanwhile.
            self._cluster.remark(f"has played {scenario.name}: {found.verdict}")

    def _found(self, scenario: Scenario) -> Finding:
        """What the story came to."""
        from bench.runs import runner
        from bench.runs.checking import excused

        cluster = self._cluster
        cluster.violation = None
        found = excused(runner.play(scenario, cluster), Evidence((), {}, tuple(cluster.timeline)))
        if found.verdict is Verdict.INVALID and self._meddling:
            reason = f"{found.reason}; but meanwhile somebody asked for: {self._meddling}"
            return replace(found, verdict=Verdict.UNKNOWN, reason=reason)
        return found
