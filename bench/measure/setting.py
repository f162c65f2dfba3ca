"""What an experiment is given: on what, under which fault and for how long, and a cluster of its own."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench import store
from bench.case import Plan, plan
from bench.live.cluster import LiveCluster
from bench.manifest import Manifest, RunKind
from bench.systems import find_system
from faults.signals import ending_whole

NODES = 3


@dataclass(frozen=True)
class Setting:
    server: Path
    """The toxiproxy-server, for experiments on links."""
    system: str = ""
    """By its name."""
    profile: str = ""
    fault: str = ""
    seconds: float = 2.0
    """How long a fault lasts, where that is not decided by what follows from it."""

    @property
    def plan(self) -> Plan:
        return plan(NODES, profile=self.profile, system=self.system)

    @contextlib.contextmanager
    def unopened(self) -> Iterator[LiveCluster]:
        """Three nodes that are yet to be started, on empty data. Nothing is kept of them."""
        planned = self.plan
        with (
            tempfile.TemporaryDirectory(prefix="bench-measured-") as folder,
            store.Recording(
                Path(folder),
                Manifest(kind=RunKind.MEASURE, name="measured", world="live", plan=planned, profile=self.profile),
            ) as recording,
        ):
            yield LiveCluster(planned, recording, system=find_system(self.system), server=self.server)

    @contextlib.contextmanager
    def cluster(self) -> Iterator[LiveCluster]:
        """They run; a leader is yet to be elected."""
        with self.unopened() as cluster, ending_whole(cluster):
            yield cluster
