"""The result of a run whose client file fails, and of one whose node refuses."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.cluster import Cluster
from bench.cluster.scenario import Scenario
from bench.core.case import Settings
from bench.core.verdict import Verdict
from bench.runs.runner import run_scenario
from tests.live.workloads.test_own_workload import describe

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("toxiproxy")]

CLIENT = """store = {}
def connect(host, port, timeout_s): return store
def put(db, key, value): db[key] = value
def get(db, key, linearizable):
    if key == "empty":
        %s
    return db.get(key)
"""


def write_empty_value(cluster: Cluster) -> None:
    cluster.put("empty", "")


@pytest.mark.parametrize(
    ("get", "verdict", "words"),
    [
        ("return b''", Verdict.VALID, ""),
        ("return db['value']", Verdict.UNKNOWN, "client.py:6: KeyError: 'value'"),
        ("raise ConnectionError('no leader')", Verdict.OUTAGE, ""),
    ],
)
def test_only_a_refusal_is_an_outage(tmp_path: Path, get: str, verdict: Verdict, words: str) -> None:
    settings = Settings(outage_after_s=5)
    scenario = Scenario(
        name="empty", family="empty", description="", play=write_empty_value, nodes=1, settings=settings
    )
    run = run_scenario(scenario, runs=tmp_path / "runs", world="live", system=describe(tmp_path, CLIENT % get))
    assert run.verdict is verdict, run.decisive.reason
    assert words in run.decisive.reason
