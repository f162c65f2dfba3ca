"""A cluster that keeps little in memory still stores all of its evidence."""

from __future__ import annotations

from pathlib import Path

from bench.core.timeline import Status
from bench.runs import store
from tests.live.clusters import unopened
from tests.plans import plan


def test_old_evidence_leaves_the_memory_and_stays_on_disk(tmp_path: Path, toxiproxy: Path) -> None:
    with unopened(plan(1), tmp_path, toxiproxy) as cluster, cluster:
        cluster.backend.state.retention_s = 0
        for key in "abc":
            cluster.put(key, "v")
        cluster.wait_until(lambda: not list(cluster.history), "the history has left the memory")
        assert cluster.backend.membership().members == ["n1"]
        evidence = store.read(cluster.backend.recording.folder).evidence()
        assert [op.request.objects for op in evidence.history if op.ok] == [("a",), ("b",), ("c",)]
        assert any(evidence.records(Status))
