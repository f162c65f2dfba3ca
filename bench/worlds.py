"""The worlds that a run can be played in, as `bench.runner` sees them: a cluster, and what it leaves behind."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, TypeVar

from bench.case import Plan
from bench.cluster import Cluster
from bench.live.cluster import LiveCluster
from bench.simulated.cluster import SimulatedCluster
from bench.simulated.invariants import Invariants
from bench.simulated.observer import Observer
from bench.store import Recording
from bench.systems import find_system
from bench.verdict import Sight

C = TypeVar("C", bound=Cluster)


def watcher(sight: Sight) -> Observer:
    """Who watches a simulated cluster while it runs: the invariants, if a judge may see its core."""
    return Invariants() if sight is Sight.CORE else Observer()


class World(Protocol[C]):
    @property
    def name(self) -> str: ...

    def cluster(self, plan: Plan, recording: Recording) -> C:
        """A cluster with nothing started yet. History and timeline are recorded as they happen."""
        ...

    def collect(self, cluster: C, recording: Recording) -> str | None:
        """Write into the recording what the cluster has not written there itself; returns the digest of everything that
        happened, if there is one."""
        ...


@dataclass(frozen=True)
class LiveWorld:
    """Real processes behind the real Toxiproxy; they write their traces and logs themselves."""

    server: Path
    """The Toxiproxy server."""
    name: str = "live"
    keeps: bool = False
    """Whether faults outlast the blocks that an error ends, so that somebody can look at what came of them."""

    def cluster(self, plan: Plan, recording: Recording) -> LiveCluster:
        made = LiveCluster(plan, recording, system=find_system(plan.system), server=self.server)
        made.still.wanted = self.keeps
        return made

    def collect(self, cluster: LiveCluster, recording: Recording) -> str | None:
        return None


@dataclass(frozen=True)
class SimulatedWorld:
    """Virtual time, from the plan's seed."""

    name: str = "simulated"

    def cluster(self, plan: Plan, recording: Recording) -> SimulatedCluster:
        return SimulatedCluster(plan, recording, observer=watcher(recording.manifest.sight))

    def collect(self, cluster: SimulatedCluster, recording: Recording) -> str | None:
        for node, trace in cluster.evidence().traces.items():
            recording.trace(node, trace)
        recording.log.write_text("".join(f"{line}\n" for line in cluster.world.chronicle.words()))
        return cluster.world.chronicle.digest()
